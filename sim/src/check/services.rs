//! Checks that each response to a tenant matches the models at some log index during the call. A tenant is a
//! simulated client that uses v3 auth, leases, locks, elections or snapshots.
//!
//! Errors, tokens and lease grants carry no revision that would place them in the log. So each response comes
//! with the range of indexes at which its member can have served it. The log is replayed, and a response that
//! no state in its range explains is a violation. A write is explained only by its own entry.

use quorra_core::raft::{Entry, Index};
use quorra_core::replica::{Read, Request};
use quorra_core::store::command::{Body, Command};
use quorra_core::store::v3::auth::{Access, Caller, Refusal};
use quorra_core::store::v3::{Answer, Error, LeaseId};

use super::models::{Models, V3Outcome, decode};
use super::{Rule, Verdict};
use crate::describe::Describe;
use crate::model::rights::{Need, needs, needs_of_txn};
use crate::model::{contest, v3::Change};
use crate::restored::{Authorship, Restored};
use crate::tenants::{Ask, Told, hash};

/// A tenant's request, its response, and the range of the log in which it was served.
#[derive(Debug)]
pub(crate) struct Observation {
    /// The call's number, and the number of the member that served it.
    pub(crate) call: (usize, usize),
    /// When the response arrived.
    pub(crate) time: u64,
    pub(crate) ask: Ask,
    pub(crate) token: Option<String>,
    pub(crate) told: Told,
    /// A lower bound for the member's applied index when the request was sent.
    pub(crate) first: Index,
    /// The highest applied index of any member when the request was sent. A linearizable call must observe
    /// it.
    pub(crate) fresh: Index,
    /// An upper bound for the member's applied index when the response arrived.
    pub(crate) last: Index,
    /// The member may have lost the logins up to this index: simple tokens survive neither a restart nor the
    /// installation of a snapshot.
    pub(crate) forgotten: Index,
}

/// An observation that is not explained yet.
struct Pending<'a> {
    seen: &'a Observation,
    /// The identities that the member may have resolved the token to. Authentication precedes authorization,
    /// so the two can see different states.
    callers: Vec<Caller>,
    /// The part in which a downloaded snapshot differs from the models at its index.
    difference: Option<&'static str>,
    /// The last index whose state explains the response, but was already outdated when the call began.
    stale_at: Option<Index>,
}

/// The models after applying the entry at `index`.
struct State {
    index: Index,
    models: Models,
    queues: contest::Model,
    past: Vec<Change>,
    /// The time and the user of each revision.
    authorships: Vec<Authorship>,
    /// The newest entry that has changed users or roles, or has enabled or disabled authentication.
    rules_changed: Index,
    /// The entry's command and result, until they are matched with a response.
    unclaimed: Option<(Command, V3Outcome)>,
}

/// Checks all responses that tenants have received.
///
/// # Errors
///
/// When no state explains a response.
pub(crate) fn check(ledger: &[&Entry], observations: &[Observation]) -> Verdict {
    let begin = |seen| Pending { seen, callers: Vec::new(), difference: None, stale_at: None };
    // If two calls make the same write, the call that ended first is matched with the earlier log entry.
    let mut pending: Vec<Pending<'_>> = observations.iter().map(begin).collect();
    pending.sort_by_key(|it| it.seen.last);
    let mut state = State::new();
    pending.retain_mut(|it| !state.explains(it));
    for entry in ledger {
        if pending.is_empty() {
            break;
        }
        let command = decode(entry)?;
        let expires = command.as_ref().is_some_and(|command| command.body == Body::V2Sync);
        state.apply(entry.index, command);
        pending.retain_mut(|it| !state.explains(it));
        while expires && state.models.v2.expire(state.models.clock).is_some() {
            pending.retain_mut(|it| !state.explains(it));
        }
    }
    let Some(Pending { seen, difference, stale_at, .. }) = pending.first() else { return Ok(()) };
    let (rule, why) = match (difference, stale_at) {
        (Some(part), _) => (Rule::Checkpoint, format!("It differs from the log in its {part}")),
        (None, Some(index)) => (
            Rule::Linearizable,
            format!(
                "That was right up to entry {index}, but entry {} had been applied before the call \
                 began",
                seen.fresh
            ),
        ),
        (None, None) => (
            Rule::Explained,
            format!(
                "No state that the member had during the call, from entry {} on, gives that",
                seen.first
            ),
        ),
    };
    let (call, seat) = seen.call;
    rule.require_at(seen.time, false, || {
        format!("m{seat} answers call {call} with \"{}\". {why}", seen.told.describe())
    })
}

