//! `put`: sets a key's value. `txn` reuses its request parser.

use std::io::{self, Read, Write};

use clap::Command;
use quorra_net::proto::{Declared, PutRequest, PutResponse};

use super::client::{Client, Kind};
use super::print::{Fields, Out, Printable, Style, print_pair};
use super::{BAD_ARGUMENTS, failed};
use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, boolean, byte_verb, valued};
use crate::go;

/// Declares the subcommand.
pub(super) fn command() -> Command {
    byte_verb("put", "Set the value of a key.", "KEY [VALUE]")
        .visible_alias("set")
        .args([
            valued(
                "lease",
                "Attach the key to the lease with this hexadecimal ID [default: no lease].",
            )
            .value_name("ID"),
            boolean("prev-kv", "Print the previous key and value."),
            boolean("ignore-value", "Keep the current value of the key. VALUE must be omitted."),
            boolean("ignore-lease", "Keep the current lease of the key."),
        ])
        .after_help(
            "If VALUE is omitted, it is read from stdin. If KEY or VALUE starts with a dash, put \
             -- before it.",
        )
}

/// Runs the subcommand.
pub(super) fn run(_: &[&str], flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let request = request(flags, Some(&mut io::stdin()))?;
    let style = Style::of(flags)?;
    let client = Client::open(flags, out)?;
    let answer: PutResponse = client.call("etcdserverpb.KV/Put", &request, Kind::Write)?;
    style.print(&answer, out)
}

/// Builds the request. Without a value argument, the value is read from `input`.
pub(super) fn request(
    flags: &Flags<'_>,
    input: Option<&mut dyn Read>,
) -> Result<PutRequest, Failure> {
    let wrong = |text: &str| failed(BAD_ARGUMENTS, text);
    let missing = || wrong("put command needs 1 argument and input from stdin or 2 arguments");
    let arguments = flags.byte_arguments();
    let key = arguments.first().ok_or_else(missing)?;
    let ignore_value = flags.is_set("ignore-value");
    let value = match arguments.get(1) {
        Some(_) if ignore_value => {
            return Err(wrong("put command needs only 1 argument when 'ignore-value' is set"));
        }
        Some(value) => value.to_vec(),
        None if ignore_value => Vec::new(),
        None => {
            let mut value = Vec::new();
            input.ok_or_else(missing)?.read_to_end(&mut value)?;
            if value.is_empty() {
                return Err(missing());
            }
            value
        }
    };
    // An empty `--lease` is an error. Treating it as no lease would write a key that never expires.
    let lease = go::parse_int(flags.texts("lease").pop().unwrap_or("0"), 16);
    Ok(PutRequest {
        key: key.to_vec().into(),
        value: value.into(),
        lease: lease
            .map_err(|reason| wrong(&format!("bad lease ID ({reason}), expecting ID in Hex")))?,
        prev_kv: flags.is_set("prev-kv"),
        ignore_value,
        ignore_lease: flags.is_set("ignore-lease"),
    })
}

impl Printable for PutResponse {
    fn simple(&self, style: Style, out: Out<'_>) -> io::Result<()> {
        writeln!(out, "OK")?;
        self.prev_kv.iter().try_for_each(|previous| print_pair(previous, style, out))
    }

    fn fields(&self, fields: Fields) -> Option<Fields> {
        let fields = fields.header(self.header.as_ref());
        Some(fields.each(&self.prev_kv, |fields, previous| fields.pair("Prev", previous)))
    }

    fn message(&self) -> Option<&dyn Declared> {
        Some(self)
    }
}
