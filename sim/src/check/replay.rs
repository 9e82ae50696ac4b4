//! Replays the committed log through the models, and checks every response against its position in the log.
//!
//! Each response carries the v3 revision or v2 index that it observed. An acknowledged write must be the
//! command that created that revision or index, and no command may account for two operations. An operation
//! that changed nothing must get the model's response in that state. The same positions are used to check
//! real-time order. The replay also checks that nothing expires early.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use quorra_core::raft::{Entry, Index};
use quorra_core::replica::{Job, JobResult, Read, Request, Response};
use quorra_core::store::command::{Body, Command};
use quorra_core::store::membership::Member;
use quorra_core::store::v2::auth::{Access, Change, ChangeError, Changed, Claim};
use quorra_core::store::v3::Error;
use quorra_core::store::{v2, v3};

use super::leases::Promises;
use super::lifetimes::{Lifetimes, Times};
use super::models::{Made, Models, decode};
use super::past::{self, Compaction};
use super::real_time::{self, Placed};
use super::{Rule, Verdict, Violation};
use crate::describe::{Describe, shortened};
use crate::history::{History, Operation, Outcome, is_definite};
use crate::model;

impl Models {
    /// The expected result of a v2 key request in the current state. `None` for other requests.
    ///
    /// The request may have run under any identity in `Operation::claims`. A denial is correct if one of them
    /// is denied, and any other result requires that one of them is permitted.
    fn expected_v2(&mut self, operation: &Operation) -> Option<Result<v2::Event, v2::Error>> {
        let permitted = self.readings(operation)?;
        let (denied, wants) = (is_denied(operation), |permitted: &bool| *permitted);
        let permitted =
            if denied { permitted.iter().all(wants) } else { permitted.iter().any(wants) };
        if !permitted {
            return Some(Err(self.denied()));
        }
        match operation.request.asked() {
            Request::Read(Read::V2Get { get, .. }) => Some(self.v2.get(get)),
            Request::Write(Body::V2(write)) => Some(self.v2.apply(write, self.clock)),
            _ => None,
        }
    }

    /// Whether a v2 key request is permitted, for each identity that it may have run under.
    fn readings(&self, operation: &Operation) -> Option<Vec<bool>> {
        let (path, access) = match operation.request.asked() {
            Request::Read(Read::V2Get { get, .. }) => (&get.path, Access::Read),
            Request::Write(Body::V2(write)) => (write.path(), Access::Write),
            _ => return None,
        };
        let permits = |claim| self.auth.permits(claim, path.as_bytes(), access);
        Some(operation.claims().into_iter().map(permits).collect())
    }
}

/// A change of users and roles with its outcome.
type Administered = (Option<Claim>, Change, Result<Changed, ChangeError>);

/// What the v2 store answered.
type V2Answer<'a> = Result<&'a v2::Event, &'a v2::Error>;

/// The responses that are still to be checked, by the revision or index that they carry.
#[derive(Default)]
struct Claims<'a> {
    v3: BTreeMap<i64, Vec<(&'a Operation, &'a v3::Answer)>>,
    v2: BTreeMap<u64, Vec<(&'a Operation, V2Answer<'a>)>>,
    /// The operations denied over HTTP, whose responses have no index to place them by.
    denied: Vec<&'a Operation>,
    /// The v3 writes that created no revision to place them by, with their results.
    unnumbered: Vec<(&'a Operation, (&'a v3::Write, &'a v3::Finished))>,
    placed_v3: Vec<Placed>,
    placed_v2: Vec<Placed>,
    lifetimes: Lifetimes,
}

