//! No file takes the place of another before it was read back.
//!
//! A checkpoint that has its name on disk is read again, piece by piece, and goes through the code
//! that loads it at a start. Only then may the log below it and the checkpoint before it go: a
//! writer's mistake, or a disk's, costs a repetition and no data. It is paced like the writing, and
//! keeps no values of what it reads; the rest of it is dropped in slices.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use bytes::Bytes;

use super::bulk_lane::Attempt;
use crate::disk::{DiskFailure, DiskRead, File};
use crate::plant::Bug;
use crate::replica::snapshots::outbound::Published;
use crate::replica::{Effect, Effects, ReadId};
use crate::store::checkpoint::{Remains, Verifier};
use crate::time::{Duration, Instant};

/// How much is read at a time.
const PIECE_BYTES: u64 = 1 << 20;
/// The time between two reads: a busy member does little else than serve.
const PAUSE: Duration = Duration::from_millis(4);

/// Whose file is read back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Subject {
    /// The checkpoint that was taken here.
    Taken,
    /// A snapshot that the leader sent.
    Received(Attempt),
}

/// What came of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Verdict {
    pub(crate) subject: Subject,
    pub(crate) file: File,
    /// Or else the rule that is broken.
    pub(crate) outcome: Result<(), &'static str>,
}

/// Files that are to be read back, the first one under way.
#[derive(Default)]
pub(crate) struct ReadBack {
    passes: VecDeque<Pass>,
    /// The read that is under way.
    read: Option<ReadId>,
    next_at: Instant,
    /// What files that were read back have left in memory.
    remains: Vec<Remains>,
}

struct Pass {
    subject: Subject,
    source: Published,
    offset: u64,
    verifier: Verifier,
}

impl Pass {
    fn file(&self) -> File {
        File::Checkpoint(self.source.at.index.0)
    }

    /// Takes a piece; the outcome, once there is one.
    fn on_read(
        &mut self,
        bytes: Result<Bytes, DiskFailure>,
        remains: &mut Vec<Remains>,
    ) -> Option<Result<(), &'static str>> {
        if Bug::UnreadCheckpoint.is_planted() {
            return Some(Ok(()));
        }
        let Some(bytes) = bytes.ok().filter(|bytes| !bytes.is_empty()) else {
            return Some(Err("it cannot be read to its end"));
        };
        self.offset += bytes.len() as u64;
        if let Err(error) = self.verifier.feed(bytes) {
            return Some(Err(error.rule));
        }
        if self.offset < self.source.bytes {
            return None;
        }
        let finished = core::mem::take(&mut self.verifier).finish();
        Some(finished.map_err(|error| error.rule).and_then(|(at, rest)| {
            remains.push(rest);
            if at == self.source.at { Ok(()) } else { Err("it holds a different snapshot") }
        }))
    }
}

impl ReadBack {
    /// A file has got its name, and is to be read back.
    pub(crate) fn begin(&mut self, subject: Subject, source: Published) {
        let verifier = Verifier::new();
        self.passes.push_back(Pass { subject, source, offset: 0, verifier });
    }

    /// Asks for the next piece if it is time, and drops a slice of what files before have left.
    pub(crate) fn advance(&mut self, now: Instant, next_read: &mut u64, effects: &mut Effects) {
        self.remains.pop_if(Remains::dismantle);
        let Some(pass) = self.passes.front() else { return };
        if self.read.is_some() || now < self.next_at {
            return;
        }
        let id = ReadId(*next_read);
        *next_read += 1;
        self.read = Some(id);
        let length = PIECE_BYTES.min(pass.source.bytes - pass.offset);
        effects.push(Effect::Read(id, DiskRead { file: pass.file(), offset: pass.offset, length }));
    }

    /// Drops in slices what another verification has left.
    pub(crate) fn dismantle(&mut self, remains: Remains) {
        self.remains.push(remains);
    }

    /// How much of a file was read back so far.
    pub(crate) fn offset(&self, subject: Subject) -> u64 {
        self.passes.iter().find(|pass| pass.subject == subject).map_or(0, |pass| pass.offset)
    }

    /// Whether this is a read of a file that is read back.
    pub(crate) fn owns(&self, id: ReadId) -> bool {
        self.read == Some(id)
    }

    /// The piece that was asked for. Tells when a file is through.
    pub(crate) fn on_read(
        &mut self,
        now: Instant,
        bytes: Result<Bytes, DiskFailure>,
    ) -> Option<Verdict> {
        assert!(self.read.take().is_some(), "only what was asked for is read");
        self.next_at = now + PAUSE;
        let pass = self.passes.front_mut().expect("what is read is of the first file");
        let outcome = pass.on_read(bytes, &mut self.remains)?;
        let (subject, file) = (pass.subject, pass.file());
        self.passes.pop_front();
        Some(Verdict { subject, file, outcome })
    }

    /// Whether something is left to be dropped.
    pub(crate) fn has_work(&self) -> bool {
        !self.remains.is_empty()
    }

    /// When the next piece is due.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let is_waiting = self.read.is_none() && !self.passes.is_empty();
        is_waiting.then_some(self.next_at)
    }
}
