//! Notes: empty files whose names describe a series. Each version ignores the kinds that it does not know.
//!
//! A *series* is a chain of full backups and log files without gaps. A *history* is a cluster's log since a
//! bootstrap, a restore or `--force-new-cluster`. A history has one *branch*, or several if its log has
//! diverged, as after a start from an old copy of a disk. A *stamp* is the timestamp in a command.
//!
//! ```text
//! SERIES-history-HISTORY-BRANCH-BORN[-PARENT-REVISION-INDEX-TERM-UPTIME].meta
//! SERIES-heartbeat-TERM-UPTIME-INDEX-STAMP-TIME-KEY-APPLIED.meta
//! SERIES-floor-INDEX.meta
//! SERIES-kept-INDEX-TAKEN.meta
//! SERIES-takeover-TERM-INDEX-TERM-UPTIME.meta
//! SERIES-loss-TERM-UPTIME.meta
//! SERIES-clock-INDEX-FROM-TO.meta
//! ```
//!
//! The fields after the kind are hexadecimal. One listing returns all notes, and needs no key.

use alloc::string::ToString;
use alloc::vec::Vec;
use core::fmt;

use super::{KeyId, Piece, Series};
use crate::history::HistoryId;
use crate::raft::{Index, Term};
pub(crate) use crate::store::backup_record::Branch;
use crate::time::{Duration, WallTime};

const SUFFIX: &str = ".meta";
/// The `Fact::Floor` of a series whose log has expired, so that only individual full backups are kept.
pub(super) const EXPIRED: Index = Index(u64::MAX);

/// Clocks that differ by less are taken to agree.
pub(crate) const CLOCK_TOLERANCE: Duration = Duration::from_secs(1);

/// Says which history a series belongs to. All series of a branch have the same label.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Label {
    pub(crate) branch: Branch,
    /// When the branch began to back up.
    pub(crate) born: WallTime,
    pub(crate) parent: Option<Parent>,
}

/// The history that another one was restored or forced from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Parent {
    pub(crate) history: HistoryId,
    /// The last revision that both have in common.
    pub(crate) revision: i64,
    /// What the parent had stored when the child began to back up.
    pub(crate) extent: Extent,
}

/// How much a history has stored. It grows while that history runs, even if it is idle.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Extent {
    pub(crate) index: Index,
    /// The highest term of an entry or a heartbeat.
    pub(crate) term: Term,
    /// The [uptime](Heartbeat::uptime) of the last heartbeat in that term.
    pub(crate) uptime: u64,
}

impl Extent {
    pub(crate) fn includes(self, other: Self) -> bool {
        self.join(other) == self
    }

    pub(super) fn join(self, other: Self) -> Self {
        let (term, uptime) = (self.term, self.uptime).max((other.term, other.uptime));
        Self { index: self.index.max(other.index), term, uptime }
    }
}

/// A leader's record that the series held every acknowledged write at some moment. It is a note in the
/// target, not a Raft heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Heartbeat {
    pub(crate) term: Term,
    /// How long the leader had led by then, in milliseconds of its monotonic clock.
    pub(crate) uptime: u64,
    /// The last stored entry.
    pub(crate) index: Index,
    /// The stamp of the last stored command.
    pub(crate) stamp: WallTime,
    /// The moment at which the series was complete, by the clock that stamps commands.
    pub(crate) time: WallTime,
    /// The key that the leader encrypts with.
    pub(crate) key: Option<KeyId>,
    /// The leader's applied index at that moment. The entries between `index` and this one carry no command,
    /// and are not stored yet.
    pub(crate) applied: Index,
}

impl Heartbeat {
    /// When its leader began to lead, by that leader's clock.
    pub(super) fn term_start(self) -> WallTime {
        let nanos = i64::try_from(self.uptime).unwrap_or(i64::MAX).saturating_mul(1_000_000);
        WallTime(self.time.0.saturating_sub(nanos))
    }
}

/// A range of times that is unreliable for a restore: the leader's clock skipped or repeated it, or it lies
/// between that clock and the stamps of commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Jump {
    pub(crate) from: WallTime,
    pub(crate) to: WallTime,
}

impl Jump {
    pub(crate) fn join(self, other: Self) -> Self {
        Self { from: self.from.min(other.from), to: self.to.max(other.to) }
    }
}

