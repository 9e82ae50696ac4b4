//! `make-mirror`: copies keys to another cluster, and then mirrors every change.

use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use clap::Command;
use prost::Message;
use quorra::transport::tls::{ClientTls, ClientTlsOptions};
use quorra_net::proto::{
    DeleteRangeRequest, Event, PutRequest, RangeRequest, RequestOp, RequestOpKind, TxnRequest,
    TxnResponse, WatchCreateRequest, WatchResponse,
};
use tokio::time::{Instant, sleep_until};

use super::client::{Client, Kind, wait};
use super::range::prefix_end;
use super::watches::{Watches, reason};
use super::{BAD_ARGUMENTS, ERROR, failed, get, only};
use crate::endpoints::Endpoint;
use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, boolean, number, valued, verb};
use crate::password;

/// The limits of one transaction, which must stay within the destination's.
const OPERATIONS_MAX: i64 = 128;
const TRANSACTION_BYTES_MAX: usize = 512 << 10;
/// How often the number of copied changes is printed.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// Declares the subcommand.
pub(super) fn command() -> Command {
    verb(
        "make-mirror",
        "Copy keys to another cluster, and keep mirroring their changes.",
        "ENDPOINT",
    )
    .args([
        valued("prefix", "Mirror only the keys that have this prefix [default: all keys].")
            .value_name("PREFIX"),
        number(
            "rev",
            "Skip the initial copy, and mirror the changes from this revision on. 0 or 1 copies \
             all keys first [default: 0].",
        )
        .value_name("REVISION"),
        number(
            "max-txn-ops",
            "Maximum number of operations in one transaction at the destination [default: 128].",
        )
        .value_name("COUNT"),
        valued(
            "dest-prefix",
            "Prefix that replaces --prefix in the keys at the destination [default: keys are not \
             renamed].",
        )
        .value_name("PREFIX"),
        boolean("no-dest-prefix", "Remove --prefix from the keys at the destination."),
        valued("dest-cert", "PEM file with the client certificate to present to the destination.")
            .value_name("FILE"),
        valued("dest-key", "PEM file with the private key for --dest-cert.").value_name("FILE"),
        valued(
            "dest-cacert",
            "PEM file with the CA certificates that verify the destination [default: the system's \
             CAs].",
        )
        .value_name("FILE"),
        boolean(
            "dest-insecure-transport",
            "Connect to the destination without TLS, unless --dest-cacert, --dest-cert or \
             --dest-key is set [default: true].",
        ),
        valued(
            "dest-user",
            "User to authenticate as at the destination, in the form NAME or NAME:PASSWORD.",
        )
        .value_name("USER"),
        valued("dest-password", "Password for --dest-user.").value_name("PASSWORD"),
    ])
    .after_help("The number of mirrored changes is printed every 30 seconds.")
}

/// Runs the subcommand.
pub(super) fn run(_: &[&str], flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let destination = only(flags, "make-mirror takes one destination argument")?;
    let prefix = flags.text("prefix").unwrap_or_default();
    let other = match (flags.text("dest-prefix"), flags.is_set("no-dest-prefix")) {
        (Some(_), true) => {
            let text = "`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, \
                        choose one";
            return Err(failed(BAD_ARGUMENTS, text));
        }
        (Some(other), false) => other,
        (None, true) => "",
        (None, false) => prefix,
    };
    let source = Client::open(flags, out)?;
    let mut mirror = Mirror {
        destination: open_destination(&source, destination, flags, out)?,
        prefix: prefix.as_bytes(),
        other: other.as_bytes(),
        operations_max: match flags.number("max-txn-ops") {
            0 => OPERATIONS_MAX,
            most => most,
        },
        waiting: Vec::new(),
        waiting_bytes: 0,
        copied: 0,
        report: Instant::now() + REPORT_INTERVAL,
    };
    let (key, range_end) = match prefix.as_bytes() {
        b"" => (b"\0".to_vec(), b"\0".to_vec()),
        prefix => (prefix.to_vec(), prefix_end(prefix)),
    };
    let (key, range_end) = (Bytes::from(key), Bytes::from(range_end));
    let mut next = match flags.number("rev") {
        // A start revision above 1 skips the initial copy.
        revision @ 2.. => revision,
        _ => {
            let request = RangeRequest {
                key: key.clone(),
                range_end: range_end.clone(),
                ..RangeRequest::default()
            };
            mirror.copy_all(&source, request, out)? + 1
        }
    };
    let (mut failure, is_compacted) = match mirror.follow(&source, (key, range_end), &mut next, out)
    {
        Ok(canceled) => (failed(ERROR, reason(&canceled)), canceled.compact_revision != 0),
        Err(failure) => (failure, false),
    };
    failure.message += &match is_compacted {
        true => {
            "Delete the mirrored keys at the destination, and run again without --rev.\n".into()
        }
        false => format!(
            "To continue, add --rev {next}. A run without it keeps the keys that were deleted \
             since.\n"
        ),
    };
    Err(failure)
}

