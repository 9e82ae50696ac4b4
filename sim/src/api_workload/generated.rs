//! Generated KV and lease requests against any cluster of a fleet (the simulated machines), while faults
//! strike.
//!
//! A *history* is the committed log of one cluster. A model applies each history, so it also knows the effect
//! of calls that got no result. A response must equal the model's, field by field, at some entry that was
//! applied during its call.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::rc::Rc;

use quorra_core::identity::{ClusterId, MemberId};
use quorra_core::raft::Index;
use quorra_core::store::command::{Body, Command};
use quorra_core::store::v3::Write;
use quorra_net::proto::{self, RequestOpKind as Op, ResponseHeader};

use super::generator::{Aim, Generator};
use super::http_api::{self, HttpClients};
use super::response::{Received, Response, one_of, owned};
use super::store::Store;
use super::v3::{self, Request};
use super::validation::{Failure, TXN_OPS_MAX, ops, reject_if};
use crate::chance::nanos;
use crate::check::consensus::Consensus;
use crate::check::refusals;
use crate::check::{Rule, Verdict};
use crate::disturbances;
use crate::fleet::calls::{self, Reply};
use crate::fleet::{Fleet, SECOND};
use crate::story::Kind;

/// How long a client waits for a response.
pub(super) const TIMEOUT: u64 = 3 * SECOND;
const OPEN_MAX: usize = 12;
/// The gRPC codes that say nothing about the store: deadline exceeded, resource exhausted and unavailable.
const UNSETTLED: [u64; 3] = [4, 8, 14];

/// A call that waits for its response.
struct Call {
    number: usize,
    request: Rc<Request>,
    command: Option<Body>,
    seat: usize,
    history: usize,
    sent: u64,
    /// The oldest entry whose state the response may show.
    oldest: usize,
    /// Which start of the member's process the call was sent to.
    incarnation: u64,
    reply: Reply,
}

/// A write with a response whose entry the model does not have yet. A member can apply an entry and drop it from
/// memory in one iteration, and the entry is then first observed on another member.
struct Unmatched {
    call: Call,
    response: Response,
    /// The member's applied index at the time of the response.
    applied: usize,
    ids: (ClusterId, MemberId),
}

/// A command that clients have requested, how often, and a request that causes it.
struct Requested(Body, usize, Rc<Request>);

/// The store of one history after each entry, and that entry's command.
struct Model {
    states: Vec<(Rc<Store>, Option<Body>)>,
    /// How often each requested command was applied.
    applied: BTreeMap<usize, usize>,
}

impl Default for Model {
    fn default() -> Self {
        Self { states: vec![Default::default()], applied: BTreeMap::new() }
    }
}

impl Model {
    fn follow(&mut self, log: &Consensus, requested: &[Requested]) -> Verdict {
        while let Some(entry) = log.ledger().get(&Index(self.states.len() as u64)) {
            let mut store = Rc::clone(&self.states[self.states.len() - 1].0);
            let body = Command::decode(entry.payload.clone()).ok().map(|it| it.body);
            let known = requested.iter().rposition(|it| Some(&it.0) == body.as_ref());
            match (&body, known.map(|it| &*requested[it].2)) {
                (_, Some(Request::Op(op))) => _ = Rc::make_mut(&mut store).execute(op),
                (&Some(Body::V3(Write::Compact { revision, .. })), _) => {
                    _ = Rc::make_mut(&mut store).compact(revision);
                }
                // A put that was not generated here comes from another workload, which uses no leases or
                // options.
                (Some(Body::V3(Write::Put(put))), _) => {
                    let (key, value) = (put.key.clone(), put.value.clone().unwrap_or_default());
                    _ = Rc::make_mut(&mut store).execute(&Op::Put(proto::PutRequest {
                        key,
                        value,
                        ..Default::default()
                    }));
                }
                (Some(Body::V3(Write::Txn(txn))), _) => {
                    _ = Rc::make_mut(&mut store).execute(&http_api::transaction(txn));
                }
                (Some(Body::LeaseGrant { lease, .. }), _) => {
                    _ = Rc::make_mut(&mut store).leases.entry(lease.0).or_insert(entry.index);
                }
                (Some(Body::LeaseRevoke { lease, expired }), _)
                    if expired.is_none_or(|it| store.leases.get(&lease.0) == Some(&it)) =>
                {
                    _ = Rc::make_mut(&mut store).revoke(lease.0);
                }
                _ => {}
            }
            // Members themselves revoke the leases that they granted for the HTTP API's `ttl` parameter.
            // Those have large IDs, and their revocations are not counted against the clients' requests.
            let may_be_own =
                matches!(&body, Some(Body::LeaseRevoke { lease, .. }) if lease.0 >> 32 > 0);
            if let Some(known) = known.filter(|_| !may_be_own) {
                let count = self.applied.entry(known).or_default();
                *count += 1;
                Rule::AppliedOnce.require(*count <= requested[known].1, || {
                    format!("entry {} repeats {body:?}", entry.index)
                })?;
            }
            self.states.push((store, body));
        }
        Ok(())
    }
}