/// Compares a state that was restored up to this entry with the models.
pub(crate) fn check_restored(
    ledger: &[&Entry],
    index: Index,
    restored: &mut quorra_core::store::State,
) -> Verdict {
    let mut state = State::new();
    for entry in ledger.iter().take_while(|entry| entry.index <= index) {
        let command = decode(entry)?;
        // The models cannot replay an import from etcd. Other checks compare imported data with that etcd.
        if matches!(command, Some(Command { body: Body::Import(_), .. })) {
            Rule::ExactRestore.excuse();
            return Ok(());
        }
        let expires = command.as_ref().is_some_and(|command| command.body == Body::V2Sync);
        state.apply(entry.index, command);
        while expires && state.models.v2.expire(state.models.clock).is_some() {}
    }
    let Models { v3_auth, v3, v2, .. } = &state.models;
    let part = Restored::of(index, restored).difference(
        (v3, &state.past, &state.authorships),
        &v3_auth.rules,
        v2,
    );
    Rule::ExactRestore.require(part.is_none(), || {
        format!("the restore of entry {index} differs from the models in its {part:?}")
    })
}

impl State {
    fn new() -> Self {
        Self {
            index: Index(0),
            models: Models::new(&[]),
            queues: contest::Model::default(),
            past: Vec::new(),
            authorships: Vec::new(),
            rules_changed: Index(0),
            unclaimed: None,
        }
    }

    fn apply(&mut self, index: Index, command: Option<Command>) {
        (self.index, self.unclaimed) = (index, None);
        let Some(command) = command else { return };
        let before = self.models.v3.revision();
        let user = Caller::decode(&command.user).name().map(str::to_owned);
        let authorship = ((command.stamp.0 / 1_000_000).max(0), user);
        match self.models.apply_v3(index, &command) {
            Some(outcome) => self.unclaimed = Some((command, outcome)),
            None => drop(self.models.apply(index, &command)),
        }
        if let Some((Command { body: Body::V3Auth(_), .. }, Ok(_))) = self.unclaimed {
            self.rules_changed = index;
        }
        if self.models.v3.revision() > before {
            self.authorships.push(authorship);
            self.past.extend(self.models.v3.newest_changes());
            self.models.v3.newest_changes().for_each(|change| self.queues.follow(change));
        }
    }

    fn explains(&mut self, pending: &mut Pending<'_>) -> bool {
        let seen = pending.seen;
        if !(seen.first..=seen.last).contains(&self.index) {
            return false;
        }
        let token = seen.token.as_deref().filter(|_| self.models.v3_auth.rules.enabled);
        let caller = token.map_or(Some(Caller::Nobody), |token| self.identify(token));
        if let Told::Refused(Error::Auth(Refusal::UnknownToken)) = seen.told {
            let is_lost =
                |login| login <= seen.forgotten || login <= self.index && caller.is_none();
            return token.and_then(login_of).is_some_and(is_lost);
        }
        if let Some(caller) = caller.filter(|caller| !pending.callers.contains(caller)) {
            pending.callers.push(caller);
        }
        if self.index < seen.fresh && is_linearizable(&seen.ask) {
            if self.explains_now(pending) {
                pending.stale_at = Some(self.index);
            }
            return false;
        }
        if self.index > seen.fresh && self.unclaimed.take_if(|made| is_own(made, pending)).is_some()
        {
            return true;
        }
        self.explains_now(pending)
    }

