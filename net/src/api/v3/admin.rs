//! `quorra.Admin`: starts and reports backups and a live import. Both need the role `root`.
//!
//! A live import copies a running etcd cluster, the *source*. To finish, it *fences* the source, so that the
//! source rejects writes. Afterwards this cluster *watches* the source: it checks the fence, and keeps
//! imported leases alive while clients renew them there.

use quorra_core::replica::Request as ReplicaRequest;
use quorra_core::store::command::Body;
use quorra_core::store::live_import::{Command, Contact, Phase};

use super::call::Unary;
use super::method::{Method, changes, reads};
use super::unary::{Context, Next, Unread, ask};
use crate::api::View;
use crate::grpc::{Code, Status};
use crate::procedures::import::SourceNotes;
use crate::proto::admin::{ImportRequest, ImportResponse};

/// With more leases than this, the import status does not search them for the longest TTL.
const SCANNED_LEASES_MAX: usize = 10_000;

pub(super) const METHODS: &[Method] = &[
    changes("Backup", &Unary(super::backup::backup)).at(&["/quorra/backup"]),
    changes("Import", &Unary(import)).at(&["/quorra/import"]),
    changes("Upgrade", &Unary(super::upgrade::upgrade)).at(&["/quorra/upgrade"]),
    changes("LimitSet", &Unary(super::limits::set)).at(&["/quorra/limit/set"]),
    changes("LimitDelete", &Unary(super::limits::delete)).at(&["/quorra/limit/delete"]),
    reads("LimitList", &Unary(super::limits::list)).at(&["/quorra/limit/list"]).on_learners(),
];

fn import(request: Unread<'_, ImportRequest>, call: Context<'_>) -> Next<ImportResponse> {
    let command = match request.read()?.action.as_str() {
        "" | "status" => None,
        "finish" => Some(Command::Finish),
        "abort" => Some(Command::Abort),
        "end-watch" => {
            check_no_renewals(call.view)?;
            Some(Command::EndWatch)
        }
        "force-end-watch" => Some(Command::EndWatch),
        _ => {
            return Err(Status::new(
                Code::InvalidArgument,
                "action must be status, finish, abort, end-watch or force-end-watch",
            ));
        }
    };
    let state = call.view.replica.state();
    let applies = |command: &Command| match command {
        Command::EndWatch => state.watches_source(),
        _ => state.is_importing(),
    };
    let Some(command) = command.filter(applies) else {
        return call.answer(import_status(call.view));
    };
    ask(ReplicaRequest::Write(Body::Import(Box::new(command))), |reply, call| {
        reply.and_then(|_| call.answer(import_status(call.view)))
    })
}

/// Refuses to end the watch on the source while clients may still renew leases there.
///
/// Such a lease would expire here while its holder still relies on it. Having seen no renewal proves nothing:
/// the next one may be most of a TTL away.
fn check_no_renewals(view: View<'_>) -> Result<(), Status> {
    let state = view.replica.state();
    let Some(watch) = state.source_watch().filter(|_| state.shares_leases_with_source()) else {
        return Ok(());
    };
    // Unlike `import_status`, use the last observation even during an election, because the command would
    // wait for a leader and then take effect.
    let is_current = watch.contact == Contact::Answering && watch.observed.unverified.is_empty();
    let obstacle = match watch.observed.renewed_leases.first().filter(|_| is_current) {
        Some(lease) => {
            format!("clients still renew leases at the source, such as {:016x}", lease.0)
        }
        None if watch.observed.is_source_stopped()
            || state.longest_imported_ttl(SCANNED_LEASES_MAX) == Some(0) =>
        {
            return Ok(());
        }
        None => "the source is not known to have stopped, so clients may renew leases there".into(),
    };
    let reason = format!(
        "{obstacle}, and their locks could get a second holder. Move those clients and stop the source \
         first. To end the watch anyway, use the action force-end-watch, or: quorractl import end-watch --force"
    );
    Err(Status::new(Code::FailedPrecondition, reason))
}