impl<'a> Claims<'a> {
    fn of(history: &'a History) -> Result<Self, Violation> {
        let mut claims = Self::default();
        for operation in history.operations() {
            let Outcome::Answered(_, response) = &operation.outcome else { continue };
            match &**response {
                Response::V3(
                    finished @ (Ok(v3::Answer::Compact { .. })
                    | Err(
                        Error::LeaseNotFound
                        | Error::KeyNotFound
                        | Error::Compacted
                        | Error::FutureRevision,
                    )),
                ) => {
                    if let Request::Write(Body::V3(write)) = &operation.request {
                        claims.unnumbered.push((operation, (write, finished)));
                    }
                }
                Response::V3(Ok(answer)) => {
                    claims.v3.entry(answer.revision()).or_default().push((operation, answer));
                }
                Response::V3(Err(Error::LeaseExists)) => {}
                Response::V3(Err(_)) => {
                    unexplained(Rule::Refusal, Some(operation), "is a valid request")?;
                }
                Response::V2(Ok(event)) => {
                    let claim = (operation, Ok(&**event));
                    claims.v2.entry(event.index).or_default().push(claim);
                }
                Response::V2(Err(_)) if operation.gated && is_denied(operation) => {
                    claims.denied.push(operation);
                }
                Response::V2(Err(error)) => {
                    claims.v2.entry(error.index).or_default().push((operation, Err(error)));
                }
                _ => {}
            }
        }
        Ok(claims)
    }

    /// Checks the responses at the model's current revision, which `made` has just created.
    fn judge_v3(&mut self, state: &mut Models, made: Option<&Made>) -> Verdict {
        let revision = state.v3.revision();
        let mut unclaimed = made;
        for (operation, answer) in self.v3.remove(&revision).unwrap_or_default() {
            let own = match (unclaimed, &operation.request) {
                (Some(Made::V3(write, made)), Request::Write(Body::V3(asked))) => {
                    write == asked && shown_v3(made) == shown_v3(answer)
                }
                _ => false,
            };
            if own {
                unclaimed = None;
            } else {
                let expected = match &operation.request {
                    Request::Read(Read::V3Range { range, .. }) => state.v3.range(range),
                    Request::Read(Read::V3ReadTxn { txn, .. }) => state.v3.read_txn(txn),
                    Request::Write(Body::V3(write)) => state.v3.apply(write),
                    _ => continue,
                };
                let expected = expected.as_ref().map(shown_v3);
                Rule::Explained.require_at(operation.ended, expected == Ok(shown_v3(answer)), || {
                    let (call, seat) = (operation.call, operation.seat);
                    let is_write = matches!(operation.request, Request::Write(_));
                    let (shown, model) = contrast(&Ok(shown_v3(answer)), &expected);
                    let other = if is_write { ", where the log has no such write," } else { "," };
                    format!(
                        "m{seat} answers call {call} at revision {revision}{other} with ...{shown}, \
                         but the log gives ...{model}"
                    )
                })?;
            }
            self.placed_v3.push(place(operation, ("revision", revision.unsigned_abs()), own));
        }
        Ok(())
    }

    /// Removes from `denied` the operations that the current users and roles would deny. Any that remain
    /// after the whole replay are violations.
    fn judge_denied(&mut self, state: &Models) {
        let is_permitted = |permitted: Vec<bool>| permitted.into_iter().all(|it| it);
        self.denied.retain(|operation| state.readings(operation).is_none_or(is_permitted));
    }

    /// Applies and checks the expiry of v2 nodes. Each expired node gets its own v2 index, so a read may see
    /// the state between two of them.
    fn judge_expiry(&mut self, state: &mut Models, at: Index, times: Times<'_>) -> Verdict {
        while let Some(event) = state.v2.expire(state.clock) {
            self.lifetimes.ended(times, at, &event)?;
            self.judge_v2(state, None)?;
        }
        Ok(())
    }