    /// Whether this state alone explains the response, without matching the call to a log entry of its own,
    /// as for a read or for a request that was rejected before it was proposed.
    fn explains_now(&self, pending: &mut Pending<'_>) -> bool {
        let seen = pending.seen;
        let Models { v3_auth, v3, v2, .. } = &self.models;
        let needs = needs_of(&seen.ask);
        let is_judged = |judgement| {
            pending.callers.iter().any(|caller| match (caller, &seen.ask, &seen.told) {
                // A running watch is authorized by user name, even if its token's auth revision is outdated.
                (
                    Caller::User { name, .. },
                    Ask::Watch(_),
                    Told::At(_) | Told::Refused(Error::Auth(Refusal::NotPermitted)),
                ) => {
                    let caller = Caller::User { name: name.clone(), revision: v3_auth.revision() };
                    v3_auth.judge(&caller, &needs, v3) == judgement
                }
                (_, _, Told::Keys(None)) => v3_auth.judge(caller, &[Need::Name], v3) == judgement,
                _ => v3_auth.judge(caller, &needs, v3) == judgement,
            })
        };
        match (&seen.ask, &seen.told) {
            (Ask::LogIn { user, password }, told) => self.explains_login(user, password, told),
            // The auth state changed between the request and the start of the snapshot.
            (Ask::Snapshot, Told::Refused(Error::Auth(Refusal::OldRevision))) => {
                v3_auth.rules.enabled && self.rules_changed > seen.first
            }
            (_, Told::Refused(Error::Auth(refusal))) => is_judged(Err(*refusal)),
            _ if !is_judged(Ok(())) => false,
            (_, Told::Restored(restored)) if restored.index == self.index => {
                pending.difference =
                    restored.difference((v3, &self.past, &self.authorships), &v3_auth.rules, v2);
                pending.difference.is_none()
            }
            (ask, told) => {
                self.explains_read(ask, told) || self.explains_concurrency_call(ask, told)
            }
        }
    }

    /// The user that a token belongs to. `None` if the token is invalid.
    fn identify(&self, token: &str) -> Option<Caller> {
        let v3_auth = &self.models.v3_auth;
        let (name, revision) = match token.split_once('@') {
            Some((name, revision)) => (name, revision.parse().ok()?),
            None => (v3_auth.logins.get(&login_of(token)?)?.as_str(), v3_auth.revision()),
        };
        Some(Caller::User { name: name.to_owned().into(), revision })
    }

    fn explains_login(&self, user: &'static str, password: &str, told: &Told) -> bool {
        let v3_auth = &self.models.v3_auth;
        match (v3_auth.authenticate(user, &hash(password)), told) {
            (Ok(()), Told::Token(token)) => {
                let caller = Caller::User { name: user.into(), revision: v3_auth.revision() };
                self.identify(token) == Some(caller)
                    && login_of(token).is_none_or(|login| login == self.index)
            }
            (Err(refusal), Told::Refused(error)) => *error == Error::Auth(refusal),
            _ => false,
        }
    }

    /// Whether this state explains the response to a read. The caller is already authorized.
    fn explains_read(&self, ask: &Ask, told: &Told) -> bool {
        let v3 = &self.models.v3;
        match (ask, told) {
            (Ask::Store(Request::Read(read)), Told::Answer(answer))
                if answer.revision() == v3.revision() =>
            {
                match read {
                    Read::V3Range { range, .. } => v3.range(range).as_ref() == Ok(answer),
                    Read::V3ReadTxn { txn, .. } => v3.read_txn(txn).as_ref() == Ok(answer),
                    _ => false,
                }
            }
            (Ask::LeaseKeys(lease), Told::Keys(Some(keys))) => *keys == v3.attached(*lease),
            // Whether a lease has expired depends on the leader's clock, which the models do not have.
            (Ask::LeaseKeys(_), Told::Keys(None))
            | (Ask::Store(Request::LeaseTime { .. }) | Ask::Watch(_), Told::Done) => true,
            // A watch must not deliver revisions from after its user lost the permission.
            (Ask::Watch(_), Told::At(revision)) => *revision <= v3.revision(),
            _ => false,
        }
    }

