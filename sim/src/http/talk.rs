//! Requests and response parts, independent of the HTTP version.

use bytes::{BufMut, Bytes, BytesMut};

/// Identifies a call on one connection. Later calls have higher tokens.
pub(crate) type Token = u64;

/// An HTTP request.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub(crate) method: &'static str,
    pub(crate) target: String,
    pub(crate) media: &'static str,
    /// The value of the `Authorization` header.
    pub(crate) authorization: Option<String>,
    pub(crate) body: Bytes,
}

/// Header or trailer fields, with lowercase names.
pub(crate) type Fields = Vec<(String, Bytes)>;

/// A part of a response.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Heard {
    /// The status and the header fields.
    Head(Token, u16, Fields),
    /// A part of the body.
    Body(Token, Bytes),
    /// The response is complete, with these trailers.
    End(Token, Fields),
    /// The member has reset the stream.
    Cancelled(Token),
    /// The member has sent GOAWAY, and accepts no more calls on this connection.
    Last,
}

/// A field's text.
pub(crate) fn field<'a>(fields: &'a Fields, name: &str) -> Option<&'a str> {
    let found = fields.iter().find(|(known, _)| known == name);
    found.and_then(|(_, value)| std::str::from_utf8(value).ok())
}

/// The flag and the length in front of each gRPC message.
pub(crate) const PREFIX_BYTES: usize = 5;

/// A gRPC message with its prefix.
pub(crate) fn with_prefix(message: &[u8]) -> Bytes {
    let mut body = BytesMut::new();
    body.put_u8(0);
    body.put_u32(u32::try_from(message.len()).expect("requests are small"));
    body.put_slice(message);
    body.freeze()
}

/// A gzip-compressed gRPC message with its prefix.
pub(crate) fn compressed(message: &[u8]) -> Bytes {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    let packed = std::io::Write::write_all(&mut encoder, message).and_then(|()| encoder.finish());
    let mut body = with_prefix(&packed.expect("memory takes all bytes")).to_vec();
    body[0] = 1;
    body.into()
}

/// Takes the first gRPC message out of a body, if it is complete.
pub(crate) fn take_message(body: &mut BytesMut) -> Option<Bytes> {
    let &[_, length @ ..] = body.first_chunk::<PREFIX_BYTES>()?;
    let end = PREFIX_BYTES + u32::from_be_bytes(length) as usize;
    (end <= body.len()).then(|| body.split_to(end).freeze().slice(PREFIX_BYTES..))
}
