//! `check`: whether the cluster is fast enough, and what memory it takes for data.
//!
//! Both write keys below a prefix of their own and remove them again, also after Ctrl-C.

mod load;

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use bytes::Bytes;
use clap::Command;
use quorra::transport::client::{Limits, Request};
use quorra_net::proto::{DeleteRangeRequest, DeleteRangeResponse, RangeRequest, RangeResponse};

use super::client::{Client, Kind, wait};
use super::compaction::compact;
use super::defrag::defragment;
use super::print::header;
use super::range::prefix_end;
use super::{BAD_FEATURE, ERROR, INVALID_INPUT, failed};
use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, boolean, valued, verb};
use crate::{connect, go};
use load::{Load, Measured};

/// The loads of `check perf`, from small to very large: writes a second, and clients.
const RATES: [(u32, usize); 4] = [(150, 50), (1_000, 200), (8_000, 500), (15_000, 1_000)];
/// How long `check perf` runs.
const TIME: Duration = Duration::from_secs(60);
/// The loads of `check datascale`: keys, and clients.
const SCALES: [(u64, usize); 4] =
    [(10_000, 50), (100_000, 200), (1_000_000, 500), (3_000_000, 1_000)];

/// Declares the subcommand.
pub(super) fn command() -> Command {
    let flags = |prefix| {
        [
            valued(
                "load",
                "Size of the workload: s, m, l or xl. For perf, these are 150, 1000, 8000 and \
                 15000 writes/s. For datascale, they are 10 thousand, 100 thousand, 1 million and \
                 3 million keys [default: s].",
            )
            .value_name("SIZE"),
            valued("prefix", prefix).value_name("PREFIX"),
            boolean("auto-compact", "Compact the history of all keys after the test."),
            boolean("auto-defrag", "Defragment the endpoints after the test."),
        ]
    };
    let perf = "Prefix of the keys that the test writes and deletes. It must have no keys yet \
                [default: /etcdctl-check-perf/].";
    let datascale = "Prefix of the keys that the test writes and deletes. It must have no keys \
                     yet [default: /etcdctl-check-datascale/].";
    Command::new("check").about("Run a load test against the cluster.").subcommands([
        verb("check perf", "Check write throughput and latency for 60 seconds.", "")
            .args(flags(perf)),
        verb("check datascale", "Measure how much memory a member needs for a number of keys.", "")
            .args(flags(datascale)),
    ])
}

/// Runs a subcommand of this group.
pub(super) fn run(path: &[&str], flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let load = match flags.text("load").unwrap_or("s") {
        "s" | "small" => 0,
        "m" | "medium" => 1,
        "l" | "large" => 2,
        "xl" | "xLarge" => 3,
        other => return Err(failed(BAD_FEATURE, format!("unknown load option {other}"))),
    };
    let default = format!("/etcdctl-check-{}/", path[1]);
    let prefix = flags.text("prefix").unwrap_or(&default);
    let client = Client::open(flags, out)?;
    let test = Test { client, prefix, flags };
    test.find_none()?;
    match path[1] {
        "perf" => test.perf(RATES[load], out),
        _ => test.datascale(SCALES[load], out),
    }
}

struct Test<'a> {
    client: Client,
    prefix: &'a str,
    flags: &'a Flags<'a>,
}

