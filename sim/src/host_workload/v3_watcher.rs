//! Clients that watch v3 keys: several watches on one stream, over gRPC or the JSON gateway.
//!
//! `check::watches` judges what they get. A client that loses its connection resumes after its last
//! event, at any member. Over gRPC it also creates and cancels watches while the stream runs.

use std::collections::{BTreeMap, VecDeque};

use prost::Message;
use quorra_core::store::v3::{Filter, Interval, Record};
use quorra_net::host::Listener;
use quorra_net::proto::{
    Event, EventType, FilterType, WatchCancelRequest, WatchCreateRequest, WatchProgressRequest,
    WatchRequest, WatchRequestKind, WatchResponse,
};

use super::listening::{Ear, Told};
use super::liveness::FAST_SILENCE;
use super::v3::{Form, ends, gateway_refusal, grpc_call, record, refusal, revision, text};
use super::{Actor, HostWorld};
use crate::chance::Chance;
use crate::check::refusals;
use crate::check::watches::{End, Response, Watch};
use crate::check::{Rule, Verdict, Violation};
use crate::coverage::Rare;
use crate::describe::{Describe, list, shortened};
use crate::disturbances;
use crate::http::habits::Habits;
use crate::http::talk::{Call, field};
use crate::model::v3::Change;
use crate::trace::Trace;
use crate::world::Step;

/// How many seeds in 1,000 have v3 watchers.
const WORLDS: u64 = 600;
const PATH: &str = "/etcdserverpb.Watch/Watch";

/// One watch on a stream.
#[derive(Debug)]
struct Open {
    watch: Watch,
    request: WatchCreateRequest,
    /// The client has asked to cancel it.
    is_cancelled: bool,
    /// The events of a response that is not complete yet.
    fragments: Vec<(Change, Option<Record>)>,
}

#[derive(Debug)]
struct Stream {
    ear: Ear,
    is_grpc: bool,
    seat: usize,
    began: u64,
    /// How many valid watches the member has refused.
    refusals: usize,
    watches: Vec<Open>,
    /// Indices into `watches` of unconfirmed create requests. `None` is a request that must be refused.
    creating: VecDeque<Option<usize>>,
    /// The index into `watches` for each watch ID.
    places: BTreeMap<i64, usize>,
    /// A time at which the stream was silent, and the revision that its member showed then.
    silent_at: Option<(u64, i64)>,
}

/// A client that watches.
#[derive(Debug, Default)]
pub(super) struct Watcher {
    stream: Option<Box<Stream>>,
    /// The watches to create on the next connection.
    resume: Vec<Watch>,
}

impl Watcher {
    pub(super) fn ear(&mut self) -> Option<&mut Ear> {
        self.stream.as_mut().map(|stream| &mut stream.ear)
    }

    /// Draws the v3 watchers for a seed. Many seeds get none.
    pub(super) fn all_of(seed: u64) -> Vec<Self> {
        let mut chance = Chance::new(seed ^ 0x7761_7463_6865_7233);
        let count = if chance.per_mille(WORLDS) { chance.between(1, 3) } else { 0 };
        (0..count).map(|_| Self::default()).collect()
    }
}

impl HostWorld {
    fn v3_watcher(&mut self, actor: usize) -> &mut Watcher {
        match &mut self.actors[actor] {
            Actor::V3Watcher(watcher) => watcher,
            _ => unreachable!("actors keep their kind"),
        }
    }

    pub(super) fn on_v3_watcher(&mut self, actor: usize) -> Verdict {
        if !self.fleet.troubled {
            return Ok(());
        }
        if let Some(mut stream) = self.v3_watcher(actor).stream.take() {
            self.note_silence(&mut stream);
            if stream.is_grpc {
                self.change_watches(&mut stream);
            }
            self.v3_watcher(actor).stream = Some(stream);
            if self.fleet.chance.per_mille(100) {
                self.end_v3_watches(actor, true);
            }
        } else {
            let mut watches = std::mem::take(&mut self.v3_watcher(actor).resume);
            if watches.is_empty() || self.fleet.chance.per_mille(200) {
                watches =
                    (0..self.fleet.chance.between(1, 3)).map(|_| self.draw_v3_watch()).collect();
            }
            let seat = self.fleet.chance.index(self.fleet.machines.len());
            self.begin_v3_watches(actor, seat, watches);
        }
        let next = self.fleet.now + self.fleet.chance.between(20_000_000, 700_000_000);
        self.wait(actor, next);
        self.listen(actor)
    }

