//! Encodes the responses of `LeaseTimeToLive` and `LeaseLeases` as JSON.

use std::ops::Range;

use bytes::{BufMut, BytesMut};
use quorra_core::store::v3::{Detail, LeaseId, LeaseList, Record};

use super::answer::{put_header, text_bytes};
use super::object::{Object, put_base64};
use crate::http::Body;
use crate::proto::{Header, Lease, PieceWriter, Place};

/// An answer about one lease; see [`Lease`].
#[must_use]
pub fn lease(header: &Header, lease: Lease) -> Body {
    const FRAME_BYTES: usize = 256;
    let about = FRAME_BYTES + text_bytes(lease.keys.keys_bytes()) + lease.keys.len();
    let mut writer = PieceWriter::new(about, put_key);
    let mut object = Object::open(&mut writer.out);
    put_header(object.name("header"), header);
    object.number("ID", lease.id);
    object.number("TTL", lease.ttl);
    object.number("grantedTTL", lease.granted_ttl);
    if !lease.keys.is_empty() {
        object.name("keys").put_u8(b'[');
        writer.records(0, lease.keys, Detail::Indexed);
        writer.out.put_u8(b']');
    }
    writer.out.put_u8(b'}');
    writer.finish(None)
}

/// A [`crate::proto::WriteRecord`] that writes only the key.
fn put_key(out: &mut BytesMut, record: &Record, place: Place, _: Range<usize>) {
    if !place.first {
        out.put_u8(b',');
    }
    out.put_u8(b'"');
    put_base64(out, record.key());
    out.put_u8(b'"');
}

/// `etcdserverpb.LeaseLeasesResponse`
#[must_use]
pub fn leases(header: &Header, leases: LeaseList) -> Body {
    const STATUS_BYTES: usize = 30;
    let mut writer = PieceWriter::new(leases.len() * STATUS_BYTES, put_key);
    let mut object = Object::open(&mut writer.out);
    put_header(object.name("header"), header);
    if !leases.is_empty() {
        object.name("leases");
        writer.leases(leases, put_status::<b'['>, put_status::<b','>);
        writer.out.put_u8(b']');
    }
    writer.out.put_u8(b'}');
    writer.finish(None)
}

fn put_status<const BEFORE: u8>(out: &mut BytesMut, lease: LeaseId) {
    out.put_u8(BEFORE);
    let mut status = Object::open(out);
    status.number("ID", lease.0);
    status.close();
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(body: Body) -> String {
        let Body::Full(bytes) = body else { panic!("a short answer is whole") };
        String::from_utf8(bytes.to_vec()).expect("JSON is text")
    }

    /// Encoding 100,000 leases at once would stall the event loop.
    #[test]
    fn many_leases_are_written_as_they_are_taken() {
        let header = Header { revision: 5, ..Header::default() };
        let all = LeaseList::from_iter(vec![LeaseId(7); 20_000]);
        let [json, protobuf] = [leases, crate::proto::leases].map(|write| {
            let Body::Lazy(mut body) = write(&header, all.clone()) else { panic!("it is long") };
            let mut out = BytesMut::new();
            assert!(body.fill(&mut out, 1_000) && out.len() < 1_100);
            while body.fill(&mut out, 1_000) {}
            assert_eq!(body.remaining().unwrap_or(0), 0);
            out
        });
        let list = vec![r#"{"ID":"7"}"#; all.len()].join(",");
        assert_eq!(json, format!(r#"{{"header":{{"revision":"5"}},"leases":[{list}]}}"#));
        assert!(protobuf.ends_with(&[0x12, 2, 8, 7].repeat(all.len())));
    }

    #[test]
    fn leases_read_as_etcds() {
        let header = Header { revision: 5, ..Header::default() };
        let keys = ["a", "bc"].map(|key| Record::new(2, 2, 1, 7, key.as_bytes(), b"v"));
        let whole = Lease { id: 7, ttl: -1, granted_ttl: 300, keys: keys.into_iter().collect() };
        let expected = concat!(
            r#"{"header":{"revision":"5"},"ID":"7","TTL":"-1","grantedTTL":"300","#,
            r#""keys":["YQ==","YmM="]}"#,
        );
        assert_eq!(text(lease(&header, whole)), expected);
        assert_eq!(text(lease(&header, Lease::default())), r#"{"header":{"revision":"5"}}"#);
        let list = LeaseList::from_iter([LeaseId(7), LeaseId(-3)]);
        let expected = r#"{"header":{"revision":"5"},"leases":[{"ID":"7"},{"ID":"-3"}]}"#;
        assert_eq!(text(leases(&header, list)), expected);
    }
}
