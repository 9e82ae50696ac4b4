//! Admission control: decides when a client's request is passed to the replica.
//!
//! A *call* is a client's RPC or HTTP request. A client's *identity* is its user, else the name in its
//! certificate, else its IP address.
//!
//! Most requests go straight there. The others pass these steps, and may wait at each:
//!
//! 1. If the identity is needed and this member does not know the token yet, the replica looks it up.
//! 2. The limit of the identity delays or refuses the request.
//! 3. A write that compares many keys waits for its turn.

use std::collections::BTreeMap;
use std::rc::Rc;

use quorra_core::replica::{
    self, Credential, Effect, Failure, Need, Read, Reply, Request, RequestId,
};
use quorra_core::store::command::Body;
use quorra_core::time::{Instant, Now};

use super::account::Origin;
use super::crowd::CALL_BYTES;
use super::identity::User;
use super::long_compares::{self, LongCompares};
use super::throttle::{Held, Throttle, Verdict};
use super::traffic::Samples;
use super::waiting::Waiting;
use super::watch_counts::WatchCounts;
use super::{ConnectionId, Host, Owner, Security, accesses, cost};
use crate::clients::Clients;
use crate::http::StreamId;

/// The memory of one decoded operation, without its keys and its value.
const OPERATION_BYTES: usize = 160;

#[derive(Debug, Default)]
pub(super) struct Admission {
    /// The requests that wait for the user of their token, keyed by the ID of the lookup.
    identifying: BTreeMap<RequestId, Held>,
    throttle: Throttle,
    compares: LongCompares,
    pub(super) watches: WatchCounts,
}

impl Admission {
    pub(super) fn deadline(&self) -> Option<Instant> {
        Instant::earliest(&[self.throttle.deadline(), self.compares.deadline()])
    }
}

/// The call that owns a request, with its connection.
fn call_of<'a>(
    clients: &'a mut Clients<Box<Waiting>>,
    owner: Option<&Owner>,
) -> Option<(&'a mut Waiting, ConnectionId, &'a Security, &'a str)> {
    let Owner::Call(id, stream) = owner? else { return None };
    let connection = clients.connections.get_mut(id)?;
    Some((connection.calls.get_mut(stream)?, *id, &connection.security, &connection.remote))
}

impl Host {
    /// Admits a call's request to the replica. If `is_added`, it reuses the ID of the call's oldest open
    /// request, because all watches of a stream share one ID.
    pub(super) fn ask_for_call(
        &mut self,
        now: Now,
        (connection, stream): (ConnectionId, StreamId),
        request: Request,
        is_added: bool,
    ) {
        let found = self.clients.connections.get_mut(&connection);
        let is_half_closed = found.as_ref().is_some_and(|it| it.half_closed);
        let Some(call) = found.and_then(|it| it.calls.get_mut(&stream)) else { return };
        let id = if is_added {
            call.requests.oldest().expect("only to what was asked something is added")
        } else {
            self.requests += 1;
            let id = RequestId(self.requests);
            self.owners.insert(id, Owner::Call(connection, stream));
            call.requests.add(now.monotonic, id, &request);
            id
        };
        let needs_admission = call.account.on_request(&request);
        let is_direct = !needs_admission
            && self.replica.state().client_limits().is_empty()
            && !self.statistics.top.is_counting();
        if let Some(record) = &mut call.account.record {
            record.on_request(&request, call.call.watches().is_some(), &self.replica);
            if is_direct {
                record.on_submit(&request);
            }
        }
        if is_direct {
            // Mark the call as admitted although no limit applied. Otherwise a limit that is set later could
            // delay, and so reorder, this call's next requests.
            call.account.is_admitted |=
                matches!(request.asked(), Request::Write(_) | Request::Read(Read::V3Range { .. }));
            return self.pass_to_replica(now, id, request, is_half_closed);
        }
        let mut bytes = CALL_BYTES + call.account.request_bytes;
        accesses::for_each(&request, &mut |_, _| bytes += OPERATION_BYTES);
        self.admit(now, Held { id, request, bytes }, true);
    }

    fn admit(&mut self, now: Now, held: Held, may_identify: bool) {
        let Some((call, _, security, address)) =
            call_of(&mut self.clients, self.owners.get(&held.id))
        else {
            return self.submit(now, held);
        };
        let (state, account) = (self.replica.state(), &mut call.account);
        let watches = match held.request.asked() {
            Request::Read(Read::V3Watch { .. }) => call.call.watches(),
            Request::Read(Read::V2Watch(_)) => Some(1),
            _ => None,
        };
        if account.is_admitted && watches.is_none()
            || !cost::is_limited(&call.call, &held.request, state.v3())
        {
            return self.submit(now, held);
        }
        account.user.resolve(&self.replica);
        let needs_name = !state.client_limits().is_empty() || self.statistics.top.is_counting();
        if let User::Token(token) = &account.user
            && may_identify
            && needs_name
            && state.v3_auth().is_enabled()
        {
            let credential = Credential::Token(Rc::clone(token));
            let request = Box::new(Request::Permission(Need::Name));
            let lookup = self.ask(now, Owner::Identify, Request::ByClient { credential, request });
            self.admission.identifying.insert(lookup, held);
            return;
        }
        account.is_admitted = true;
        let identity = account.user.client(security, address, &self.replica).identity;
        if let Some(watches) = watches {
            account.watches = Some(self.admission.watches.count(identity, watches));
        }
        let Some((name, limit)) = state.client_limits().applying_to(identity) else {
            return self.pace(now, held);
        };
        let verdict = match watches {
            Some(_) if (1..self.admission.watches.of(identity)).contains(&limit.watches) => {
                Some((held, Err(Failure::TooManyRequests)))
            }
            _ => self.admission.throttle.offer(now.monotonic, (identity, limit), held, state),
        };
        let Some(verdict) = verdict else {
            account.timing.since = Instant(u64::MAX);
            return self.statistics.throttled.count_delay(now.monotonic, name);
        };
        if verdict.1.is_err() {
            self.statistics.throttled.count_refusal(now.monotonic, name);
        }
        self.on_verdict(now, verdict);
    }