    fn explains_concurrency_call(&self, ask: &Ask, told: &Told) -> bool {
        let (queues, now) = (&self.queues, self.models.v3.revision());
        match (ask, told) {
            (Ask::Lock(who) | Ask::Fenced(who), Told::At(at)) => {
                *at == now && queues.is_held_by(*who)
            }
            (Ask::Campaign(who), Told::At(joined)) => {
                queues.joined(*who) == Some(*joined) && queues.is_held_by(*who)
            }
            (Ask::Proclaim(who, _, value), Told::At(at)) => {
                let said = queues.head(who.name).map(|head| (head.mod_revision(), head.value()));
                queues.is_held_by(*who) && said == Some((*at, value))
            }
            (Ask::Unlock(who) | Ask::Resign(who, _), Told::At(at)) => {
                *at == now && queues.has_left(*who)
            }
            (
                Ask::Lock(who) | Ask::Campaign(who) | Ask::Fenced(who) | Ask::Proclaim(who, ..),
                Told::Gone,
            ) => queues.has_left(*who),
            (Ask::Lock(who) | Ask::Campaign(who), Told::Refused(Error::LeaseNotFound)) => {
                self.models.v3.granted_at(LeaseId(who.lease)).is_none()
            }
            (Ask::Leader(name) | Ask::Observe(name), Told::Leader(at, leader)) => {
                *at == now && queues.head(name) == Some(leader)
            }
            (Ask::Leader(name), Told::Gone) => queues.head(name).is_none(),
            _ => false,
        }
    }
}

/// Whether a command matches the pending call in its request, its caller and its result.
fn is_own((command, outcome): &(Command, V3Outcome), pending: &Pending<'_>) -> bool {
    let is_asked = match (&pending.seen.ask, &command.body) {
        (Ask::Store(Request::Write(asked)), body) => asked == body,
        (Ask::Store(Request::LeaseGrant { lease: asked, .. }), Body::LeaseGrant { lease, .. }) => {
            *asked == Some(*lease)
        }
        (Ask::Change(asked, _), Body::V3Auth(change)) => asked == change,
        _ => false,
    };
    let is_told = match (&pending.seen.told, outcome) {
        (Told::Done, Ok(None)) => true,
        (Told::Answer(told), Ok(Some(answer))) => *told == as_told(answer),
        (Told::Refused(told), Err(error)) => told == error,
        _ => false,
    };
    is_asked && is_told && pending.callers.contains(&Caller::decode(&command.user))
}

/// The response as a client receives it. As in etcd, a nested transaction has an empty header.
fn as_told(answer: &Answer) -> Answer {
    let mut told = answer.clone();
    if let Answer::Txn { answers, .. } = &mut told {
        for inner in answers {
            if let Answer::Txn { revision, .. } = inner {
                *revision = 0;
            }
        }
    }
    told
}

/// The index of the login entry that issued a simple token.
fn login_of(token: &str) -> Option<Index> {
    token.split_once('.')?.1.parse().ok().map(Index)
}

fn needs_of(ask: &Ask) -> Vec<Need> {
    match ask {
        Ask::Store(Request::Write(body)) => needs(body),
        Ask::Store(Request::Read(Read::V3ReadTxn { txn, .. })) => needs_of_txn(txn),
        Ask::Store(Request::Read(Read::V3Range { range, .. })) => {
            vec![Need::Keys(range.interval.clone(), Access::Read)]
        }
        Ask::Watch(interval) => vec![Need::Keys(interval.clone(), Access::Read)],
        Ask::Store(Request::LeaseTime { lease, .. }) => vec![Need::Lease(*lease, Access::Write)],
        Ask::LeaseKeys(lease) => vec![Need::Lease(*lease, Access::Read)],
        Ask::Change(..) | Ask::Snapshot => vec![Need::Root],
        _ => vec![Need::Name],
    }
}

/// Whether the response, even an error, must reflect everything committed before the request was sent.
fn is_linearizable(ask: &Ask) -> bool {
    match ask {
        Ask::Store(Request::Read(
            Read::V3Range { serializable, .. } | Read::V3ReadTxn { serializable, .. },
        )) => !serializable,
        Ask::Store(Request::LeaseGrant { .. } | Request::LeaseTime { .. })
        | Ask::LeaseKeys(_)
        | Ask::Watch(_)
        | Ask::Snapshot => false,
        _ => true,
    }
}
