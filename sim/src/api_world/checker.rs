//! Follows the log with the models, and checks each response against them.
//!
//! The log only gives the order of the writes. No two waiting writes have the same command, so each
//! entry belongs to one call, or to the member itself.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use quorra_core::raft::{EntryKind, Index};
use quorra_core::replica::{AutoCompaction, Replica};
use quorra_core::store::command::{Body, Command};
use quorra_core::store::v3::{LeaseId, Write};
use quorra_core::time::WallTime;

use super::counters::{Counters, DELETES};
use super::leases::Leases;
use super::ledger::{Ledger, Sent, State};
use super::response::Response;
use super::schedule::Schedule;
use super::server::clock;
use super::store::{Origin, Store};
use super::v3::Oracle;
use super::watches::WatchStream;
use super::{v2, v3};
use crate::check::{Rule, Under, Verdict, Violation, require};
use crate::host_world::talk::{Heard, Token};

pub(super) enum Request {
    V2(v2::Request),
    V3(v3::Request),
    Watch(WatchStream),
    KeepAlive,
    Scrape,
}

/// A call that is open.
pub(super) struct Call {
    pub(super) request: Request,
    pub(super) connection: usize,
    /// The command that it must cause, until that is applied.
    pub(super) awaits: Option<Body>,
    sent: Sent,
    applied: Option<Command>,
    response: Response,
}

impl Call {
    pub(super) fn is_stream(&self) -> bool {
        matches!(self.request, Request::Watch(_) | Request::KeepAlive)
    }
}

pub(super) struct Checker {
    pub(super) ledger: Ledger,
    pub(super) leases: Leases,
    pub(super) schedule: Schedule,
    pub(super) counters: Counters,
    pub(super) calls: BTreeMap<Token, Call>,
    /// The commands that are not applied yet, and when they were proposed.
    pub(super) proposed: VecDeque<(Index, u64, Command)>,
    last_read: Index,
}

impl Checker {
    pub(super) fn new(compaction: AutoCompaction) -> Self {
        let ledger = Ledger { states: vec![State::default()], ..Ledger::default() };
        let (leases, counters, calls, proposed, last_read) = Default::default();
        let schedule = Schedule { compaction, since: 0 };
        Self { ledger, leases, schedule, counters, calls, proposed, last_read }
    }

    pub(super) fn open(
        &mut self,
        token: Token,
        connection: usize,
        request: Request,
        awaits: Option<Body>,
    ) {
        let (sent, response) = (self.ledger.sent_now(), Response::default());
        self.calls
            .insert(token, Call { request, connection, awaits, sent, applied: None, response });
    }

    /// Reads the entries that a turn has appended, and applies those that it has applied.
    pub(super) fn follow(&mut self, replica: &Replica) -> Verdict {
        let status = replica.status();
        (self.ledger.member, self.ledger.term) = (status.member.0, status.term.0);
        self.ledger.commit_index = status.commit_index.0;
        while self.last_read < replica.raft().last().index {
            self.last_read = self.last_read.next();
            let entry = replica.raft().entry(self.last_read).expect("a new entry is in memory");
            if entry.kind != EntryKind::Empty {
                let command = Command::decode(entry.payload.clone())
                    .map_err(|it| Violation(it.to_string()))?;
                self.proposed.push_back((entry.index, self.ledger.now, command));
            }
        }
        let applied = self.proposed.partition_point(|(index, ..)| *index <= status.applied_index);
        for (index, time, command) in Vec::from_iter(self.proposed.drain(..applied)) {
            self.ledger.visible = self.ledger.states.len() - 1;
            self.apply(index, time, &command)?;
        }
        if !replica.state().is_blocked() {
            self.ledger.visible = self.ledger.states.len() - 1;
        }
        if !replica.state().has_work() {
            self.ledger.watchable = self.ledger.newest().v3.revision();
        }
        Ok(())
    }