/// An empty file that records a fact about a series. `Display` gives its file name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Note {
    pub(crate) series: Series,
    pub(crate) fact: Fact,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fact {
    Label(Label),
    Heartbeat(Heartbeat),
    /// Retention keeps every point from this entry on. So anything missing there was lost.
    Floor(Index),
    /// Retention keeps the full backup with this last entry and time, although it precedes the `Floor` entry.
    Kept(Index, WallTime),
    /// The leader of this term has taken over the series or its predecessor, which had this extent then.
    Takeover(Term, Extent),
    /// The leader found that files had disappeared, after the heartbeat with this term and uptime.
    Loss(Term, u64),
    /// The clock jumped at some time before the entry that follows this index.
    Clock(Index, Jump),
}

impl Note {
    /// None unless the name is exactly that of a note.
    pub(super) fn parse(name: &str) -> Option<Self> {
        let mut fields = name.strip_suffix(SUFFIX)?.split('-');
        let (series, kind) = (Series::parse(&mut fields)?, fields.next()?);
        let numbers = fields.map(|field| u128::from_str_radix(field, 16).ok());
        let numbers: Vec<u128> = numbers.collect::<Option<_>>()?;
        // If this cast truncates a number, the name fails the round-trip check below.
        let at = |place: usize| numbers[place] as u64;
        let time = |place| WallTime(at(place).cast_signed());
        let fact = match (kind, numbers.len()) {
            ("history", count @ (3 | 8)) => Fact::Label(Label {
                branch: Branch { history: HistoryId(numbers[0]), number: at(1) },
                born: time(2),
                parent: (count == 8).then(|| Parent {
                    history: HistoryId(numbers[3]),
                    revision: at(4).cast_signed(),
                    extent: Extent { index: Index(at(5)), term: Term(at(6)), uptime: at(7) },
                }),
            }),
            ("heartbeat", 7) => Fact::Heartbeat(Heartbeat {
                term: Term(at(0)),
                uptime: at(1),
                index: Index(at(2)),
                stamp: time(3),
                time: time(4),
                key: KeyId::of_number(at(5)),
                applied: Index(at(6)),
            }),
            ("floor", 1) => Fact::Floor(Index(at(0))),
            ("kept", 2) => Fact::Kept(Index(at(0)), time(1)),
            ("takeover", 4) => {
                let found = Extent { index: Index(at(1)), term: Term(at(2)), uptime: at(3) };
                Fact::Takeover(Term(at(0)), found)
            }
            ("loss", 2) => Fact::Loss(Term(at(0)), at(1)),
            ("clock", 3) => Fact::Clock(Index(at(0)), Jump { from: time(1), to: time(2) }),
            _ => return None,
        };
        Some(Self { series, fact }).filter(|note| note.to_string() == name)
    }

    /// The note that says that this full backup is kept.
    pub(super) fn keeping(full: &Piece) -> Self {
        Self {
            series: full.series,
            fact: Fact::Kept(full.end.index, full.taken().unwrap_or_default()),
        }
    }

    pub(super) fn heartbeat(&self) -> Option<Heartbeat> {
        match self.fact {
            Fact::Heartbeat(heartbeat) => Some(heartbeat),
            _ => None,
        }
    }
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-", self.series)?;
        match self.fact {
            Fact::Label(Label { branch, born, parent }) => {
                write!(f, "history-{}-{:x}-{:x}", branch.history, branch.number, born.0)?;
                if let Some(Parent { history, revision, extent }) = parent {
                    let Extent { index, term, uptime } = extent;
                    write!(f, "-{history}-{revision:x}-{:x}-{:x}-{uptime:x}", index.0, term.0)?;
                }
            }
            Fact::Heartbeat(Heartbeat { term, uptime, index, stamp, time, key, applied }) => {
                write!(f, "heartbeat-{:08x}-{uptime:010x}-{:x}", term.0, index.0)?;
                write!(f, "-{:x}-{:x}-{:x}-{:x}", stamp.0, time.0, KeyId::number(key), applied.0)?;
            }
            Fact::Floor(index) => write!(f, "floor-{:x}", index.0)?,
            Fact::Kept(index, taken) => write!(f, "kept-{:x}-{:x}", index.0, taken.0)?,
            Fact::Takeover(own, Extent { index, term, uptime }) => {
                write!(f, "takeover-{:x}-{:x}-{:x}-{uptime:x}", own.0, index.0, term.0)?;
            }
            Fact::Loss(term, uptime) => write!(f, "loss-{:x}-{uptime:x}", term.0)?,
            Fact::Clock(index, Jump { from, to }) => {
                write!(f, "clock-{:x}-{:x}-{:x}", index.0, from.0, to.0)?;
            }
        }
        f.write_str(SUFFIX)
    }
}
