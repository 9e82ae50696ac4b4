//! The timeline of recent events as one member saw them: leaders, elections, outages and more.
//!
//! It serves only diagnostics: no decision of the member depends on it. Terms and events are stored as
//! numbers in ring buffers of at most 256 KiB, and are formatted on request.

use std::collections::{BTreeSet, VecDeque};

use quorra_core::disk::{DiskOp, File};
use quorra_core::identity::MemberId;
use quorra_core::raft::{self, Notice, RoleName, Term};
use quorra_core::replica::Message;
use quorra_core::store::membership::Membership;
use quorra_core::time::{Duration, WallTime};

use super::ring::push;
use super::roster::Roster;

const REIGNS_MAX: usize = 256;
const EVENTS_MAX: usize = 4_096;
const _: () =
    assert!(REIGNS_MAX * size_of::<Reign>() + EVENTS_MAX * size_of::<Event>() <= 256 << 10);
/// The limits of one page of the timeline (an `Excerpt`), and the estimated size of one formatted row without
/// the member's name.
const EXCERPT_ROWS: usize = 1_000;
const EXCERPT_BYTES: usize = 240 << 10;
const ROW_BYTES: usize = 192;
/// A slower WAL fsync is recorded as an event.
const SLOW_SYNC: Duration = Duration::from_millis(100);
const HANDED_OVER: &str = "the previous leader transferred leadership";

/// A term with a leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reign {
    /// The Raft term.
    pub term: Term,
    /// The leader of that term.
    pub leader: MemberId,
    /// When this member learnt of it.
    pub from: WallTime,
    /// When this member learned that the leadership had ended. `None` while it lasts.
    pub to: Option<WallTime>,
    /// Why the previous leadership ended, as far as this member knows.
    pub why: &'static str,
}

/// The kind of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Happening {
    /// A member started an election.
    Vote,
    /// A WAL fsync was slow.
    Slow,
    /// A member was not connected.
    Away,
    /// A Raft snapshot was saved.
    Checkpoint,
    /// A member was added, removed or promoted. Holds the new number of voters.
    Members(usize),
}

/// An event in the timeline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// When it happened or started.
    pub time: WallTime,
    /// When it ended, for an outage that is over.
    pub to: Option<WallTime>,
    /// The member concerned.
    pub member: MemberId,
    /// The kind of event.
    pub kind: Happening,
    /// Depending on the kind: the election's term, the fsync's milliseconds, the snapshot's index, or the
    /// number of members.
    pub number: u64,
}

impl Event {
    /// Whether this is an ongoing outage.
    pub(crate) fn lasts(&self) -> bool {
        self.kind == Happening::Away && self.to.is_none()
    }

    /// The name of the event's kind, and a sentence that describes the event. `name` is the name of the
    /// member concerned.
    #[must_use]
    pub fn words(&self, name: &str) -> (&'static str, String) {
        let number = self.number;
        match self.kind {
            Happening::Vote => ("vote", format!("Term {number}: {name} started an election")),
            Happening::Slow => ("slow", format!("A WAL fsync took {number} ms")),
            Happening::Checkpoint => {
                ("checkpoint", format!("A Raft snapshot was saved at index {number}"))
            }
            Happening::Members(_) if number == 1 => ("members", "The cluster has 1 member".into()),
            Happening::Members(voters) => {
                ("members", format!("The cluster has {number} members, {voters} of them voting"))
            }
            Happening::Away if self.to.is_none() => ("away", format!("{name} is unreachable")),
            Happening::Away => ("away", format!("{name} was unreachable")),
        }
    }
}

/// One page of the timeline: at most 1,000 rows, and 256 KiB as JSON.
#[derive(Clone, Debug, Default)]
pub struct Excerpt<'a> {
    /// The terms, oldest first. Only the first page has any.
    pub reigns: VecDeque<&'a Reign>,
    /// The events, oldest first.
    pub events: VecDeque<&'a Event>,
    /// The `before` argument for the next page, or zero if there are no older events.
    pub before: u64,
}