    /// Finds the call that has caused a command, and fixes the state in which it runs.
    fn assign(&mut self, command: &Command) -> Option<Token> {
        let find = |body: &Body| self.calls.iter().find(|(_, it)| it.awaits.as_ref() == Some(body));
        let (&token, _) = find(&command.body).or_else(|| match command.body {
            // An ID that the member chooses is positive, and has never been used.
            Body::LeaseGrant { lease: LeaseId(id @ 1..), ttl } if !self.leases.was_granted(id) => {
                find(&Body::LeaseGrant { lease: LeaseId(0), ttl })
            }
            _ => None,
        })?;
        let call = self.calls.get_mut(&token)?;
        (call.awaits, call.applied) = (None, Some(command.clone()));
        call.sent.state = self.ledger.states.len() - 1;
        Some(token)
    }

    fn apply(&mut self, index: Index, proposed: u64, command: &Command) -> Verdict {
        let mut state =
            State { time: self.ledger.now, index: index.0, ..self.ledger.newest().clone() };
        if matches!(command.body, Body::V2(_) | Body::V2Sync) {
            check_stamp(command.stamp, proposed)?;
        } else {
            let is_expiry = matches!(command.body, Body::LeaseRevoke { expired: Some(_), .. });
            Rc::make_mut(&mut state.v3).origin =
                Origin { milliseconds: command.stamp.0 / 1_000_000, is_expiry };
        }
        let request = self.assign(command).map(|token| &self.calls[&token].request);
        match (&command.body, request) {
            (_, Some(Request::V3(v3::Request::Op(op)))) => {
                if let Ok(response) = Rc::make_mut(&mut state.v3).execute(op) {
                    self.counters.on_v3_write(&response);
                }
            }
            (&Body::V3(Write::Compact { revision, .. }), _) => {
                if request.is_none() {
                    self.schedule.on_compaction(&self.ledger, revision, proposed)?;
                }
                // An error is compared when the response arrives.
                _ = Rc::make_mut(&mut state.v3).compact(revision);
            }
            (&Body::LeaseGrant { lease: LeaseId(id), ttl }, Some(_)) => {
                if *Rc::make_mut(&mut state.v3).leases.entry(id).or_insert(index) == index {
                    self.leases.on_grant(index, id, ttl, self.ledger.now);
                    self.counters.add("etcd_debugging_lease_granted_total", 1);
                }
            }
            (Body::LeaseRevoke { lease, .. }, Some(_)) => self.revoke(&mut state.v3, lease.0),
            (Body::LeaseRevoke { lease, expired: Some(granted) }, None) => {
                self.leases.on_expiry(*granted, proposed)?;
                if state.v3.leases.get(&lease.0) == Some(granted) {
                    self.revoke(&mut state.v3, lease.0);
                }
            }
            (Body::V2(write), Some(_)) => {
                let outcome = Rc::make_mut(&mut state.v2).apply(write, command.stamp);
                self.counters.on_v2_write(write.action(), outcome.err().map(|error| error.kind));
            }
            (Body::V2Sync, _) => {
                // Readers may see the keys expire one by one.
                while Rc::make_mut(&mut state.v2).expire(command.stamp).is_some() {
                    self.counters.add("expireCount", 1);
                    self.ledger.states.push(state.clone());
                }
            }
            (Body::Membership(_) | Body::Publish { .. } | Body::ClusterVersion(_), _) => {
                Rc::make_mut(&mut state.v2).touch();
            }
            (Body::ClusterKey(_) | Body::FormatLevel(_) | Body::LeaseCheckpoint(_), _) => {}
            (body, _) => {
                return Err(Rule::AppliedOnce
                    .broken(&format!("m0 applies {body:?}, which no call explains")));
            }
        }
        self.ledger.states.push(state);
        Ok(())
    }

    fn revoke(&mut self, store: &mut Rc<Store>, id: i64) {
        let keys = store.attached(id).len();
        if Rc::make_mut(store).revoke(id).is_ok() {
            self.counters.add("etcd_debugging_lease_revoked_total", 1);
            self.counters.add(DELETES, keys);
        }
    }

