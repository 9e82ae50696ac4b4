//! What has happened lately, as this member saw it: who led, and what else people will ask about. And
//! figures of the last quarter of an hour, and coarser ones of the last day. All are rings: the oldest goes.

use std::collections::VecDeque;

use quorra_core::identity::MemberId;
use quorra_core::raft::Term;
use quorra_core::time::{Duration, WallTime};

const REIGNS_MAX: usize = 256;
const EVENTS_MAX: usize = 1_024;
/// A quarter of an hour of samples.
const SAMPLES_MAX: usize = 180;
/// How far samples lie apart.
pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
/// So many samples make one of the day's: five minutes, which is about a pixel of a plot.
pub const SAMPLES_MERGED: usize = 60;
const DAY_MAX: usize = 288;

/// A term with a leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reign {
    /// Which.
    pub term: Term,
    /// Who led.
    pub leader: MemberId,
    /// When this member learnt of it.
    pub from: WallTime,
    /// When it learnt that it was over, unless it is not.
    pub to: Option<WallTime>,
    /// Why the one before had ended, if that is known.
    pub why: String,
}

/// What kind of thing has happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Happening {
    /// A member asked for votes.
    Vote,
    /// A sync of the log took long.
    Slow,
    /// A member was not connected.
    Away,
    /// A checkpoint was written.
    Checkpoint,
    /// Members came, went or were promoted: so many vote now.
    Members(usize),
}

/// Something that has happened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// When.
    pub time: WallTime,
    /// Until when, if it lasted, and is over.
    pub to: Option<WallTime>,
    /// To whom.
    pub member: MemberId,
    /// What.
    pub kind: Happening,
    /// A number that belongs to it: of a vote the term, of a sync its milliseconds, of a checkpoint its
    /// last entry, of members how many there are.
    pub number: u64,
}

/// Figures of [`SAMPLE_INTERVAL`]; those of changes and entries are the cluster's, the others this member's.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Sample {
    /// Revisions and v2 indexes that were made, a second.
    pub changes: f64,
    /// Entries that were committed, a second.
    pub entries: f64,
    /// Reads of v3's keys, a second.
    pub reads: f64,
    /// Events that watches were told, a second.
    pub events: f64,
    /// In 99 of 100 cases a change was answered sooner, in seconds.
    pub answer: f64,
    /// And the log was on disk sooner.
    pub sync: f64,
    /// The size of the data, in bytes.
    pub state_bytes: f64,
}

/// See above.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Story {
    /// Who led, the latest last.
    pub reigns: VecDeque<Reign>,
    /// What has happened, the latest last.
    pub events: VecDeque<Event>,
    /// The latest last.
    pub samples: VecDeque<Sample>,
    /// The last 24 hours, the latest last. Each stands for [`SAMPLES_MERGED`] samples: the mean of their
    /// rates, the worst of their latencies, the last of their sizes.
    pub day: VecDeque<Sample>,
    /// Samples since the last of the day's.
    unmerged: usize,
    /// Why the last leader gives up, if he has said so.
    reason: String,
}

impl Eq for Story {}

impl Story {
    /// Somebody leads, or nobody.
    pub(crate) fn led(&mut self, now: WallTime, term: Term, leader: Option<MemberId>) {
        if let Some(last) = self.reigns.back_mut() {
            // Who was away for a while finds the same leader, who has led all the time.
            if (last.term, Some(last.leader)) == (term, leader) {
                last.to = None;
                return;
            }
            last.to.get_or_insert(now);
        }
        let Some(leader) = leader else { return };
        let why = match std::mem::take(&mut self.reason) {
            reason if reason.is_empty() => self.loss_of_last(now),
            reason => reason,
        };
        push(&mut self.reigns, REIGNS_MAX, Reign { term, leader, from: now, to: None, why });
    }

    /// Whether the last leader was lost.
    fn loss_of_last(&self, now: WallTime) -> String {
        const LATELY: i64 = 10_000_000_000;
        let Some(last) = self.reigns.back() else { return String::new() };
        let is_loss = |event: &&Event| {
            event.kind == Happening::Away
                && event.member == last.leader
                && now.0.saturating_sub(event.time.0) < LATELY
        };
        let lost = self.events.iter().rev().find(is_loss);
        lost.map_or_else(String::new, |_| "the leader before was not connected any more".into())
    }

    /// The leader gives up, for this reason.
    pub(crate) fn stepped_down(&mut self, reason: &str) {
        reason.clone_into(&mut self.reason);
    }

    /// Something has happened.
    pub(crate) fn happened(
        &mut self,
        time: WallTime,
        member: MemberId,
        (kind, number): (Happening, u64),
    ) {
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

    pub(crate) fn sampled(&mut self, sample: Sample) {
        push(&mut self.samples, SAMPLES_MAX, sample);
        self.unmerged = (self.unmerged + 1) % SAMPLES_MERGED;
        if self.unmerged > 0 {
            return;
        }
        let all =
            |figure: fn(&Sample) -> f64| self.samples.iter().rev().take(SAMPLES_MERGED).map(figure);
        let mean = |figure| all(figure).sum::<f64>() / SAMPLES_MERGED as f64;
        let worst = |figure| all(figure).fold(0.0, f64::max);
        let merged = Sample {
            changes: mean(|it| it.changes),
            entries: mean(|it| it.entries),
            reads: mean(|it| it.reads),
            events: mean(|it| it.events),
            answer: worst(|it| it.answer),
            sync: worst(|it| it.sync),
            ..sample
        };
        push(&mut self.day, DAY_MAX, merged);
    }
}

fn push<T>(ring: &mut VecDeque<T>, most: usize, latest: T) {
    if ring.len() >= most {
        ring.pop_front();
    }
    ring.push_back(latest);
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
        story.happened(WallTime(5), ann, (Happening::Away, 0));
        story.led(WallTime(6), Term(1), None);
        story.led(WallTime(7), Term(2), None);
        story.led(WallTime(8), Term(3), Some(bob));
        story.returned(WallTime(9), ann);
        story.stepped_down("it was asked to");
        story.led(WallTime(10), Term(4), Some(ann));
        let told: Vec<_> = story.reigns.iter().map(|one| (one.from.0, one.to, &*one.why)).collect();
        let lost = "the leader before was not connected any more";
        let expected = [
            (1, Some(WallTime(6)), ""),
            (8, Some(WallTime(10)), lost),
            (10, None, "it was asked to"),
        ];
        assert_eq!(told, expected);
        assert_eq!(story.events[0].to, Some(WallTime(9)));
    }

    #[test]
    fn the_day_keeps_mean_rates_and_worst_latencies() {
        let mut story = Story::default();
        for number in 0..2 * DAY_MAX * SAMPLES_MERGED {
            let peak = if number % SAMPLES_MERGED == 7 { 120.0 } else { 0.0 };
            story.sampled(Sample { reads: peak, sync: peak, ..Sample::default() });
        }
        assert_eq!(story.day, [Sample { reads: 2.0, sync: 120.0, ..Sample::default() }; DAY_MAX]);
    }

    #[test]
    fn the_oldest_goes() {
        let mut story = Story::default();
        for time in 0..5_000 {
            story.happened(WallTime(time), MemberId(1), (Happening::Slow, 200));
            story.sampled(Sample::default());
        }
        assert_eq!((story.events.len(), story.samples.len()), (EVENTS_MAX, SAMPLES_MAX));
        assert_eq!(story.events[0].time, WallTime(5_000 - EVENTS_MAX as i64));
    }
}