    /// Records prolonged silence for the checker: in a run without faults or slow links, a silent stream must
    /// already have delivered all its events.
    fn note_silence(&self, stream: &mut Stream) {
        let since = stream.silent_at.filter(|(time, _)| *time > stream.ear.heard_at);
        let shown =
            self.fleet.machines[stream.seat].replica().map(|it| it.state().v3().shown_revision());
        stream.silent_at = match since {
            Some((time, revision)) if self.fleet.now >= time + FAST_SILENCE / 8 => {
                for open in stream.watches.iter_mut().filter(|it| it.is_running()) {
                    open.watch.responses.push((self.fleet.now, Response::Silence(revision)));
                }
                None
            }
            Some(_) => since,
            None => {
                shown.filter(|_| self.is_fast_since(self.fleet.now)).map(|it| (self.fleet.now, it))
            }
        };
    }

    fn change_watches(&mut self, stream: &mut Stream) {
        let ids = Vec::from_iter(stream.places.keys().copied());
        let known = (!ids.is_empty()).then(|| self.fleet.chance.pick(&ids));
        let running = known.filter(|id| !stream.watches[stream.places[id]].is_cancelled);
        let refused = |request| (WatchRequestKind::Create(request), Some(None));
        let (request, creation) = match (self.fleet.chance.between(0, 11), running) {
            (0..3, _) => (WatchRequestKind::Progress(WatchProgressRequest {}), None),
            (3..5, _) => {
                let watch = self.draw_v3_watch();
                (self.add_watch(stream, watch), None)
            }
            (5, Some(watch_id)) => {
                stream.watches[stream.places[&watch_id]].is_cancelled = true;
                (WatchRequestKind::Cancel(WatchCancelRequest { watch_id }), None)
            }
            (6, Some(watch_id @ 1..)) if stream.watches[stream.places[&watch_id]].is_running() => {
                refused(WatchCreateRequest { watch_id, ..Default::default() })
            }
            (7, _) => {
                let (key, range_end) = ("z".into(), "a".into());
                refused(WatchCreateRequest { key, range_end, ..Default::default() })
            }
            _ => return,
        };
        stream.creating.extend(creation);
        stream.ear.say(0, &WatchRequest { request: Some(request) }.encode_to_vec());
    }

    fn add_watch(&mut self, stream: &mut Stream, mut watch: Watch) -> WatchRequestKind {
        watch.call = self.history.next_call();
        self.fleet.trace.record(
            self.fleet.now,
            &Step::Asked { seat: stream.seat, call: watch.call, request: &watch },
        );
        let ((key, range_end), Filter { no_puts, no_removals }) =
            (ends(&watch.interval), watch.filter);
        let filters = [(no_puts, FilterType::NOPUT), (no_removals, FilterType::NODELETE)];
        let request = WatchCreateRequest {
            key,
            range_end,
            start_revision: watch.start,
            progress_notify: self.fleet.chance.per_mille(400),
            filters: filters.into_iter().filter_map(|(is_set, it)| is_set.then_some(it)).collect(),
            prev_kv: watch.wants_previous,
            watch_id: if self.fleet.chance.per_mille(300) { 1_000 + watch.call as i64 } else { 0 },
            fragment: self.fleet.chance.per_mille(400),
        };
        stream.creating.push_back(Some(stream.watches.len()));
        let (is_cancelled, fragments) = (false, Vec::new());
        stream.watches.push(Open { watch, request: request.clone(), is_cancelled, fragments });
        WatchRequestKind::Create(request)
    }

    fn begin_v3_watches(&mut self, actor: usize, seat: usize, watches: Vec<Watch>) {
        let (wire, is_grpc) =
            (self.call_up(actor, seat, Listener::Client), self.fleet.chance.per_mille(700));
        let habits = Habits::draw(&mut self.fleet.chance);
        let mut stream = Stream {
            ear: if is_grpc { Ear::over_http2(wire, habits) } else { Ear::new(wire) },
            is_grpc,
            seat,
            began: self.fleet.now,
            refusals: 0,
            watches: Vec::new(),
            creating: VecDeque::new(),
            places: BTreeMap::new(),
            silent_at: None,
        };
        let mut kinds =
            Vec::from_iter(watches.into_iter().map(|it| self.add_watch(&mut stream, it)));
        kinds.push(WatchRequestKind::Progress(WatchProgressRequest {}));
        let requests = kinds.into_iter().map(|kind| WatchRequest { request: Some(kind) });
        if is_grpc {
            stream.ear.open(0, &grpc_call(PATH.into(), &[]));
            requests.for_each(|request| stream.ear.say(0, &request.encode_to_vec()));
        } else {
            let body = Vec::from_iter(requests.flat_map(|request| text(&request))).into();
            let (target, media) = ("/v3/watch".to_owned(), "application/json");
            stream.ear.ask(0, &Call { method: "POST", target, media, authorization: None, body });
        }
        self.v3_watcher(actor).stream = Some(Box::new(stream));
    }

