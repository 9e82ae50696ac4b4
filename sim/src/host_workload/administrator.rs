//! The administrator: a client of the RPCs that the ordinary simulated clients do not use.
//!
//! It runs the scripted call sequences (errands) in `errands.txt`, and checks the status and the hashes
//! that members report.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use prost::Message;
use quorra_core::raft::Term;
use quorra_core::store::alarm::Kind;
use quorra_net::host::Listener;
use quorra_net::proto::insight::ClusterTopResponse;
use quorra_net::proto::{HashKvResponse, StatusResponse};

use super::errands::{self, Line};
use super::listening::{Ear, Told};
use super::{Actor, HISTORY, HostWorld, services};
use crate::chance::Chance;
use crate::check::{Rule, Verdict, Violation, refusals};
use crate::describe::shortened;
use crate::disturbances::{self, Cause};
use crate::faults::Fault;
use crate::http::habits::Habits;
use crate::http::talk::field;
use crate::world::{Step, World};

/// How long a call may take, in nanoseconds.
const PATIENCE: u64 = 2_500_000_000;
/// Methods whose streams do not end by themselves.
const ENDLESS: [&str; 3] = ["Health/Watch", "\"stream\":true", "ServerReflection"];

/// The state of the administrator client.
#[derive(Debug)]
pub(super) struct Administrator {
    /// The alarm that the administrator occasionally raises.
    pub(super) raises: Option<Kind>,
    errand: Option<Box<Errand>>,
    /// The first `HashKV` result seen for each pair of hashed revision and compact revision.
    hashes: BTreeMap<(i64, i64), u32>,
}

#[derive(Debug)]
struct Errand {
    ear: Ear,
    seat: usize,
    /// The remaining calls. The first is in flight.
    lines: VecDeque<Line>,
    call: usize,
    asked: u64,
    status: u16,
    response: Vec<u8>,
}

impl Administrator {
    pub(super) fn draw(chance: &mut Chance) -> Self {
        let raises = chance.pick(&[None, None, Some(Kind::NoSpace), Some(Kind::Corrupt)]);
        Self { raises, errand: None, hashes: BTreeMap::new() }
    }

    pub(super) fn ear(&mut self) -> Option<&mut Ear> {
        self.errand.as_mut().map(|errand| &mut errand.ear)
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.errand.is_some()
    }
}

impl HostWorld {
    fn administrator(&mut self, actor: usize) -> &mut Administrator {
        match &mut self.actors[actor] {
            Actor::Administrator(administrator) => administrator,
            _ => unreachable!("actors keep their kind"),
        }
    }

    /// Handles the administrator's timer: its pause is over, or its call has timed out.
    pub(super) fn on_administrator(&mut self, actor: usize) -> Verdict {
        if let Some(errand) = &self.administrator(actor).errand {
            let (call, seat, wire, asked) =
                (errand.call, errand.seat, errand.ear.wire, errand.asked);
            let silent_since = errand.ear.heard_at.max(asked);
            self.check_silence((call, seat, wire), silent_since)?;
            self.drop_errand(actor);
        } else if self.fleet.troubled {
            self.begin_errand(actor);
        }
        self.listen(actor)
    }

    fn begin_errand(&mut self, actor: usize) {
        let raises = self.administrator(actor).raises;
        let is_possible = |(condition, _): &(&str, &str)| match *condition {
            "NOSPACE" => raises == Some(Kind::NoSpace),
            "CORRUPT" => raises == Some(Kind::Corrupt),
            "transfers" => self.fleet.swarm.draws(Fault::Transfer),
            "fixed members" => !self.fleet.swarm.draws(Fault::Membership),
            _ => true,
        };
        let (condition, script) =
            self.fleet.chance.pick(&Vec::from_iter(errands::all().filter(is_possible)));
        if condition == "finalizes" && !self.fleet.versions.request_finalization() {
            return self.rest(actor, self.fleet.swarm.think_max * 4);
        }
        let [seat, other] = [(); 2].map(|()| self.fleet.chance.index(self.fleet.machines.len()));
        let seat = self.fleet.leader().filter(|_| self.fleet.chance.per_mille(400)).unwrap_or(seat);
        let newest = self.fleet.machines.iter().map(|member| member.told.0).max().unwrap_or(0);
        let variables = [
            ("$N", (1_000_000 + self.history.next_call()).to_string()),
            ("$ME", self.fleet.machines[seat].identity.id.0.to_string()),
            ("$URL", self.fleet.machines[seat].identity.peer_urls[0].clone()),
            ("$OTHER", self.fleet.machines[other].identity.id.0.to_string()),
            // Rounded down, so that several members are asked for the same revision.
            ("$REVISION", (newest / 16 * 16).max(1).to_string()),
            ("$LARGE", "x".repeat(if self.fleet.wires.is_narrow() { 0 } else { 70_000 })),
            ("$MANY", ["{\"key\":\"k\"}"; 129].join(",")),
        ];
        let script =
            variables.iter().fold(script.to_owned(), |text, (name, it)| text.replace(name, it));
        let lines = script.lines().filter(|line| !line.contains("\"value\":\"\""));
        let lines = lines.map(|line| Line(line.into())).collect();
        let wire = self.call_up(actor, seat, Listener::Client);
        let ear = Ear::over_http2(wire, Habits::draw(&mut self.fleet.chance));
        let errand =
            Errand { ear, seat, lines, call: 0, asked: 0, status: 0, response: Vec::new() };
        self.administrator(actor).errand = Some(Box::new(errand));
        self.ask_next(actor);
    }