/// A reader's position in the timeline. It uses sequence numbers, because the clock may be set back.
#[derive(Debug)]
pub(crate) struct Cursor {
    count: u64,
    term: Option<Term>,
    /// The sequence numbers of the outages that were still ongoing when the cursor was taken.
    lasting: BTreeSet<u64>,
}

/// A member's timeline: the last 256 terms and 4,096 events.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Story {
    /// The terms that had a leader, oldest first.
    pub reigns: VecDeque<Reign>,
    /// The events, oldest first.
    pub events: VecDeque<Event>,
    /// The total number of events so far, which is also the sequence number of the latest.
    pub count: u64,
    /// Why the last leader stepped down, if that is known.
    reason: Option<&'static str>,
    /// The term of the last election that this member has seen.
    election: Option<Term>,
    roster: Roster,
}

impl Story {
    /// The events with their numbers, the latest first.
    pub fn latest(&self) -> impl Iterator<Item = (u64, &Event)> {
        (1..=self.count).rev().zip(self.events.iter().rev())
    }

    /// The newest terms and events that had not ended before `since`. A non-zero `before` selects only events
    /// with lower sequence numbers. `name` gives a member's name in the response.
    pub fn excerpt(
        &self,
        since: WallTime,
        before: u64,
        name: impl Fn(MemberId) -> String,
    ) -> Excerpt<'_> {
        let reigns = |reign: &Reign| before == 0 && reign.to.is_none_or(|to| to >= since);
        let events = |number, event: &Event| {
            (before == 0 || number < before)
                && (event.lasts() || event.to.unwrap_or(event.time) >= since)
        };
        self.select(reigns, events, name)
    }

    /// The current end of the timeline.
    pub(crate) fn cursor(&self) -> Cursor {
        let lasting = self.latest().filter(|(_, event)| event.lasts());
        Cursor {
            count: self.count,
            term: self.reigns.back().map(|reign| reign.term),
            lasting: lasting.map(|(number, _)| number).collect(),
        }
    }

    /// The newest events that have started or ended since the cursor, and the terms from the cursor's term
    /// on.
    pub(crate) fn since(&self, then: &Cursor, name: impl Fn(MemberId) -> String) -> Excerpt<'_> {
        let events = |number, event: &Event| {
            number > then.count || (event.to.is_some() && then.lasting.contains(&number))
        };
        self.select(|reign| Some(reign.term) >= then.term, events, name)
    }

    fn select(
        &self,
        reigns: impl Fn(&Reign) -> bool,
        events: impl Fn(u64, &Event) -> bool,
        name: impl Fn(MemberId) -> String,
    ) -> Excerpt<'_> {
        let (mut excerpt, mut rows, mut bytes) = (Excerpt::default(), 0, 0);
        let mut fits = |member| {
            // A row has the name twice, and JSON writes a control character in six bytes.
            let escaped = |byte: u8| if byte < b' ' || b"\"\\<>&".contains(&byte) { 6 } else { 1 };
            bytes += ROW_BYTES + 2 * name(member).bytes().map(escaped).sum::<usize>();
            rows += 1;
            rows == 1 || (rows <= EXCERPT_ROWS && bytes <= EXCERPT_BYTES)
        };
        let reigns = self.reigns.iter().rev().filter(|reign| reigns(reign));
        for reign in reigns.take_while(|reign| fits(reign.leader)) {
            excerpt.reigns.push_front(reign);
        }
        for (number, event) in self.latest().filter(|(number, event)| events(*number, event)) {
            if !fits(event.member) {
                excerpt.before = number + 1;
                break;
            }
            excerpt.events.push_front(event);
        }
        excerpt
    }

    /// Records leader changes and elections from a notice of the local replica.
    pub fn noticed(&mut self, now: WallTime, me: MemberId, notice: &Notice) {
        match *notice {
            Notice::Leader { term, leader } => self.led(now, term, leader),
            Notice::SteppedDown { reason, .. } => self.reason = Some(reason),
            Notice::Role { term, role: RoleName::Candidate } => self.campaigned(now, me, term),
            _ => {}
        }
    }

    /// Records elections and leadership transfers from a peer's message.
    #[inline]
    pub fn heard(&mut self, now: WallTime, from: MemberId, message: &Message) {
        match *message {
            Message::Raft(raft::Message::RequestVote { term, pre: false, transfer, .. }) => {
                self.reason = self.reason.or_else(|| transfer.then_some(HANDED_OVER));
                self.campaigned(now, from, term);
            }
            Message::Raft(raft::Message::TimeoutNow { .. }) => self.reason = Some(HANDED_OVER),
            _ => {}
        }
    }

    /// Records the Raft snapshots among the local disk operations.
    pub fn ordered(&mut self, now: WallTime, me: MemberId, operations: &[DiskOp]) {
        for operation in operations {
            if let DiskOp::Publish(File::Checkpoint(index)) = operation {
                self.happened(now, me, (Happening::Checkpoint, *index));
            }
        }
    }

    /// Records a local WAL fsync if it took more than 100 ms.
    pub fn synced(&mut self, now: WallTime, me: MemberId, took: Duration) {
        if took > SLOW_SYNC {
            let millis = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
            self.happened(now, me, (Happening::Slow, millis));
        }
    }

    /// Records each member that was added, promoted or removed since the last call.
    pub fn counted(&mut self, now: WallTime, _me: MemberId, membership: &Membership) {
        let members = &membership.members;
        let (all, voters) = (members.len(), members.values().filter(|it| !it.is_learner).count());
        for member in self.roster.update(now, membership) {
            if !members.contains_key(&member) {
                // A removed member no longer counts as unreachable, so end its outage.
                self.returned(now, member);
            }
            self.happened(now, member, (Happening::Members(voters), all as u64));
        }
    }

    /// A member is not connected any more.
    pub fn lost(&mut self, now: WallTime, member: MemberId) {
        if self.roster.former_name(member).is_none() {
            self.happened(now, member, (Happening::Away, 0));
        }
    }

    /// The display name of a removed member. Its plain name would be ambiguous, because its replacement may
    /// have the same one.
    pub(crate) fn former_name(&self, member: MemberId) -> Option<String> {
        let name = self.roster.former_name(member).filter(|name| !name.is_empty())?;
        Some(format!("former {name}"))
    }

    /// Like [`Event::words`], but a membership event also says whether the member was added, promoted or
    /// removed.
    pub(crate) fn words(&self, event: &Event, name: &str) -> (&'static str, String) {
        let (kind, mut text) = event.words(name);
        if matches!(event.kind, Happening::Members(_))
            && let Some(change) = self.roster.describe(event.time, event.member, name)
        {
            text = format!("{change} {text}");
        }
        (kind, text)
    }

    fn campaigned(&mut self, now: WallTime, member: MemberId, term: Term) {
        self.election = Some(term);
        self.happened(now, member, (Happening::Vote, term.0));
    }

    /// Records a new leader, or the loss of the leader.
    fn led(&mut self, now: WallTime, term: Term, leader: Option<MemberId>) {
        if let Some(last) = self.reigns.back_mut() {
            // After a disconnection this member has found the same leader in the same term, so that
            // leadership never ended.
            if (last.term, Some(last.leader)) == (term, leader) {
                last.to = None;
                return;
            }
            last.to.get_or_insert(now);
        }
        let Some(leader) = leader else { return };
        // A member that missed the election cannot know whether a leadership transfer caused it.
        let reason =
            self.reason.take().filter(|it| *it != HANDED_OVER || self.election == Some(term));
        let why = reason.unwrap_or_else(|| self.end_of_last(now, term));
        push(&mut self.reigns, REIGNS_MAX, Reign { term, leader, from: now, to: None, why });
    }

    /// Infers why the leader before `term` was replaced, when no reason was reported.
    fn end_of_last(&self, now: WallTime, term: Term) -> &'static str {
        const LATELY: i64 = 10_000_000_000;
        let Some(last) = self.reigns.back() else {
            return "it is the first leader since this member started";
        };
        let is_loss = |event: &Event| {
            event.kind == Happening::Away
                && event.member == last.leader
                && now.0.saturating_sub(event.time.0) < LATELY
        };
        if self.election != Some(term) {
            "this member missed the election"
        } else if self.events.iter().rev().any(is_loss) {
            "the previous leader was unreachable"
        } else {
            "the previous leader sent no heartbeat in time"
        }
    }

    fn happened(&mut self, time: WallTime, member: MemberId, (kind, number): (Happening, u64)) {
        self.count += 1;
        push(&mut self.events, EVENTS_MAX, Event { time, to: None, member, kind, number });
    }

    /// A member is connected again.
    pub(crate) fn returned(&mut self, now: WallTime, member: MemberId) {
        let is_open = |event: &&mut Event| {
            (event.kind, event.member, event.to) == (Happening::Away, member, None)
        };
        if let Some(away) = self.events.iter_mut().rev().find(is_open) {
            away.to = Some(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reign_ends_when_nobody_leads_and_the_next_one_knows_why() {
        let (ann, bob) = (MemberId(1), MemberId(2));
        let mut story = Story::default();
        story.led(WallTime(1), Term(1), Some(ann));
        story.led(WallTime(2), Term(1), None);
        story.led(WallTime(3), Term(1), Some(ann));
        story.lost(WallTime(5), ann);
        story.led(WallTime(6), Term(1), None);
        story.led(WallTime(7), Term(2), None);
        story.campaigned(WallTime(7), bob, Term(3));
        story.led(WallTime(8), Term(3), Some(bob));
        story.returned(WallTime(9), ann);
        story.noticed(
            WallTime(9),
            bob,
            &Notice::SteppedDown { term: Term(3), reason: "it was asked to" },
        );
        story.led(WallTime(10), Term(4), Some(ann));
        let told: Vec<_> = story.reigns.iter().map(|one| (one.from.0, one.to, one.why)).collect();
        let lost = "the previous leader was unreachable";
        let expected = [
            (1, Some(WallTime(6)), "it is the first leader since this member started"),
            (8, Some(WallTime(10)), lost),
            (10, None, "it was asked to"),
        ];
        assert_eq!(told, expected);
        assert_eq!(story.events[0].to, Some(WallTime(9)));
    }

    #[test]
    fn bounded_excerpts_tell_every_event_once() {
        let mut story = Story::default();
        story.led(WallTime(0), Term(1), Some(MemberId(1)));
        (0..5_000).for_each(|time| story.lost(WallTime(time), MemberId(1)));
        for (name, rows_max) in [("infra1".to_owned(), 1_000), ("\0".repeat(100), 188)] {
            let ask = |before| story.excerpt(WallTime(0), before, |_| name.clone());
            let next = |last: &Excerpt<'_>| (last.before > 0).then(|| ask(last.before));
            let all: Vec<_> = std::iter::successors(Some(ask(0)), next).collect();
            assert!(all.iter().all(|it| it.reigns.len() + it.events.len() <= rows_max));
            assert!(all.iter().rev().flat_map(|it| &it.events).copied().eq(&story.events));
            assert!(all.iter().flat_map(|it| &it.reigns).copied().eq(&story.reigns));
        }
    }

    #[test]
    fn the_oldest_goes() {
        let mut story = Story::default();
        for time in 0..5_000 {
            story.happened(WallTime(time), MemberId(1), (Happening::Slow, 200));
        }
        assert_eq!((story.events.len(), story.events.capacity()), (4_096, 4_096));
        assert_eq!(story.latest().last(), Some((905, &story.events[0])));
        assert_eq!(story.events[0].time, WallTime(5_000 - EVENTS_MAX as i64));
    }
}