    /// Checks the responses at the model's current v2 index, which `made` has just created.
    fn judge_v2(&mut self, state: &mut Models, made: Option<&Made>) -> Verdict {
        let index = state.v2.index();
        let mut unclaimed = made;
        for (operation, answer) in self.v2.remove(&index).unwrap_or_default() {
            let request = operation.request.asked();
            let own = match (unclaimed, request) {
                (Some(Made::V2(claim, write, made)), Request::Write(Body::V2(asked))) => {
                    operation.claims().contains(&claim.as_ref())
                        && write == asked
                        && answer.is_ok_and(|answer| shown_v2(made, answer) == *answer)
                }
                _ => false,
            };
            if own {
                if let Some(Made::V2(_, write, _)) = unclaimed.take() {
                    self.lifetimes.given(index, operation.started, write);
                }
            } else {
                let Some(expected) = state.expected_v2(operation) else { continue };
                let answer = match answer {
                    Ok(event) => Ok(v2::Event { at: None, ..event.clone() }),
                    Err(error) => Err(error.clone()),
                };
                Rule::Explained.require_at(operation.ended, expected == answer, || {
                    let (call, seat) = (operation.call, operation.seat);
                    let (shown, model) = contrast(&answer, &expected);
                    format!(
                        "m{seat} answers call {call} at v2 index {index} with ...{shown}, but the \
                         log gives ...{model}"
                    )
                })?;
            }
            self.placed_v2.push(place(operation, ("v2 index", index), own));
        }
        Ok(())
    }
}

/// The `Debug` output of two values, from shortly before their first difference.
fn contrast<T: Debug>(one: &T, other: &T) -> (String, String) {
    let (one, other) = (format!("{one:?}"), format!("{other:?}"));
    let same = one.chars().zip(other.chars()).take_while(|(a, b)| a == b).count();
    let part = |text: String| text.chars().skip(same.saturating_sub(40)).take(100).collect();
    (part(one), part(other))
}

/// Reports `operation`, if there is one, as a violation of `rule`.
fn unexplained(rule: Rule, operation: Option<&Operation>, why: &str) -> Verdict {
    let Some(Operation { call, seat, ended, outcome, .. }) = operation else { return Ok(()) };
    rule.require_at(*ended, false, || {
        format!("m{seat} answers call {call} with \"{}\", but that call {why}", outcome.describe())
    })
}

/// An answer as a client sees it: values that were not asked for are not there.
fn shown_v3(answer: &v3::Answer) -> v3::Answer {
    let mut shown = answer.clone();
    match &mut shown {
        v3::Answer::Range(range) if range.detail != v3::Detail::Whole => {
            let has_lease = range.detail == v3::Detail::Valueless;
            let without_value = |record| without_value(record, has_lease);
            range.records = range.records.iter().map(without_value).collect();
        }
        v3::Answer::Txn { answers, .. } => {
            for answer in answers {
                *answer = shown_v3(answer);
                // As in etcd, the response to a nested transaction has an empty header.
                if let v3::Answer::Txn { revision, .. } = answer {
                    *revision = 0;
                }
            }
        }
        _ => {}
    }
    shown
}

fn without_value(record: &v3::Record, has_lease: bool) -> v3::Record {
    let (create, modified) = (record.create_revision(), record.mod_revision());
    let lease = if has_lease { record.lease() } else { 0 };
    v3::Record::new(create, modified, record.version(), lease, record.key(), b"")
}

/// An event as the writing client sees it. HTTP responses omit the leader's timestamp and the refresh flag.
fn shown_v2(made: &v2::Event, answer: &v2::Event) -> v2::Event {
    match answer.at {
        None => v2::Event { at: None, refresh: false, ..made.clone() },
        Some(_) => made.clone(),
    }
}

/// Every event of the v2 store that the log makes, in order.
///
/// # Errors
/// When an entry cannot be understood.
pub fn v2_events(ledger: &[&Entry]) -> Result<Vec<v2::Event>, Violation> {
    let mut state = Models::new(&[]);
    let mut events = Vec::new();
    for entry in ledger {
        let Some(command) = decode(entry)? else { continue };
        if let Some(Made::V2(_, _, event)) = state.apply(entry.index, &command) {
            // A TTL refresh does not notify watchers.
            events.extend(Some(*event).filter(|event| !event.refresh));
        }
        if command.body == Body::V2Sync {
            events.extend(std::iter::from_fn(|| state.v2.expire(state.clock)));
        }
    }
    Ok(events)
}