/// The clients that send generated requests, and a model of each history.
pub(crate) struct Generated {
    generator: Generator,
    /// Set when running beside another workload. That workload's checks require that these clients neither
    /// make a cluster's first write nor compact.
    is_secondary: bool,
    /// Until this time, requests are sent even if the faults have ended.
    sends_until: u64,
    open: Vec<Call>,
    unmatched: Vec<Unmatched>,
    calls: usize,
    requested: Vec<Requested>,
    models: BTreeMap<usize, Model>,
    http: HttpClients,
}

impl Generated {
    pub(crate) fn new(fleet: &mut Fleet) -> Self {
        fleet.machines.iter_mut().for_each(|it| it.flags.txn_ops_max = TXN_OPS_MAX);
        let (aim, passwords, open, requested, models): (Aim, _, _, _, _) = Default::default();
        let keys = fleet.chance.pick(&[3, 12, 40]);
        let generator =
            Generator { aim, chance: fleet.chance.fork(), keys, large_values: 0, passwords };
        let http = HttpClients::default();
        Self {
            http,
            generator,
            is_secondary: false,
            sends_until: 0,
            open,
            unmatched: Vec::new(),
            calls: 0,
            requested,
            models,
        }
    }

    /// Clients beside another workload. They send fewer requests, and never compact.
    pub(crate) fn secondary(fleet: &mut Fleet) -> Self {
        Self { is_secondary: true, ..Self::new(fleet) }
    }

    /// Sends requests until this time, even if the faults have ended.
    pub(crate) fn send_until(&mut self, time: u64) {
        self.sends_until = time;
    }

    /// Whether every call has been checked.
    pub(crate) fn is_idle(&self) -> bool {
        self.open.is_empty() && self.unmatched.is_empty() && self.http.is_idle()
    }

    /// Checks the calls that have ended, and may send another one while faults strike.
    pub(crate) fn tick(&mut self, fleet: &mut Fleet) -> Verdict {
        for (history, model) in &mut self.models {
            model.follow(&fleet.histories[*history], &self.requested)?;
        }
        for call in Vec::from_iter(
            self.open.extract_if(.., |it| it.reply.is_ready() || fleet.now >= it.sent + TIMEOUT),
        ) {
            self.judge(call, fleet)?;
        }
        let is_due = |it: &mut Unmatched| {
            self.models[&it.call.history].states.len() > it.applied
                || fleet.now >= it.call.sent + 10 * TIMEOUT
        };
        for it in Vec::from_iter(self.unmatched.extract_if(.., is_due)) {
            let states = &self.models[&it.call.history].states;
            let states = states.get(..=it.applied).unwrap_or(states);
            compare(&it.call, it.response, states, it.ids, fleet)?;
        }
        self.http.judge(fleet, |history| &self.models[&history].states)?;
        let rate = if self.is_secondary { 200 } else { 700 };
        let is_sending = fleet.troubled || fleet.now < self.sends_until;
        if is_sending && self.open.len() < OPEN_MAX && fleet.chance.per_mille(rate) {
            self.send(fleet);
        }
        Ok(())
    }

