//! A tenant's connection: one call at a time, to a random member, which may be abandoned at any moment.
//!
//! A tenant is a stateful simulated client of v3 authentication, locks, elections or snapshots.
//!
//! After the fault phase, a `Lock` or `Campaign` call waits as long as a cluster member serves its
//! connection. No lease is renewed then, so every such call must end, and a missed wakeup fails the run's
//! final checks.

use bytes::BytesMut;
use quorra_core::raft::Index;
use quorra_core::store::v3::Error;
use quorra_core::store::v3::auth::Refusal;
use quorra_net::host::Listener;

use super::{Actor, HISTORY, HostWorld, services};
use crate::check::refusals;
use crate::check::services::Observation;
use crate::check::{Rule, Verdict};
use crate::disturbances;
use crate::fleet::step::Traffic;
use crate::http::habits::Habits;
use crate::http::protocol::{Exchanged, Talk};
use crate::http::talk::{Call, Fields, Heard, Token, field, take_message};
use crate::restore::restore;
use crate::tenants::{Ask, Tenants, Told};
use crate::wires::WireId;
use crate::world::{Step, World};

/// A tenant's connection and current call.
#[derive(Debug, Default)]
pub(super) struct Tenant {
    /// This tenant's number among the [`Tenants`].
    number: usize,
    line: Option<(WireId, Talk)>,
    seat: usize,
    /// The number of the newest call.
    call: usize,
    open: Option<Box<Open>>,
}

/// A call in flight.
#[derive(Debug)]
struct Open {
    ask: Ask,
    token: Option<String>,
    asked: u64,
    /// Identifies the member's process when the call began. If the member restarts, `first` is no longer
    /// valid.
    incarnation: u64,
    /// The member's applied index when the call began. `fresh` is the highest of any member. See
    /// [`Observation`].
    first: Index,
    fresh: Index,
    head: Fields,
    body: BytesMut,
    file: Vec<u8>,
    /// `None` before the first message. Then the revision of the latest election leader response, or
    /// zero for other messages.
    heard: Option<i64>,
}

impl Tenant {
    pub(super) fn all() -> impl Iterator<Item = Self> {
        (0..Tenants::COUNT).map(|number| Self { number, ..Self::default() })
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.open.is_some()
    }
}

impl HostWorld {
    fn tenant(&mut self, actor: usize) -> &mut Tenant {
        match &mut self.actors[actor] {
            Actor::Tenant(tenant) => tenant,
            _ => unreachable!("actors keep their kind"),
        }
    }

    /// Whether v3 authentication may get enabled in this world. If so, only tenants use the v3 API.
    pub(super) fn has_v3_users(&self) -> bool {
        matches!(self.tenants, Some(Tenants::Users(_)))
    }

    /// Handles a tenant's timer: its pause is over, or its call has timed out.
    pub(super) fn on_tenant(&mut self, actor: usize) -> Verdict {
        if !self.fleet.troubled {
            match self.is_owed_an_answer(actor) {
                true => self.rest(actor, self.fleet.swarm.knobs.election_timeout),
                false => self.drop_tenant(actor),
            }
            return Ok(());
        }
        let leaves = if self.tenant(actor).is_waiting() { 600 } else { 15 };
        if self.fleet.chance.per_mille(leaves) {
            self.drop_tenant(actor);
        }
        self.end_call(actor);
        let number = self.tenant(actor).number;
        if let Some((ask, token)) = self.tenants.as_mut().and_then(|all| all.ask(number)) {
            self.begin_call(actor, ask, token);
        }
        self.on_tenant_wire(actor)
    }

    fn is_owed_an_answer(&self, actor: usize) -> bool {
        let Actor::Tenant(Tenant { line: Some((wire, _)), seat, open: Some(open), .. }) =
            &self.actors[actor]
        else {
            return false;
        };
        let leader = self.fleet.leader().and_then(|leader| self.fleet.machines[leader].replica());
        let id = self.fleet.machines[*seat].identity.id;
        matches!(open.ask, Ask::Lock(_) | Ask::Campaign(_))
            && self.is_served(*wire)
            && leader.is_none_or(|leader| leader.membership().members.contains_key(&id))
    }

