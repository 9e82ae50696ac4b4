//! The hand-written encoders for the store's records produce exactly the bytes of the declared messages, as
//! protobuf and as JSON.

use bytes::{Bytes, BytesMut};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use quorra_core::store::v3::{Answer, Change, Detail, LeaseId, RangeAnswer, Record, Records};

use crate::http::Body;
use crate::proto::{self, *};
use crate::{grpc, json};

fn number() -> impl Strategy<Value = i64> {
    prop_oneof![Just(0), 1..300_i64, 0..i64::MAX]
}

prop_compose! {
    fn header()(ids: (u64, u64), revision in number(), term in 0..3_u64) -> Header {
        Header { cluster: ids.0, member: ids.1, revision, term }
    }
}

prop_compose! {
    fn record()(
        (created, later, version) in (1..300_i64, 300..600_i64, 1..300_i64),
        lease in -1..2_i64,
        key in vec(any::<u8>(), 1..5),
        length in prop_oneof![10 => 0..4_usize, 10 => 100..140_usize, 1 => Just(LAZY_BYTES_MIN)],
    ) -> Record {
        Record::new(created, created + later, version, lease, &key, &vec![key[0]; length])
    }
}

fn records() -> impl Strategy<Value = Records> {
    vec(record(), 0..3).prop_map(Records::from_iter)
}

prop_compose! {
    fn range()(
        (revision, records, count) in (number(), records(), 0..3_u64),
        detail in prop::sample::select(&[Detail::Whole, Detail::Valueless, Detail::Indexed][..]),
        more: bool,
    ) -> RangeAnswer {
        RangeAnswer { revision, records, detail, more, count }
    }
}

fn stored() -> impl Strategy<Value = Answer> {
    let put = (number(), option::of(record()))
        .prop_map(|(revision, previous)| Answer::Put { revision, previous });
    let removal = (number(), 0..3_u64, records()).prop_map(|(revision, deleted, previous)| {
        Answer::DeleteRange { revision, deleted, previous }
    });
    prop_oneof![range().prop_map(Answer::Range), put, removal].prop_recursive(2, 6, 3, |within| {
        (number(), any::<bool>(), vec(within, 0..3))
            .prop_map(|(revision, succeeded, answers)| Answer::Txn { revision, succeeded, answers })
    })
}

fn declared_range(header: Option<ResponseHeader>, range: &RangeAnswer) -> RangeResponse {
    let kvs = range.records.iter().map(KeyValue::from).map(|pair| match range.detail {
        Detail::Whole => pair,
        Detail::Valueless => KeyValue { value: Bytes::new(), ..pair },
        Detail::Indexed => KeyValue { value: Bytes::new(), lease: 0, ..pair },
    });
    RangeResponse { header, kvs: kvs.collect(), more: range.more, count: range.count as i64 }
}

fn declared(header: &Header, answer: &Answer) -> ResponseOpKind {
    let header = header.field();
    match answer {
        Answer::Range(range) => ResponseOpKind::Range(declared_range(header, range)),
        Answer::Put { previous, .. } => {
            ResponseOpKind::Put(PutResponse { header, prev_kv: previous.as_ref().map(Into::into) })
        }
        Answer::DeleteRange { deleted, previous, .. } => {
            let (deleted, prev_kvs) = (*deleted as i64, previous.iter().map(Into::into).collect());
            ResponseOpKind::DeleteRange(DeleteRangeResponse { header, deleted, prev_kvs })
        }
        Answer::Txn { succeeded, answers, .. } => {
            let op = |it| ResponseOp { response: Some(declared(&Header::within(it), it)) };
            let responses = answers.iter().map(op).collect();
            ResponseOpKind::Txn(TxnResponse { header, succeeded: *succeeded, responses })
        }
        other => panic!("{other:?} holds no records"),
    }
}

fn drained(body: Body) -> BytesMut {
    written(|out| match body {
        Body::Full(bytes) => out.extend_from_slice(&bytes),
        Body::Lazy(mut body) => while body.fill(out, 10_000) {},
        other => panic!("answers are whole or lazy, not {other:?}"),
    })
}

fn written(write: impl FnOnce(&mut BytesMut)) -> BytesMut {
    let mut out = BytesMut::new();
    write(&mut out);
    out
}

fn framed(message: &dyn Declared) -> BytesMut {
    let bytes = message.protobuf();
    let mut out = written(|out| grpc::put_prefix(out, bytes.len()));
    out.extend_from_slice(&bytes);
    out
}