    fn send(&mut self, fleet: &mut Fleet) {
        let seat = fleet.chance.index(fleet.machines.len());
        let machine = &fleet.machines[seat];
        let Some((history, replica)) = machine.history.zip(machine.replica()) else { return };
        if self.is_secondary && replica.state().revision() <= 1 {
            return;
        }
        let states = &self.models.entry(history).or_default().states;
        if !self.is_secondary && self.http.has_room() && self.generator.chance.per_mille(250) {
            if let Some(op) = self.http.send(fleet, (seat, history), &mut self.generator, states) {
                let request = Rc::new(Request::Op(op));
                self.expect(request.command(0), &request);
            }
            return;
        }
        let store = &states[states.len() - 1].0;
        // Only a member that lags can show whether a read is linearizable.
        let lags = replica.state().revision() < store.revision();
        let request = Rc::new(if lags && self.generator.chance.per_mille(500) {
            draw_read(&mut self.generator, store)
        } else {
            draw(&mut self.generator, store, !self.is_secondary)
        });
        // A serializable read may show the state before the member's applied index, because that entry may be
        // applied only in part.
        let oldest = match is_serializable(&request) {
            true => replica.status().applied_index.0.saturating_sub(1) as usize,
            false => states.len() - 1,
        };
        // etcd's shortest TTL is one and a half election timeouts, rounded up.
        let ttl_min = (nanos(fleet.swarm.knobs.election_timeout) * 3 / 2).div_ceil(SECOND);
        let command = request.command(ttl_min as i64);
        self.expect(command.clone(), &request);
        self.calls += 1;
        let (number, sent, incarnation) = (self.calls, fleet.now, machine.incarnation);
        fleet
            .trace
            .note(sent, Kind::Member(seat), || format!("request {number} to m{seat}: {request:?}"));
        let call = request.call(fleet.chance.per_mille(200).then_some(&mut fleet.chance));
        let reply = fleet.call(seat, &call);
        self.open.push(Call {
            number,
            request,
            command,
            seat,
            history,
            sent,
            oldest,
            incarnation,
            reply,
        });
    }

    /// Records that a client has requested this command, so that one more log entry with it is legitimate.
    fn expect(&mut self, command: Option<Body>, request: &Rc<Request>) {
        match self.requested.iter_mut().find(|it| Some(&it.0) == command.as_ref()) {
            Some(requested) => requested.1 += 1,
            None => self.requested.extend(command.map(|it| Requested(it, 1, request.clone()))),
        }
    }

    fn judge(&mut self, call: Call, fleet: &mut Fleet) -> Verdict {
        let Call { number, seat, .. } = &call;
        let received =
            call.reply.clone().take().ok().map(|calls::Response { status, fields, body }| {
                Response { status, fields, body, fails_at_once: false }
            });
        let error = received.as_ref().and_then(Response::error);
        let is_unsettled = |(code, text): &(u64, String)| {
            UNSETTLED.contains(code)
                || ["for learner", "too many requests"].iter().any(|it| text.ends_with(it))
        };
        let settled = received.filter(|_| !error.as_ref().is_some_and(is_unsettled));
        let Some(response) = settled else {
            fleet.trace.count("generated requests without a result");
            let need = refusals::need_of(error.as_ref().map_or("", |(_, text)| text));
            return disturbances::explain(fleet, (*seat, call.sent), &need, || {
                format!("m{seat} does not serve request {number}: {error:?}")
            });
        };
        Rule::Answered.judge();
        let (machine, log) = (&fleet.machines[*seat], &fleet.histories[call.history]);
        let states = &self.models[&call.history].states;
        let is_followed =
            states.len() > log.ledger().len() && machine.history == Some(call.history);
        if !is_followed || machine.incarnation != call.incarnation {
            Rule::Explained.excuse();
            return Ok(());
        }
        let ids = (machine.cluster, machine.identity.id);
        let applied = machine.replica().map_or(0, |it| it.status().applied_index.0 as usize);
        let lacks_entry = call.command.is_some()
            && states.iter().skip(call.oldest + 1).all(|it| it.1 != call.command);
        if lacks_entry && applied >= states.len() {
            self.unmatched.push(Unmatched { call, response, applied, ids });
            return Ok(());
        }
        compare(&call, response, states, ids, fleet)
    }
}

/// Requires that one of the model's `states` explains the response of the member with these IDs.
fn compare(
    call: &Call,
    mut response: Response,
    states: &[(Rc<Store>, Option<Body>)],
    (cluster, member): (ClusterId, MemberId),
    fleet: &mut Fleet,
) -> Verdict {
    let (Call { number, seat, request, .. }, error) = (call, response.error());
    let states = states.get(call.oldest..).unwrap_or_default();
    let stores: Vec<&Store> = match call.command {
        Some(_) => {
            states.windows(2).filter(|it| it[1].1 == call.command).map(|it| &*it[0].0).collect()
        }
        None => states.iter().map(|it| &*it.0).collect(),
    };
    let newest = states.last().map_or(0, |it| it.0.revision());
    let expected = Expected { stores, newest, cluster_id: cluster.0, member_id: member.0 };
    let verdict = match request.validate() {
        Ok(()) => expected.check(call, &mut response),
        Err(failure) => one_of(&error, [Some(owned(failure))]),
    };
    fleet.trace.count("generated requests compared");
    if error.is_none() {
        fleet.trace.coverage.success(request.route().2);
    }
    Rule::Explained.judge();
    verdict.map_err(|it| {
        Rule::Explained.broken(&format!("m{seat} responds to request {number}: {it}"))
    })
}