    fn begin_call(&mut self, actor: usize, ask: Ask, token: Option<String>) {
        if self.tenant(actor).line.is_none() {
            let seat = self.fleet.chance.index(self.fleet.machines.len());
            let wire = self.call_up(actor, seat, Listener::Client);
            let talk = Talk::http2(Habits {
                granted: self.fleet.chance.pick(&[8_000, 65_535]),
                ..Habits::draw(&mut self.fleet.chance)
            });
            let tenant = self.tenant(actor);
            (tenant.seat, tenant.line) = (seat, Some((wire, talk)));
        }
        let number = self.history.next_call();
        let Tenant { line: Some((_, talk)), seat, call, .. } = self.tenant(actor) else { return };
        *call = number;
        talk.ask(number as Token, &Call { authorization: token.clone(), ..services::call(&ask) });
        let seat = *seat;
        self.fleet
            .trace
            .record(self.fleet.now, &Step::Asked { seat, call: number, request: &(&ask, &token) });
        let member = &self.fleet.machines[seat];
        // An entry that is only partly applied is not visible yet.
        let first = member.replica().map_or(0, |replica| {
            replica.status().applied_index.0.saturating_sub(replica.state().is_blocked().into())
        });
        let open = Open {
            ask,
            token,
            asked: self.fleet.now,
            incarnation: member.incarnation,
            first: Index(first),
            fresh: self.fleet.histories[HISTORY]
                .ledger()
                .last_key_value()
                .map_or(Index(0), |(index, _)| *index),
            head: Vec::new(),
            body: BytesMut::new(),
            file: Vec::new(),
            heard: None,
        };
        self.tenant(actor).open = Some(Box::new(open));
        let patience = self.fleet.chance.between(20_000_000, 3_000_000_000);
        self.wait(actor, self.fleet.now + patience);
    }

    /// Cancels the tenant's call if it is still open, and schedules the next one.
    fn end_call(&mut self, actor: usize) {
        let Tenant { line, call, open, .. } = self.tenant(actor);
        if let (Some(_), Some((_, talk))) = (open.take(), line) {
            talk.cancel(*call as Token);
        }
        self.rest(actor, self.fleet.swarm.think_max);
    }

    /// Disconnects the tenant in a randomly chosen way.
    pub(super) fn drop_tenant(&mut self, actor: usize) {
        if let Some((wire, _)) = self.tenant(actor).line.take() {
            let how = self.disconnect(wire);
            self.fleet.trace.record(self.fleet.now, &Traffic::Leaves { client: actor, how });
            self.end_call(actor);
        }
    }

    /// Writes pending output, and handles all available input.
    pub(super) fn on_tenant_wire(&mut self, actor: usize) -> Verdict {
        while let Actor::Tenant(Tenant { line: Some((wire, talk)), .. }) = &mut self.actors[actor] {
            match talk.exchange(*wire, &mut self.fleet.wires, &mut self.fleet.trace.coverage)? {
                Exchanged::Heard(parts) => {
                    parts.into_iter().try_for_each(|part| self.on_part(actor, part))?;
                }
                Exchanged::Nothing => break,
                Exchanged::Over => self.drop_tenant(actor),
            }
        }
        Ok(())
    }

