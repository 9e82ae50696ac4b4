//! Output of `config` and `catalog`, which may contain untrusted text from keys and values.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::io::{self, Write};

use crate::go;

/// Escapes all control characters except newlines and tabs.
pub(super) fn printable(text: &str) -> String {
    let line = |line: &str| Vec::from_iter(line.split('\t').map(go::visible)).join("\t");
    Vec::from_iter(text.split('\n').map(line)).join("\n")
}

/// Writes a line to stderr. A closed stderr must not stop a long-running subcommand.
pub(super) fn log(message: impl Display) {
    let _closed = io::stderr().write_all(printable(&format!("{message}\n")).as_bytes());
}

/// Logs each warning once for as long as it applies.
#[derive(Default)]
pub(super) struct Warnings(BTreeSet<String>);

impl Warnings {
    /// Replaces the warnings that apply, and logs the new ones.
    pub(super) fn set(&mut self, warnings: impl IntoIterator<Item = String>) {
        let current = BTreeSet::from_iter(warnings);
        current.difference(&self.0).for_each(|warning| log(format_args!("Warning: {warning}")));
        self.0 = current;
    }
}
