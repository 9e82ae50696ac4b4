//! `Lock` and `Election`: the client with the oldest key under a name holds the lock or is the leader.
//!
//! etcd builds both from keys, leases and watches, and so do its client libraries. All share one
//! queue of keys (module `queue`). The server has no separate lock state: a lock is held until its
//! key is deleted, by whatever means.
//!
//! A contender puts its key, and waits until no older one exists. **It watches only its direct
//! predecessor**, so each deletion wakes one contender. A call that fails, or whose client
//! disconnects, deletes its key. Otherwise all later contenders would wait for its lease to expire.
//!
//! That deletion can arrive late, when a repeated call with the same lease already holds the lock. So a call
//! deletes only the version of the key that it wrote, and a call that finds its key adopts it by writing it
//! again. It skips that write if a call at this member has won with that version, because a successful call
//! deletes nothing.
//!
//! A member that is stalled (cannot store writes) or cut off from the leader ends the calls that wait, but
//! leaves their keys, as a crash would. Their clients repeat them elsewhere. Only a lease that was granted
//! for the call is still revoked.
//!
//! As in etcd, errors of the underlying requests have the code `Unknown`, with their usual text.

mod observe;
mod queue;
mod single;

use bytes::Bytes;
use quorra_core::plant::Bug;
use quorra_core::replica::{
    self, Credential, Failure, LeaseTime, Read, Reply, Response as Content,
};
use quorra_core::store::command;
use quorra_core::store::v3::auth::Caller;
use quorra_core::store::v3::{Answer, Interval, LeaseId, Range, RangeAnswer, Reached, Txn, Write};
use quorra_core::time::Instant;

use super::errors;
use super::format::of_member;
use super::stream::Stream;
use super::{authorization, redirect};
use crate::api::{Begun, Exchange, Left, Outcome, View};
use crate::grpc::{Code, Status};
use crate::http::{Headers, Request};
use crate::proto::{self, Header, LeaderKey};

pub(super) use observe::begin as observe;
pub(super) use single::{leader, proclaim, resign, unlock};

/// The TTL in seconds of the lease for a contender that brings none. The server does not renew it.
const TTL: u64 = 60;
/// The number of attempts to delete an ended call's key.
const LEAVE_TRIES: u32 = 3;
/// How many changes of the predecessor's key are scanned before the predecessor is looked up again.
const VISITS_MAX: usize = 1_000;
/// A call has one watch at a time.
const WATCH: i64 = 0;

/// A `Lock` or `Campaign` call.
#[derive(Debug)]
struct Contender {
    stream: Stream,
    prize: Prize,
    name: Bytes,
    value: Bytes,
    /// The lease ID. If the client gave none, it is zero until a lease is granted for the call.
    lease: i64,
    /// The lease was granted for this call.
    has_own_lease: bool,
    /// Empty until the lease is known.
    key: Bytes,
    /// The revision that created the key; zero until it is known.
    created: i64,
    /// The header of the transaction that entered the queue.
    header: Header,
    /// The revision at which this call wrote the key.
    written: Option<i64>,
    stage: Candidacy,
    /// The call has an open watch request at the replica, to which later watches are added.
    is_known: bool,
    /// The client's credential, for the call's requests to the replica.
    credential: Credential,
}

#[derive(Debug)]
enum Candidacy {
    /// A lease is being granted.
    Leasing,
    /// The key is being put.
    Entering,
    /// The key already existed, and is being written again.
    Adopting(Entered),
    /// The predecessor is being looked up.
    Looking,
    /// The predecessor's key is watched, and was not deleted before this revision.
    Waiting(Interval, i64),
    /// There is no predecessor. A read checks that the call's own key still exists.
    Confirming,
    /// The call has no key to clean up.
    Over,
    /// The key is being deleted from the queue. The number is how many attempts are left.
    Leaving(u32),
}

/// What is contended for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Prize {
    Lock,
    Leadership,
}

/// Begins `Lock`, which is a campaign with an empty value.
pub(super) fn lock(stream: Stream, request: &Request, view: View<'_>) -> Begun {
    let message = stream.format.read(&request.body).map(|proto::LockRequest { name, lease }| {
        proto::CampaignRequest { name, lease, value: Bytes::new() }
    });
    begin(stream, Prize::Lock, message, &request.headers, view)
}

