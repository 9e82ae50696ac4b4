//! The ground truth: which writes exist, and which of them each data directory has applied.
//!
//! Every write has a key of its own and nothing is compacted, so a state is a sequence of writes. All
//! sequences must form a tree: a bootstrap adds a root, and a restore or a forced start adds a branch. Each
//! root or branch is a "history". Histories have mixed, which is a bug, if a directory's sequence changes, if
//! a write follows two different ones, or if a directory from before a restore or a forced start shares a
//! later write with the restored or forced directory.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use quorra_core::identity::{ClusterId, MemberId};
use quorra_core::replica::Bootstrap;
use quorra_core::store::State;
use quorra_core::store::v3::Interval;

use super::{MACHINES, SECOND};
use crate::check::{Rule, Verdict, Violation};
use crate::fleet::machine::address_of;

/// Names a write: the time at which a client sent it, which is also its key.
pub(super) type WriteId = u64;

/// This bit marks the ID of a write whose key is not a time, because another kind of client sent it. The
/// other bits are the write's position in the sequence.
const FOREIGN: WriteId = 1 << 63;

pub(super) fn key_of(write: WriteId) -> Bytes {
    write.to_string().into()
}

fn describe(write: WriteId) -> String {
    format!("the write of {}.{:06} s", write / SECOND, write % SECOND / 1_000)
}

/// How many writes a state holds. An empty store has revision 1.
fn writes_at(revision: i64) -> usize {
    usize::try_from(revision - 1).unwrap_or(0)
}

fn write_in(state: &State, position: usize) -> Option<WriteId> {
    let all = Interval::From(Bytes::from_static(b"\0"));
    let change =
        state.v3().changes(&all, position as i64 + 2, 0).next().filter(|it| !it.is_removal);
    let own = change.and_then(|it| std::str::from_utf8(it.record.key()).ok()?.parse().ok());
    (position < writes_at(state.revision())).then_some(own.unwrap_or(FOREIGN | position as u64))
}

/// A write that some member has applied.
#[derive(Debug)]
struct Applied {
    position: usize,
    follows: Option<WriteId>,
    /// Of the directories that applied it, the earliest [`Directory::since`], and that machine.
    oldest: Option<(u64, usize)>,
    /// Of the directories that applied it, the latest [`Directory::branched`], and that machine.
    newest: Option<(u64, usize)>,
}

/// What is known of one machine's data directory.
#[derive(Clone, Debug, Default)]
struct Directory {
    /// Every write that it has applied, in order.
    writes: Vec<WriteId>,
    /// The start time of the restore or forced start that created this directory. Earlier writes are
    /// inherited.
    branched: Option<u64>,
    /// When the directory joined its history: at `branched`, or else when it applied its first write.
    since: Option<u64>,
    /// With `--bootstrap-requires-all-members`: the listed machines that held data when its first
    /// start began, and their `since`.
    listed_with_data: Vec<(usize, u64)>,
}

/// A member that some member list has contained.
#[derive(Debug)]
pub(super) struct Member {
    pub(super) machine: usize,
    /// The member's name. Empty until the member has published it.
    pub(super) name: String,
    pub(super) is_voter: bool,
    /// A lower bound for the number of writes that were applied before the member was added.
    joined_after: usize,
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    applied: BTreeMap<WriteId, Applied>,
    acknowledged: BTreeSet<WriteId>,
    /// The machines whose newest writes cannot be read yet, because a long write is only partly applied.
    blocked: [bool; MACHINES],
    /// The revisions of writes that were acknowledged while a machine was `blocked`. Each is checked once it
    /// shows up in a state.
    unchecked: BTreeMap<WriteId, i64>,
    /// When each state was first restored from a snapshot. A state is identified by its last write.
    restores: BTreeMap<Option<WriteId>, u64>,
    directories: [Directory; MACHINES],
    members: BTreeMap<MemberId, Member>,
    removed: BTreeSet<MemberId>,
    /// The first cluster that was bootstrapped, and every ID with which an empty directory has started.
    started: (Option<ClusterId>, BTreeSet<MemberId>),
    /// There may be more than one history, or two directories have had the same member ID. Then
    /// acknowledged writes can be lost, and "the member list" is ambiguous.
    pub(super) has_split: bool,
}

impl Ledger {
    pub(super) fn writes_held(&self, at: usize) -> usize {
        self.directories[at].writes.len()
    }

    /// Whether two machines have diverged: they have applied different writes at the same position.
    pub(super) fn are_split(&self, one: usize, other: usize) -> bool {
        let [one, other] = [one, other].map(|at| &self.directories[at].writes);
        one.len().min(other.len()).checked_sub(1).is_some_and(|last| one[last] != other[last])
    }

