//! Applies the member's log to the models.
//!
//! The log only gives the order of the writes. No two waiting writes have the same command, so each entry
//! belongs to one call, or to the member itself. The exception is a *scripted* call, which a fixed test
//! scenario sends without announcing its command.

use std::rc::Rc;

use quorra_core::raft::{EntryKind, Index};
use quorra_core::replica::Replica;
use quorra_core::store::command::{Body, Command};
use quorra_core::store::v2::auth::Claim;
use quorra_core::store::v3::auth::{Caller, User};
use quorra_core::store::v3::{Compare, CompareTarget, DeleteRange, Interval, LeaseId, Op, Write};
use quorra_core::time::WallTime;
use quorra_net::proto;

use super::call::{Entry, Request};
use super::checker::Checker;
use super::counters::DELETES;
use super::ledger::State;
use super::peer::clock;
use super::store::{Origin, Store};
use super::tokens::Login;
use super::v3;
use super::validation::Failure;
use super::validation::failure;
use crate::check::{Rule, Verdict, Violation};
use crate::http::talk::Token;

impl Checker {
    /// Runs after each event-loop iteration of the member. Reads the new log entries, and applies to the
    /// models those that the member has applied.
    pub(super) fn follow(&mut self, replica: &Replica) -> Verdict {
        let status = replica.status();
        (self.ledger.member, self.ledger.term) = (status.member.0, status.term.0);
        self.ledger.commit_index = status.commit_index.0;
        while self.last_read < replica.raft().last().index {
            self.last_read = self.last_read.next();
            let entry = replica.raft().entry(self.last_read).expect("a new entry is in memory");
            if entry.kind == EntryKind::Empty {
                self.term_start = Some(entry.index);
            } else {
                let command = Command::decode(entry.payload.clone())
                    .map_err(|it| Violation(it.to_string()))?;
                self.proposed.push_back((entry.index, self.ledger.now, command));
            }
        }
        if self.term_start.take_if(|first| *first <= status.applied_index).is_some() {
            self.leases.on_new_term(self.ledger.now);
        }
        let applied = self.proposed.partition_point(|(index, ..)| *index <= status.applied_index);
        for (index, time, command) in Vec::from_iter(self.proposed.drain(..applied)) {
            self.ledger.visible = self.ledger.states.len() - 1;
            self.apply(index, time, command)?;
        }
        if !replica.state().is_blocked() {
            self.ledger.visible = self.ledger.states.len() - 1;
        }
        if !replica.state().has_work() {
            self.ledger.watchable = self.ledger.newest().v3.revision();
        }
        Ok(())
    }

    /// The call that has caused a command.
    fn owner(&self, command: &Command) -> Option<Token> {
        let find = |body: &Body| self.calls.iter().find(|(_, it)| it.awaits.as_ref() == Some(body));
        let found = find(&command.body).or_else(|| match command.body {
            // A grant with ID 0 lets the member choose the ID, which must be positive and never used before.
            Body::LeaseGrant { lease: LeaseId(id @ 1..), ttl } if !self.leases.was_granted(id) => {
                find(&Body::LeaseGrant { lease: LeaseId(0), ttl })
            }
            _ => None,
        });
        found.map(|(token, _)| *token)
    }

    fn apply(&mut self, index: Index, proposed: u64, command: Command) -> Verdict {
        let mut state =
            State { time: self.ledger.now, index: index.0, ..self.ledger.newest().clone() };
        let (before, caller) = (self.ledger.states.len() - 1, Caller::decode(&command.user));
        if matches!(command.body, Body::V2(_) | Body::V2Sync) {
            check_stamp(command.stamp, proposed)?;
        } else {
            Rc::make_mut(&mut state.v3).origin = Origin {
                milliseconds: command.stamp.0 / 1_000_000,
                is_by_cluster: caller == Caller::Member
                    || matches!(command.body, Body::LeaseRevoke { expired: Some(_), .. }),
                user: caller.name().map(Rc::from),
            };
        }
        match self.owner(&command) {
            Some(token) => {
                let refusal = self.apply_call(token, &command, &caller, &mut state).err();
                let call = self.calls.get_mut(&token).expect("the call is open");
                (call.awaits, call.entry) = (None, Some(Entry { command, before, refusal }));
                self.check_caller(token, &caller)?;
            }
            None if self.is_scripted && self.apply_scripted(&command, &mut state) => {}
            None => self.apply_own(&command, proposed, &mut state)?,
        }
        self.ledger.states.push(state);
        Ok(())
    }

