//! gRPC server reflection.

use prost::Message;

use super::greed::{call, frame, greeting};
use super::*;
use crate::grpc::{Code, PREFIX_BYTES};
use crate::proto::reflection::*;

/// The messages in the DATA frames of a connection with one stream.
pub(super) fn messages<M: Message + Default>(mut frames: &[u8]) -> Vec<M> {
    let mut body = Vec::new();
    while let [_, high, low, kind, _, _, _, _, _, rest @ ..] = frames {
        let payload;
        (payload, frames) = rest.split_at(u16::from_be_bytes([*high, *low]).into());
        body.extend_from_slice(if *kind == 0 { payload } else { &[] });
    }
    let (mut rest, mut answers) = (&body[..], Vec::new());
    while let Some(([.., high, low], behind)) = rest.split_first_chunk::<PREFIX_BYTES>() {
        let message;
        (message, rest) = behind.split_at(u16::from_be_bytes([*high, *low]).into());
        answers.push(M::decode(message).expect("whole"));
    }
    answers
}

fn answers(frames: &[u8]) -> Vec<Reflected> {
    let responses = messages::<ServerReflectionResponse>(frames);
    responses.into_iter().filter_map(|response| response.message_response).collect()
}

#[test]
fn what_is_asked_at_once_is_answered_in_order_and_then_the_call_ends() {
    let inquiries = [
        Inquiry::Services(String::new()),
        Inquiry::Symbol("etcdserverpb.Nothing".into()),
        Inquiry::Symbol("v3lockpb.Lock.Unlock".into()),
    ];
    let messages = inquiries.map(|it| {
        ServerReflectionRequest { host: String::new(), message_request: Some(it) }.encode_to_vec()
    });
    for version in ["v1", "v1alpha"] {
        let path = format!("/grpc.reflection.{version}.ServerReflection/ServerReflectionInfo");
        let mut driver = Driver::new();
        driver.open(C);
        driver.send(C, &[greeting(), call(1, &path, &messages), frame(0, 1, 1, &[])].concat());
        driver.settle();
        assert!(driver.host.clients.connections[&C].calls.is_empty());
        let answers = answers(&driver.written[&C]);
        let [Reflected::Services(all), Reflected::Error(error), Reflected::Files(found)] =
            &answers[..]
        else {
            panic!("{answers:?}")
        };
        assert_eq!(all.service[0].name, "etcdserverpb.KV");
        assert!(all.service.iter().any(|service| service.name == "quorra.Insight"));
        assert_eq!(error.error_code, Code::NotFound as i32);
        let decoded = |file| FileDescriptorProto::decode(file).expect("a file");
        let files: Vec<_> = found.file_descriptor_proto.iter().cloned().map(decoded).collect();
        let packages: Vec<_> = files.iter().map(|file| &file.package).collect();
        assert_eq!(packages, ["v3lockpb", "etcdserverpb", "mvccpb", "authpb"]);
        assert_eq!(files[0].service[0].method[1].input_type, ".v3lockpb.UnlockRequest");
        let compare = files[1].message_type.iter().find(|it| it.name == "Compare").expect("used");
        assert_eq!(compare.field[0].type_name, ".etcdserverpb.Compare.CompareResult");
        assert_eq!(compare.enum_type[0].name, "CompareResult");
        assert_eq!(compare.field.iter().filter(|field| field.oneof_index == Some(0)).count(), 5);
    }
}
