//! Gets commands into the log: a leader appends them, and a follower forwards them. They are *parked* (queued
//! on this member) while there is no leader or too many are in flight.

use alloc::collections::{BTreeSet, VecDeque};

use bytes::Bytes;

use super::admission;
use super::admission::{Reach, Shortage};
use super::writes::{Submission, Writes};
use crate::format::Level;
use crate::identity::{Incarnation, MemberId};
use crate::limits;
use crate::raft::{EntryKind, Raft, Refused, RoleName, Term};
use crate::replica::life::peers::Peers;
use crate::replica::{Effect, Effects, Failure, Message, Options, RequestId};
use crate::store::command::{self, Body, Command, Space};
use crate::store::membership::{Membership, MembershipError};
use crate::store::v3;
use crate::time::{Duration, Instant, Now, WallTime};

/// The request timeout is this plus two election timeouts, as in etcd.
const REQUEST_TIME: Duration = Duration::from_secs(5);

/// How long a request may take (etcd).
pub(crate) fn timeout(options: &Options) -> Duration {
    REQUEST_TIME + options.raft.election_timeout * 2
}

/// The deadline of a request that begins now.
pub(crate) fn deadline(now: Now, options: &Options) -> Instant {
    now.monotonic + timeout(options)
}

/// The parts of the replica that `Proposals` borrows to propose a command.
pub(crate) struct Way<'a> {
    pub(crate) now: Now,
    /// The cluster time, for the timestamps of commands.
    pub(crate) time: WallTime,
    pub(crate) member: MemberId,
    pub(crate) options: &'a Options,
    pub(crate) raft: &'a mut Raft,
    pub(crate) peers: &'a Peers,
    pub(crate) membership: &'a Membership,
    /// The cluster's format level, as applied here. It determines which commands and messages all members can
    /// decode.
    pub(crate) level: Level,
    pub(crate) store: &'a v3::Store,
    pub(crate) shortage: Shortage,
    /// An import of an etcd cluster's data is about to begin, so no client's write may reach the log.
    pub(crate) awaits_import: bool,
    /// This member leads a new history, whose first command must be the cluster key.
    pub(crate) awaits_key: bool,
    /// The command was parked after it passed the admission checks, so their results may be stale.
    pub(crate) has_waited: bool,
    /// The leader understands [`Message::ForwardInTerm`].
    pub(crate) names_term: bool,
    pub(crate) effects: &'a mut Effects,
}

impl Way<'_> {
    /// Whether a command has to wait until the cluster key is in the log.
    fn holds_back(&self, payload: &Bytes) -> bool {
        self.awaits_key
            && !Command::decode(payload.clone())
                .is_ok_and(|it| matches!(it.body, Body::ClusterKey(_)))
    }

    /// Whether a client's command is too large for a WAL that cannot grow. It would wait for disk space, and all
    /// later votes would wait behind it.
    fn overflows_log(&self, payload: &Bytes) -> bool {
        let Some(spare) = self.shortage.spare_log_bytes else { return false };
        (self.raft.unsubmitted_bytes() + payload.len()) as u64 > spare
            && Command::decode(payload.clone())
                .is_ok_and(|it| !matches!(it.body.space(), Space::Reserved))
    }

    /// Runs the leader's checks of a membership change. They are deferred while another change is pending,
    /// because a follower may have applied the addition of a member before the leader has.
    fn refuse_change(&self, payload: &Bytes) -> Option<MembershipError> {
        if self.raft.role() != RoleName::Leader || self.raft.is_changing() {
            return None;
        }
        let Body::Membership(change) = Command::decode(payload.clone()).ok()?.body else {
            return None;
        };
        let again = Reach { now: self.now.monotonic, member: self.member, peers: self.peers };
        let again = self.has_waited.then_some(again);
        admission::refuse_proposal(self.raft, self.options, self.membership, again, &change)
    }
}

/// A request that has failed at once, and that the caller must reply to.
pub(crate) type Told = Option<(RequestId, Failure)>;

/// The most forwarded commands that may wait here, for the cluster key or for an earlier membership change.
const DEFERRED_MAX: usize = 64;

/// A follower's command.
pub(crate) struct Forwarded {
    pub(crate) from: MemberId,
    /// The only term in which it may be appended.
    pub(crate) term: Option<Term>,
    pub(crate) payload: Bytes,
    /// The deadline, after which the client no longer waits.
    pub(crate) until: Instant,
}

/// The commands of this member's clients. Each is committed at most once.
pub(crate) struct Proposals {
    pub(crate) writes: Writes,
    /// Writes that wait until this member can identify their client, and are still wanted.
    pub(super) unidentified: BTreeSet<RequestId>,
    deferred: VecDeque<Forwarded>,
    /// A leader that could not accept a forwarded command, and the time before which it gets no retry.
    unable: Option<(MemberId, Instant)>,
}