fn draw(generator: &mut Generator, store: &Store, compacts: bool) -> Request {
    match generator.chance.index(20) {
        0 if compacts => Request::Compact(generator.message(store)),
        1 => Request::Revoke(generator.message(store)),
        2 | 3 => {
            // Avoid ID 0, for which the member chooses an ID: the grant's log entry is recognized by its ID.
            let proto::LeaseGrantRequest { id, ttl } = generator.message(store);
            Request::Grant(proto::LeaseGrantRequest { id: if id == 0 { 1 } else { id }, ttl })
        }
        4 => Request::Op(Op::DeleteRange(generator.message(store))),
        5..9 => Request::Op(Op::Txn(generator.message(store))),
        9..14 => Request::Op(Op::Put(generator.message(store))),
        _ => Request::Op(Op::Range(generator.message(store))),
    }
}

fn draw_read(generator: &mut Generator, store: &Store) -> Request {
    Request::Op(match generator.chance.index(4) {
        0 => Op::Range(generator.message(store)),
        _ => Op::Txn(generator.read_only_txn(store)),
    })
}

/// Whether the member may respond from its own state.
fn is_serializable(request: &Request) -> bool {
    let is_local = |op: &Op| matches!(op, Op::Range(range) if range.serializable);
    match request {
        Request::Op(Op::Txn(txn)) => ops(&txn.success).chain(ops(&txn.failure)).all(is_local),
        Request::Op(op) => is_local(op),
        _ => false,
    }
}

/// What a response may show.
struct Expected<'a> {
    /// The states that the call may have run against. For a write, the store before each entry that has the
    /// write's command. For a read, each store during the call.
    stores: Vec<&'a Store>,
    /// The revision when the response has arrived.
    newest: i64,
    cluster_id: u64,
    member_id: u64,
}

impl Expected<'_> {
    fn check(&self, call: &Call, response: &mut Response) -> Verdict {
        match (&*call.request, &call.command) {
            (Request::Op(op), _) => {
                self.compare(v3::result(op, response)?, v3::header, false, |store| {
                    store.execute(op)
                })
            }
            (Request::Compact(compact), _) => self.compare(
                response.unary::<proto::CompactionResponse>()?,
                |it| &mut it.header,
                false,
                |store| store.compact(compact.revision).map(|()| Default::default()),
            ),
            (Request::Revoke(revoke), _) => self.compare(
                response.unary::<proto::LeaseRevokeResponse>()?,
                |it| &mut it.header,
                false,
                |store| store.revoke(revoke.id).map(|()| Default::default()),
            ),
            (_, &Some(Body::LeaseGrant { lease, ttl })) => self.compare(
                response.unary::<proto::LeaseGrantResponse>()?,
                |it| &mut it.header,
                true,
                |store| {
                    reject_if(
                        store.leases.contains_key(&lease.0),
                        (9, "etcdserver: lease already exists"),
                    )?;
                    Ok(proto::LeaseGrantResponse {
                        id: lease.0,
                        ttl: ttl as i64,
                        ..Default::default()
                    })
                },
            ),
            (other, _) => unreachable!("{other:?} is not drawn"),
        }
    }

    /// Compares a response with the model. The header's term is not checked, because it is read when
    /// the response is written. With `is_late`, the revision is read then too, and may be newer.
    fn compare<M: Debug + PartialEq>(
        &self,
        mut received: Received<M>,
        header: fn(&mut M) -> &mut Option<ResponseHeader>,
        is_late: bool,
        model: impl Fn(&mut Store) -> Result<M, Failure>,
    ) -> Verdict {
        let shown = received.as_mut().ok().and_then(|it| header(it).as_ref());
        let (shown, raft_term) = shown.map_or((0, 0), |it| (it.revision, it.raft_term));
        let Self { cluster_id, member_id, newest, .. } = *self;
        let allowed = self.stores.iter().map(|store| {
            let mut store = Store::clone(store);
            let mut expected = model(&mut store).map_err(owned)?;
            let revision =
                if is_late { shown.clamp(store.revision(), newest) } else { store.revision() };
            *header(&mut expected) =
                Some(ResponseHeader { cluster_id, member_id, revision, raft_term });
            Ok(expected)
        });
        one_of(&received, allowed)
    }
}
