//! `config apply`: performs a [`Plan`] in one transaction, and never splits it.

use std::collections::BTreeSet;
use std::io::{BufWriter, Write};

use bytes::Bytes;
use clap::Command;
use prost::Message;
use quorra_net::grpc::Code;
use quorra_net::proto::{KeyValue, TxnResponse};

use super::desired::{self, Desired, DesiredError};
use super::plan::{self, Plan};
use super::release::{self, Note, Pending, ReleaseError};
use super::{diff, failure, listed, read, revision_flag};
use crate::failure::Outcome;
use crate::flags::{Flags, byte_verb, number, valued};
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
    Desired(#[from] DesiredError),
    #[error("{0}. Nothing was changed")]
    Release(#[from] ReleaseError),
    #[error(
        "the changes are not those of --if-plan, so nothing was changed. The files, the keys or the \
         flags differ from the review. Run config diff again"
    )]
    OtherPlan,
    #[error(
        "the changes are not those of --if-plan: the keys already equal the files. Either the plan \
         has been applied, or these are not the reviewed files"
    )]
    EmptyPlan,
    #[error(
        "{0}. Nothing was changed. With --message, the user needs write permission on both {1:?} and {2:?}"
    )]
    Denied(CallError, String, String),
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

pub(super) fn command() -> Command {
    let if_revision = "Change nothing if the prefix differs from what it was at this revision, \
                       such as the one that config diff printed.";
    let if_plan = "Change nothing unless the changes are exactly those for which config diff printed \
                   this digest. It needs no history.";
    let digest = |text: &str| match text.trim() {
        it if it.len() == 32 && it.bytes().all(|it| it.is_ascii_hexdigit()) => {
            Ok(it.to_ascii_lowercase())
        }
        _ => Err("expected the 32 hexadecimal digits that config diff prints after \"Plan:\""),
    };
    byte_verb("config apply", "Write files to keys in one revision.", "DIRECTORY... PREFIX")
        .args(desired::flags())
        .arg(number("if-revision", if_revision).value_name("REVISION"))
        .arg(valued("if-plan", if_plan).value_name("DIGEST").value_parser(digest))
        .args(release::flags())
        .after_help(
            "Each file is one key, and only changed keys are written. If several directories have a \
             file, the last one wins. PREFIX must end with a slash. Keys that match a .quorraignore or \
             .gitignore file in the directories are not pruned. Their files are skipped, except for those \
             that match only .gitignore and that git tracks. .git is skipped, and symbolic links are refused.",
        )
}

/// What the user reviewed before this apply, if given: the revision of the keys, and the digest of the
/// planned changes.
struct Review<'a> {
    revision: Option<i64>,
    digest: Option<&'a str>,
}

struct Applied {
    plan: Plan,
    /// A revision at which the keys equal the files.
    revision: i64,
    release: Option<Pending>,
}

pub(super) fn run(flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let is_json = wants_json(flags)?;
    let review =
        Review { revision: revision_flag(flags, "if-revision")?, digest: flags.text("if-plan") };
    let desired = Desired::of_flags(flags)?;
    let client = Client::open(flags, out)?;
    let note = Note::of_flags(flags, &client)?;
    let Applied { plan, revision, release } =
        apply(&client, &desired, &review, note.as_ref()).map_err(failure)?;
    desired.warn_of_conflicts(&plan);
    if is_json {
        let mut json = diff::as_json(&plan, revision);
        if let Some(release) = release {
            json["release"] = release.number.into();
        }
        return Ok(writeln!(out, "{json}")?);
    }
    let mut out = BufWriter::new(out);
    for change in &plan.changes {
        writeln!(out, "{} {}", change.action(), go::quote(&change.key))?;
    }
    write!(out, "{}", desired.describe_kept(&plan))?;
    match release {
        Some(release) => writeln!(out, "Recorded release {}.", release.number)?,
        None if note.is_some() => writeln!(out, "No release was recorded.")?,
        None => {}
    }
    match plan.counts() {
        [0, 0, 0] => writeln!(out, "Nothing to change at revision {revision}.")?,
        [created, updated, deleted] => writeln!(
            out,
            "Applied at revision {revision}: {created} created, {updated} updated, {deleted} deleted."
        )?,
    }
    Ok(out.flush()?)
}