/// Why the state of the source's fence cannot be confirmed after a finished or aborted import. Empty if it is
/// confirmed, or there is nothing to confirm.
pub(in crate::api) fn unverified(view: View<'_>) -> String {
    let state = view.replica.state();
    let is_open =
        |phase, attempts| phase == Phase::Finished || phase == Phase::Aborted && attempts > 0;
    if !state.live_import().is_some_and(|import| is_open(import.phase, import.attempts)) {
        return String::new();
    }
    match state.source_watch() {
        None => "this cluster does not watch the source, because it was restored, or its import ended below format level 3",
        Some(watch) if watch.is_ended => "the watch on the source was ended",
        Some(watch) if !watch.observed.unverified.is_empty() => &watch.observed.unverified,
        Some(watch) if watch.contact != Contact::Answering => "the source does not answer",
        Some(_) if view.replica.raft().leader().is_none() => "this member has no leader",
        Some(_) => "",
    }
    .into()
}

/// Tells the operator where a complete copy of the imported data is, while the import forbids `snapshot
/// save`. Empty if snapshots are allowed, or there is no such copy.
fn last_copy(view: View<'_>) -> String {
    match view.replica.state().source_watch().filter(|_| view.replica.import_forbids_snapshot()) {
        Some(watch) if !watch.is_partial => "the source's users are unknown, so clients cannot save the \
            copy. If the source is lost, stop a member, and export the copy with: quorractl snapshot save \
            --data-dir DIR --salvage FILE".into(),
        Some(watch) if watch.replaced_revision > 0 => format!(
            "the last complete copy is member/import-copy-{}.snap, on the member that was the leader \
             then. If the source is lost, give that file to \"quorractl restore\"",
            watch.replaced_revision
        ),
        _ => String::new(),
    }
}

pub(super) fn import_status(view: View<'_>) -> ImportResponse {
    let (replica, state) = (view.replica, view.replica.state());
    let import = state.live_import().cloned().unwrap_or_default();
    let phase = match state.live_import() {
        None if !replica.is_importing() => "none",
        found => found.map_or(Phase::Loading, |import| import.phase).name(),
    };
    let watch = state.source_watch().cloned().unwrap_or_default();
    let (seen, unverified) = (watch.observed, unverified(view));
    // Observations of the source may be outdated unless the watch on it works right now.
    let is_current = import.phase == Phase::Finished && unverified.is_empty();
    let renewed = seen.renewed_leases.iter().filter(|_| is_current);
    let notes = SourceNotes::of(&import.origin);
    let balancer = notes.balancer_warning().unwrap_or_default();
    let unproven = notes.unproven_warning().unwrap_or_default();
    let mut warnings = vec![notes.left_behind, balancer, last_copy(view), unproven];
    warnings.retain(|warning| !warning.is_empty());
    ImportResponse {
        id: watch.id,
        source_stopped: state.watches_source() && seen.is_source_stopped(),
        longest_lease_ttl: state
            .watches_source()
            .then(|| state.longest_imported_ttl(SCANNED_LEASES_MAX))
            .flatten(),
        watching: state.watches_source(),
        unverified,
        slipped_revisions: seen.slipped_revisions,
        slipped_keys: seen.slipped_keys,
        renewed_leases: renewed.map(|id| format!("{:016x}", id.0)).collect(),
        source_watchers: seen.watchers.filter(|_| is_current).map_or(-1, u64::cast_signed),
        leases_suspended: state.shares_leases_with_source() && !is_current,
        other_fence: seen.has_other_fence && is_current,
        member: replica.id().to_string(),
        phase: phase.into(),
        source: import.origin.endpoints,
        source_member_urls: notes.member_urls,
        revision: state.revision(),
        source_revision: import.source_revision,
        warning: warnings.join(". Also, "),
        problem: replica.import_waits_for().unwrap_or(import.problem),
        attempts: import.attempts,
        outdated: !import.failure.is_empty() && import.after_release == Phase::Loading,
        failure: import.failure,
        pause: import.pause_millis,
    }
}
