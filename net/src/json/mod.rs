//! The messages of etcd's v3 API as JSON (proto3's mapping, as etcd 3.5's gateway speaks it).
//!
//! Reading and writing are streams: no tree of values is built. What is read may name fields in
//! either form (`range_end`, `rangeEnd`), give 64-bit numbers as text or as numbers and enums by
//! name or number; unknown fields are passed over and null is absent. What is written has names
//! with underscores, 64-bit numbers as text and bytes as padded base64, and leaves zeros out.
//!
//! Both go by the messages' declarations. Only what is full of the store's records has writers of
//! its own, as in [`crate::proto`].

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

/// Reads a message. Nothing at all is the empty message, and so is null; what follows the first
/// document is ignored (as in etcd). Nesting is bounded by the reader (128 levels).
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

/// Documents of one body: each may be two bytes long, and makes a message of hundreds.
const DOCUMENTS_MAX: usize = 4_096;

/// Reads all documents, for a call that takes several messages.
///
/// # Errors
/// As [`read`], for the first that is wrong; or that there are too many.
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