/// Every change of the v3 store that the log makes, in order, and every revision that it was compacted to.
///
/// # Errors
/// When an entry is no command.
pub fn v3_past(ledger: &[&Entry]) -> Result<(Vec<model::v3::Change>, Vec<i64>), Violation> {
    let mut state = Models::new(&[]);
    let (mut changes, mut compactions) = (Vec::new(), Vec::new());
    for entry in ledger {
        let Some(command) = decode(entry)? else { continue };
        let before = state.v3.revision();
        let made = state.apply(entry.index, &command);
        if state.v3.revision() > before {
            changes.extend(state.v3.newest_changes());
        }
        if let Some(Made::Unnumbered(v3::Write::Compact { revision, .. }, Ok(_))) = made {
            compactions.push(revision);
        }
    }
    Ok((changes, compactions))
}

/// Each state of v2's users and roles, with the v2 index at which it took effect.
///
/// # Errors
/// When an entry is no command.
pub fn v2_rules(ledger: &[&Entry]) -> Result<Vec<(u64, model::auth::Model)>, Violation> {
    let mut state = Models::new(&[]);
    let mut rules = vec![(0, state.auth.clone())];
    for entry in ledger {
        let Some(command) = decode(entry)? else { continue };
        if let Some(Made::Auth(_, _, Ok(_))) = state.apply(entry.index, &command) {
            rules.push((state.v2.index(), state.auth.clone()));
        }
        if command.body == Body::V2Sync {
            while state.v2.expire(state.clock).is_some() {}
        }
    }
    Ok(rules)
}

