//! Verifies a checkpoint file by reading it back, before it replaces older files.
//!
//! The published file is read in pieces and decoded by the code that loads it at startup. Only then may the
//! covered WAL and the previous checkpoint be removed, so a writer bug or a disk fault costs a retry and no
//! data. The reads are paced. Values are not kept, and the rest of the decoded state is freed in slices.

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
/// The pause between two reads, which leaves a busy member most of its time for clients.
const PAUSE: Duration = Duration::from_millis(4);

/// Where the file that is verified came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Subject {
    /// The checkpoint that was taken here.
    Taken,
    /// A snapshot that the leader sent.
    Received(Attempt),
}

/// The result of a verification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Verdict {
    pub(crate) subject: Subject,
    pub(crate) file: File,
    /// The error names the check that failed.
    pub(crate) outcome: Result<(), &'static str>,
}

/// The queue of files to verify. The first one is in progress.
#[derive(Default)]
pub(crate) struct ReadBack {
    passes: VecDeque<Pass>,
    /// The read that is under way.
    read: Option<ReadId>,
    next_at: Instant,
    /// The decoded state of verified files, which is still to be freed.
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

    /// Verifies the next piece. Returns the outcome at the end of the file or at the first error.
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
    /// Queues a published file for verification.
    pub(crate) fn begin(&mut self, subject: Subject, source: Published) {
        let verifier = Verifier::new();
        self.passes.push_back(Pass { subject, source, offset: 0, verifier });
    }

    /// Requests the next piece if it is due, and frees a slice of `remains`.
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

    /// Takes the decoded state of another verification, to free it in slices.
    pub(crate) fn dismantle(&mut self, remains: Remains) {
        self.remains.push(remains);
    }

    /// How much of a file was read back so far.
    pub(crate) fn offset(&self, subject: Subject) -> u64 {
        self.passes.iter().find(|pass| pass.subject == subject).map_or(0, |pass| pass.offset)
    }

    /// Whether this disk read belongs to a verification.
    pub(crate) fn owns(&self, id: ReadId) -> bool {
        self.read == Some(id)
    }

    /// Takes the requested piece. Returns the verdict when the verification of a file ends.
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

    /// Whether decoded state remains to be freed.
    pub(crate) fn has_work(&self) -> bool {
        !self.remains.is_empty()
    }

    /// When the next piece is due.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let is_waiting = self.read.is_none() && !self.passes.is_empty();
        is_waiting.then_some(self.next_at)
    }
}
