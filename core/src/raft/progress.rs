//! The leader's record of a follower's replication progress, and flow control.
//!
//! ```text
//!             an append is rejected, the connection is lost
//!           +------------------------------------------------+
//!           v                                                |
//!       [ Probe ] --- an append is acknowledged ---> [ Replicate ]
//!        ^     |                                             |
//!        |     | its next entry is below the log's base      |
//!        |     v                                             |
//!       [ Install ] <----------------------------------------+
//! ```
//!
//! *Probe*: one append at a time, until the place where the logs agree is found. *Replicate*:
//! appends are pipelined within a window of messages and bytes. *Install*: a snapshot is on its
//! way; no appends.

use alloc::collections::VecDeque;

use super::latency::Latency;
use super::{Index, Options, Position};
use crate::time::Instant;

/// An unanswered probe is repeated at doubling intervals, up to so many heartbeats.
const PROBE_BEATS_MAX: u64 = 256;
/// The longest probe interval, in heartbeats, if the probe's entries must be read from disk.
const DISK_PROBE_BEATS_MAX: u64 = 32;

/// Appends in flight: the last index and the bytes of each.
#[derive(Debug, Default)]
pub(super) struct Window {
    messages: VecDeque<(Index, usize)>,
    bytes: usize,
}

/// A follower's replication state. The module documentation shows the transitions.
#[derive(Debug)]
pub(super) enum Flow {
    /// One append at a time, until the match index is found.
    Probe {
        /// A probe is in flight, or the retry must wait for a heartbeat.
        paused: bool,
    },
    /// Pipelined.
    Replicate(Window),
    /// Waits for a snapshot.
    Install,
}

/// The replication progress of one follower.
///
/// # Invariants
/// - `match_index < next_index`.
/// - `match_index` decreases only if the follower reconnects and then rejects entries that it had
///   acknowledged.
#[derive(Debug)]
pub(super) struct Progress {
    /// The follower holds the log up to here, durably.
    pub(super) match_index: Index,
    /// The index of the next entry to send.
    pub(super) next_index: Index,
    /// When the follower's last message of this term arrived.
    pub(super) heard_at: Instant,
    /// The connection to it broke in this term, and is not up again.
    pub(super) is_disconnected: bool,
    /// The last heartbeat round that it answered.
    pub(super) round: u64,
    /// The highest commit index sent to the follower.
    pub(super) told_commit: Index,
    /// A WAL read for this follower is in progress.
    pub(super) reading: bool,
    /// The last entry taken from a WAL read. Its term is kept so that the next read can start at the
    /// following entry, which may be in another segment.
    pub(super) read_up_to: Option<Position>,
    /// How long it takes to store an entry.
    pub(super) latency: Latency,
    /// The follower was sent a snapshot in this term. It cannot campaign until it has loaded the snapshot,
    /// which makes it a poor target for a leadership transfer.
    pub(super) was_sent_snapshot: bool,
    flow: Flow,
    /// The follower has reconnected in this term, so it may have restarted and lost entries. An
    /// acknowledgement does not clear this, because one from before the restart may arrive late.
    returned: bool,
    /// For how many heartbeats the probes have had no response.
    unanswered_beats: u64,
    match_at_beat: Index,
    next_at_beat: Index,
}

impl Progress {
    /// Starts by probing at the end of the leader's log, since nothing is known about the follower's.
    pub(super) fn new(last: Index, now: Instant) -> Self {
        Self {
            match_index: Index(0),
            next_index: last.next(),
            heard_at: now,
            is_disconnected: false,
            round: 0,
            told_commit: Index(0),
            reading: false,
            read_up_to: None,
            latency: Latency::default(),
            flow: Flow::Probe { paused: false },
            returned: false,
            was_sent_snapshot: false,
            unanswered_beats: 0,
            match_at_beat: Index(0),
            next_at_beat: Index(0),
        }
    }

    /// Whether another append may be sent.
    pub(super) fn is_open(&self, options: &Options) -> bool {
        match &self.flow {
            Flow::Probe { paused } => !paused && !self.reading,
            Flow::Replicate(window) => {
                !self.reading
                    && window.messages.len() < options.inflight_messages_max
                    && window.bytes < options.inflight_bytes_max
            }
            Flow::Install => false,
        }
    }

    /// Whether an append must be sent even if it is empty.
    pub(super) fn is_probing(&self) -> bool {
        matches!(self.flow, Flow::Probe { .. })
    }

    /// Whether a snapshot is on its way.
    pub(super) fn is_installing(&self) -> bool {
        matches!(self.flow, Flow::Install)
    }

    /// An append with entries up to `last` was sent.
    pub(super) fn sent(&mut self, last: Index, bytes: usize) {
        match &mut self.flow {
            Flow::Probe { paused } => *paused = true,
            Flow::Replicate(window) => {
                assert!(last >= self.next_index, "an append in the window carries entries");
                window.messages.push_back((last, bytes));
                window.bytes += bytes;
                self.next_index = last.next();
            }
            Flow::Install => unreachable!("nothing is sent while a snapshot is installed"),
        }
    }