fn place(operation: &Operation, (unit, position): (&'static str, u64), changes: bool) -> Placed {
    let (started, ended) = (operation.started, operation.ended);
    let fresh = is_fresh(operation.request.asked()) && !is_denied(operation);
    Placed {
        call: (operation.call, operation.seat),
        unit,
        started,
        ended,
        position,
        changes,
        fresh,
    }
}

/// Whether the operation was denied for lack of permission, possibly by a lagging member.
fn is_denied(operation: &Operation) -> bool {
    let Outcome::Answered(_, response) = &operation.outcome else { return false };
    match &**response {
        Response::V2(Err(error)) => error.kind == v2::ErrorKind::Unauthorized,
        Response::V2Auth(Err(refusal)) => *refusal == ChangeError::NotPermitted,
        _ => false,
    }
}

/// Checks that every v2 auth change that got a response is in the log, with the same result. Denied changes
/// are skipped, because they may never have been proposed.
fn judge_administration(mut made: Vec<Administered>, history: &History) -> Verdict {
    for operation in history.operations() {
        let Outcome::Answered(_, response) = &operation.outcome else { continue };
        let (Response::V2Auth(outcome), Request::V2Auth { change, password }) =
            (&**response, operation.request.asked())
        else {
            continue;
        };
        if is_denied(operation) {
            continue;
        }
        let mut change = change.clone();
        if let Some(password) = password
            && let JobResult::Hashed(hash) = Job::HashPassword(password.clone()).simulated()
        {
            change.set_hash(hash);
        }
        // Try the caller's own identity first, so as not to use up an entry that another caller's operation
        // needs.
        let place = operation.claims().into_iter().find_map(|said| {
            made.iter().position(|(claim, made, came_to)| {
                claim.as_ref() == said && *made == change && came_to == outcome
            })
        });
        let missing = place.is_none().then_some(operation);
        unexplained(Rule::KeptWrite, missing, "has no entry with that result in the log")?;
        place.map(|place| made.swap_remove(place));
    }
    Ok(())
}

/// Whether a request is linearizable.
fn is_fresh(request: &Request) -> bool {
    match request {
        Request::Read(Read::V3Range { serializable, .. })
        | Request::Read(Read::V3ReadTxn { serializable, .. }) => !serializable,
        Request::Read(Read::V2Get { quorum, .. }) => *quorum,
        _ => true,
    }
}

/// Checks a client history against the committed log.
///
/// # Errors
///
/// When a response differs from the one that the log gives, or shows a state that was never committed.
pub fn check(
    ledger: &[&Entry],
    bootstrap: &[Member],
    history: &History,
    times: Times<'_>,
) -> Verdict {
    let mut state = Models::new(bootstrap);
    let mut claims = Claims::of(history)?;
    let (refused, promises) = (refused_writes(history), Promises::of(history));
    let mut identities = BTreeSet::new();
    let (mut administered, mut compactions) = (Vec::new(), Vec::new());
    claims.judge_v3(&mut state, None)?;
    claims.judge_v2(&mut state, None)?;
    for entry in ledger {
        let Some(command) = decode(entry)? else { continue };
        let Command { identity, .. } = command;
        let applied = times.applied_at.get(&entry.index).copied().unwrap_or(0);
        Rule::AppliedOnce.require_at(applied, identities.insert(identity), || {
            format!("entry {} repeats the command {}", entry.index, shortened(&identity))
        })?;
        let (revision, index) = (state.v3.revision(), state.v2.index());
        let expiring = match command.body {
            Body::LeaseRevoke { lease, expired: Some(_) } => {
                state.v3.granted_at(lease).map(|_| lease)
            }
            _ => None,
        };
        let made = state.apply(entry.index, &command);
        if let Some(lease) = expiring.filter(|lease| state.v3.granted_at(*lease).is_none()) {
            promises.expired(times, entry.index, lease)?;
        }
        if let Some(Made::V3(write, _)) = &made {
            let rejected = refused.iter().find(|(_, refused)| *refused == write);
            unexplained(Rule::AppliedOnce, rejected.map(|(it, _)| *it), "has taken effect")?;
        }
        if let Some(Made::Unnumbered(v3::Write::Compact { revision, .. }, Ok(_))) = made {
            compactions.push(Compaction { revision, applied });
        }
        if state.v3.revision() > revision {
            claims.judge_v3(&mut state, made.as_ref())?;
        }
        if state.v2.index() > index {
            claims.judge_v2(&mut state, made.as_ref())?;
        }
        if let Some(Made::Unnumbered(write, finished)) = &made {
            let place = claims.unnumbered.iter().position(|(_, told)| *told == (write, finished));
            place.map(|place| claims.unnumbered.swap_remove(place));
        }
        if let Some(Made::Auth(claim, change, outcome)) = made {
            claims.judge_denied(&state);
            administered.push((claim, change, outcome));
        }
        if command.body == Body::V2Sync {
            claims.judge_expiry(&mut state, entry.index, times)?;
        }
    }
    let v3 = claims.v3.values().flatten().map(|(operation, _)| *operation);
    let beyond = v3.chain(claims.v2.values().flatten().map(|(operation, _)| *operation)).next();
    unexplained(Rule::KeptWrite, beyond, "shows a state that the committed log never reaches")?;
    let unnumbered = claims.unnumbered.first().map(|(operation, _)| *operation);
    unexplained(Rule::Explained, unnumbered, "has no entry with that result in the log")?;
    unexplained(Rule::Refusal, claims.denied.first().copied(), "was permitted in every state")?;
    judge_administration(administered, history)?;
    past::check(history, &compactions)?;
    real_time::check(&claims.placed_v3)?;
    real_time::check(&claims.placed_v2)
}

/// The v3 puts that failed definitely, and so must never take effect. Their unique values identify them.
fn refused_writes(history: &History) -> Vec<(&Operation, &v3::Write)> {
    let operations = history.operations().iter();
    operations
        .filter_map(|operation| match (&operation.outcome, &operation.request) {
            (Outcome::Refused(failure), Request::Write(Body::V3(write @ v3::Write::Put(put))))
                if is_definite(*failure) && put.value.is_some() =>
            {
                Some((operation, write))
            }
            _ => None,
        })
        .collect()
}
