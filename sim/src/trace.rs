//! The record of a run: a hash and, on request, lines of text.
//!
//! Every step of a world is recorded. The hash covers all of them, so that equal hashes mean equal
//! runs; the lines are kept for the reader of `--trace` only.
//!
//! The "story" has only the main events, for `--brief` and failure reports. A seat is a machine's index.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::Hasher;

use quorra_core::disk::{DiskRead, File};
use quorra_core::identity::MemberId;

use crate::coverage::{Coverage, Item, Rare};
use crate::faults::Fault;
use crate::network::Network;
use crate::story::{Kind, Story};
use crate::timeline::Timeline;

/// How often each fault struck.
pub type Struck = BTreeMap<Fault, u64>;

/// How often each kind of response or event was counted.
pub type Counts = BTreeMap<&'static str, u64>;

/// A recorded step of a world. `Hash` feeds the trace's hash, and `Display` gives its line.
pub trait Step: std::hash::Hash + fmt::Display {
    /// Adds it to the story, if it belongs there.
    fn tell(&self, _time: u64, _story: &mut Story) {}
}

impl Step for &str {}

/// The record of one run.
#[derive(Debug)]
pub struct Trace {
    hash: Fnv,
    steps: u64,
    struck: Struck,
    counts: Counts,
    lines: Option<Vec<String>>,
    /// The timeline, if requested. It does not affect the hash.
    pub timeline: Option<Timeline>,
    /// The story, if requested. It does not affect the hash.
    pub story: Option<Story>,
    /// What the run has reached.
    pub coverage: Coverage,
    /// The seat of each member that has run.
    seats: BTreeMap<MemberId, usize>,
    /// The state of the network, as the story last described it.
    cut_links: String,
    now: u64,
}

impl Trace {
    /// An empty trace. It keeps a line for each step if `told` is true.
    #[must_use]
    pub fn new(told: bool) -> Self {
        let (hash, struck) = (Fnv::default(), Struck::new());
        Self {
            hash,
            steps: 0,
            struck,
            counts: Counts::new(),
            lines: told.then(Vec::new),
            timeline: None,
            story: None,
            coverage: Coverage::default(),
            seats: BTreeMap::new(),
            cut_links: String::new(),
            now: 0,
        }
    }

    /// Records a step at this virtual time, in nanoseconds.
    pub fn record(&mut self, time: u64, step: &impl Step) {
        self.hash.write_u64(time);
        step.hash(&mut self.hash);
        self.steps += 1;
        self.now = time;
        if self.story.is_some() || self.lines.is_some() {
            // The memory workload must count the same bytes whether or not the story and lines are kept.
            allocation_counter::opt_out(|| self.keep(time, step));
        }
    }

    fn keep(&mut self, time: u64, step: &impl Step) {
        if let Some(story) = &mut self.story {
            step.tell(time, story);
        }
        if let Some(lines) = &mut self.lines {
            lines.push(format!(
                "{:>5}.{:06} {step}",
                time / 1_000_000_000,
                time / 1_000 % 1_000_000
            ));
        }
    }

    /// Adds a line to the story, if there is one. It is no step, and no part of the hash.
    pub(crate) fn note(&mut self, time: u64, kind: Kind, text: impl FnOnce() -> String) {
        if let Some(story) = &mut self.story {
            story.note(time, kind, text());
        }
    }

    /// Notes which links between the first `members` seats are cut, if that has changed.
    pub(crate) fn note_network(&mut self, time: u64, network: &Network, members: usize) {
        let Some(story) = &mut self.story else { return };
        let cut_links = network.describe(members);
        if cut_links != self.cut_links {
            let text = if cut_links.is_empty() { "the network heals" } else { &cut_links };
            story.note(time, Kind::Network, text.into());
            self.cut_links = cut_links;
        }
    }

    /// Records a member's seat, for `with_names`.
    pub(crate) fn name(&mut self, member: MemberId, seat: usize) {
        self.seats.insert(member, seat);
    }

    /// Replaces the member IDs in `text` with names such as `m0`.
    #[must_use]
    pub fn with_names(&self, text: &str) -> String {
        self.seats.iter().fold(text.to_owned(), |text, (id, seat)| {
            let name = format!("m{seat}");
            let text = text.replace(&format!("{id:?}"), &name);
            text.replace(&format!("member {id}"), &name).replace(&id.to_string(), &name)
        })
    }

    /// The time of the last step.
    #[must_use]
    pub fn now(&self) -> u64 {
        self.now
    }

    /// A rare event has happened.
    pub(crate) fn sometimes(&mut self, event: Rare) {
        self.coverage.reach(Item::Rare(event));
    }

    /// A running member reads a file.
    pub(crate) fn read(&mut self, read: DiskRead) {
        if matches!(read.file, File::Segment(_)) {
            self.sometimes(Rare::WalReadBack);
        }
    }

    /// Counts a fault that has actually hit a member, as opposed to one that was only drawn.
    pub fn strike(&mut self, fault: Fault) {
        *self.struck.entry(fault).or_default() += 1;
        self.coverage.reach(Item::Fault(fault));
    }

    /// Calls `strike` for each fault.
    pub fn strike_all(&mut self, faults: Vec<Fault>) {
        faults.into_iter().for_each(|fault| self.strike(fault));
    }

    /// How often each fault has struck.
    #[must_use]
    pub fn struck(&self) -> &Struck {
        &self.struck
    }

    /// Counts one response or event of this kind.
    pub fn count(&mut self, kind: &'static str) {
        *self.counts.entry(kind).or_default() += 1;
    }

    /// The totals of `count`, by kind.
    #[must_use]
    pub fn counts(&self) -> &Counts {
        &self.counts
    }

    /// The hash of everything so far.
    #[must_use]
    pub fn hash(&self) -> u64 {
        self.hash.finish()
    }

    /// The number of recorded steps.
    #[must_use]
    pub fn steps(&self) -> u64 {
        self.steps
    }

    /// The lines, if they were kept.
    #[must_use]
    pub fn into_lines(self) -> Vec<String> {
        self.lines.unwrap_or_default()
    }
}

/// FNV-1a over bytes: slow to mix, but the same on every machine and in every build.
#[derive(Debug)]
struct Fnv(u64);

impl Default for Fnv {
    fn default() -> Self {
        Self(0xcbf2_9ce4_8422_2325)
    }
}

impl Hasher for Fnv {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_and_time_count() {
        let hash = |steps: &[(u64, &str)]| {
            let mut trace = Trace::new(false);
            steps.iter().for_each(|(time, step)| trace.record(*time, step));
            trace.hash()
        };
        assert_eq!(hash(&[(1, "a"), (2, "b")]), hash(&[(1, "a"), (2, "b")]));
        assert_ne!(hash(&[(1, "a"), (2, "b")]), hash(&[(2, "b"), (1, "a")]));
        assert_ne!(hash(&[(1, "a")]), hash(&[(2, "a")]));
    }
}