    /// When the newest acknowledged write was sent.
    pub(super) fn newest_acknowledged(&self) -> Option<u64> {
        self.acknowledged.last().copied()
    }

    pub(super) fn member(&self, id: MemberId) -> Option<&Member> {
        self.members.get(&id)
    }

    /// The members that no list has shown as removed.
    pub(super) fn current_members(&self) -> impl Iterator<Item = (MemberId, &Member)> {
        self.members.iter().filter(|(id, _)| !self.is_removed(**id)).map(|(id, it)| (*id, it))
    }

    pub(super) fn is_removed(&self, id: MemberId) -> bool {
        self.removed.contains(&id)
    }

    pub(super) fn removed(&self) -> &BTreeSet<MemberId> {
        &self.removed
    }

    /// Whether this machine has had a voter that is not one of these.
    pub(super) fn has_had_voter(&self, at: usize, except: &BTreeSet<MemberId>) -> bool {
        self.members.iter().any(|(id, it)| it.machine == at && it.is_voter && !except.contains(id))
    }

    pub(super) fn wiped(&mut self, at: usize) {
        self.directories[at] = Directory::default();
    }

    /// Whether this state has the last write that the directory has applied, or cannot show that yet.
    pub(super) fn is_continued_by(&self, at: usize, state: &State) -> bool {
        let last = self.directories[at].writes.iter().enumerate().next_back();
        state.is_blocked()
            || last.is_none_or(|(position, it)| write_in(state, position) == Some(*it))
    }

    /// The directory's writes are now kept in a set-aside state.
    pub(super) fn set_aside(&mut self, at: usize) {
        self.directories[at].writes.clear();
    }

    pub(super) fn copied(&mut self, from: usize, to: usize) {
        self.directories[to] = self.directories[from].clone();
        self.has_split = true;
    }

    /// The directory is the result of a restore or a forced start that began at this time.
    pub(super) fn branched(&mut self, at: usize, time: u64) {
        let directory = &mut self.directories[at];
        (directory.branched, directory.since) = (Some(time), Some(time));
        directory.listed_with_data.clear();
        self.has_split = true;
    }

    /// The directory was restored with this state. A later restore of the same state counts as part of
    /// the first, because the hosts cannot tell the two apart.
    pub(super) fn restored(&mut self, at: usize, time: u64, state: &State) {
        let last = writes_at(state.revision()).checked_sub(1).and_then(|it| write_in(state, it));
        let began = *self.restores.entry(last).or_insert(time);
        self.branched(at, began);
    }

    /// Records, at an empty member's first start, which machines in `guarded` hold data. While they do, the
    /// member must not bootstrap a new cluster.
    pub(super) fn deciding(&mut self, at: usize, guarded: &[usize]) {
        let holders = guarded.iter().filter(|other| self.writes_held(**other) > 0);
        let holders = holders.filter_map(|other| Some((*other, self.directories[*other].since?)));
        self.directories[at].listed_with_data = holders.collect();
    }

    pub(super) fn decided(&mut self, first: &Bootstrap) {
        let (cluster, members) = &mut self.started;
        self.has_split |= *cluster.get_or_insert(first.cluster) != first.cluster;
        self.has_split |= !members.insert(first.member);
    }

    /// Checks the state of a running member. `seen` is how many writes this process has shown so far.
    pub(super) fn observe(
        &mut self,
        now: u64,
        at: usize,
        state: &State,
        seen: &mut usize,
    ) -> Verdict {
        self.blocked[at] = state.is_blocked();
        // A member that loads a snapshot has no keys yet, and shows none to clients.
        if state.is_blocked() {
            return Ok(());
        }
        let count = writes_at(state.revision());
        if count < *seen {
            return Err(self.replaced(at, count));
        }
        // Each write has only one predecessor, so rechecking the last write seen also covers all earlier
        // ones.
        for position in seen.saturating_sub(1)..count {
            let write = write_in(state, position);
            match (self.directories[at].writes.get(position), write) {
                (None, Some(write)) => {
                    self.append(now, at, write)?;
                    if let Some(revision) = self.unchecked.remove(&write) {
                        self.acknowledge(write, revision)?;
                    }
                }
                (known, _) if known.is_some() && known.copied() == write => {}
                _ => return Err(self.replaced(at, position)),
            }
        }
        *seen = count;
        Ok(())
    }

    /// Checks what can be recovered from a directory.
    pub(super) fn check_recovered(&self, at: usize, state: &State) -> Verdict {
        Rule::LastCopy.judge();
        let mut writes = self.directories[at].writes.iter().enumerate();
        let lost = writes.position(|(position, write)| write_in(state, position) != Some(*write));
        lost.map_or(Ok(()), |position| Err(self.replaced(at, position)))
    }

