//! The protobuf messages of the cases, written by hand: fields of bytes, and numbers.

use prost::encoding::encode_varint;

const KEY: &[u8] = b"bench/";
/// The range end that covers every key with the prefix [`KEY`].
const RANGE_END: &[u8] = b"bench0";

fn put_bytes(out: &mut Vec<u8>, field: u8, bytes: &[u8]) {
    out.push(field << 3 | 2);
    encode_varint(bytes.len() as u64, out);
    out.extend(bytes);
}

fn put_number(out: &mut Vec<u8>, field: u8, number: u64) {
    out.push(field << 3);
    encode_varint(number, out);
}

/// The key with this number. Keys sort in the order of their numbers.
pub(crate) fn key(number: usize) -> Vec<u8> {
    format!("bench/{number:026}").into_bytes()
}

/// `PutRequest` of a key; a lease of zero is none.
pub(crate) fn put(number: usize, lease: u64) -> Vec<u8> {
    let mut out = Vec::new();
    put_bytes(&mut out, 1, &key(number));
    put_bytes(&mut out, 2, &[b'v'; 256]);
    put_number(&mut out, 3, lease);
    out
}

/// `LeaseGrantRequest`
pub(crate) fn grant(lease: u64, seconds: u64) -> Vec<u8> {
    let mut out = Vec::new();
    put_number(&mut out, 1, seconds);
    put_number(&mut out, 2, lease);
    out
}

/// `RangeRequest` of at most `limit` keys, starting at key `first`.
pub(crate) fn page(first: usize, limit: usize) -> Vec<u8> {
    let mut out = Vec::new();
    put_bytes(&mut out, 1, &key(first));
    put_bytes(&mut out, 2, RANGE_END);
    put_number(&mut out, 3, limit as u64);
    out
}

fn interval() -> Vec<u8> {
    let mut out = Vec::new();
    put_bytes(&mut out, 1, KEY);
    put_bytes(&mut out, 2, RANGE_END);
    out
}

/// `RangeRequest` of all keys.
pub(crate) fn range(count_only: bool) -> Vec<u8> {
    let mut out = interval();
    put_number(&mut out, 9, count_only.into());
    out
}

/// `TxnRequest` that reads all keys and writes one.
pub(crate) fn reading_txn() -> Vec<u8> {
    let mut put = Vec::new();
    put_bytes(&mut put, 1, b"read");
    put_bytes(&mut put, 2, b"all");
    txn(&[(1, range(false)), (2, put)])
}

/// `TxnRequest` that deletes all keys.
pub(crate) fn deleting_txn(previous: bool) -> Vec<u8> {
    let mut delete = interval();
    put_number(&mut delete, 3, previous.into());
    txn(&[(3, delete)])
}

/// A transaction of these `RequestOp`s.
fn txn(operations: &[(u8, Vec<u8>)]) -> Vec<u8> {
    let mut out = Vec::new();
    for (field, message) in operations {
        let mut operation = Vec::new();
        put_bytes(&mut operation, *field, message);
        put_bytes(&mut out, 2, &operation);
    }
    out
}
