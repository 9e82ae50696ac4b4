//! JSON as etcdctl writes it. Protobuf messages follow their declarations, and the Go client's other structs
//! are built field by field.

use std::fmt::{Display, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use quorra_net::json::{Dialect, Json};
use quorra_net::proto::Declared;

use crate::go;

/// A message.
pub(in crate::v3) fn json_of(message: &dyn Declared) -> String {
    go::json(&Json(message, Dialect::Etcdctl))
}

/// An object that grows field by field.
#[derive(Debug, Default)]
pub(in crate::v3) struct Object(String);

impl Object {
    /// Starts an object with a message's fields, like a Go struct that embeds the message.
    pub(in crate::v3) fn extending(message: &dyn Declared) -> Self {
        let whole = json_of(message);
        Self(whole.strip_suffix('}').filter(|open| *open != "{").unwrap_or_default().to_string())
    }

    /// A field that is always there; the value is JSON.
    pub(in crate::v3) fn field(mut self, name: &str, value: impl Display) -> Self {
        let before = if self.0.is_empty() { '{' } else { ',' };
        write!(self.0, "{before}\"{name}\":{value}").expect("a string takes all text");
        self
    }

    /// A text; an empty one is left out.
    pub(in crate::v3) fn text(self, name: &str, text: &str) -> Self {
        if text.is_empty() { self } else { self.field(name, go::json(&text)) }
    }

    /// The whole object.
    pub(in crate::v3) fn finish(self) -> String {
        if self.0.is_empty() { "{}".to_string() } else { self.0 + "}" }
    }
}

/// A list of values that are JSON.
pub(in crate::v3) fn list(values: &[String]) -> String {
    format!("[{}]", values.join(","))
}

/// A JSON array, or `null` if it is empty, as Go encodes a nil slice.
pub(in crate::v3) fn nullable(values: &[String]) -> String {
    if values.is_empty() { "null".to_string() } else { list(values) }
}

/// Bytes as JSON.
fn base64(bytes: impl AsRef<[u8]>) -> String {
    format!("\"{}\"", STANDARD.encode(bytes))
}

/// Keys as a list.
pub(in crate::v3) fn keys(keys: &[Bytes]) -> Vec<String> {
    keys.iter().map(base64).collect()
}