    pub(super) fn note_members(&mut self, state: &State, joined_after: usize) {
        let membership = state.membership();
        self.removed.extend(&membership.removed);
        // A start with `--force-new-cluster` leaves a marker in the member list. Skip it: it has no peer URL,
        // and so no machine.
        for (id, listed) in membership.members.iter().filter(|(_, it)| !it.peer_urls.is_empty()) {
            let member = self.members.entry(*id).or_insert_with(|| {
                let (machine, _) = address_of(&listed.peer_urls[0]).expect("members are machines");
                Member { machine, name: String::new(), is_voter: false, joined_after }
            });
            member.is_voter |= !listed.is_learner;
            if member.name.is_empty() {
                member.name.clone_from(&listed.name);
            }
        }
    }

    /// The violation for a directory that no longer holds the write that it had applied at `position`.
    fn replaced(&self, at: usize, position: usize) -> Violation {
        let writes = &self.directories[at].writes;
        let is_elsewhere = |(other, directory): (usize, &Directory)| {
            other != at && directory.writes.starts_with(writes)
        };
        let has_copy = self.directories.iter().enumerate().any(is_elsewhere);
        let rule = if has_copy { Rule::OneHistory } else { Rule::LastCopy };
        let count = writes.len();
        rule.broken(&format!("m{at} had applied {count} writes, and keeps only {position} of them"))
    }

    fn append(&mut self, now: u64, at: usize, write: WriteId) -> Verdict {
        if self.directories[at].writes.is_empty() {
            self.check_first_write(at, write)?;
        }
        let directory = &mut self.directories[at];
        let (position, follows) = (directory.writes.len(), directory.writes.last().copied());
        directory.writes.push(write);
        let since = *directory.since.get_or_insert(now);
        if write >= FOREIGN {
            return Ok(());
        }
        let first = Applied { position, follows, oldest: None, newest: None };
        let applied = self.applied.entry(write).or_insert(first);
        Rule::OneHistory.require(applied.follows == follows, || {
            format!("m{at} applies {} after other writes than another member", describe(write))
        })?;
        if directory.branched.is_some_and(|branched| write <= branched) {
            return Ok(());
        }
        applied.oldest = applied.oldest.into_iter().chain([(since, at)]).min();
        applied.newest = applied.newest.max(directory.branched.map(|time| (time, at)));
        let Some(((since, old), (branched, new))) = applied.oldest.zip(applied.newest) else {
            return Ok(());
        };
        Rule::OneHistory.require(since >= branched, || {
            let write = describe(write);
            format!(
                "m{new} was restored or forced, m{old} holds older data, and both apply {write}"
            )
        })
    }

    /// If a listed peer held data when this machine started empty, the machine must have joined an existing
    /// cluster. So another member must already have applied its first write.
    fn check_first_write(&self, at: usize, write: WriteId) -> Verdict {
        let mut listed = self.directories[at].listed_with_data.iter();
        let holder = listed.find(|(other, since)| self.directories[*other].since == Some(*since));
        let Some((other, _)) = holder else { return Ok(()) };
        Rule::NoEmptyCluster.require(self.applied.contains_key(&write), || {
            format!("m{at} serves a new cluster, although m{other} holds data")
        })
    }

    /// A client was told that its write has this revision.
    pub(super) fn acknowledge(&mut self, write: WriteId, revision: i64) -> Verdict {
        self.acknowledged.insert(write);
        let count = self.applied.get(&write).map(|applied| applied.position + 1);
        if count.is_none() && self.blocked.contains(&true) {
            self.unchecked.insert(write, revision);
            return Ok(());
        }
        Rule::Explained.require(count == Some(writes_at(revision)), || {
            format!("{} is acknowledged at revision {revision}, which it has not", describe(write))
        })
    }

    /// Checks that a member that has served a read at `revision` had all writes from before it was added.
    pub(super) fn check_served(&self, id: MemberId, revision: i64) -> Verdict {
        let Some(Member { machine, joined_after, .. }) = self.members.get(&id) else {
            return Ok(());
        };
        Rule::Joined.require(writes_at(revision) >= *joined_after, || {
            format!("m{machine} joined after {joined_after} writes, and serves revision {revision}")
        })
    }

    /// This machine must hold every acknowledged write that was sent in this time.
    pub(super) fn check_complete(&self, at: usize, time: Range<u64>) -> Verdict {
        let writes = &self.directories[at].writes;
        let is_held = |write: &&WriteId| {
            self.applied.get(write).is_some_and(|it| writes.get(it.position) == Some(write))
        };
        let lost = self.acknowledged.range(time).find(|write| !is_held(write));
        Rule::KeptWrite
            .require(lost.is_none(), || format!("m{at} lacks {}", describe(*lost.unwrap_or(&0))))
    }
}