    /// Checks that an entry names the user that its call's credentials identify.
    fn check_caller(&self, token: Token, caller: &Caller) -> Verdict {
        let call = &self.calls[&token];
        if let Request::V2(_) = call.request {
            return Ok(());
        }
        let mut callers =
            self.asking(call.credential).judge(call.sent, false, |_, _| Ok(())).callers;
        // A key's history shows who has changed it. So such an entry must name the user of a client
        // certificate even while authentication is disabled.
        let body = call.entry.as_ref().map(|entry| &entry.command.body);
        if matches!(body, Some(Body::V3(_) | Body::LeaseRevoke { .. }))
            && call.credential.certificate.is_some()
            && call.credential.token.is_none()
        {
            callers.retain(|caller| *caller != Caller::Nobody);
        }
        Rule::Permission.require(callers.contains(caller), || {
            format!("m0 logs call {token} for {caller:?}, but its caller is one of {callers:?}")
        })
    }

    /// Applies a call's command to `state`. Fails if permissions or alarms reject the command. Errors of the
    /// v2 and v3 stores are not returned here, but compared when the response arrives.
    fn apply_call(
        &mut self,
        token: Token,
        command: &Command,
        caller: &Caller,
        state: &mut State,
    ) -> Result<(), Failure> {
        let request = match (&self.calls[&token].request, &command.body) {
            (Request::V3(request), _) => request,
            (_, Body::V2(write)) => {
                let before = Rc::clone(&state.v2);
                let outcome = Rc::make_mut(&mut state.v2).apply(write, command.stamp);
                self.counters.on_v2_write(write.action(), outcome.as_ref().err().map(|it| it.kind));
                self.ledger.v2_events.extend(outcome.map(|event| (event.index, (event, before))));
                return Ok(());
            }
            _ => unreachable!("only writes wait for an entry"),
        };
        // In etcd an alarm takes precedence over the permissions for keys.
        if let v3::Request::Op(_) = request {
            state.admin.check_alarms(request.operations().iter().any(|it| it.name == "put"))?;
        }
        request.authorize(caller, state).map_err(failure)?;
        match (request, &command.body) {
            (v3::Request::Op(op), _) => {
                if let Ok(response) = Rc::make_mut(&mut state.v3).execute(op) {
                    self.counters.on_v3_write(&response);
                }
            }
            (v3::Request::Compact(compact), _) => {
                state.admin.check_alarms(false)?;
                _ = Rc::make_mut(&mut state.v3).compact(compact.revision);
            }
            (_, &Body::LeaseGrant { lease: LeaseId(id), ttl }) => {
                state.admin.check_alarms(true)?;
                self.grant(state, id, ttl);
            }
            (_, Body::LeaseRevoke { lease, .. }) => {
                state.admin.check_alarms(false)?;
                self.revoke(state, lease.0);
            }
            (_, body) => Rc::make_mut(&mut state.admin).apply(body).map_err(failure)?,
        }
        Ok(())
    }

    /// Applies a command that the member has proposed by itself, or for a login.
    fn apply_own(&mut self, command: &Command, proposed: u64, state: &mut State) -> Verdict {
        match &command.body {
            &Body::V3(Write::Compact { revision, .. }) => {
                self.schedule.on_compaction(&self.ledger, revision, proposed)?;
                _ = Rc::make_mut(&mut state.v3).compact(revision);
            }
            Body::LeaseRevoke { lease, expired: Some(granted) } => {
                let is_blocked = state.admin.check_alarms(false).is_err();
                self.leases.on_expiry(*granted, proposed, is_blocked)?;
                if state.v3.leases.get(&lease.0) == Some(granted) && !is_blocked {
                    self.revoke(state, lease.0);
                }
            }
            Body::LeaseCheckpoint(batch) => {
                self.leases.on_checkpoints(batch, proposed, self.ledger.now)?;
            }
            Body::V3Login { user, mark, letters } => {
                let v3_auth = &mut Rc::make_mut(&mut state.admin).v3_auth;
                let hash = v3_auth.rules.users.get(user).and_then(|(hash, _)| hash.clone());
                if v3_auth.rules.enabled && (User { hash, roles: Vec::new() }).mark() == *mark {
                    let (index, time) = (Index(state.index), self.ledger.now);
                    v3_auth.logins.insert(index, user.clone());
                    let login =
                        Login { user: user.clone(), index, time, state: self.ledger.states.len() };
                    self.tokens.logins.insert(format!("{letters}.{index}"), login);
                }
                Rule::Permission.require(self.letters.insert(letters.clone()), || {
                    format!("m0 uses {letters} for a second token")
                })?;
            }
            Body::V2Sync => loop {
                let before = Rc::clone(&state.v2);
                let Some(event) = Rc::make_mut(&mut state.v2).expire(command.stamp) else { break };
                self.ledger.v2_events.insert(event.index, (event, before));
                self.counters.add("expireCount", 1);
                // Record a state after each expired key, because a read may see only some of the expiries.
                self.ledger.states.push(state.clone());
            },
            Body::Membership(_) | Body::Publish { .. } | Body::ClusterVersion(_) => {
                Rc::make_mut(&mut state.v2).touch();
            }
            Body::ClusterKey(_) | Body::FormatLevel(_) => {}
            body => {
                return Err(Rule::AppliedOnce
                    .broken(&format!("m0 applies {body:?}, which no call explains")));
            }
        }
        Ok(())
    }