impl Proposals {
    pub(crate) fn new(member: MemberId, incarnation: Incarnation, options: &Options) -> Self {
        // Twice Raft's window: a forwarded command is in flight for two round trips, and an entry for one.
        let window = options.raft.inflight_bytes_max.saturating_mul(2);
        let window = window.clamp(limits::FORWARDED_BYTES_MIN, limits::FORWARDED_BYTES_MAX);
        let writes = Writes::new(member, incarnation, window);
        Self { writes, unidentified: BTreeSet::new(), deferred: VecDeque::new(), unable: None }
    }

    /// Whether something waits to be proposed again, and this leader may take it.
    pub(crate) fn have_waiting(&self, now: Instant, raft: &Raft) -> bool {
        let leader = raft.leader();
        let is_unable = |(unable, until)| leader == Some(unable) && now < until;
        let has_waiting = self.writes.outbox.has_parked() && !self.writes.is_undecided(raft.term())
            || !self.deferred.is_empty();
        has_waiting && leader.is_some() && !self.unable.is_some_and(is_unable)
    }

    /// Proposes or forwards a command. `request` is `None` for the member's own commands.
    pub(crate) fn begin(
        &mut self,
        request: Option<RequestId>,
        user: Bytes,
        body: Body,
        way: &mut Way<'_>,
    ) -> Told {
        if let Some(failure) = way.shortage.refuse(&body) {
            return request.map(|request| (request, failure));
        }
        let body = match body {
            Body::Membership(change) => {
                Body::Membership(change.with_learners_max(way.options.learners.count_max))
            }
            other => other,
        };
        let limit = admission::bytes_max(way.options, &body);
        let deadline = deadline(way.now, way.options);
        let identity = self.writes.open(request, way.now.monotonic, deadline);
        let kind = command::entry_kind(&body);
        let command = Command { identity, stamp: way.time, user, body };
        let payload = command.encode();
        if payload.len() > limit {
            return self.refuse(identity.counter, Failure::TooLarge);
        }
        if self.writes.bytes() + payload.len() > limits::WAITING_BYTES_MAX {
            return self.refuse(identity.counter, Failure::TooManyRequests);
        }
        if let Err(failure) = self.writes.weigh_copies(&command, way.store) {
            return self.refuse(identity.counter, failure);
        }
        self.writes.weigh(identity.counter, payload.len());
        self.propose(identity.counter, kind, payload, way)
    }

    /// Appends a command in this term, without forwarding or parking it. Returns whether it was appended.
    pub(crate) fn propose_now(&mut self, body: Body, way: &mut Way<'_>) -> bool {
        let identity = self.writes.open(None, way.now.monotonic, deadline(way.now, way.options));
        let kind = command::entry_kind(&body);
        let command = Command { identity, stamp: way.time, user: Bytes::new(), body };
        let payload = command.encode();
        let is_proposed = !way.holds_back(&payload) && way.raft.propose(kind, payload).is_ok();
        if !is_proposed {
            self.writes.refuse(identity.counter);
        }
        is_proposed
    }

    fn propose(
        &mut self,
        counter: u64,
        kind: EntryKind,
        payload: Bytes,
        way: &mut Way<'_>,
    ) -> Told {
        if kind == EntryKind::Configuration
            && let Some(refusal) = way.refuse_change(&payload)
        {
            return self.refuse(counter, Failure::Membership(refusal));
        }
        // Admission has checked for a pending import, but the command may have been parked since before this
        // member learned of one.
        if way.awaits_import
            && Command::decode(payload.clone()).is_ok_and(|it| it.body.is_client_write())
        {
            return self.refuse(counter, Failure::Importing);
        }
        if way.overflows_log(&payload) {
            return self.refuse(counter, Failure::NoSpace);
        }
        // A command may be appended only in the current term. A membership change has no such limit, because
        // it may wait at the leader across terms.
        let term = (kind == EntryKind::Command).then(|| way.raft.term());
        // This command must not overtake writes of an earlier term that may have to be proposed again.
        let waits = self.writes.is_undecided(way.raft.term())
            || self.writes.outbox.is_full(payload.len(), way.raft.role() == RoleName::Leader);
        if waits && self.writes.has_client(counter) || way.holds_back(&payload) {
            self.writes.outbox.park(counter, kind, payload);
            return None;
        }
        match way.raft.propose(kind, payload.clone()) {
            Ok(_) => {
                if term.is_some() {
                    self.writes.submit(counter, Submission { kind, payload, term });
                }
                None
            }
            Err(Refused::NotLeader) => {
                match way.raft.leader().filter(|leader| way.peers.is_connected(*leader)) {
                    Some(leader) => {
                        let term = term.filter(|_| way.names_term);
                        let message = match term {
                            Some(term) => Message::ForwardInTerm(term, payload.clone()),
                            None => Message::Forward(payload.clone()),
                        };
                        self.writes.submit(counter, Submission { kind, payload, term });
                        way.effects.push(Effect::Send(leader, message));
                    }
                    None => self.writes.outbox.park(counter, kind, payload),
                }
                None
            }
            Err(Refused::Transferring | Refused::ChangePending) => {
                self.writes.outbox.park(counter, kind, payload);
                None
            }
            Err(Refused::Overloaded) => self.refuse(counter, Failure::TooManyRequests),
            Err(Refused::BadTransferee) => unreachable!("a proposal has no transferee"),
        }
    }

