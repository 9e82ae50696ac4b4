//! `config apply`: performs a [`Plan`] in one transaction, and never splits it.

use std::collections::BTreeSet;
use std::io::{BufWriter, Write};

use bytes::Bytes;
use prost::Message;
use quorra_net::grpc::Code;
use quorra_net::proto::TxnResponse;

use super::plan::{self, LeasedKeys, Plan};
use super::tree::Files;
use super::{diff, failure, files_and_prefix, listed, read, revision_flag, warn_of_conflicts};
use crate::failure::Outcome;
use crate::flags::Flags;
use crate::insight::wants_json;
use crate::v3::client::{CallError, Client, Kind, wait};
use crate::v3::print::header;
use crate::v3::report::log;
use crate::v3::revision_reader::{Query, ReadError, code_of, explain, request};
use crate::{bulk_txn, go};

/// How often the plan is made again because another client wrote to the prefix.
const ATTEMPTS_MAX: usize = 10;

#[derive(Debug, thiserror::Error)]
enum ApplyError {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Leased(#[from] LeasedKeys),
    #[error("--if-revision cannot be checked: {0}. Nothing was changed. Run config diff again")]
    NoBase(ReadError),
    #[error(
        "these keys were modified after revision {}, so nothing was changed. Run config diff again:{}",
        .0, listed(.1.iter().map(|key| go::quote(key)))
    )]
    Modified(i64, BTreeSet<Bytes>),
    #[error("other clients keep writing to the prefix, so nothing was changed. Try again")]
    Contended,
    #[error(
        "{0} changes do not fit into one transaction, so nothing was changed. Raise --max-txn-ops on \
         the members, or apply subdirectories one by one"
    )]
    TooMany(usize),
    #[error(
        "{} bytes do not fit into one request, so nothing was changed. The largest value is that of {}. \
         Raise --max-request-bytes on the members and for quorractl, or apply subdirectories one by one",
        .0, go::quote(.1)
    )]
    TooLarge(usize, Bytes),
    #[error("{0}. Nothing was changed")]
    Refused(CallError),
    #[error(
        "the write was not confirmed: {}. It is applied completely or not at all. Run config diff to \
         find out, or apply again",
        explain(.0)
    )]
    Unconfirmed(CallError),
    #[error(
        "the changes were applied as revision {0}, but another client deleted keys just before that. \
         Run config diff"
    )]
    DeletedMeanwhile(i64),
}

pub(super) fn run(flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let (is_json, prunes) = (wants_json(flags)?, flags.is_set("prune"));
    let base = revision_flag(flags, "if-revision")?;
    let (files, prefix) = files_and_prefix(flags)?;
    let client = Client::open(flags, out)?;
    let (plan, revision) = apply(&client, prefix, &files, prunes, base).map_err(failure)?;
    warn_of_conflicts(prefix, &files, &plan);
    if is_json {
        return Ok(writeln!(out, "{}", diff::as_json(&plan, revision))?);
    }
    let mut out = BufWriter::new(out);
    for change in &plan.changes {
        writeln!(out, "{} {}", change.action(), go::quote(&change.key))?;
    }
    diff::print_kept(&plan, prunes, &mut out)?;
    match plan.counts() {
        [0, 0, 0] => writeln!(out, "Nothing to change at revision {revision}.")?,
        [created, updated, deleted] => writeln!(
            out,
            "Applied at revision {revision}: {created} created, {updated} updated, {deleted} deleted."
        )?,
    }
    Ok(out.flush()?)
}

/// Returns what was changed, and a revision at which the keys equal the files.
fn apply(
    client: &Client,
    prefix: &str,
    files: &Files,
    prunes: bool,
    base: Option<i64>,
) -> Result<(Plan, i64), ApplyError> {
    let base = base.map(|revision| read(client, prefix, Some(revision)));
    let base = base.transpose().map_err(ApplyError::NoBase)?;
    for _ in 0..ATTEMPTS_MAX {
        let (live, revision) = read(client, prefix, None)?;
        if let Some((reviewed, since)) = &base {
            let keys = plan::modified(reviewed, &live);
            if !keys.is_empty() {
                return Err(ApplyError::Modified(*since, keys));
            }
        }
        let plan = Plan::new(prefix, files, &live, prunes)?;
        if plan.changes.is_empty() {
            return Ok((plan, revision));
        }
        let writes =
            plan.changes.iter().map(|it| bulk_txn::write(it.key.clone(), it.new.clone(), 0));
        let range = Query::Prefix(prefix.to_owned()).range();
        let transaction = bulk_txn::if_range_at(range, revision, writes.collect());
        let sent = request::<TxnResponse>(client, "etcdserverpb.KV/Txn", &transaction, Kind::Write);
        match wait(sent).map_err(|error| classify(error, &plan, transaction.encoded_len())) {
            Ok(response) if !response.succeeded => {}
            Ok(response) => {
                let revision = header(response.header.as_ref()).revision;
                // A key that went with its lease is no reason to fail.
                let is_intact = bulk_txn::count_before(&response) == live.len().try_into().ok()
                    || read(client, prefix, Some(revision - 1))
                        .is_ok_and(|(before, _)| plan::modified(&live, &before).is_empty());
                return match is_intact {
                    true => Ok((plan, revision)),
                    false => Err(ApplyError::DeletedMeanwhile(revision)),
                };
            }
            Err(error @ ApplyError::Unconfirmed(_)) => {
                let read_back = read(client, prefix, None).ok();
                let (_, revision) = read_back.filter(|(it, _)| plan.is_applied(it)).ok_or(error)?;
                log("Warning: the response was lost, but a new read shows all changes.");
                return Ok((plan, revision));
            }
            Err(error) => return Err(error),
        }
    }
    Err(ApplyError::Contended)
}

/// The status code says whether the write can have been applied. The text only selects the advice.
fn classify(error: CallError, plan: &Plan, bytes: usize) -> ApplyError {
    use Code::{InvalidArgument, PermissionDenied, ResourceExhausted, Unauthenticated};
    let Some(InvalidArgument | PermissionDenied | ResourceExhausted | Unauthenticated) =
        code_of(&error)
    else {
        return ApplyError::Unconfirmed(error);
    };
    let text = error.to_string();
    if text.contains("too many operations") {
        ApplyError::TooMany(plan.changes.len())
    } else if text.contains("request is too large") || text.contains("larger than max") {
        let largest = plan.changes.iter().max_by_key(|it| it.new.as_ref().map(Bytes::len));
        ApplyError::TooLarge(bytes, largest.map(|it| it.key.clone()).unwrap_or_default())
    } else {
        ApplyError::Refused(error)
    }
}