    /// Applies the command of a scripted call. Returns false if no scripted call could cause the command.
    fn apply_scripted(&mut self, command: &Command, state: &mut State) -> bool {
        match &command.body {
            Body::V2Auth(change) => {
                let (indexes, _) =
                    self.v2_users.apply(Claim::decode(&command.user).as_ref(), change);
                (0..indexes).for_each(|_| Rc::make_mut(&mut state.v2).touch());
            }
            body @ (Body::V3Auth(_) | Body::ClientLimit(_)) => {
                _ = Rc::make_mut(&mut state.admin).apply(body);
            }
            &Body::LeaseGrant { lease, ttl } => self.grant(state, lease.0, ttl),
            Body::LeaseRevoke { lease, expired: None } => self.revoke(state, lease.0),
            Body::V3(write) => {
                let Some(op) = concurrency_write(write, &state.v3) else { return false };
                if let Ok(response) = Rc::make_mut(&mut state.v3).execute(&op) {
                    self.counters.on_v3_write(&response);
                }
            }
            _ => return false,
        }
        true
    }

    fn grant(&mut self, state: &mut State, id: i64, ttl: u64) {
        let index = Index(state.index);
        if *Rc::make_mut(&mut state.v3).leases.entry(id).or_insert(index) == index {
            self.leases.on_grant(index, id, ttl, self.ledger.now);
            self.counters.add("etcd_debugging_lease_granted_total", 1);
        }
    }

    fn revoke(&mut self, state: &mut State, id: i64) {
        let keys = state.v3.attached(id).len();
        if Rc::make_mut(&mut state.v3).revoke(id).is_ok() {
            self.counters.add("etcd_debugging_lease_revoked_total", 1);
            self.counters.add(DELETES, keys);
        }
    }
}

/// The model's operation for a `Lock` or `Election` command, which changes at most one key, possibly on
/// the condition of its revision.
fn concurrency_write(write: &Write, store: &Store) -> Option<proto::RequestOpKind> {
    let first = match write {
        Write::DeleteRange(delete) => Some(Op::DeleteRange(delete.clone())),
        Write::Txn(txn) => {
            let holds = |compare: &Compare| {
                let Interval::Key(key) = &compare.interval else { return false };
                let kv = store.newest().keys.get(key);
                match compare.target {
                    CompareTarget::Create(given) => kv.map_or(0, |it| it.create_revision) == given,
                    CompareTarget::Mod(given) => kv.map_or(0, |it| it.mod_revision) == given,
                    _ => false,
                }
            };
            txn.success.first().filter(|_| txn.compares.iter().all(holds)).cloned()
        }
        _ => return None,
    };
    Some(match first {
        Some(Op::Put(put)) => proto::RequestOpKind::Put(proto::PutRequest {
            key: put.key,
            value: put.value?,
            lease: put.lease.flatten().map_or(0, |lease| lease.0),
            ignore_lease: put.lease.is_none(),
            ..Default::default()
        }),
        Some(Op::DeleteRange(DeleteRange { interval: Interval::Key(key), .. })) => {
            proto::RequestOpKind::DeleteRange(proto::DeleteRangeRequest {
                key,
                ..Default::default()
            })
        }
        Some(_) => return None,
        None => proto::RequestOpKind::Txn(Default::default()),
    })
}

/// v2 TTLs count from the time in the entry, so that must be the true time.
fn check_stamp(stamp: WallTime, proposed: u64) -> Verdict {
    let error = stamp.0 - clock(proposed).wall.0;
    let rule = if error > 0 { Rule::KeyTtl } else { Rule::KeyEnds };
    rule.require(error == 0, || format!("the time in an entry of m0 is off by {error} ns"))
}
