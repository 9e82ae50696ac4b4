//! Helpers for response headers and key-value pairs.

use std::io;

use quorra_net::proto::{KeyValue, ResponseHeader};

use super::{Out, Style};

/// The response's header, or one of zeros if it is missing.
pub(in crate::v3) fn header(header: Option<&ResponseHeader>) -> ResponseHeader {
    header.cloned().unwrap_or_default()
}

/// A line with the key, unless only values are wanted, and one with the value.
pub(in crate::v3) fn print_pair(pair: &KeyValue, style: Style, out: Out<'_>) -> io::Result<()> {
    if !style.values_only {
        print_bytes(&pair.key, style, out)?;
    }
    print_bytes(&pair.value, style, out)
}

/// Bytes as they are, or each of them in hexadecimal.
fn print_bytes(bytes: &[u8], style: Style, out: Out<'_>) -> io::Result<()> {
    if style.hexadecimal {
        bytes.iter().try_for_each(|byte| write!(out, "\\x{byte:02x}"))?;
    } else {
        out.write_all(bytes)?;
    }
    writeln!(out)
}
