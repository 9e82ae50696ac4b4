//! `del`: deletes a key or a range. `txn` reuses its request parser.

use std::io::{self, Write};
use std::time::Duration;

use clap::Command;
use quorra_net::proto::{Declared, DeleteRangeRequest, DeleteRangeResponse};

use super::client::{Client, Kind};
use super::print::{Fields, Out, Printable, Style, print_pair};
use super::range;
use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, boolean, byte_verb};
use crate::go;

/// The delay before a range is deleted, during which Ctrl-C cancels it.
const REGRET: Duration = Duration::from_secs(2);

/// Declares the subcommand.
pub(super) fn command() -> Command {
    byte_verb("del", "Delete a key or a range of keys.", "KEY [RANGE_END]")
        .visible_alias("rm")
        .args([
            boolean("prefix", "Delete all keys that have the prefix KEY."),
            boolean("prev-kv", "Print the deleted keys and their values."),
            boolean(
                "from-key",
                "Delete all keys that are greater than or equal to KEY in byte order.",
            ),
            boolean(
                "range",
                "Delete the range from KEY to RANGE_END without the warning and its 2-second \
                 delay.",
            ),
        ])
}

/// Runs the subcommand.
pub(super) fn run(_: &[&str], flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let request = request(flags)?;
    let style = Style::of(flags)?;
    let client = Client::open(flags, out)?;
    let method = "etcdserverpb.KV/DeleteRange";
    let answer: DeleteRangeResponse = client.call(method, &request, Kind::Write)?;
    style.print(&answer, out)
}

/// Builds the request. A range end without `--range` causes a warning and a delay.
pub(super) fn request(flags: &Flags<'_>) -> Result<DeleteRangeRequest, Failure> {
    let (key, range_end) = range::of("del", flags, 2)?;
    if let [first, end] = flags.byte_arguments().as_slice()
        && !flags.is_set("range")
    {
        eprintln!(
            "Warning: Keys between {} and {} will be deleted. Please interrupt the command within \
             next 2 seconds to cancel. You can provide `--range` flag to avoid the delay.",
            go::quote(first),
            go::quote(end)
        );
        std::thread::sleep(REGRET);
    }
    Ok(DeleteRangeRequest { key, range_end, prev_kv: flags.is_set("prev-kv") })
}

impl Printable for DeleteRangeResponse {
    fn simple(&self, style: Style, out: Out<'_>) -> io::Result<()> {
        writeln!(out, "{}", self.deleted)?;
        self.prev_kvs.iter().try_for_each(|pair| print_pair(pair, style, out))
    }

    fn fields(&self, fields: Fields) -> Option<Fields> {
        let fields = fields.header(self.header.as_ref()).field("Deleted", self.deleted);
        Some(fields.each(&self.prev_kvs, |fields, pair| fields.pair("Prev", pair)))
    }

    fn message(&self) -> Option<&dyn Declared> {
        Some(self)
    }
}
