//! Encodes the store's responses as protobuf messages with a gRPC prefix.
//!
//! Protobuf puts a length before each nested message, so sizes are computed before anything is written. The
//! size functions and the writers must agree, which the tests check.

use std::ops::Range;

use bytes::{BufMut, Bytes, BytesMut};
use quorra_core::store::v3::{Answer, Detail, Record, Records};

use super::messages::{KeyValue, ResponseHeader};
use super::pieces::{PieceWriter, Place};
use super::wire::{delimited_bytes, number_bytes, put_delimited, put_number, put_text};
use crate::grpc;
use crate::http::Body;

/// `etcdserverpb.ResponseHeader`; what is zero is left out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Header {
    /// The cluster ID.
    pub cluster: u64,
    /// The ID of the responding member.
    pub member: u64,
    /// The store's revision.
    pub revision: i64,
    /// The present term.
    pub term: u64,
}

impl Header {
    /// The header of a response nested in a transaction. As in etcd, it has only the revision, and is empty
    /// for a nested transaction.
    #[must_use]
    pub fn within(answer: &Answer) -> Self {
        let is_txn = matches!(answer, Answer::Txn { .. });
        Self { revision: if is_txn { 0 } else { answer.revision() }, ..Self::default() }
    }

    /// The header as the field of a message.
    #[must_use]
    pub fn field(&self) -> Option<ResponseHeader> {
        let Self { cluster: cluster_id, member: member_id, revision, term: raft_term } = *self;
        Some(ResponseHeader { cluster_id, member_id, revision, raft_term })
    }

    pub(super) fn bytes(&self) -> usize {
        number_bytes(self.cluster)
            + number_bytes(self.member)
            + number_bytes(self.revision as u64)
            + number_bytes(self.term)
    }

    pub(super) fn put(&self, out: &mut BytesMut) {
        put_delimited(out, 1, self.bytes());
        put_number(out, 1, self.cluster);
        put_number(out, 2, self.member);
        put_number(out, 3, self.revision as u64);
        put_number(out, 4, self.term);
    }
}

impl From<&Record> for KeyValue {
    /// Copies the key and value, so it is meant for responses with a single pair.
    fn from(record: &Record) -> Self {
        Self {
            key: Bytes::copy_from_slice(record.key()),
            create_revision: record.create_revision(),
            mod_revision: record.mod_revision(),
            version: record.version(),
            value: Bytes::copy_from_slice(record.value()),
            lease: record.lease(),
        }
    }
}

/// Encodes an answer with this header, its gRPC prefix included.
#[must_use]
pub fn answer(header: &Header, answer: Answer) -> Body {
    let bytes = answer_bytes(header, &answer);
    let whole = grpc::PREFIX_BYTES + bytes;
    let mut writer = PieceWriter::new(whole, put_record_part);
    grpc::put_prefix(&mut writer.out, bytes);
    put_answer(&mut writer, header, answer);
    writer.finish(Some(whole))
}

fn answer_bytes(header: &Header, answer: &Answer) -> usize {
    let content = match answer {
        Answer::Range(range) => {
            range.records.message_bytes(range.detail)
                + number_bytes(range.more.into())
                + number_bytes(range.count)
        }
        Answer::Put { previous, .. } => previous
            .as_ref()
            .map_or(0, |record| delimited_bytes(record.message_bytes(Detail::Whole))),
        Answer::DeleteRange { deleted, previous, .. } => {
            number_bytes(*deleted) + previous.message_bytes(Detail::Whole)
        }
        Answer::Txn { succeeded, answers, .. } => {
            let ops = answers.iter().map(|answer| delimited_bytes(op_bytes(answer)));
            number_bytes((*succeeded).into()) + ops.sum::<usize>()
        }
        Answer::Compact { .. } | Answer::Hash { .. } => 0,
    };
    delimited_bytes(header.bytes()) + content
}

/// An `etcdserverpb.ResponseOp`.
fn op_bytes(answer: &Answer) -> usize {
    delimited_bytes(answer_bytes(&Header::within(answer), answer))
}

