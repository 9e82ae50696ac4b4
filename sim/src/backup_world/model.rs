//! What each cluster has really committed and backed up, by the simulator's clock.
//!
//! Each cluster that the operator starts has one *history*, identified by the cluster's number and never by
//! Quorra's own IDs. A *piece* is a backup file: a full backup or a run of log entries. A *series* is a chain
//! of pieces without gaps. A *heartbeat* is an empty file by which a leader periodically records its
//! progress.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorra_core::backup::{Catalog, Content, Done, Piece, Series};
use quorra_core::raft::{Entry, Index, Term};
use quorra_core::store::command::{Body, Command};
use quorra_core::store::v3;
use quorra_core::time::WallTime;

use super::items::Item;
use super::upload::Sender;
use crate::backup_target::{Change, Key};
use crate::check::{Rule, Verdict};

/// The encryption key of a member that was given the wrong key file.
pub(super) const WRONG_KEY: Key = 0;

/// A committed put. No two have the same value.
#[derive(Clone, Debug)]
pub(super) struct Write {
    pub(super) index: Index,
    pub(super) revision: i64,
    pub(super) stamp: WallTime,
    pub(super) committed: u64,
    /// The series that has this write in a log piece, once a leader has stored one.
    pub(super) logged_in: Option<Series>,
    key: Bytes,
    value: Bytes,
}

/// How a history has begun. The number identifies its parent, the history whose data it started from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Origin {
    #[default]
    Empty,
    Restored(usize),
    Forced(usize),
    /// Started from copies of the parent's disks. To the members, this looks like an ordinary restart.
    Copied(usize),
}

#[derive(Debug, Default)]
pub(super) struct History {
    pub(super) origin: Origin,
    /// Whether the cluster's own state can record its parent, which needs format level 3.
    pub(super) knows_origin: bool,
    pub(super) begun: u64,
    pub(super) ended: Option<u64>,
    /// The writes that this history took over from its ancestors when it began.
    pub(super) inherited: Vec<Write>,
    pub(super) writes: Vec<Write>,
    /// Each v2 directory, user or lease, with the index of the entry that created it (zero if restored).
    pub(super) items: Vec<(Index, Item)>,
    pub(super) revision: i64,
    pub(super) applied: Index,
    /// When this history's first piece reached the target. `last_stored` is for its latest file of any kind.
    pub(super) first_stored: Option<u64>,
    pub(super) last_stored: u64,
    /// When the upload of its newest heartbeat began. A retry that stores the same file again does not count.
    pub(super) last_heartbeat: u64,
    heartbeats: BTreeSet<String>,
    /// The last entry that a leader has stored in a log piece. `confirmed` is its value at the latest
    /// heartbeat.
    stored: Index,
    pub(super) confirmed: Index,
    /// In which term, and when, a leader first completed an encrypted backup.
    pub(super) encrypted: Option<(Term, u64)>,
}

pub(super) fn is_heartbeat(name: &str) -> bool {
    name.contains("-heartbeat-")
}

fn series_of(name: &str) -> Option<Series> {
    Catalog::of([name]).all_series().pop_first()
}

impl History {
    pub(super) fn new(origin: Origin, begun: u64, applied: Index, revision: i64) -> Self {
        Self { origin, begun, applied, revision, ..Self::default() }
    }

    pub(super) fn parent(&self) -> Option<usize> {
        match self.origin {
            Origin::Empty => None,
            Origin::Restored(it) | Origin::Forced(it) | Origin::Copied(it) => Some(it),
        }
    }

    pub(super) fn all_writes(&self) -> impl DoubleEndedIterator<Item = &Write> {
        self.inherited.iter().chain(&self.writes)
    }

    pub(super) fn keys_at(&self, revision: i64) -> BTreeMap<&[u8], &[u8]> {
        let writes = self.all_writes().filter(|write| write.revision <= revision);
        writes.map(|write| (&write.key[..], &write.value[..])).collect()
    }

    /// Records an entry that a member is the first to apply.
    pub(super) fn on_applied(&mut self, now: u64, entry: &Entry) {
        assert_eq!(entry.index, self.applied.next(), "the model sees every entry");
        self.applied = entry.index;
        let Ok(Command { stamp, body, .. }) = Command::decode(entry.payload.clone()) else {
            return;
        };
        self.items.extend(Item::created_by(&body).map(|item| (entry.index, item)));
        if let Body::V3(v3::Write::Put(put)) = body {
            self.revision += 1;
            self.writes.push(Write {
                index: self.applied,
                revision: self.revision,
                stamp,
                committed: now,
                logged_in: None,
                key: put.key,
                value: put.value.unwrap_or_default(),
            });
        }
    }

