//! The fields of small peer messages, encoded with bincode. Nothing durable is written this way.
//!
//! A message may grow at its end: from format level 2 on, a reader ignores fields that it does not
//! know. Level 1 refuses them, so they are sent only when the cluster's level allows it.
//!
//! The *format level* is the cluster-wide version of the data and wire formats.

use bytes::{Bytes, BytesMut};
use quorra_core::codec::{DecodeError, Write};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The allocation limit for decoding, whatever lengths the input declares.
const DECODED_BYTES_MAX: usize = 4 << 20;

/// Appends a value.
pub(super) fn put<T: Serialize>(out: &mut BytesMut, value: &T) {
    let bytes = bincode::serde::encode_to_vec(value, bincode::config::standard())
        .expect("plain data with derived serialisers can always be encoded");
    out.put_bytes(&bytes);
}

/// The value that `content` begins with.
pub(super) fn get<T: DeserializeOwned>(content: &Bytes) -> Result<T, DecodeError> {
    Fields(content).take()
}

/// The fields of a message that have not been read yet.
pub(super) struct Fields<'a>(pub(super) &'a [u8]);

impl Fields<'_> {
    /// Reads the next field.
    pub(super) fn take<T: DeserializeOwned>(&mut self) -> Result<T, DecodeError> {
        let configuration = bincode::config::standard().with_limit::<DECODED_BYTES_MAX>();
        let (value, length) = bincode::serde::decode_from_slice(self.0, configuration)
            .map_err(|_| DecodeError { rule: "a control message is malformed", offset: 0 })?;
        self.0 = self.0.get(length..).unwrap_or_default();
        Ok(value)
    }
}
