//! What a client and a member say to each other, whatever the protocol: calls, and answers that
//! come in parts.

use bytes::{BufMut, Bytes, BytesMut};

/// Names a call on one connection, in the order of their asking.
pub(crate) type Token = u64;

/// A request, as far as protocols are concerned.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub(crate) method: &'static str,
    pub(crate) target: String,
    pub(crate) media: &'static str,
    /// Who asks, as the field `Authorization` says it.
    pub(crate) authorization: Option<String>,
    pub(crate) body: Bytes,
}

/// Fields of a head or of trailers, names in lower case.
pub(crate) type Fields = Vec<(String, Bytes)>;

/// A part of an answer.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Heard {
    /// An answer begins.
    Head(Token, u16, Fields),
    /// A part of its body.
    Body(Token, Bytes),
    /// It is whole.
    End(Token, Fields),
    /// It will never be.
    Cancelled(Token),
    /// The member takes no more calls on this connection.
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

/// The same, compressed with gzip.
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