    /// Handles the refusal of a forwarded command. If the leader has stepped down or is transferring
    /// leadership, the command is parked for the next leader, and the client sees no error.
    pub(crate) fn on_refusal(
        &mut self,
        from: MemberId,
        (counter, failure): (u64, Failure),
        ask_again_at: Instant,
    ) -> Told {
        if failure == Failure::LeaderChanged && self.writes.take_back(counter) {
            self.unable = Some((from, ask_again_at));
            return None;
        }
        self.refuse(counter, failure)
    }

    /// Fails a command that this process proposed, and that was refused before it reached the log.
    pub(crate) fn refuse(&mut self, counter: u64, failure: Failure) -> Told {
        self.writes.refuse(counter).flatten().map(|request| (request, failure))
    }

    /// Proposes as many parked commands as there is room for, with fresh timestamps. A leader must be known.
    pub(crate) fn retry(&mut self, way: &mut Way<'_>) -> alloc::vec::Vec<(RequestId, Failure)> {
        way.has_waited = true;
        let (mut told, mut next) = (alloc::vec::Vec::new(), 0);
        while let Some((counter, kind, payload)) = self.writes.outbox.unpark(next) {
            let stamped = command::stamped(payload, way.time).expect("this member encoded it");
            told.extend(self.propose(counter, kind, stamped, way));
            if kind == EntryKind::Command && self.writes.outbox.is_parked(counter) {
                // The command was parked again, so the leader would not take the later ones either.
                break;
            }
            next = counter + 1;
        }
        for forwarded in core::mem::take(&mut self.deferred) {
            if forwarded.until > way.now.monotonic {
                self.on_forward(forwarded, way);
            }
        }
        told
    }

    /// Handles a forwarded command. A follower may apply a membership change before the leader does and
    /// forward the next one, which then waits here.
    pub(crate) fn on_forward(&mut self, forwarded: Forwarded, way: &mut Way<'_>) {
        let can_wait = self.deferred.len() < DEFERRED_MAX;
        if has_to_wait(&forwarded, can_wait, way) {
            self.deferred.push_back(forwarded);
        }
    }
}

/// Proposes or refuses a forwarded command. Returns true if it has to wait instead.
///
/// The command is decoded first, because an undecodable entry would stop every member. It is subject to the
/// same disk and memory limits as local writes. A sender that is not a member, or not yet, is refused.
fn has_to_wait(forwarded: &Forwarded, can_wait: bool, way: &mut Way<'_>) -> bool {
    let Forwarded { from, term, ref payload, .. } = *forwarded;
    let Ok(Command { identity, body, .. }) = Command::decode(payload.clone()) else { return false };
    let Ok(stamped) = command::stamped(payload.clone(), way.time) else { return false };
    if identity.member != from {
        return false;
    }
    let kind = command::entry_kind(&body);
    let is_change = kind == EntryKind::Configuration;
    let is_late = term.is_some_and(|term| term != way.raft.term());
    // A follower may apply a higher format level before its leader does, and forward a command that needs it.
    // `LeaderChanged` makes the follower send the command again.
    let failure =
        if is_late || !way.membership.members.contains_key(&from) || body.level() > way.level {
            Some(Failure::LeaderChanged)
        } else if let Some(refusal) = is_change.then(|| way.refuse_change(payload)).flatten() {
            Some(Failure::Membership(refusal))
        } else {
            // A peer of an older version cannot decode newer failures, so send it a generic one.
            let readable = |failure: Failure| match failure.level() <= way.level {
                true => failure,
                false => Failure::TooManyRequests,
            };
            let importing =
                (way.awaits_import && body.is_client_write()).then_some(Failure::Importing);
            let overflow = way.overflows_log(payload).then_some(Failure::NoSpace);
            importing.or(overflow).or_else(|| way.shortage.refuse(&body)).map(readable)
        };
    drop(body);
    let failure = match failure {
        Some(failure) => failure,
        None if way.holds_back(payload) && can_wait => return true,
        None if way.holds_back(payload) => Failure::LeaderChanged,
        None => match way.raft.propose(kind, stamped) {
            Ok(_) => return false,
            Err(Refused::ChangePending) if can_wait => return true,
            Err(refused) => failure_of(refused),
        },
    };
    let (counter, incarnation) = (identity.counter, identity.incarnation);
    let refusal = match term {
        Some(term) => Message::RefuseInTerm { term, counter, incarnation, failure },
        None => Message::Refuse { counter, incarnation, failure },
    };
    way.effects.push(Effect::Send(from, refusal));
    false
}

/// The failure to report to the member that forwarded a command.
fn failure_of(refused: Refused) -> Failure {
    match refused {
        Refused::Overloaded => Failure::TooManyRequests,
        Refused::NotLeader | Refused::Transferring => Failure::LeaderChanged,
        Refused::ChangePending => Failure::Membership(MembershipError::Unhealthy),
        Refused::BadTransferee => unreachable!("a proposal has no transferee"),
    }
}