fn open_destination(
    source: &Client,
    endpoint: &str,
    flags: &Flags<'_>,
    out: &mut dyn Write,
) -> Result<Client, Failure> {
    let wrong = |reason: String| failed(BAD_ARGUMENTS, reason);
    let file = |name| flags.text(name).map(PathBuf::from);
    let options = ClientTlsOptions {
        trusted_ca_file: file("dest-cacert"),
        cert_file: file("dest-cert"),
        key_file: file("dest-key"),
        ..ClientTlsOptions::default()
    };
    let secure =
        options != ClientTlsOptions::default() || flags.is_unset("dest-insecure-transport");
    let tls = secure.then(|| ClientTls::new(options)).transpose().map_err(wrong)?;
    let scheme = if secure { "https" } else { "http" };
    let endpoint = Endpoint::parse(endpoint, scheme).map_err(wrong)?;
    let user = flags.text("dest-user").map(|user| match flags.text("dest-password") {
        Some(password) => Ok((user.to_string(), password.to_string())),
        None => password::credentials(user, "Destination Password: ", out),
    });
    source.of_other(endpoint, tls, user.transpose()?)
}

/// What is copied, and where to.
struct Mirror<'a> {
    destination: Client,
    prefix: &'a [u8],
    /// The prefix that replaces `prefix` at the destination.
    other: &'a [u8],
    operations_max: i64,
    /// Operations of the next transaction.
    waiting: Vec<RequestOp>,
    waiting_bytes: usize,
    copied: u64,
    /// When the next progress report is due.
    report: Instant,
}

impl Mirror<'_> {
    /// Copies all keys at one revision, and returns that revision.
    fn copy_all(
        &mut self,
        source: &Client,
        request: RangeRequest,
        out: &mut dyn Write,
    ) -> Result<i64, Failure> {
        let mut revision = None;
        let ask = |page: &RangeRequest| wait(source.ask("etcdserverpb.KV/Range", page, Kind::Read));
        get::pages(ask, request, &mut |page| {
            let current = page.header.as_ref().map_or(0, |header| header.revision);
            revision.get_or_insert(current);
            for pair in page.kvs {
                self.put(&pair.key, pair.value)?;
            }
            self.tell(out)
        })?;
        self.commit()?;
        Ok(revision.unwrap_or_default())
    }

    /// Copies every change from revision `next` on, and advances that. Returns the response that
    /// cancels the watch.
    fn follow(
        &mut self,
        source: &Client,
        (key, range_end): (Bytes, Bytes),
        next: &mut i64,
        out: &mut dyn Write,
    ) -> Result<WatchResponse, Failure> {
        let (mut watches, start_revision) = (Watches::new(source), *next);
        let watch = WatchCreateRequest { key, range_end, start_revision, ..Default::default() };
        watches.add(watch);
        loop {
            let told = wait(async {
                tokio::select! {
                    told = watches.next() => Some(told),
                    () = sleep_until(self.report) => None,
                }
            });
            if let Some(told) = told {
                let (_, told) = told?;
                if told.canceled {
                    return Ok(told);
                }
                let last = told.events.last().and_then(|it| Some(it.kv.as_ref()?.mod_revision));
                self.copy(told.events)?;
                *next = last.map_or(*next, |last| last + 1);
            }
            self.tell(out)?;
        }
    }

    /// Applies the events of each source revision in one transaction, unless they exceed its limits.
    fn copy(&mut self, events: Vec<Event>) -> Outcome {
        let mut revision = 0;
        for event in events {
            let pair = event.kv.unwrap_or_default();
            if pair.mod_revision != revision {
                self.commit()?;
                revision = pair.mod_revision;
            }
            match event.kind {
                0 => self.put(&pair.key, pair.value)?,
                _ => {
                    let request =
                        DeleteRangeRequest { key: self.renamed(&pair.key), ..Default::default() };
                    self.add(RequestOpKind::DeleteRange(request))?;
                }
            }
        }
        self.commit()
    }

    fn put(&mut self, key: &[u8], value: Bytes) -> Outcome {
        let key = self.renamed(key);
        self.add(RequestOpKind::Put(PutRequest { key, value, ..PutRequest::default() }))
    }

    /// The key at the destination.
    fn renamed(&self, key: &[u8]) -> Bytes {
        let rest = key.strip_prefix(self.prefix).expect("only such keys were asked for");
        let mut renamed = BytesMut::from(self.other);
        renamed.extend_from_slice(rest);
        renamed.freeze()
    }

    fn add(&mut self, request: RequestOpKind) -> Outcome {
        let operation = RequestOp { request: Some(request) };
        let bytes = operation.encoded_len();
        let full = i64::try_from(self.waiting.len()).is_ok_and(|it| it >= self.operations_max);
        if full || self.waiting_bytes + bytes > TRANSACTION_BYTES_MAX {
            self.commit()?;
        }
        self.waiting.push(operation);
        self.waiting_bytes += bytes;
        Ok(())
    }

    fn commit(&mut self) -> Outcome {
        if self.waiting.is_empty() {
            return Ok(());
        }
        self.waiting_bytes = 0;
        self.copied += self.waiting.len() as u64;
        let success = std::mem::take(&mut self.waiting);
        let request = TxnRequest { success, ..TxnRequest::default() };
        // As in etcdctl, there is no time limit. Giving up would force a new run, whose initial copy does not
        // delete the keys that were deleted at the source meanwhile.
        let done = wait(self.destination.ask("etcdserverpb.KV/Txn", &request, Kind::Write));
        Ok(done.map(|_: TxnResponse| ())?)
    }

    fn tell(&mut self, out: &mut dyn Write) -> Outcome {
        if self.report <= Instant::now() {
            self.report = Instant::now() + REPORT_INTERVAL;
            writeln!(out, "{}", self.copied)?;
            out.flush()?;
        }
        Ok(())
    }
}
