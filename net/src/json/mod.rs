//! The messages of etcd's v3 API as JSON (proto3's mapping, as etcd 3.5's gateway speaks it).
//!
//! Both directions are streaming, and build no tree of values. Input may name fields in either form
//! (`range_end`, `rangeEnd`), give 64-bit integers as strings or numbers, and give enums by name or number.
//! Unknown fields are skipped, and null means absent. Output has the original field names, 64-bit integers as
//! strings and bytes as padded base64, and omits zero values.
//!
//! Both are driven by the message declarations. Only responses that contain the store's records have
//! hand-written encoders, as in [`crate::proto`].

mod answer;
mod error;
mod form;
mod lease;
mod object;
mod reader;
#[cfg(test)]
mod tests;
mod watch;
mod writer;

pub use answer::answer;
pub use error::{error, stream_error};
pub use lease::{lease, leases};
pub(crate) use watch::{WATCH_TAIL, put_watch_head};
pub use watch::{put_event, put_watch};
pub use writer::{Dialect, Json, put};

use serde::Deserialize;

use crate::proto::Declared;
use reader::Document;

/// Parses a message. Blank input is the empty message, and anything after the first document is ignored, as
/// in etcd. Nesting is limited to 128 levels.
///
/// # Errors
/// A text for the client: what is wrong, and where.
pub fn read<M: Declared + Default>(text: &[u8]) -> Result<M, String> {
    if text.iter().all(u8::is_ascii_whitespace) {
        return Ok(M::default());
    }
    let mut reader = serde_json::Deserializer::from_slice(text);
    let document = Document::deserialize(&mut reader).map_err(|error| error.to_string())?;
    Ok(document.0)
}

/// The limit on documents per body. A two-byte document decodes to a message of hundreds of bytes.
const DOCUMENTS_MAX: usize = 4_096;

/// Reads all documents, for a call that takes several messages.
///
/// # Errors
/// Like [`read`] for the first invalid document, or if there are too many documents.
pub fn read_all<M: Declared + Default>(text: &[u8]) -> Result<Vec<M>, String> {
    let mut documents =
        serde_json::Deserializer::from_slice(text).into_iter::<Option<Document<M>>>();
    let first = documents.by_ref().take(DOCUMENTS_MAX);
    let messages = first.map(|message| message.map(|given| given.unwrap_or_default().0));
    let messages = messages.collect::<Result<_, _>>().map_err(|error| error.to_string())?;
    match documents.next() {
        None => Ok(messages),
        Some(_) => Err(format!("more than {DOCUMENTS_MAX} messages in one request")),
    }
}