    /// Adds a client that watches the entire uncompacted history, which can take several responses.
    pub(super) fn watch_whole_past(&mut self, seat: usize) {
        self.actors.push(Actor::V3Watcher(Watcher::default()));
        self.epochs.push(0);
        let compacted =
            self.fleet.machines[seat].replica().map_or(0, |it| it.state().v3().compact_revision());
        let everything = Watch::new(Interval::From("key".into()), compacted.max(1));
        let with_previous = Watch { wants_previous: true, ..everything.clone() };
        self.begin_v3_watches(self.actors.len() - 1, seat, vec![everything, with_previous]);
    }

    fn draw_v3_watch(&mut self) -> Watch {
        let mut key =
            || format!("key{:02}", self.fleet.chance.between(1, self.fleet.swarm.keys)).into();
        let (first, second) = (key(), key());
        let interval = match self.fleet.chance.between(0, 3) {
            0 => Interval::From(first),
            1 if first < second => Interval::Between(first, second),
            _ => Interval::Key(first),
        };
        let stores = self.fleet.machines.iter().filter_map(|it| Some(it.replica()?.state().v3()));
        let (newest, compacted) =
            stores.map(|it| (it.revision(), it.compact_revision())).max().unwrap_or((1, 0));
        let start = self.fleet.chance.pick(&[
            0,
            0,
            0,
            1,
            compacted - 1,
            compacted,
            newest - 5,
            newest,
            newest + 3,
        ]);
        let filter = Filter {
            no_puts: self.fleet.chance.per_mille(150),
            no_removals: self.fleet.chance.per_mille(150),
        };
        Watch {
            filter,
            wants_previous: self.fleet.chance.per_mille(400),
            ..Watch::new(interval, start.max(0))
        }
    }

    pub(super) fn on_v3_told(&mut self, actor: usize, told: Told) -> Verdict {
        let Actor::V3Watcher(Watcher { stream: Some(stream), .. }) = &mut self.actors[actor] else {
            return Ok(());
        };
        let (began, seat, leaves) = (stream.began, stream.seat, matches!(told, Told::End(_)));
        match told {
            Told::Head(..) => return Ok(()),
            Told::Line(message) => {
                let Some(response) = stream.read(&message)? else { return Ok(()) };
                let refused = stream.refusals;
                stream.on_response((self.fleet.now, &mut self.fleet.trace), response)?;
                if stream.refusals == refused {
                    return Ok(());
                }
                return disturbances::explain(
                    &mut self.fleet,
                    (seat, began),
                    &refusals::MEMORY_LIMIT,
                    || format!("m{seat} refuses a valid watch"),
                );
            }
            Told::End(fields) if stream.is_grpc => {
                let [status, text] =
                    ["grpc-status", "grpc-message"].map(|name| field(&fields, name));
                refusal(status.unwrap_or("no status"), text.unwrap_or_default())?;
            }
            Told::End(_) | Told::Over => {}
        }
        let running =
            stream.watches.iter().find(|open| open.is_running()).map(|open| open.watch.call);
        if let Some(call) = running {
            disturbances::explain(&mut self.fleet, (seat, began), &refusals::UNAVAILABLE, || {
                format!("m{seat} ends the stream of call {call}")
            })?;
        }
        self.end_v3_watches(actor, leaves);
        Ok(())
    }

    /// Ends the client's connection, keeps its watches for the final check, and notes where to resume.
    pub(super) fn end_v3_watches(&mut self, actor: usize, leaves: bool) {
        let Some(stream) = self.v3_watcher(actor).stream.take() else { return };
        match leaves {
            true => drop(self.disconnect(stream.ear.wire)),
            false => self.fleet.wires.close(stream.ear.wire, 0),
        }
        let wanted = stream.watches.iter().filter(|open| !open.is_cancelled).take(4);
        self.v3_watcher(actor).resume = wanted.map(|open| open.watch.resumed()).collect();
        self.v3_watched.extend(stream.watches.into_iter().map(|open| open.watch));
    }

    /// Finds a watch that is open on a running member but lacks an event or a confirmation. Returns its call
    /// number.
    pub(super) fn lagging_watch(&self, changes: &[Change]) -> Option<usize> {
        let streams = self.actors.iter().filter_map(|actor| match actor {
            Actor::V3Watcher(watcher) => watcher.stream.as_ref(),
            _ => None,
        });
        let mut watches =
            streams.filter(|it| self.is_served(it.ear.wire)).flat_map(|it| &it.watches);
        let lags =
            |it: &&Open| it.watch.is_behind(changes) || it.is_cancelled && it.watch.end.is_none();
        watches.find(lags).map(|open| open.watch.call)
    }
}

