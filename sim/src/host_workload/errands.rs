//! Parses `errands.txt`, the administrator's scripted calls. The top of that file describes the format.

use bytes::Bytes;
use prost::encoding::{WireType, encode_key, encode_varint};
use quorra_net::proto::schema::{Descriptor, FieldKind};
use serde_json::Value;

use super::v3::grpc_call;
use crate::http::talk::Call;

/// One line of an errand, after its variables were replaced.
#[derive(Clone, Debug)]
pub(super) struct Line(pub(super) String);

/// All errands (sequences of calls), each as the condition under which it may run and its lines. The
/// condition is empty if the errand may always run.
pub(super) fn all() -> impl Iterator<Item = (&'static str, &'static str)> {
    let paragraphs = include_str!("errands.txt").split("\n\n").filter(|it| !it.starts_with('#'));
    paragraphs.map(|text| {
        let conditional = text.strip_prefix('[').and_then(|rest| rest.split_once("]\n"));
        conditional.unwrap_or(("", text))
    })
}

impl Line {
    fn parts(&self) -> (&str, &str) {
        self.0.split_once(" => ").expect("each line has an expectation")
    }

    pub(super) fn request(&self) -> &str {
        self.parts().0
    }

    pub(super) fn expectation(&self) -> &str {
        self.parts().1
    }

    pub(super) fn is_grpc(&self) -> bool {
        self.request().ends_with('}')
    }

    pub(super) fn call(&self) -> Call {
        let (name, argument) = self.request().split_once(' ').expect("each call has an argument");
        if !self.is_grpc() {
            let (method, media) = (if name == "GET" { "GET" } else { "PUT" }, "text/plain");
            return Call {
                method,
                target: argument.into(),
                media,
                authorization: None,
                body: Bytes::new(),
            };
        }
        let suffix = format!(".{name}");
        let found = quorra_net::api::v3::requests().find(|(path, _)| path.ends_with(&suffix));
        let (path, descriptor) = found.unwrap_or_else(|| panic!("{name} is not an RPC"));
        grpc_call(path, &encode(descriptor, &serde_json::from_str(argument).expect("it is JSON")))
    }

    /// Whether a response, or the text of an error, is one of those expected.
    pub(super) fn expects(&self, outcome: Result<&[u8], &str>) -> bool {
        let shown = outcome.map(String::from_utf8_lossy);
        self.expectation().split(" | ").any(|expected| {
            match (&shown, expected.strip_prefix("OK")) {
                (Ok(shown), Some(rest)) => match rest.strip_prefix(" without ") {
                    Some(text) => !shown.contains(text),
                    None => shown.contains(rest.trim_start_matches(" with ")),
                },
                (Err(error), None) => error.contains(expected),
                _ => false,
            }
        })
    }
}

/// Encodes a JSON value as the protobuf message that `descriptor` describes.
fn encode(descriptor: &Descriptor, message: &Value) -> Vec<u8> {
    let mut out = Vec::new();
    for (name, value) in message.as_object().expect("a message is an object") {
        let field = descriptor.fields.iter().find(|field| field.name == name);
        let field = field.unwrap_or_else(|| panic!("{} has no field {name}", descriptor.name));
        for value in value.as_array().map_or_else(|| std::slice::from_ref(value), Vec::as_slice) {
            let content = match (field.kind, value) {
                (FieldKind::Message(inner), _) => Ok(encode(inner(), value)),
                (FieldKind::Enum(values), Value::String(name)) => {
                    Err(values.number_of(name).expect("the enum has it").unsigned_abs().into())
                }
                (_, Value::String(text)) => Ok(text.clone().into_bytes()),
                (_, Value::Bool(flag)) => Err(u64::from(*flag)),
                _ => Err(value.as_u64().expect("numbers are not negative")),
            };
            let wire_type =
                if content.is_ok() { WireType::LengthDelimited } else { WireType::Varint };
            encode_key(field.number, wire_type, &mut out);
            encode_varint(content.as_ref().map_or_else(|it| *it, |it| it.len() as u64), &mut out);
            out.extend(content.unwrap_or_default());
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use quorra_net::proto::{AlarmAction, AlarmRequest};

    use super::*;

    #[test]
    fn a_line_becomes_a_call_and_judges_its_outcome() {
        let text = r#"Maintenance/Alarm {"action":"ACTIVATE","memberID":7} => OK without x | full"#;
        let line = Line(text.into());
        let expected = AlarmRequest { action: AlarmAction::ACTIVATE, member_id: 7, alarm: 0 };
        assert_eq!(line.call().target, "/etcdserverpb.Maintenance/Alarm");
        assert_eq!(AlarmRequest::decode(line.call().body.slice(5..)), Ok(expected));
        assert!(line.expects(Ok(b"abc")) && line.expects(Err("it is full")));
        assert!(
            !line.expects(Ok(b"xyz")) && !line.expects(Ok(b"full x")) && !line.expects(Err("no"))
        );
    }
}