/// Begins `Campaign`.
pub(super) fn campaign(stream: Stream, request: &Request, view: View<'_>) -> Begun {
    let message = stream.format.read(&request.body);
    begin(stream, Prize::Leadership, message, &request.headers, view)
}

fn begin(
    stream: Stream,
    prize: Prize,
    request: Result<proto::CampaignRequest, Status>,
    headers: &Headers,
    view: View<'_>,
) -> Begun {
    if stream.is_redirectable() && view.replica.is_impaired() {
        return redirect::refuse(stream, redirect::status(), redirect::pause(view), view);
    }
    let stream = stream.without_lookout();
    let credential = authorization::credential(stream.format, headers, view);
    let request = match request {
        Ok(request) => request,
        Err(status) => return (stream.end(Err(status), view), None),
    };
    let mut contender = Contender {
        stream,
        prize,
        name: request.name,
        value: request.value,
        lease: request.lease,
        has_own_lease: request.lease == 0,
        key: Bytes::new(),
        created: 0,
        header: Header::default(),
        written: None,
        stage: Candidacy::Leasing,
        is_known: false,
        credential,
    };
    let outcome = match request.lease {
        0 => {
            ask(&contender.credential, replica::Request::LeaseGrant { lease: None, ttl: TTL }, view)
        }
        _ => contender.enter(view),
    };
    (outcome, Some(Box::new(contender)))
}

impl Exchange for Contender {
    fn on_reply(&mut self, reply: Reply, view: View<'_>) -> Outcome {
        let term = reply.header.term.0;
        match reply.outcome {
            Ok(Content::V3Watching(_) | Content::V3Hits(_)) => self.wait(view),
            Ok(Content::Lease(Some(LeaseTime { lease, .. }))) => {
                self.lease = lease.0;
                self.enter(view)
            }
            Ok(Content::V3(Ok(answer))) => self.go_on(answer, term, view),
            Ok(Content::V3(Err(error))) => self.fail(errors::of_store(error), view),
            Ok(Content::V3WatchDenied { refusal, .. }) => self.fail(errors::of_auth(refusal), view),
            Ok(other) => unreachable!("{other:?} does not answer a contender"),
            Err(Failure::NoLeader) => self.send_away(view),
            Err(failure) => self.fail(errors::of_replica(failure), view),
        }
    }

    fn held_bytes(&self) -> usize {
        self.name.len() + self.value.len() + self.key.len()
    }

    fn deadline(&self) -> Option<Instant> {
        self.stream.deadline()
    }

    fn on_deadline(&mut self, view: View<'_>) -> Outcome {
        match self.stream.look(view) {
            Ok(()) => Outcome::Wait,
            Err(status) => self.stream.end(Err(status), view),
        }
    }

    fn on_stall(&mut self, view: View<'_>) -> Outcome {
        // A member that is cut off ends only calls whose key is already in the queue. A call that is still
        // getting its lease or putting its key times out like any write.
        let is_queued = !matches!(self.stage, Candidacy::Leasing | Candidacy::Entering);
        match view.replica.is_stalled() || is_queued && crate::api::is_long_cut_off(view.replica) {
            true => self.send_away(view),
            false => Outcome::Wait,
        }
    }

    fn on_stop(&mut self, view: View<'_>) -> Outcome {
        let stopped = errors::without_code(errors::of_replica(Failure::Stopped));
        self.stream.end(Err(stopped), view)
    }

    fn on_left(&mut self, reply: Option<Reply>, view: View<'_>) -> Left {
        self.stream.left(view);
        let tries = match (&self.stage, reply.map(|reply| reply.outcome)) {
            (Candidacy::Leasing | Candidacy::Over | Candidacy::Adopting(Entered::HadWon), _) => {
                return Left::Nothing;
            }
            // The reply says whether this call has written the key.
            (Candidacy::Entering | Candidacy::Adopting(_), None) if !self.has_own_lease => {
                return Left::Hear;
            }
            (
                Candidacy::Entering | Candidacy::Adopting(_),
                Some(Ok(Content::V3(Ok(Answer::Txn { revision, succeeded: true, .. })))),
            ) => {
                self.written = Some(revision);
                LEAVE_TRIES
            }
            (Candidacy::Leaving(_), Some(Ok(_) | Err(Failure::Stopped))) => return Left::Nothing,
            (Candidacy::Leaving(tries), _) => *tries,
            _ => LEAVE_TRIES,
        };
        let Some(tries) = tries.checked_sub(1) else { return Left::Nothing };
        self.stage = Candidacy::Leaving(tries);
        let replica_request = match self.written {
            _ if self.has_own_lease => replica::Request::Write(command::Body::LeaseRevoke {
                lease: LeaseId(self.lease),
                expired: None,
            }),
            Some(revision) => write(queue::abandon(&self.key, revision)),
            None => return Left::Nothing,
        };
        // The caller's permissions may be gone, so the member uses its own identity. It only undoes this
        // call's own write.
        Left::Ask(Box::new(authorization::by_client(
            &Credential::Known(Caller::Member),
            replica_request,
        )))
    }
}

