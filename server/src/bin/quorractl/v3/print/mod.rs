//! The output formats: simple, json, fields, table and protobuf.
//!
//! Each subcommand implements [`Printable`] for its results. It omits the formats that etcdctl does not
//! support for them, and this module rejects those.

mod fields;
mod json;
mod pairs;
mod table;

pub(super) use fields::Fields;
pub(super) use json::{Object, json_of, keys, list, nullable};
pub(super) use pairs::{header, print_pair};
pub(super) use table::Table;

use std::io::{self, Write};

use quorra_net::proto::Declared;

use super::{BAD_FEATURE, failed};
use crate::failure::{Failure, Outcome};
use crate::flags::Flags;

/// Where answers are printed.
pub(super) type Out<'a> = &'a mut dyn Write;

/// An output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    /// Plain text.
    Simple,
    /// As Go writes the client's types.
    Json,
    /// A line for each field.
    Fields,
    /// A table with borders.
    Table,
    /// The encoded protobuf message.
    Protobuf,
}

/// The output options.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Style {
    /// The output format.
    pub(super) form: Form,
    /// Bytes and ids in hexadecimal.
    pub(super) hexadecimal: bool,
    /// Values without their keys.
    pub(super) values_only: bool,
}

/// Something to print.
pub(super) trait Printable {
    /// Prints plain text. Diagnostics go to stderr.
    fn simple(&self, style: Style, out: Out<'_>) -> io::Result<()>;

    /// The underlying protobuf message, if any. The JSON and protobuf formats default to it.
    fn message(&self) -> Option<&dyn Declared> {
        None
    }

    /// As `encoding/json` writes it.
    fn json(&self, _: Style) -> Option<String> {
        self.message().map(json_of)
    }

    /// A line for each field.
    fn fields(&self, _: Fields) -> Option<Fields> {
        None
    }

    /// The table format.
    fn table(&self) -> Option<Table> {
        None
    }

    /// The protobuf encoding.
    fn protobuf(&self) -> Option<Vec<u8>> {
        self.message().map(Declared::protobuf)
    }
}

impl Style {
    /// The form that flags or environment name.
    pub(super) fn of(flags: &Flags<'_>) -> Result<Self, Failure> {
        let form = match flags.text_or("write-out", &["WRITE_OUT"]).unwrap_or("simple") {
            "simple" => Form::Simple,
            "json" => Form::Json,
            "fields" => Form::Fields,
            "table" => Form::Table,
            "protobuf" => Form::Protobuf,
            _ => return Err(failed(BAD_FEATURE, "unsupported output format")),
        };
        let hexadecimal = flags.bool_or("hex", "HEX").map_err(Failure::usage)?.unwrap_or_default();
        Ok(Self { form, hexadecimal, values_only: false })
    }

    /// Whether the format is plain text.
    pub(super) fn is_simple(self) -> bool {
        self.form == Form::Simple
    }

    /// Prints a response.
    pub(super) fn print(self, answer: &impl Printable, out: Out<'_>) -> Outcome {
        let unsupported = |name| {
            let text = format!("{name} not supported as output format");
            move || failed(BAD_FEATURE, text)
        };
        match self.form {
            Form::Simple => answer.simple(self, out)?,
            Form::Json => writeln!(out, "{}", answer.json(self).ok_or_else(unsupported("json"))?)?,
            Form::Fields => {
                let fields = answer.fields(Fields::new(self.hexadecimal));
                out.write_all(fields.ok_or_else(unsupported("fields"))?.text().as_bytes())?;
            }
            Form::Table => answer.table().ok_or_else(unsupported("table"))?.print(out)?,
            Form::Protobuf => {
                out.write_all(&answer.protobuf().ok_or_else(unsupported("protobuf"))?)?;
            }
        }
        // Flush, so that streamed responses such as watch events appear immediately.
        Ok(out.flush()?)
    }
}