fn apply(
    client: &Client,
    desired: &Desired<'_>,
    review: &Review<'_>,
    note: Option<&Note>,
) -> Result<Applied, ApplyError> {
    let prefix = desired.prefix;
    let modified = |before: &[KeyValue], after: &[KeyValue]| {
        let mut keys = plan::modified(before, after);
        keys.retain(|key| !desired.exclusions.contains(key));
        keys
    };
    let base = review.revision.map(|revision| read(client, prefix, Some(revision)));
    let base = base.transpose().map_err(ApplyError::NoBase)?;
    for _ in 0..ATTEMPTS_MAX {
        let (live, revision) = read(client, prefix, None)?;
        if let Some((reviewed, since)) = &base {
            let keys = modified(reviewed, &live);
            if !keys.is_empty() {
                return Err(ApplyError::Modified(*since, keys));
            }
        }
        let plan = desired.plan(&live)?;
        if review.digest.is_some_and(|digest| digest != plan.digest()) {
            return Err(if plan.changes.is_empty() {
                ApplyError::EmptyPlan
            } else {
                ApplyError::OtherPlan
            });
        } else if plan.changes.is_empty() {
            return Ok(Applied { plan, revision, release: None });
        }
        let release = note.map(|note| Pending::new(client, prefix, note, &plan)).transpose()?;
        let writes =
            plan.changes.iter().map(|it| bulk_txn::write(it.key.clone(), it.new.clone(), 0));
        let range = Query::Prefix(prefix.to_owned()).range();
        let writes = writes.chain(release.iter().flat_map(Pending::writes));
        let mut transaction = bulk_txn::if_range_at(range, revision, writes.collect());
        transaction.compare.extend(release.as_ref().map(Pending::condition));
        let sent = request::<TxnResponse>(client, "etcdserverpb.KV/Txn", &transaction, Kind::Write);
        match wait(sent).map_err(|error| classify(error, &plan, transaction.encoded_len())) {
            Ok(response) if !response.succeeded => {}
            Ok(response) => {
                let revision = header(response.header.as_ref()).revision;
                // The transaction's comparison cannot see concurrent deletions, so check the key count. If it
                // differs, read the keys as they were just before the write: deleted keys that had a lease or
                // are excluded are no reason to fail.
                let is_intact = bulk_txn::count_before(&response) == live.len().try_into().ok()
                    || read(client, prefix, Some(revision - 1))
                        .is_ok_and(|(before, _)| modified(&live, &before).is_empty());
                return match is_intact {
                    true => Ok(Applied { plan, revision, release }),
                    false => Err(ApplyError::DeletedMeanwhile(revision)),
                };
            }
            Err(error @ ApplyError::Unconfirmed(_)) => {
                let is_recorded = || release.as_ref().is_none_or(|it| it.is_stored(client));
                let read_back = read(client, prefix, None).ok().filter(|_| is_recorded());
                let (_, revision) = read_back.filter(|(it, _)| plan.is_applied(it)).ok_or(error)?;
                log("Warning: the response was lost, but a new read shows all changes.");
                return Ok(Applied { plan, revision, release });
            }
            Err(ApplyError::Refused(error)) if note.is_some() && error.is_permission_denied() => {
                return Err(ApplyError::Denied(error, prefix.into(), release::permission(prefix)));
            }
            Err(error) => return Err(error),
        }
    }
    Err(ApplyError::Contended)
}

/// Converts the error of the transaction. Its status code decides whether the write may have been applied,
/// and its text only selects the advice for the user.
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