/// What came of putting a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Entered {
    /// The key is the oldest in the queue.
    Wins,
    /// The same, and the key was there before this call.
    HadWon,
    /// An older key exists.
    Waits,
}

impl Contender {
    fn enter(&mut self, view: View<'_>) -> Outcome {
        self.stage = Candidacy::Entering;
        self.key = queue::key(&self.name, self.lease);
        let txn = queue::enter(&self.name, &self.key, &self.value, self.lease);
        ask(&self.credential, write(txn), view)
    }

    /// Reads the result of `queue::enter`. Returns the key's mod revision if the key must be adopted, and
    /// whether it is first in the queue.
    fn entered(&mut self, answer: Answer, view: View<'_>) -> (Option<i64>, Entered) {
        let Answer::Txn { revision, succeeded, answers } = answer else {
            unreachable!("a transaction is answered by one")
        };
        let mut ranges = answers.into_iter().filter_map(|answer| match answer {
            Answer::Range(range) => Some(range),
            _ => None,
        });
        let mut found = None;
        self.written = succeeded.then_some(revision);
        self.created = revision;
        if !succeeded {
            let own = ranges.next().expect("it was asked for the key that is there");
            let own = own.records.first().expect("it is there");
            self.created = own.create_revision();
            if self.prize == Prize::Lock {
                self.value = Bytes::copy_from_slice(own.value());
            }
            let is_granted = view.backlog.grants.borrow().contains(own.mod_revision());
            found = (!is_granted || own.value() != self.value).then_some(own.mod_revision());
        }
        let first = ranges.next().expect("it was asked for the first one");
        let first = first.records.first().map(|record| record.create_revision());
        let entered = match first == Some(self.created) {
            true if succeeded => Entered::Wins,
            true => Entered::HadWon,
            false => Entered::Waits,
        };
        (found, entered)
    }

    fn go_on(&mut self, answer: Answer, term: u64, view: View<'_>) -> Outcome {
        let header = Header { revision: answer.revision(), term, ..of_member(view) };
        match (&self.stage, answer) {
            (Candidacy::Entering, answer) => {
                self.header = header;
                match self.entered(answer, view) {
                    (Some(found), entered) => {
                        self.stage = Candidacy::Adopting(entered);
                        let txn = queue::adopt(&self.key, found, &self.value, self.lease);
                        ask(&self.credential, write(txn), view)
                    }
                    (None, Entered::Waits) => self.look(view),
                    (None, _) => self.win(header, view),
                }
            }
            (&Candidacy::Adopting(entered), Answer::Txn { succeeded: true, revision, .. }) => {
                self.written = Some(revision);
                if entered == Entered::Waits {
                    self.look(view)
                } else {
                    self.win(self.header, view)
                }
            }
            // An earlier call has deleted or written the key meanwhile.
            (Candidacy::Adopting(_), _) => self.enter(view),
            (Candidacy::Looking, Answer::Range(RangeAnswer { records, revision, .. })) => {
                match records.first().filter(|_| !(Bug::JumpedQueue.is_planted() && self.is_known))
                {
                    Some(record) => {
                        let key = Interval::Key(Bytes::copy_from_slice(record.key()));
                        self.watch(key, revision + 1, view)
                    }
                    // The lease may have ended during the wait. etcd checks that only for a lock.
                    None => {
                        self.stage = Candidacy::Confirming;
                        let range = Range::of(Interval::Key(self.key.clone()));
                        ask(
                            &self.credential,
                            replica::Request::Read(Read::V3Range { range, serializable: false }),
                            view,
                        )
                    }
                }
            }
            (Candidacy::Confirming, Answer::Range(range))
                if range
                    .records
                    .first()
                    .is_none_or(|own| own.create_revision() != self.created)
                    && !Bug::ExpiredLock.is_planted() =>
            {
                self.stage = Candidacy::Over;
                self.fail(Status::new(Code::Unknown, "mutex: session is expired"), view)
            }
            (Candidacy::Confirming, _) if self.prize == Prize::Leadership => {
                self.win(self.header, view)
            }
            (Candidacy::Confirming, _) => self.win(header, view),
            (stage, answer) => unreachable!("{answer:?} does not answer who is {stage:?}"),
        }
    }