    /// Records that the follower holds the log up to `index`. Returns whether the match index advanced.
    pub(super) fn acknowledged(&mut self, index: Index, base: Index) -> bool {
        let is_news = index > self.match_index;
        self.match_index = self.match_index.max(index);
        self.next_index = self.next_index.max(self.match_index.next());
        match &mut self.flow {
            Flow::Replicate(window) => {
                while let Some(&(last, bytes)) = window.messages.front()
                    && last <= self.match_index
                {
                    window.messages.pop_front();
                    window.bytes -= bytes;
                }
            }
            Flow::Install if self.match_index < base => {}
            Flow::Probe { .. } | Flow::Install => {
                self.next_index = self.match_index.next();
                self.flow = Flow::Replicate(Window::default());
            }
        }
        is_news
    }

    /// The follower lacks the entry at `prev_index`; the logs may agree up to `agreement`.
    /// A rejection of anything but the newest attempt is stale.
    pub(super) fn rejected(&mut self, prev_index: Index, agreement: Index) {
        let is_stale = match &self.flow {
            Flow::Probe { .. } => prev_index != self.next_index.previous(),
            Flow::Replicate(_) => prev_index <= self.match_index,
            Flow::Install => true,
        };
        let is_loss = self.returned && prev_index <= self.match_index;
        if is_stale && !is_loss {
            return;
        }
        if is_loss {
            self.match_index = agreement.min(prev_index.previous());
            self.match_at_beat = self.match_at_beat.min(self.match_index);
        }
        let next = agreement.next().min(prev_index).max(self.match_index.next());
        self.next_index = next;
        self.unanswered_beats = 0;
        self.flow = Flow::Probe { paused: false };
    }

    /// Falls back to probing, because the appends in flight may be lost.
    pub(super) fn lost(&mut self) {
        if !self.is_installing() {
            self.probe(false);
        }
    }

    /// The connection broke.
    pub(super) fn went_away(&mut self) {
        self.is_disconnected = true;
        self.lost();
    }

    /// The connection is up again; the follower may have restarted, even with an older disk.
    pub(super) fn came_back(&mut self) {
        self.is_disconnected = false;
        self.returned = true;
        self.latency = Latency::default();
        self.lost();
    }

    /// Nothing can be sent for now; try again at the next heartbeat.
    pub(super) fn pause(&mut self) {
        self.probe(true);
    }

    /// A snapshot is to be sent.
    pub(super) fn install(&mut self) {
        self.flow = Flow::Install;
        self.was_sent_snapshot = true;
    }

    /// Called at each heartbeat. Resumes a paused probe if it is due, and returns whether to send an
    /// empty append.
    ///
    /// An empty append is needed if appends were in flight for a whole interval without an
    /// acknowledgement: they or their responses may be lost. It also substitutes for a probe that is
    /// backing off.
    pub(super) fn beat(&mut self) -> bool {
        let was_waiting = self.match_at_beat.next() < self.next_at_beat;
        let is_silent = was_waiting && self.match_at_beat == self.match_index;
        self.match_at_beat = self.match_index;
        self.next_at_beat = self.next_index;
        match &mut self.flow {
            Flow::Probe { paused } => {
                self.unanswered_beats += u64::from(*paused);
                let beats = self.unanswered_beats;
                *paused &= !beats.is_power_of_two() && !beats.is_multiple_of(PROBE_BEATS_MAX);
                *paused
            }
            Flow::Replicate(_) => is_silent,
            Flow::Install => false,
        }
    }

    /// Caps the probe interval at `DISK_PROBE_BEATS_MAX`. Used when no empty append can be sent between
    /// probes, because the term of the preceding entry is only on disk.
    pub(super) fn limit_back_off(&mut self) {
        if self.unanswered_beats.is_multiple_of(DISK_PROBE_BEATS_MAX) {
            self.flow = Flow::Probe { paused: false };
        }
    }

    /// Panics if an invariant is broken.
    pub(super) fn check(&self, options: &Options, last: Index) {
        assert!(self.match_index < self.next_index, "what is acknowledged is not sent again");
        assert!(self.next_index <= last.next(), "only what exists is sent");
        if let Flow::Replicate(window) = &self.flow {
            let bytes: usize = window.messages.iter().map(|(_, bytes)| bytes).sum();
            assert!(bytes == window.bytes, "the window's bytes are counted");
            assert!(window.messages.len() <= options.inflight_messages_max, "within the window");
        }
    }

    /// Enters the probe state just after the match index. A probe in progress keeps its `next_index`.
    fn probe(&mut self, paused: bool) {
        if !self.is_probing() {
            self.next_index = self.match_index.next();
        }
        self.unanswered_beats = 0;
        self.flow = Flow::Probe { paused };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_acknowledgement_does_not_hide_a_lost_log() {
        let mut progress = Progress::new(Index(8), Instant(0));
        progress.went_away();
        progress.came_back();
        progress.acknowledged(Index(7), Index(0));
        progress.rejected(Index(7), Index(0));
        assert_eq!((progress.match_index, progress.next_index), (Index(0), Index(1)));
    }
}