    fn on_part(&mut self, actor: usize, part: Heard) -> Verdict {
        let Some(open) = &mut self.tenant(actor).open else { return Ok(()) };
        match part {
            Heard::Head(_, _, fields) => open.head = fields,
            Heard::Body(_, bytes) => {
                open.body.extend_from_slice(&bytes);
                while let Some(open) = &mut self.tenant(actor).open
                    && let Some(message) = take_message(&mut open.body)
                {
                    if let Some(told) = services::told(&open.ask, &message, &mut open.file)? {
                        self.on_tenant_told(actor, told)?;
                    }
                }
            }
            Heard::End(_, trailers) => {
                let fields = if trailers.is_empty() { &open.head } else { &trailers };
                let told = if field(fields, "grpc-status") != Some("0") {
                    let text = field(fields, "grpc-message").unwrap_or_default().to_owned();
                    let (asked, Tenant { seat, call, .. }) = (open.asked, &*self.tenant(actor));
                    let (seat, call) = (*seat, *call);
                    // A compaction aborts a download that this tenant reads slowly.
                    if services::is_unavailable(&text) && !text.contains("download was aborted") {
                        let need = refusals::need_of(&text);
                        disturbances::explain(&mut self.fleet, (seat, asked), &need, || {
                            format!("m{seat} fails call {call} with: {text}")
                        })?;
                    }
                    services::refusal(&text)?
                } else if matches!(open.ask, Ask::Snapshot) {
                    let file = std::mem::take(&mut open.file).into();
                    let now = self.fleet.machines[0].clock.read(self.fleet.now);
                    let restored =
                        restore(file, &self.fleet.swarm.knobs, now, self.fleet.chance.fork())?;
                    Some(Told::Restored(Box::new(restored)))
                } else {
                    None
                };
                told.map_or(Ok(()), |told| self.on_tenant_told(actor, told))?;
                self.end_call(actor);
            }
            Heard::Cancelled(_) => self.drop_tenant(actor),
            Heard::Last => {}
        }
        Ok(())
    }

    fn on_tenant_told(&mut self, actor: usize, told: Told) -> Verdict {
        let Actor::Tenant(Tenant { number, seat, call, open: Some(open), .. }) =
            &mut self.actors[actor]
        else {
            return Ok(());
        };
        self.fleet.trace.record(self.fleet.now, &Step::Told { call: *call, outcome: &told });
        self.fleet.trace.count(kind(open, &told));
        let at = if let Told::Leader(at, _) = &told { *at } else { 0 };
        Rule::MonotonicRead.require(open.heard.replace(at) <= Some(at), || {
            format!("an observer goes back to {told:?}")
        })?;
        self.tenants.iter_mut().for_each(|all| all.hear(*number, &open.ask, &told));
        let member = &self.fleet.machines[*seat];
        let is_same_start = member.incarnation == open.incarnation;
        let (replica, unknown) = (member.replica().filter(|_| is_same_start), Index(u64::MAX));
        let is_refused = matches!(told, Told::Refused(_));
        self.observations.push(Observation {
            call: (*call, *seat),
            time: self.fleet.now,
            ask: open.ask.clone(),
            token: open.token.clone(),
            told,
            first: if is_same_start { open.first } else { Index(0) },
            fresh: open.fresh,
            last: replica.map_or(unknown, |replica| replica.status().applied_index),
            forgotten: replica.map_or(unknown, |it| it.raft().base().index.max(member.recovered)),
        });
        if is_refused {
            self.end_call(actor);
        }
        Ok(())
    }
}

/// The name of the trace counter for this response.
fn kind(open: &Open, told: &Told) -> &'static str {
    match (&open.ask, told) {
        (Ask::Watch(_), Told::Refused(_)) if open.heard.is_some() => "watches cut",
        (_, Told::Refused(Error::Auth(Refusal::NotPermitted | Refusal::Nameless))) => "denied",
        (_, Told::Refused(Error::Auth(Refusal::UnknownToken | Refusal::OldRevision))) => {
            "stale tokens"
        }
        (Ask::Change(..), Told::Done) => "changes of rights",
        (_, Told::Token(_)) => "logins",
        (_, Told::Restored(_)) => "snapshots restored",
        (Ask::Lock(_), Told::At(_)) => "locks",
        (Ask::Campaign(_), Told::At(_)) => "elections",
        (Ask::Fenced(_) | Ask::Proclaim(..), Told::At(_)) => "writes of holders",
        (Ask::Fenced(_) | Ask::Proclaim(..), Told::Gone) => "fenced off",
        (_, Told::Leader(..)) => "leaders seen",
        (_, Told::Refused(_)) => "others",
        _ if open.token.is_some() => "permitted",
        _ => "others",
    }
}