    fn ask_next(&mut self, actor: usize) {
        let Actor::Administrator(Administrator { errand: Some(errand), .. }) =
            &mut self.actors[actor]
        else {
            return;
        };
        let Some(line) = errand.lines.front().filter(|_| self.fleet.troubled) else {
            return self.drop_errand(actor);
        };
        (errand.call, errand.asked) = (self.history.next_call(), self.fleet.now);
        if line.0.contains("ACTIVATE") {
            self.fleet.disturb(Cause::AlarmRequest, errand.seat);
        } else if line.0.contains("MoveLeader") && line.expectation().contains("OK") {
            self.fleet.disturb(Cause::Transfer, errand.seat);
        }
        errand.response.clear();
        errand.ear.ask(errand.call as u64, &line.call());
        let request = &line.request().get(..100).unwrap_or_else(|| line.request());
        self.fleet
            .trace
            .record(self.fleet.now, &Step::Asked { seat: errand.seat, call: errand.call, request });
        self.wait(actor, self.fleet.now + PATIENCE);
    }

    pub(super) fn drop_errand(&mut self, actor: usize) {
        if let Some(errand) = self.administrator(actor).errand.take() {
            self.disconnect(errand.ear.wire);
            self.rest(actor, self.fleet.swarm.think_max * 4);
        }
    }

    pub(super) fn on_administrator_told(&mut self, actor: usize, told: Told) -> Verdict {
        let Some(errand) = &mut self.administrator(actor).errand else { return Ok(()) };
        let error = match told {
            Told::Head(status, _) => {
                errand.status = status;
                return Ok(());
            }
            Told::Line(part) => {
                errand.response.extend(part);
                if !ENDLESS.iter().any(|mark| errand.lines[0].0.contains(mark)) {
                    return Ok(());
                }
                errand.ear.cancel(errand.call as u64);
                None
            }
            Told::End(fields) if errand.lines[0].is_grpc() => {
                let text = field(&fields, "grpc-message").unwrap_or_default();
                (field(&fields, "grpc-status") != Some("0")).then(|| text.to_owned())
            }
            Told::End(_) => {
                (errand.status != 200).then(|| String::from_utf8_lossy(&errand.response).into())
            }
            Told::Over => {
                self.drop_errand(actor);
                return Ok(());
            }
        };
        self.judge_errand(actor, error.as_deref())
    }

    fn judge_errand(&mut self, actor: usize, error: Option<&str>) -> Verdict {
        let Some(errand) = &mut self.administrator(actor).errand else { return Ok(()) };
        let Some(line) = errand.lines.pop_front() else { return Ok(()) };
        let response = Bytes::from(std::mem::take(&mut errand.response));
        let (call, seat, asked) = (errand.call, errand.seat, errand.asked);
        self.fleet
            .trace
            .record(self.fleet.now, &Step::Told { call, outcome: &error.unwrap_or("OK") });
        if !line.expects(error.map_or(Ok(&response), Err)) {
            self.drop_errand(actor);
            if let Some(text) = error.filter(|it| services::is_unavailable(it)) {
                return disturbances::explain(
                    &mut self.fleet,
                    (seat, asked),
                    &refusals::need_of(text),
                    || format!("m{seat} fails call {call} with: {text}"),
                );
            }
            return Rule::Explained.require(false, || {
                let (got, wanted) =
                    (error.map_or_else(|| shortened(&response), str::to_owned), line.expectation());
                format!("m{seat} answers call {call} with {got}, but it should answer: {wanted}")
            });
        }
        if error.is_none() && line.0.starts_with("Maintenance/Status") {
            self.check_status((call, seat), &decode(response)?)?;
        } else if error.is_none() && line.0.starts_with("Insight/ClusterTop") {
            let ClusterTopResponse { missing, .. } = decode(response)?;
            // All members are connected to each other a second after the first election.
            let is_connected = self.is_fast_since(asked.saturating_sub(1_000_000_000));
            Rule::Counted.require(missing.is_empty() || !is_connected, || {
                format!("m{seat} answers call {call} without the members {missing:?}")
            })?;
        } else if error.is_none() && line.0.starts_with("Maintenance/HashKV") {
            let HashKvResponse { hash, compact_revision, hash_revision, .. } = decode(response)?;
            let hashes = &mut self.administrator(actor).hashes;
            let first = *hashes.entry((hash_revision, compact_revision)).or_insert(hash);
            Rule::SameState.require(first == hash, || {
                format!("call {call} gets the hash {hash} of revision {hash_revision}, and an earlier call got {first}")
            })?;
        }
        self.ask_next(actor);
        Ok(())
    }

    fn check_status(&self, (call, seat): (usize, usize), status: &StatusResponse) -> Verdict {
        let leader = self.fleet.histories[HISTORY]
            .leader_of(Term(status.raft_term))
            .map_or(0, |leader| leader.0);
        let applied =
            self.fleet.histories[HISTORY].ledger().last_key_value().map_or(0, |(index, _)| index.0);
        let is_right = [0, leader].contains(&status.leader)
            && status.raft_applied_index <= status.raft_index.min(applied);
        Rule::Explained.require(is_right, || format!("m{seat} answers call {call} with {status:?}"))
    }
}

fn decode<M: Message + Default>(message: Bytes) -> Result<M, Violation> {
    M::decode(message).map_err(|error| Violation(error.to_string()))
}
