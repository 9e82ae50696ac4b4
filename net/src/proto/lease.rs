//! Encodes the lease responses that may be large: the keys of one lease, and the list of all leases.

use std::ops::Range;

use bytes::BytesMut;
use quorra_core::store::v3::{Detail, LeaseId, LeaseList, Record, Records};

use super::answer::Header;
use super::pieces::{PieceWriter, Place};
use super::wire::{delimited_bytes, number_bytes, put_delimited, put_number, put_text};
use crate::grpc;
use crate::http::Body;

/// A `LeaseTimeToLiveResponse` whose keys are still the store's records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lease {
    /// The lease ID.
    pub id: i64,
    /// The remaining TTL, in seconds.
    pub ttl: i64,
    /// The granted TTL, in seconds.
    pub granted_ttl: i64,
    /// The records of the attached keys.
    pub keys: Records,
}

/// Encodes an answer about one lease, its gRPC prefix included.
#[must_use]
pub fn lease(header: &Header, lease: Lease) -> Body {
    let numbers = [lease.id, lease.ttl, lease.granted_ttl].map(i64::cast_unsigned);
    let bytes = delimited_bytes(header.bytes())
        + numbers.iter().map(|number| number_bytes(*number)).sum::<usize>()
        + lease.keys.keys_bytes();
    let whole = grpc::PREFIX_BYTES + bytes;
    let mut writer = PieceWriter::new(whole, put_key);
    grpc::put_prefix(&mut writer.out, bytes);
    header.put(&mut writer.out);
    for (field, number) in (2..).zip(numbers) {
        put_number(&mut writer.out, field, number);
    }
    writer.records(5, lease.keys, Detail::Indexed);
    writer.finish(Some(whole))
}

/// A [`crate::proto::WriteRecord`] that writes only the key.
fn put_key(out: &mut BytesMut, record: &Record, place: Place, _: Range<usize>) {
    put_text(out, place.field, record.key());
}

/// Encodes a `LeaseLeasesResponse`, its gRPC prefix included.
#[must_use]
pub fn leases(header: &Header, leases: LeaseList) -> Body {
    let bytes = delimited_bytes(header.bytes()) + leases.message_bytes();
    let whole = grpc::PREFIX_BYTES + bytes;
    let mut writer = PieceWriter::new(whole, put_key);
    grpc::put_prefix(&mut writer.out, bytes);
    header.put(&mut writer.out);
    writer.leases(leases, put_status, put_status);
    writer.finish(Some(whole))
}

fn put_status(out: &mut BytesMut, LeaseId(id): LeaseId) {
    put_delimited(out, 2, number_bytes(id.cast_unsigned()));
    put_number(out, 1, id.cast_unsigned());
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(body: Body) -> Vec<u8> {
        let Body::Full(bytes) = body else { panic!("a short answer is whole") };
        let length = u32::from_be_bytes([bytes[1], bytes[2], bytes[3], bytes[4]]) as usize;
        assert_eq!(bytes.len(), grpc::PREFIX_BYTES + length, "the prefix tells the length");
        bytes[grpc::PREFIX_BYTES..].to_vec()
    }

    #[test]
    fn zeros_are_left_out_and_negative_numbers_are_long() {
        let header = Header { revision: 5, ..Header::default() };
        assert_eq!(message(lease(&header, Lease::default())), b"\x0a\x02\x18\x05");
        let keys = ["a", "bc"].map(|key| Record::new(2, 2, 1, 7, key.as_bytes(), b"v"));
        let whole = Lease { id: 7, ttl: -1, granted_ttl: 300, keys: keys.into_iter().collect() };
        let minus_one = b"\x18\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01";
        let expected =
            [b"\x0a\x02\x18\x05\x10\x07", &minus_one[..], b"\x20\xac\x02\x2a\x01a\x2a\x02bc"];
        assert_eq!(message(lease(&header, whole)), expected.concat());
        let list = LeaseList::from_iter([LeaseId(7), LeaseId(300)]);
        let expected = b"\x0a\x02\x18\x05\x12\x02\x08\x07\x12\x03\x08\xac\x02";
        assert_eq!(message(leases(&header, list)), expected);
    }
}