    /// Resumes the request that waited for this token lookup. An invalid token is not handled here: the
    /// replica denies the request itself later.
    pub(super) fn on_identified(&mut self, now: Now, lookup: RequestId, reply: &Reply) {
        self.owners.swap_remove(&lookup);
        let held = self.admission.identifying.remove(&lookup).expect("a request waits for it");
        match reply.outcome {
            Ok(_) => self.admit(now, held, false),
            Err(failure) => self.refuse(held.id, failure),
        }
    }

    fn on_verdict(&mut self, now: Now, (held, verdict): Verdict) {
        let charge = match verdict {
            Ok(charge) => charge,
            Err(failure) => return self.refuse(held.id, failure),
        };
        if let Some((call, ..)) = call_of(&mut self.clients, self.owners.get(&held.id)) {
            (call.account.charge, call.account.timing.since) = (Some(charge), now.monotonic);
            if let Some(since) = call.requests.find(held.id).and_then(|it| it.reads_since.as_mut())
            {
                *since = now.monotonic;
            }
        }
        self.pace(now, held);
    }

    fn pace(&mut self, now: Now, held: Held) {
        let id = held.id;
        let keys = long_compares::keys_of(&held.request, self.replica.state().v3());
        let Some((keys, (call, connection, security, address))) =
            keys.zip(call_of(&mut self.clients, self.owners.get(&id)))
        else {
            return self.submit(now, held);
        };
        let client = call.account.share(connection, Origin(security, address, &self.replica));
        self.has_asked = true;
        if !self.admission.compares.push(now.monotonic, client, keys, held) {
            self.refuse(id, Failure::TooManyRequests);
        }
    }

    fn submit(&mut self, now: Now, Held { id, request, .. }: Held) {
        let Some(owner) = self.owners.get(&id) else { return };
        let is_half_closed = matches!(owner, Owner::Call(connection, _)
            if self.clients.connections.get(connection).is_some_and(|it| it.half_closed));
        if let Some((Waiting { account, call, .. }, _, security, address)) =
            call_of(&mut self.clients, Some(owner))
        {
            account.record.iter_mut().for_each(|record| record.on_submit(&request));
            if self.statistics.top.is_counting() {
                let client = account.client(Origin(security, address, &self.replica)).identity;
                account.samples = Samples::count(
                    &self.statistics.top,
                    (id, call, &request),
                    client,
                    self.replica.state().v3(),
                );
            }
        }
        self.pass_to_replica(now, id, request, is_half_closed);
    }

    /// Hands a request to the replica. A client that has half-closed its connection may have given up, so its
    /// write fails if it cannot be sent at once.
    fn pass_to_replica(&mut self, now: Now, id: RequestId, request: Request, is_half_closed: bool) {
        self.has_asked = true;
        self.step(now, replica::Input::Request(id, request));
        if is_half_closed {
            self.replica.withdraw(id);
        }
    }

    fn refuse(&mut self, id: RequestId, failure: Failure) {
        let reply = Reply { header: self.replica.header(), outcome: Err(failure) };
        self.effects.push(Effect::Reply(id, reply));
    }

    /// Passes on the delayed requests whose wait is over. Called after each `Flush` input to the replica.
    pub(super) fn release_requests(&mut self, now: Now) {
        if self.is_ending() {
            let waiting = self.admission.throttle.drain().chain(self.admission.compares.drain());
            return waiting.for_each(|id| self.refuse(id, Failure::Stopped));
        }
        let (state, counts) = (self.replica.state(), &mut self.statistics.throttled);
        for body in self.replica.administered() {
            if let Body::ClientLimit(change) = body {
                counts.forget(&change.identity);
            }
        }
        let is_wanted = |id| self.owners.contains_key(&id);
        for verdict in self.admission.throttle.release(now.monotonic, state, counts, is_wanted) {
            self.on_verdict(now, verdict);
        }
        while let Some((held, has_room)) =
            self.admission.compares.pop(now.monotonic, |id| self.owners.contains_key(&id))
        {
            if has_room {
                self.submit(now, held);
            } else {
                self.refuse(held.id, Failure::TooManyRequests);
            }
        }
    }

    /// Some requests need several event-loop iterations. This tells the replica which client has sent each
    /// new one, so that the replica can divide its time equally between clients.
    pub(super) fn share_work(&mut self, now: Now) {
        for id in self.replica.take_new_work() {
            if let Some((call, connection, security, address)) =
                call_of(&mut self.clients, self.owners.get(&id))
            {
                call.account.timing.sliced_since = Some(now.monotonic);
                let client =
                    call.account.share(connection, Origin(security, address, &self.replica));
                self.replica.assign_work(id, client);
            }
        }
    }
}
