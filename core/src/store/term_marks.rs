//! Identifies the log that has led to a state. Used from format level 4 on (the cluster-wide version of the
//! data formats).
//!
//! A quorum that restarts from older copies of its data directories reuses terms and indexes for other
//! commands. A snapshot has no entries that could show this, so the state keeps a *mark* for each term: the
//! checksum of its first command and the index of its last.

use alloc::collections::VecDeque;

use crate::codec::{DecodeError, Reader, Write};
use crate::identity::MemberId;
use crate::raft::{Entry, Index, Term};

/// The number of terms that are remembered. A term without commands has no mark.
const MARKS_MAX: usize = 1_024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Mark {
    term: Term,
    /// The checksum of the term's first command, which covers its timestamp and the proposing process.
    checksum: u32,
    /// The index of the term's last command.
    last: Index,
}

/// The marks of the newest terms, in the order of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TermMarks(VecDeque<Mark>);

impl TermMarks {
    /// Records a command that is applied.
    pub(super) fn record(&mut self, entry: &Entry) {
        if let Some(mark) = self.0.back_mut().filter(|mark| mark.term == entry.term) {
            mark.last = entry.index;
            return;
        }
        if self.0.len() >= MARKS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(Mark { term: entry.term, checksum: entry.checksum, last: entry.index });
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether this log has every command that `earlier` has recorded. None if the last term of `earlier` is
    /// older than all terms that are still remembered.
    pub(crate) fn continues(&self, earlier: &Self) -> Option<bool> {
        let Some(end) = earlier.0.back() else { return Some(true) };
        let is_forgotten = self.0.len() >= MARKS_MAX && self.0[0].term > end.term;
        let covers =
            |it: &Mark| (it.term, it.checksum) == (end.term, end.checksum) && it.last >= end.last;
        (!is_forgotten).then(|| self.0.iter().any(covers))
    }

    /// An ID for each term whose last command comes after `index`. Two logs have the same ID only if they
    /// began that term with the same command.
    pub(super) fn ids_after(&self, index: Index) -> impl Iterator<Item = MemberId> {
        let marks = self.0.iter().filter(move |it| it.last > index);
        marks.map(|it| MemberId(it.term.0 << 32 | u64::from(it.checksum)))
    }

    pub(super) fn write(&self, out: &mut impl Write) {
        out.put_count(self.0.len());
        for Mark { term, checksum, last } in &self.0 {
            out.put_u64(term.0);
            out.put_u32(*checksum);
            out.put_u64(last.0);
        }
    }

    pub(super) fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        let mut marks = VecDeque::new();
        for _ in 0..reader.count()? {
            let (term, checksum, last) = (Term(reader.u64()?), reader.u32()?, Index(reader.u64()?));
            marks.push_back(Mark { term, checksum, last });
        }
        Ok(Self(marks))
    }
}