fn put_answer(writer: &mut PieceWriter, header: &Header, answer: Answer) {
    header.put(&mut writer.out);
    match answer {
        Answer::Range(range) => {
            writer.records(2, range.records, range.detail);
            put_number(&mut writer.out, 3, range.more.into());
            put_number(&mut writer.out, 4, range.count);
        }
        Answer::Put { previous, .. } => {
            writer.records(2, previous.into_iter().collect(), Detail::Whole);
        }
        Answer::DeleteRange { deleted, previous, .. } => {
            put_number(&mut writer.out, 2, deleted);
            writer.records(3, previous, Detail::Whole);
        }
        Answer::Txn { succeeded, answers, .. } => {
            put_number(&mut writer.out, 2, succeeded.into());
            answers.into_iter().for_each(|answer| put_op(writer, answer));
        }
        Answer::Compact { .. } | Answer::Hash { .. } => {}
    }
}

fn put_op(writer: &mut PieceWriter, answer: Answer) {
    let field = match answer {
        Answer::Range(_) => 1,
        Answer::Put { .. } => 2,
        Answer::DeleteRange { .. } => 3,
        Answer::Txn { .. } => 4,
        Answer::Compact { .. } | Answer::Hash { .. } => panic!("no transaction holds it"),
    };
    let header = Header::within(&answer);
    put_delimited(&mut writer.out, 3, op_bytes(&answer));
    put_delimited(&mut writer.out, field, answer_bytes(&header, &answer));
    put_answer(writer, &header, answer);
}

/// The fields that only the last message of a streamed range has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RangeEnd {
    /// The response header.
    pub header: Header,
    /// Whether the limit has left out some keys.
    pub more: bool,
    /// The total number of keys in the range.
    pub count: u64,
}

/// Appends a part of a range, an `etcdserverpb.RangeStreamResponse` behind its gRPC prefix.
pub fn put_range_part(
    out: &mut BytesMut,
    records: &Records,
    detail: Detail,
    end: Option<&RangeEnd>,
) {
    let end_bytes = |end: &RangeEnd| {
        let header = delimited_bytes(end.header.bytes());
        header + number_bytes(end.more.into()) + number_bytes(end.count)
    };
    let bytes = records.message_bytes(detail) + end.map_or(0, end_bytes);
    let whole = delimited_bytes(bytes);
    out.reserve(grpc::PREFIX_BYTES + whole);
    grpc::put_prefix(out, whole);
    put_delimited(out, 1, bytes);
    if let Some(end) = end {
        end.header.put(out);
    }
    for record in records.iter() {
        put_record(out, record, Place { field: 2, detail, first: false });
    }
    if let Some(end) = end {
        put_number(out, 3, end.more.into());
        put_number(out, 4, end.count);
    }
}

/// Appends a `mvccpb.KeyValue`.
pub(super) fn put_record(out: &mut BytesMut, record: &Record, place: Place) {
    put_record_part(out, record, place, 0..place.value(record).len());
}

/// See [`super::WriteRecord`].
fn put_record_part(out: &mut BytesMut, record: &Record, place: Place, part: Range<usize>) {
    let value = place.value(record);
    if part.start == 0 {
        put_delimited(out, place.field, record.message_bytes(place.detail));
        put_text(out, 1, record.key());
        put_number(out, 2, record.create_revision() as u64);
        put_number(out, 3, record.mod_revision() as u64);
        put_number(out, 4, record.version() as u64);
        if !value.is_empty() {
            put_delimited(out, 5, value.len());
        }
    }
    out.put_slice(&value[part.clone()]);
    if part.end == value.len() && place.detail != Detail::Indexed {
        put_number(out, 6, record.lease() as u64);
    }
}

#[cfg(test)]
mod tests {
    use quorra_core::store::v3::RangeAnswer;

    use super::*;

    fn encoded(header: &Header, given: Answer) -> BytesMut {
        let mut out = BytesMut::new();
        match answer(header, given) {
            Body::Full(bytes) => out.extend_from_slice(&bytes),
            Body::Lazy(mut body) => {
                let bytes = body.remaining().expect("protobuf knows its length");
                while body.fill(&mut out, 1000) {
                    assert_eq!(body.remaining(), Some(bytes - out.len() as u64));
                }
                assert_eq!(body.remaining(), Some(0));
            }
            other => panic!("answers are whole or lazy, not {other:?}"),
        }
        let length = u32::from_be_bytes([out[1], out[2], out[3], out[4]]) as usize;
        assert_eq!(out.len(), grpc::PREFIX_BYTES + length, "the prefix tells the length");
        out.split_off(grpc::PREFIX_BYTES)
    }