/// Asserts that both encodings equal those of `message`, and decode to it.
fn check<M: Declared + Default + PartialEq>(message: &M, protobuf: &[u8], text: &[u8]) {
    assert_eq!(framed(message), protobuf);
    assert_eq!(written(|out| json::put(out, message)), text);
    assert_eq!(M::decode(&protobuf[grpc::PREFIX_BYTES..]).as_ref(), Ok(message));
    assert_eq!(json::read::<M>(text).as_ref(), Ok(message));
}

proptest! {
    #[test]
    fn keys_and_values_are_written_as_declared(header in header(), answer in stored()) {
        let [protobuf, text] =
            [proto::answer, json::answer].map(|write| drained(write(&header, answer.clone())));
        match declared(&header, &answer) {
            ResponseOpKind::Range(message) => check(&message, &protobuf, &text),
            ResponseOpKind::Put(message) => check(&message, &protobuf, &text),
            ResponseOpKind::DeleteRange(message) => check(&message, &protobuf, &text),
            ResponseOpKind::Txn(message) => check(&message, &protobuf, &text),
        }
    }

    #[test]
    fn parts_of_a_range_are_written_as_declared(last in option::of(header()), range in range()) {
        let end = last.map(|header| RangeEnd { header, more: range.more, count: range.count });
        let part = written(|out| put_range_part(out, &range.records, range.detail, end.as_ref()));
        let range_response = Some(match last {
            Some(header) => declared_range(header.field(), &range),
            None => RangeResponse { more: false, count: 0, ..declared_range(None, &range) },
        });
        assert_eq!(part, framed(&RangeStreamResponse { range_response }));
    }

    #[test]
    fn leases_are_written_as_declared(
        (header, keys) in (header(), records()),
        (id, ttl, granted_ttl) in (any::<i64>(), -1..2_i64, number()),
        ids in vec(any::<i64>(), 0..3),
    ) {
        let lease = Lease { id, ttl, granted_ttl, keys };
        let [protobuf, text] =
            [proto::lease, json::lease].map(|write| drained(write(&header, lease.clone())));
        let keys = lease.keys.iter().map(|record| KeyValue::from(record).key).collect();
        let one = LeaseTimeToLiveResponse { header: header.field(), id, ttl, granted_ttl, keys };
        check(&one, &protobuf, &text);

        let all = || ids.iter().copied().map(LeaseId).collect();
        let [protobuf, text] = [leases, json::leases].map(|write| drained(write(&header, all())));
        let leases = ids.into_iter().map(|id| LeaseStatus { id }).collect();
        check(&LeaseLeasesResponse { header: header.field(), leases }, &protobuf, &text);
    }

    #[test]
    fn events_are_written_as_declared(
        (header, watch_id, compact_revision) in (header(), -1..2_i64, number()),
        (created, canceled, fragment) in any::<(bool, bool, bool)>(),
        cancel_reason in prop::sample::select(&["", "a \"reason\""][..]),
        changes in vec((1..300_i64, record(), any::<bool>(), option::of(record())), 0..3),
    ) {
        let (mut protobuf, mut text, mut events) = (BytesMut::new(), BytesMut::new(), Vec::new());
        for (revision, record, is_removal, previous) in changes {
            let change = Change { revision, record: &record, is_removal };
            put_event(&mut protobuf, change, previous.as_ref());
            json::put_event(&mut text, change, previous.as_ref());
            let pair = KeyValue::from(&record);
            let gone = KeyValue { key: pair.key.clone(), mod_revision: revision, ..<_>::default() };
            let (kind, kv) = match is_removal {
                true => (EventType::DELETE, Some(gone)),
                false => (EventType::PUT, Some(pair)),
            };
            events.push(Event { kind, kv, prev_kv: previous.as_ref().map(Into::into) });
        }
        let answer = WatchAnswer {
            header, watch_id, created, canceled, compact_revision, cancel_reason, fragment,
        };
        let (header, cancel_reason) = (header.field(), cancel_reason.into());
        let message = WatchResponse {
            header, watch_id, created, canceled, compact_revision, cancel_reason, fragment, events,
        };
        let line = written(|out| json::put_watch(out, &answer, &text));
        let text = line.strip_prefix(b"{\"result\":").and_then(|rest| rest.strip_suffix(b"}\n"));
        check(&message, &written(|out| answer.put(out, &protobuf)), text.expect("a line"));
    }
}