    pub(super) fn on_heard(&mut self, heard: Heard, replica: &Replica) -> Verdict {
        let (Heard::Head(token, ..) | Heard::Body(token, _) | Heard::End(token, _)) = heard else {
            return Err(
                Rule::Answered.broken(&format!("m0 ends a call or a connection: {heard:?}"))
            );
        };
        let mut call = self.calls.remove(&token).expect("only open calls get a response");
        match heard {
            Heard::Head(_, status, fields) => {
                (call.response.status, call.response.fields) = (status, fields);
            }
            Heard::Body(_, bytes) => {
                call.response.body.extend_from_slice(&bytes);
                of_call(token, self.check_messages(&mut call))?;
            }
            Heard::End(_, trailers) => {
                call.response.fields.extend(trailers);
                return of_call(token, self.check_response(call, replica));
            }
            Heard::Cancelled(_) | Heard::Last => {}
        }
        self.calls.insert(token, call);
        Ok(())
    }

    fn check_messages(&mut self, Call { request, response, .. }: &mut Call) -> Verdict {
        match request {
            Request::Watch(stream) => response
                .messages()?
                .iter()
                .try_for_each(|it| stream.on_response(it, &self.ledger))
                .under(Rule::Watch),
            Request::KeepAlive => response
                .messages()?
                .iter()
                .try_for_each(|it| self.leases.on_renewal(it, &self.ledger)),
            _ => Ok(()),
        }
    }

    fn check_response(&mut self, call: Call, replica: &Replica) -> Verdict {
        let Call { request, awaits, sent, applied, mut response, .. } = call;
        require(awaits.is_none(), || {
            format!(
                "a valid write ends without an entry: {:?} {:?}",
                response.fields, response.body
            )
        })?;
        let (ledger, leases) = (&self.ledger, &self.leases);
        let states = if applied.is_some() { &ledger.since(sent)[..1] } else { ledger.since(sent) };
        let command = applied.as_ref().map(|it| &it.body);
        if let Some(&Body::V3(Write::Compact { revision, physical: true })) = command {
            let store = replica.state().v3();
            let is_own = store.compact_revision() == revision
                && states[0].v3.as_ref().clone().compact(revision).is_ok();
            require(!(is_own && store.is_compacting()), || {
                "a physical compaction is not finished".into()
            })?;
        }
        match request {
            Request::V3(request) => {
                Oracle { ledger, leases, sent, states, command }.check(&request, &mut response)
            }
            Request::V2(request) => {
                request.check(&response, ledger, sent, states, applied.map(|it| it.stamp))
            }
            Request::Scrape => {
                self.counters.on_page(&response.body);
                Ok(())
            }
            Request::Watch(_) | Request::KeepAlive => {
                Err(Rule::Answered.broken(&format!("the stream ends with {:?}", response.fields)))
            }
        }
    }

    pub(super) fn check_overdue(&self) -> Verdict {
        self.leases.check_overdue(&self.ledger)?;
        self.schedule.check_overdue(&self.ledger)
    }

    /// The member is idle, and was so during a scrape and a progress request on each stream.
    pub(super) fn check_idle(&self) -> Verdict {
        let (mut streams, mut watchers) = (0, 0);
        for (token, call) in &self.calls {
            if let Request::Watch(stream) = &call.request {
                of_call(*token, stream.check_complete(&self.ledger).under(Rule::Watch))?;
                (streams, watchers) = (streams + 1, watchers + stream.watchers());
            }
        }
        self.counters.check(&self.ledger.newest().v3, streams, watchers)
    }
}

/// v2 TTLs count from the time in the entry, so that must be the true time.
fn check_stamp(stamp: WallTime, proposed: u64) -> Verdict {
    let error = stamp.0 - clock(proposed).wall.0;
    let rule = if error > 0 { Rule::KeyTtl } else { Rule::KeyEnds };
    rule.require(error == 0, || format!("the time in an entry of m0 is off by {error} ns"))
}

/// Names the call in a violation.
fn of_call(token: Token, verdict: Verdict) -> Verdict {
    verdict.under(Rule::Explained).map_err(|it| {
        Violation(it.0.replacen('\n', &format!("\nm0 responds to call {token}: "), 1))
    })
}