impl Test<'_> {
    /// Fails if the prefix already has keys, because the cleanup would delete them.
    fn find_none(&self) -> Outcome {
        let (key, range_end) = self.range();
        let request = RangeRequest { key, range_end, limit: 1, ..RangeRequest::default() };
        let found: RangeResponse =
            self.client.call("etcdserverpb.KV/Range", &request, Kind::Read)?;
        if found.kvs.is_empty() {
            return Ok(());
        }
        let (prefix, quoted) = (self.prefix, go::quote(self.prefix.as_bytes()));
        let text = format!(
            "prefix {quoted} has keys. Delete with 'quorractl del --prefix {prefix}' first"
        );
        Err(failed(INVALID_INPUT, text))
    }

    fn range(&self) -> (Bytes, Bytes) {
        let prefix = self.prefix.as_bytes();
        (Bytes::copy_from_slice(prefix), prefix_end(prefix).into())
    }

    /// Deletes the test's keys, and compacts and defragments if requested.
    fn clean(&self, out: &mut dyn Write) -> Outcome {
        let (key, range_end) = self.range();
        let request = DeleteRangeRequest { key, range_end, prev_kv: false };
        let method = "etcdserverpb.KV/DeleteRange";
        let removed: DeleteRangeResponse = match self.client.call(method, &request, Kind::Write) {
            Ok(removed) => removed,
            Err(error) => {
                let text = "FAIL: Cleanup failed during key deletion";
                return Ok(writeln!(out, "{text}: ERROR({error})")?);
            }
        };
        if self.flags.is_set("auto-compact") {
            let revision = header(removed.header.as_ref()).revision;
            writeln!(out, "Compacting with revision {revision}")?;
            compact(&self.client, revision, true)?;
            writeln!(out, "Compacted with revision {revision}")?;
        }
        if self.flags.is_set("auto-defrag") {
            for endpoint in &*self.client.endpoints {
                let name = go::quote(endpoint.to_string().as_bytes());
                writeln!(out, "Defragmenting {name}")?;
                defragment(&self.client.at(endpoint))?;
                writeln!(out, "Defragmented {name}")?;
            }
        }
        Ok(())
    }

    fn perf(&self, (rate, clients): (u32, usize), out: &mut dyn Write) -> Outcome {
        let load = Load {
            prefix: self.prefix.to_string(),
            key_bytes: 256,
            value_bytes: 1024,
            count: u64::from(rate) * TIME.as_secs(),
            rate: Some(rate),
        };
        let measured = self.measure(load, clients)?;
        self.clean(out)?;
        let mut good = report_errors(&measured, out)?;
        let mut judge = |passed: bool, pass: String, fail: String| {
            good &= passed;
            writeln!(out, "{}", if passed { pass } else { fail })
        };
        let (writes, slowest, deviation) =
            (measured.per_second(), measured.slowest(), measured.deviation());
        let whole = writes as u64 + 1;
        judge(
            writes / f64::from(rate) > 0.9,
            format!("PASS: Throughput is {whole} writes/s"),
            format!("FAIL: Throughput too low: {whole} writes/s"),
        )?;
        judge(
            slowest <= 0.5,
            format!("PASS: Slowest request took {slowest:.6}s"),
            format!("Slowest request took too long: {slowest:.6}s"),
        )?;
        judge(
            deviation <= 0.1,
            format!("PASS: Stddev is {deviation:.6}s"),
            format!("Stddev too high: {deviation:.6}s"),
        )?;
        writeln!(out, "{}", if good { "PASS" } else { "FAIL" })?;
        if good { Ok(()) } else { Err(Failure { code: ERROR, message: String::new() }) }
    }

    fn datascale(&self, (count, clients): (u64, usize), out: &mut dyn Write) -> Outcome {
        let before = self.resident_bytes("before", out)?;
        writeln!(
            out,
            "Start data scale check for work load [{count} key-value pairs, 1024 bytes per \
             key-value, {clients} concurrent clients]."
        )?;
        out.flush()?;
        let load = Load {
            prefix: self.prefix.to_string(),
            key_bytes: 512,
            value_bytes: 512,
            count,
            rate: None,
        };
        let measured = self.measure(load, clients)?;
        let after = self.resident_bytes("after", out)?;
        self.clean(out)?;
        if !report_errors(&measured, out)? {
            return Err(Failure { code: ERROR, message: String::new() });
        }
        let megabytes = (after - before) / f64::from(1 << 20);
        Ok(writeln!(out, "PASS: Approximate system memory used : {megabytes:.2} MB.")?)
    }

    /// Puts the load on the cluster, and shows on a terminal how far it is.
    fn measure(&self, load: Load, clients: usize) -> Result<Measured, Failure> {
        let terminal = io::stderr().is_terminal();
        let progress = |done: u64, count: u64| {
            if terminal {
                eprint!("\r{done} / {count} ({}%)", done * 100 / count.max(1));
            }
        };
        let measured = wait(load.run(&self.client, clients, progress));
        if terminal {
            eprintln!();
        }
        Ok(measured?)
    }

    /// The memory of the first endpoint's process.
    fn resident_bytes(&self, when: &str, out: &mut dyn Write) -> Result<f64, Failure> {
        let endpoint = &self.client.endpoints[0];
        let limit = self.client.command_timeout();
        let client = connect::client(self.flags, limit, None);
        let mut client = client.map_err(|reason| failed(ERROR, reason))?;
        let path = format!("{}/metrics", endpoint.base);
        let request = Request { method: "GET", path: &path, content_type: "", body: b"" };
        let read = client.exchange(&endpoint.url, &request, Limits::within(limit));
        let text = read.map(|answer| answer.text()).unwrap_or_default();
        let value = text.lines().find_map(|line| {
            line.strip_prefix("process_resident_memory_bytes ")?.trim().parse::<f64>().ok()
        });
        if let Some(bytes) = value.filter(|bytes| *bytes > 0.0) {
            return Ok(bytes);
        }
        let name = "process_resident_memory_bytes";
        writeln!(out, "FAIL: Could not read {name} {when} the put operations.")?;
        Err(Failure { code: ERROR, message: String::new() })
    }
}

/// Prints the errors, and returns true if there were none.
fn report_errors(measured: &Measured, out: &mut dyn Write) -> io::Result<bool> {
    if !measured.errors.is_empty() {
        writeln!(out, "FAIL: too many errors")?;
    }
    for (error, count) in &measured.errors {
        writeln!(out, "FAIL: ERROR({error}) -> {count}")?;
    }
    Ok(measured.errors.is_empty())
}