    /// Records the result of a backup task whose sender is still the leader.
    pub(super) fn on_done(&mut self, now: u64, sender: &Sender, done: &Done, changes: &[Change]) {
        if let Some(Piece { series, end, content: Content::Log { after }, .. }) = done.stored() {
            let writes = self.writes.iter_mut();
            let held = writes.filter(|write| after < write.index && write.index <= end.index);
            held.for_each(|write| write.logged_in = Some(series));
            self.stored = end.index;
        }
        if matches!(changes, [Change::Created(name, _)] if is_heartbeat(name)) {
            self.confirmed = self.confirmed.max(self.stored);
            if !sender.flags.keys.is_empty() {
                self.encrypted.get_or_insert((sender.term, now));
            }
        }
    }

    pub(super) fn check_key(&self, sender: &Sender, key: Option<Key>) -> Verdict {
        let is_bound = self.encrypted.is_some_and(|since| since < (sender.term, sender.begun));
        Rule::Encrypted.require(!is_bound || key.is_some_and(|key| key != WRONG_KEY), || {
            format!("m{} stores a piece with the key {key:?}", sender.seat)
        })
    }
}

#[derive(Default)]
pub(super) struct Model {
    pub(super) histories: Vec<History>,
    /// The histories that have written to each series.
    pub(super) writers: BTreeMap<Series, BTreeSet<usize>>,
    /// `--backup-keep`, in nanoseconds.
    pub(super) window: u64,
    /// The objects that the target has lost or damaged.
    pub(super) harmed: BTreeSet<String>,
    pub(super) has_wrong_clocks: bool,
    /// The key file that members should have.
    pub(super) keys: Vec<Key>,
}

impl Model {
    pub(super) fn new(window: u64) -> Self {
        // Require one millisecond less, because heartbeats record times in whole milliseconds.
        Self { window: window.saturating_sub(1_000_000), ..Self::default() }
    }

    /// Whether any `.meta` file was lost or damaged. These *notes* record what the target should hold.
    pub(super) fn has_lost_notes(&self) -> bool {
        self.harmed.iter().any(|name| name.ends_with(".meta"))
    }

    /// The history whose disks this one was copied from, or else itself.
    pub(super) fn original(&self, number: usize) -> usize {
        match self.histories[number].origin {
            Origin::Copied(parent) => self.original(parent),
            _ => number,
        }
    }

    /// Whether another history runs, or has run, on a copy of the same disks.
    pub(super) fn has_twin(&self, number: usize) -> bool {
        (0..self.histories.len())
            .any(|it| it != number && self.original(it) == self.original(number))
    }

    pub(super) fn on_created(&mut self, now: u64, number: usize, name: &str, begun: u64) {
        let (Some(series), history) = (series_of(name), &mut self.histories[number]) else {
            return;
        };
        self.writers.entry(series).or_default().insert(number);
        history.last_stored = now;
        if Piece::parse(name).is_some() {
            history.first_stored.get_or_insert(now);
        } else if is_heartbeat(name) && history.heartbeats.insert(name.to_owned()) {
            history.last_heartbeat = history.last_heartbeat.max(begun);
        }
    }

    pub(super) fn check_deletion(&self, now: u64, number: usize, name: &str) -> Verdict {
        let Some(series) = series_of(name) else { return Ok(()) };
        let is_own = |writer: &usize| self.original(*writer) == self.original(number);
        Rule::Retention.require(self.writers[&series].iter().all(is_own), || {
            format!("c{number} deletes {name}, which belongs to another history")
        })?;
        let Some(Piece { end, content: Content::Log { after }, .. }) = Piece::parse(name) else {
            return Ok(());
        };
        let is_needed = self.histories[number].writes.iter().any(|write| {
            after < write.index && write.index <= end.index && write.committed + self.window > now
        });
        Rule::Retention.require(!is_needed || self.harmed.contains(name), || {
            format!("c{number} deletes {name}, which is within the window")
        })
    }
}