    /// Looks up the direct predecessor. A serializable read suffices: this member has applied the
    /// call's own key, and no older key can appear later.
    fn look(&mut self, view: View<'_>) -> Outcome {
        self.stage = Candidacy::Looking;
        let range = queue::before(&self.name, self.created);
        ask(
            &self.credential,
            replica::Request::Read(Read::V3Range { range, serializable: true }),
            view,
        )
    }

    fn watch(&mut self, interval: Interval, from: i64, view: View<'_>) -> Outcome {
        let replica_request = replica::Request::Read(Read::V3Watch {
            number: WATCH,
            interval: interval.clone().into(),
        });
        self.stage = Candidacy::Waiting(interval, from);
        match std::mem::replace(&mut self.is_known, true) {
            true => Outcome::Add(Box::new(by(&self.credential, replica_request, view))),
            false => ask(&self.credential, replica_request, view),
        }
    }

    /// Checks whether the predecessor may be gone, and if so looks up the next one.
    fn wait(&mut self, view: View<'_>) -> Outcome {
        let Candidacy::Waiting(interval, from) = &mut self.stage else { return Outcome::Wait };
        if !may_have_gone(interval, from, view) {
            return Outcome::Wait;
        }
        let forget = Outcome::Add(Box::new(replica::Request::V3Unwatch(WATCH)));
        Outcome::All(vec![forget, self.look(view)])
    }

    fn win(&mut self, header: Header, view: View<'_>) -> Outcome {
        self.stage = Candidacy::Over;
        if let Some(revision) = self.written {
            view.backlog.grants.borrow_mut().insert(revision);
        }
        let (format, header, key) = (self.stream.format, header.field(), self.key.clone());
        let body = match self.prize {
            Prize::Lock => format.write(&proto::LockResponse { header, key }),
            Prize::Leadership => {
                let (name, rev, lease) = (self.name.clone(), self.created, self.lease);
                let leader = Some(LeaderKey { name, key, rev, lease });
                format.write(&proto::CampaignResponse { header, leader })
            }
        };
        self.stream.answer(format.succeeded(body), view)
    }

    fn send_away(&mut self, view: View<'_>) -> Outcome {
        if !self.has_own_lease {
            self.stage = Candidacy::Over;
        }
        self.stream.send_away(view)
    }

    fn fail(&mut self, status: Status, view: View<'_>) -> Outcome {
        if matches!(self.stage, Candidacy::Entering | Candidacy::Adopting(_)) && !self.has_own_lease
        {
            self.stage = Candidacy::Over;
        }
        self.stream.end(Err(errors::without_code(status)), view)
    }
}

/// Whether the key may have been deleted since revision `from`. If not, advances `from`.
fn may_have_gone(interval: &Interval, from: &mut i64, view: View<'_>) -> bool {
    let store = view.replica.state().v3();
    let mut visits = VISITS_MAX;
    while visits > 0 && !view.replica.is_fenced() && store.is_whole_from(*from) {
        match store.next_change(interval, *from, &mut visits) {
            Reached::Nothing(next) => {
                *from = next;
                return false;
            }
            Reached::Change(revision) => {
                if store.changes(interval, revision, 0).any(|change| change.is_removal) {
                    return true;
                }
                *from = revision + 1;
            }
        }
    }
    true
}

fn write(txn: Txn) -> replica::Request {
    replica::Request::Write(command::Body::V3(Write::Txn(txn)))
}

fn ask(credential: &Credential, replica_request: replica::Request, view: View<'_>) -> Outcome {
    Outcome::Ask(Box::new(by(credential, replica_request, view)))
}

/// Attaches the caller's credential unless authentication is disabled, so that a lock bypasses no
/// permissions.
fn by(
    credential: &Credential,
    replica_request: replica::Request,
    view: View<'_>,
) -> replica::Request {
    if authorization::are_open(view) {
        replica_request
    } else {
        authorization::by_client(credential, replica_request)
    }
}
