//! A run in the dashboard's timeline format: which member was leader when and why, and each member's
//! events.
//!
//! Terms and events come from each process's [`Story`], the event log that also feeds the dashboard in
//! production. They are copied out after every turn, so that they survive a crash, and get the simulator's
//! time instead of the member's. The simulator adds the periods in which a process was down.
//!
//! Invariant: a timeline only observes. It draws no random numbers and records no step, so a seed's run and
//! trace are the same with and without it.
//!
//! A seat is a machine's index. A turn is one event-loop iteration. A host is the server around a replica,
//! which some simulations leave out.

use std::collections::BTreeMap;
use std::time::Duration;

use quorra_core::disk::{Lane, Ticket};
use quorra_core::identity::MemberId;
use quorra_core::raft::Term;
use quorra_core::replica::{Effect, Input, Replica};
use quorra_core::time::WallTime;
use quorra_net::json::{Dialect, Json};
use quorra_net::proto::insight::{Event, Reign, TimelineResponse};
use quorra_net::statistics::{Happening, Story};
use serde_json::{Value, json};

use crate::disk::Crash;

/// The terms and events of a run. Its methods take virtual time in nanoseconds.
#[derive(Debug, Default)]
pub struct Timeline {
    terms: Vec<Reign>,
    events: Vec<Event>,
    seats: BTreeMap<usize, Seat>,
    /// The seat of each member that has run.
    members: BTreeMap<MemberId, usize>,
    now: u64,
}

/// What is known of a seat since its last crash.
#[derive(Debug, Default)]
struct Seat {
    /// How many events of its story were copied.
    copied: u64,
    /// While the member is leader: its term, and that term's index in `Timeline::terms`.
    leads: Option<(Term, usize)>,
    /// While the member is down: the index of its crash in `Timeline::events`.
    down: Option<usize>,
    /// The story of a replica that runs without a host. Normally the host keeps the story.
    story: Story,
    /// The WAL batch that a replica without a host waits for, and since when.
    syncing: Option<(Ticket, u64)>,
}

impl Timeline {
    /// Records an input to a replica that runs without a host.
    pub(crate) fn input(&mut self, time: u64, seat: usize, me: MemberId, input: &Input) {
        let Seat { story, syncing, .. } = self.seats.entry(seat).or_default();
        match input {
            Input::Peer(from, message) => story.heard(wall(time), *from, message),
            Input::Disconnected(peer) => story.lost(wall(time), *peer),
            Input::Durable(Lane::Log, ticket) => {
                if let Some((_, since)) = syncing.take_if(|(first, _)| *first <= *ticket) {
                    story.synced(wall(time), me, Duration::from_nanos(time - since));
                }
            }
            _ => {}
        }
    }

    /// Records an effect of a replica that runs without a host.
    pub(crate) fn effect(&mut self, time: u64, seat: usize, replica: &Replica, effect: &Effect) {
        let Seat { story, syncing, .. } = self.seats.entry(seat).or_default();
        let (mut story, me) = (std::mem::take(story), replica.id());
        match effect {
            Effect::Notice(notice) => story.noticed(wall(time), me, notice),
            Effect::Disk(Lane::Log, ticket, _) => _ = syncing.get_or_insert((*ticket, time)),
            Effect::Disk(Lane::Bulk, _, operations) => story.ordered(wall(time), me, operations),
            _ => {}
        }
        // A starting member replays old membership changes, which must not appear as new events.
        if replica.has_caught_up() && !replica.membership().members.is_empty() {
            story.counted(wall(time), me, replica.membership());
        }
        self.copy(time, seat, me, &story);
        self.seats.entry(seat).or_default().story = story;
    }

    /// Records that the process in this seat is running, which ends any downtime.
    pub(crate) fn runs(&mut self, time: u64, seat: usize, me: MemberId) {
        self.now = time;
        self.members.insert(me, seat);
        if let Some(place) = self.seats.entry(seat).or_default().down.take() {
            self.events[place].to = Some(millis(time));
        }
    }

    /// Copies new terms and events from the story of a running process.
    pub(crate) fn copy(&mut self, time: u64, seat: usize, me: MemberId, story: &Story) {
        self.runs(time, seat, me);
        let known = self.seats.entry(seat).or_default();
        // Each member reports only its own leadership, so a stale leader visibly overlaps with its
        // successor.
        let reign = story.reigns.back().filter(|reign| reign.leader == me && reign.to.is_none());
        let term = reign.map(|reign| reign.term);
        if let Some((_, place)) = known.leads.take_if(|(led, _)| Some(*led) != term) {
            self.terms[place].to = millis(time);
        }
        if let Some(reign) = reign.filter(|_| known.leads.is_none()) {
            known.leads = Some((reign.term, self.terms.len()));
            let (from, why) = (millis(time), reign.why.into());
            self.terms.push(Reign { term: reign.term.0, leader: name(seat), from, to: from, why });
        }
        let new = story.count - std::mem::replace(&mut known.copied, story.count);
        for event in story.events.iter().rev().take(new as usize).rev() {
            let member =
                if matches!(event.kind, Happening::Members(_)) { me } else { event.member };
            let Some(about) = self.members.get(&member).copied() else { continue };
            let (kind, mut text) = event.words(&name(about));
            if event.kind == Happening::Away && self.seats[&about].down.is_none() {
                text = format!("{text} to {}", name(seat));
            } else if about != seat {
                // The event is about another member, whose own row already shows it.
                continue;
            }
            self.push(about, kind, &text);
        }
    }

    /// Records a crash. The process's story is lost, so the next one is copied from its beginning.
    pub(crate) fn crashed(&mut self, time: u64, seat: usize, how: Crash) {
        self.now = time;
        let Some(known) = self.seats.get_mut(&seat).filter(|it| it.down.is_none()) else { return };
        if let Some((_, place)) = known.leads {
            self.terms[place].to = millis(time);
        }
        *known = Seat { down: Some(self.events.len()), ..Seat::default() };
        let what = if how == Crash::Power { "lost power" } else { "ended" };
        self.push(seat, "away", &format!("{} {what}", name(seat)));
    }

    fn push(&mut self, seat: usize, kind: &str, text: &str) {
        let (time, member) = (millis(self.now), name(seat));
        self.events.push(Event { time, to: None, member, kind: kind.into(), text: text.into() });
    }

    /// The JSON response of the `timeline` call, in milliseconds since the run began. `simulated` describes
    /// the run.
    #[must_use]
    pub fn into_json(mut self, simulated: &str) -> Value {
        let end = millis(self.now);
        for seat in self.seats.values() {
            if let Some((_, place)) = seat.leads {
                self.terms[place].to = end;
            }
            if let Some(place) = seat.down {
                self.events[place].to = Some(end);
            }
        }
        let members: Vec<String> = self.seats.into_keys().map(name).collect();
        let (terms, events) = (self.terms, self.events);
        let response = TimelineResponse { to: end, members, terms, events, ..Default::default() };
        let mut file = json!(Json(&response, Dialect::Figures));
        file["simulated"] = simulated.into();
        file
    }
}

/// The member's name in the trace.
fn name(seat: usize) -> String {
    format!("m{seat}")
}

fn millis(time: u64) -> i64 {
    time.cast_signed() / 1_000_000
}

fn wall(time: u64) -> WallTime {
    WallTime(time.cast_signed())
}