impl Open {
    fn is_running(&self) -> bool {
        self.watch.opened.is_some() && self.watch.end.is_none() && !self.is_cancelled
    }

    /// Records a response for this watch. Returns false if the watch should not have received it.
    fn on_response(&mut self, (now, trace): (u64, &mut Trace), response: WatchResponse) -> bool {
        let (call, revision) = (self.watch.call, revision(response.header));
        let mut is_expected = self.watch.end.is_none();
        let is_progress = response.events.is_empty() && !response.created && !response.canceled;
        self.fragments.extend(response.events.into_iter().map(event));
        if response.fragment {
            return is_expected && self.request.fragment;
        }
        if self.fragments.iter().any(|(_, previous)| previous.is_some()) {
            trace.sometimes(Rare::WatchPreviousValue);
        }
        let told = if !self.fragments.is_empty() {
            let events = std::mem::take(&mut self.fragments);
            let told = list(events.iter().map(|(change, _)| change.describe()));
            self.watch.responses.push((now, Response::Events(events)));
            told
        } else if is_progress {
            trace.sometimes(Rare::WatchProgress);
            is_expected &= self.request.progress_notify;
            self.watch.responses.push((now, Response::Progress(revision)));
            format!("progress to revision {revision}")
        } else if response.compact_revision > 0 {
            trace.sometimes(Rare::WatchCompacted);
            self.watch.end = Some(End::Compacted(now, response.compact_revision));
            format!("compacted at revision {}", response.compact_revision)
        } else if response.canceled {
            // The member keeps a compacted watch until it is cancelled.
            is_expected = self.is_cancelled && self.watch.end != Some(End::Cancelled);
            self.watch.end.get_or_insert(End::Cancelled);
            "cancelled".into()
        } else {
            format!("created at revision {revision}")
        };
        trace.record(now, &Step::Told { call, outcome: &told.as_str() });
        is_expected
    }
}

impl Stream {
    /// Decodes a message. Returns `None` for an error from the JSON gateway.
    fn read(&self, message: &[u8]) -> Result<Option<WatchResponse>, Violation> {
        if self.is_grpc {
            return Form::Protobuf.read(message).map(Some).map_err(Violation);
        }
        let result = message.trim_ascii_end().strip_prefix(b"{\"result\":");
        match result.and_then(|rest| rest.strip_suffix(b"}")) {
            Some(result) => Form::Json.read(result).map(Some).map_err(Violation),
            None => gateway_refusal(message).map(|_| None),
        }
    }

    fn on_response(&mut self, (now, trace): (u64, &mut Trace), response: WatchResponse) -> Verdict {
        let (id, revision) = (response.watch_id, revision(response.header.clone()));
        let bare = WatchResponse {
            header: None,
            events: Vec::new(),
            cancel_reason: response.cancel_reason.clone(),
            ..response
        };
        let is_expected = match (response.created.then(|| self.creating.pop_front()), id) {
            (Some(None), _) => false,
            (Some(Some(None)), _) => id == -1 && response.canceled,
            (Some(Some(Some(place))), -1) => {
                self.watches[place].watch.end = Some(End::Cancelled);
                self.refusals += 1;
                response.canceled
            }
            (Some(Some(Some(place))), _) => {
                let open = &mut self.watches[place];
                open.watch.opened = Some(revision);
                let is_new = self.places.insert(id, place).is_none();
                is_new
                    && [0, id].contains(&open.request.watch_id)
                    && open.on_response((now, trace), response)
            }
            (None, -1) => {
                for open in self.watches.iter_mut().filter(|open| open.is_running()) {
                    open.watch.responses.push((now, Response::Progress(revision)));
                    let outcome = format!("progress to revision {revision}");
                    trace.record(
                        now,
                        &Step::Told { call: open.watch.call, outcome: &outcome.as_str() },
                    );
                }
                true
            }
            (None, _) => {
                let open = self.places.get(&id).map(|place| &mut self.watches[*place]);
                open.is_some_and(|open| open.on_response((now, trace), response))
            }
        };
        Rule::Watch.require(is_expected, || {
            let (seat, call) =
                (self.seat, self.watches[self.places.get(&id).map_or(0, |it| *it)].watch.call);
            format!(
                "m{seat} sends a response that the stream of call {call} has not asked for: {}",
                shortened(&bare)
            )
        })
    }
}

fn event(event: Event) -> (Change, Option<Record>) {
    let is_removal = event.kind == EventType::DELETE;
    (
        Change { is_removal, record: record(&event.kv.unwrap_or_default()) },
        event.prev_kv.as_ref().map(record),
    )
}