    fn record(key: &[u8], value: &[u8]) -> Record {
        Record::new(2, 300, 1, 0, key, value)
    }

    const KEY_VALUE: &[u8] = b"\x0a\x01a\x10\x02\x18\xac\x02\x20\x01\x2a\x01b";

    #[test]
    fn bytes_of_a_range() {
        let range = RangeAnswer {
            revision: 5,
            records: Records::from_iter([record(b"a", b"b")]),
            detail: Detail::Whole,
            more: true,
            count: 7,
        };
        let header = Header { cluster: 1, member: 2, revision: 5, term: 3 };
        let expected =
            [b"\x0a\x08\x08\x01\x10\x02\x18\x05\x20\x03\x12\x0d", KEY_VALUE, b"\x18\x01\x20\x07"];
        assert_eq!(encoded(&header, Answer::Range(range)), expected.concat());
    }

    #[test]
    fn bytes_of_a_transaction() {
        let nested = Answer::Txn { revision: 9, succeeded: false, answers: Vec::new() };
        let put = Answer::Put { revision: 9, previous: Some(record(b"a", b"b")) };
        let delete = Answer::DeleteRange {
            revision: 9,
            deleted: 1,
            previous: Records::from_iter([record(b"a", b"b")]),
        };
        let txn = Answer::Txn { revision: 9, succeeded: true, answers: vec![nested, put, delete] };
        let expected = [
            b"\x0a\x02\x18\x09\x10\x01",
            // A nested transaction has an empty header, and fields that are false are omitted.
            &b"\x1a\x04\x22\x02\x0a\x00"[..],
            b"\x1a\x15\x12\x13\x0a\x02\x18\x09\x12\x0d",
            KEY_VALUE,
            b"\x1a\x17\x1a\x15\x0a\x02\x18\x09\x10\x01\x1a\x0d",
            KEY_VALUE,
        ];
        let header = Header { revision: 9, ..Header::default() };
        assert_eq!(encoded(&header, txn), expected.concat());
    }

    #[test]
    fn large_answers_are_encoded_as_they_are_read() {
        let value = [b'v'; 900];
        let ranges = |count: u64| RangeAnswer {
            revision: 5,
            records: (0..count).map(|n| record(&n.to_be_bytes(), &value)).collect(),
            detail: Detail::Whole,
            more: false,
            count,
        };
        let header = Header { revision: 5, ..Header::default() };
        let large = Answer::Range(ranges(1000));
        assert!(matches!(answer(&header, large.clone()), Body::Lazy(_)));
        let alone = encoded(&header, large.clone());
        let txn = Answer::Txn { revision: 5, succeeded: false, answers: vec![large] };
        let within = encoded(&header, txn);
        assert!(within.ends_with(&alone));
    }

    /// A client that does not read must not make the member copy a whole large value. Thousands of such
    /// requests would exhaust its memory.
    #[test]
    fn of_a_large_value_only_as_much_is_encoded_as_is_wanted() {
        let value: Vec<u8> = (0..200_000_u32).map(|at| at as u8).collect();
        let records = || Records::from_iter([record(b"a", &value), record(b"b", b"")]);
        let range = RangeAnswer { records: records(), count: 2, ..RangeAnswer::default() };
        for answer in [answer, crate::json::answer] {
            let Body::Lazy(mut body) = answer(&Header::default(), Answer::Range(range.clone()))
            else {
                panic!("it is large");
            };
            let (mut out, mut whole) = (BytesMut::new(), BytesMut::new());
            while {
                let before = out.len();
                let more = body.fill(&mut out, 1_000);
                assert!((1..1_500).contains(&(out.len() - before)), "a part of {more}");
                more
            } {}
            let Body::Lazy(mut body) = answer(&Header::default(), Answer::Range(range.clone()))
            else {
                panic!("it is large");
            };
            assert!(!body.fill(&mut whole, usize::MAX / 2), "nothing is left");
            assert!(out == whole, "it reads the same in parts");
        }
    }
}
