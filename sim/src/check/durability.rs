//! What each member's disk has synced, and the rules that depend on it.
//!
//! The WAL records that a member submits are parsed, and count once the disk has synced them. So a
//! vote, an acknowledgement or a commit that runs ahead of the disk is caught at that step, without
//! waiting for a crash that would expose it.
//!
//! A *turn* is one event-loop iteration of a member. A *ticket* is the sequence number of a batch of writes.

use std::collections::{BTreeMap, VecDeque};

use quorra_core::disk::{DiskOp, Ticket};
use quorra_core::identity::MemberId;
use quorra_core::raft::{Configuration, HardState, Index, Message, Position, Raft, RoleName, Term};
use quorra_core::replica::Replica;

use super::{Rule, Verdict};
use crate::disk::records::{self, Record};

/// One member's disk.
#[derive(Debug, Default)]
struct Synced {
    hard_state: HardState,
    /// The hard state that a restart must keep. A start can take a newer one from a torn write. Without a `mark`
    /// file, that one is durable only once it has been written again.
    required: HardState,
    /// Everything up to here is committed, and is in a snapshot or in the log.
    floor: Index,
    /// The terms of the entries after `floor`.
    terms: Vec<Term>,
    commit_index: Index,
    /// Whether another WAL record is needed before recovery can tell that all data was synced.
    ///
    /// That is so if the newest record has entries or a new hard state, or was written before its predecessor
    /// was synced.
    is_open: bool,
    /// Submitted, and not synced yet.
    pending: VecDeque<(Ticket, Record)>,
    /// A batch of writes has failed, so later batches do not count as synced.
    has_failed: bool,
    /// The member has found that its state differs from the quorum's.
    was_fenced: bool,
    /// Disk damage may have destroyed entries up to this index that a leader still counts as acknowledged.
    lost_up_to: Index,
    /// While the member leads: its term, commit index and configuration after its last turn.
    led: Option<(Term, Index, Configuration)>,
}

/// What a sync has changed.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Changed {
    pub(crate) vote: bool,
    /// Entries were replaced.
    pub(crate) tail: bool,
}

/// Tracks what each member's disk has synced.
#[derive(Debug, Default)]
pub(crate) struct Durability {
    members: BTreeMap<MemberId, Synced>,
}

impl Synced {
    fn last(&self) -> Index {
        Index(self.floor.0 + self.terms.len() as u64)
    }

    fn term(&self, index: Index) -> Option<Term> {
        let place = index.0.checked_sub(self.floor.0 + 1)?;
        self.terms.get(usize::try_from(place).ok()?).copied()
    }

    /// Whether the entry at `index` is synced and has this term. With `None`, any term matches.
    fn holds(&self, index: Index, term: Option<Term>) -> bool {
        index <= self.floor || self.term(index).is_some_and(|own| term.is_none_or(|it| it == own))
    }

    fn apply(&mut self, record: Record, changed: &mut Changed) {
        changed.vote |= record.hard_state != self.hard_state && record.hard_state.vote.is_some();
        self.is_open = record.hard_state != self.hard_state
            || !record.terms.is_empty()
            || record.durable_before + 1 < record.sequence;
        (self.hard_state, self.required) = (record.hard_state, record.hard_state);
        if let Some(base) = record.reset {
            (self.floor, self.terms) = (self.floor.max(base), Vec::new());
        }
        if !record.terms.is_empty() {
            let count = |from: Index, to: Index| to.0.saturating_sub(from.0) as usize;
            let kept = count(self.floor, record.previous);
            changed.tail |= kept < self.terms.len();
            self.terms.truncate(kept);
            self.terms.extend(record.terms.into_iter().skip(count(record.previous, self.floor)));
        }
        self.commit_index = self.commit_index.max(record.commit_index.min(self.last()));
    }

    fn check_vote(&self, member: MemberId, raft: &Raft) -> Verdict {
        let (synced, found) = (self.required, raft.hard_state());
        Rule::Restart.require(keeps(found, synced), || {
            format!("{member} had synced {}, and restarts with {}", vote(synced), vote(found))
        })
    }

    fn check_log(&self, member: MemberId, raft: &Raft) -> Verdict {
        // Records that were not synced may have survived, and a snapshot may have replaced the log.
        let replaced = self.pending.iter().filter(|(_, record)| !record.terms.is_empty());
        let kept = replaced.map(|(_, record)| record.previous).fold(self.last(), Index::min);
        let is_reset = self.pending.iter().any(|(_, record)| record.reset.is_some());
        let last = raft.last();
        let is_same = |index| {
            let found = raft.entry(index).map(|entry| entry.term);
            found.zip(self.term(index)).is_none_or(|(found, synced)| found == synced)
        };
        let is_kept = last.index >= kept && is_same(kept) || is_reset || last == raft.base();
        Rule::Restart.require(is_kept, || {
            format!(
                "{member} had synced its log up to entry {kept}, and restarts with a log that ends \
                 at entry {} of term {}",
                last.index, last.term
            )
        })?;
        Rule::Restart.require(raft.commit_index() >= self.commit_index, || {
            let (synced, found) = (self.commit_index, raft.commit_index());
            format!("{member} had synced commit index {synced}, and restarts with {found}")
        })
    }
}

/// Whether `found` is the hard state `synced`, or a later one.
fn keeps(found: HardState, synced: HardState) -> bool {
    found.term > synced.term
        || found.term == synced.term && (synced.vote.is_none() || synced.vote == found.vote)
}

fn vote(HardState { term, vote }: HardState) -> String {
    vote.map_or_else(
        || format!("term {term} and no vote"),
        |it| format!("a vote for {it} in term {term}"),
    )
}

impl Durability {
    /// Records a batch of WAL writes that a member has submitted to its disk.
    pub(crate) fn submitted(&mut self, member: MemberId, ticket: Ticket, operations: &[DiskOp]) {
        let pending = &mut self.members.entry(member).or_default().pending;
        for operation in operations {
            if let DiskOp::Write { bytes, .. } = operation {
                pending.extend(records::read(bytes, 0).map(|record| (ticket, record)));
            }
        }
    }

    /// Records that the member's disk has synced every batch up to this ticket.
    pub(crate) fn synced(&mut self, member: MemberId, ticket: Ticket) -> Changed {
        let (disk, mut changed) = (self.members.entry(member).or_default(), Changed::default());
        while let Some((_, record)) =
            disk.pending.pop_front_if(|(first, _)| *first <= ticket && !disk.has_failed)
        {
            disk.apply(record, &mut changed);
        }
        changed
    }

    /// Whether a later record proves that every record with entries or a new hard state was synced, so that
    /// damage to one of them cannot be mistaken for a torn write.
    pub(crate) fn is_closed(&self, member: MemberId) -> bool {
        self.members.get(&member).is_none_or(|disk| !disk.is_open)
    }

    /// Counts the member as holding every entry, because a disk that is not tracked here may acknowledge
    /// entries under its ID.
    pub(crate) fn excuse_acknowledgements(&mut self, member: MemberId) {
        self.members.entry(member).or_default().lost_up_to = Index(u64::MAX);
    }

    /// Records that a WAL batch of the member has failed.
    pub(crate) fn failed(&mut self, member: MemberId) {
        self.members.entry(member).or_default().has_failed = true;
    }

    /// Checks a replica that was recovered from a member's disk, or from a copy of it.
    pub(crate) fn check_recovered(&self, replica: &Replica) -> Verdict {
        let Some(disk) = self.members.get(&replica.id()) else { return Ok(()) };
        disk.check_vote(replica.id(), replica.raft())?;
        if replica.is_repairing() { Ok(()) } else { disk.check_log(replica.id(), replica.raft()) }
    }

    /// Whether a recovered replica lacks a part of its synced log, and does not know that.
    pub(crate) fn has_silent_loss(&self, replica: &Replica) -> bool {
        let has_loss = |disk: &Synced| disk.check_log(replica.id(), replica.raft()).is_err();
        !replica.is_repairing() && self.members.get(&replica.id()).is_some_and(has_loss)
    }

    /// Lets a member discard a leader's snapshot that its WAL does not refer to yet, and continue with its old
    /// log, which ends at `last`. The entries after that log were committed without this member.
    pub(crate) fn excuse_snapshot(&mut self, member: MemberId, last: Index) {
        if let Some(disk) = self.members.get_mut(&member).filter(|disk| disk.floor > last) {
            disk.lost_up_to = disk.lost_up_to.max(disk.last());
            (disk.floor, disk.terms) = (last, Vec::new());
        }
    }

    /// Checks a starting member, and resets what is tracked of its disk. If the disk `may_have_lost` data,
    /// the member is checked only if it is repairing itself.
    pub(crate) fn started(
        &mut self,
        replica: &Replica,
        may_have_lost: bool,
        has_mark: bool,
    ) -> Verdict {
        let is_checked = !may_have_lost || replica.is_repairing();
        if is_checked {
            self.check_recovered(replica)?;
        }
        let (disk, raft) = (self.members.entry(replica.id()).or_default(), replica.raft());
        let lost = if may_have_lost || replica.is_repairing() { disk.last() } else { Index(0) };
        let uncommitted = raft.commit_index().0 + 1..=raft.last().index.0;
        let synced = if is_checked { disk.required } else { HardState::default() };
        *disk = Synced {
            hard_state: raft.hard_state(),
            required: if has_mark { raft.hard_state() } else { synced },
            floor: raft.commit_index(),
            terms: uncommitted.filter_map(|at| Some(raft.entry(Index(at))?.term)).collect(),
            lost_up_to: disk.lost_up_to.max(lost),
            ..Synced::default()
        };
        Ok(())
    }

    /// Checks that the sender has synced what a message claims. `receiver` is the Raft state of `to`, if that
    /// member is running.
    pub(crate) fn sent(
        &self,
        (from, to): (MemberId, MemberId),
        message: &Message,
        receiver: Option<&Raft>,
    ) -> Verdict {
        let Some(disk) = self.members.get(&from) else { return Ok(()) };
        let (term, voted) = match *message {
            // Pre-vote requests and grants carry a future term, which is not persisted.
            Message::RequestVote { pre: true, .. }
            | Message::Vote { pre: true, granted: true, .. } => return Ok(()),
            Message::RequestVote { term, .. } => (term, Some(from)),
            Message::Vote { term, granted: true, .. } => (term, Some(to)),
            _ => (message.term(), None),
        };
        let (claimed, synced) = (HardState { term, vote: voted }, disk.hard_state);
        let is_synced =
            synced.term > term || synced == claimed || voted.is_none() && synced.term == term;
        Rule::DurableClaim.require(is_synced, || {
            let claim = voted.map_or_else(|| format!("term {term}"), |_| vote(claimed));
            format!("{from} sends {claim} to {to}, but its disk holds {}", vote(synced))
        })?;
        let Message::Appended { match_index, .. } = *message else { return Ok(()) };
        let leader = receiver.filter(|raft| raft.term() == term && raft.role() == RoleName::Leader);
        let wanted = leader.and_then(|raft| raft.entry(match_index)).map(|entry| entry.term);
        Rule::DurableClaim.require(disk.holds(match_index, wanted), || {
            format!(
                "{from} acknowledges entry {match_index} to {to}, but has not synced that entry. \
                 Its synced log ends at entry {}",
                disk.last()
            )
        })
    }

    /// Checks a member after its turn. `snapshot` is the index of its newest snapshot file: a fenced member
    /// installs one without resetting its log.
    pub(crate) fn shows(&mut self, replica: &Replica, applied: Index, snapshot: Index) -> Verdict {
        let (member, raft) = (replica.id(), replica.raft());
        let disk = self.members.entry(member).or_default();
        let term = raft.entry(applied).map(|entry| entry.term);
        disk.was_fenced |= raft.fenced_at().is_some();
        let is_installed = disk.was_fenced && applied == snapshot;
        Rule::DurableApply.require(
            applied <= raft.base().index || is_installed || disk.holds(applied, term),
            || {
                let last = disk.last();
                format!(
                    "{member} has applied entry {applied}, but its synced log ends at entry {last}"
                )
            },
        )?;
        let before = disk.led.take().filter(|(term, ..)| *term == raft.term());
        if raft.role() != RoleName::Leader {
            return Ok(());
        }
        let elected = HardState { term: raft.term(), vote: Some(member) };
        Rule::DurableClaim.require(disk.hard_state == elected, || {
            format!(
                "{member} leads term {}, but its disk holds {}",
                elected.term,
                vote(disk.hard_state)
            )
        })?;
        let has_committed = before.as_ref().is_some_and(|(_, old, _)| *old < raft.commit_index());
        let verdict = match &before {
            Some((.., old)) if has_committed => self.check_commit(member, raft, old),
            _ => Ok(()),
        };
        let unchanged = before.map(|(.., old)| old).filter(|old| old == raft.configuration());
        let configuration = unchanged.unwrap_or_else(|| raft.configuration().clone());
        let disk = self.members.entry(member).or_default();
        disk.led = Some((raft.term(), raft.commit_index(), configuration));
        verdict
    }

    /// Checks that a quorum has synced the leader's new commit index. The configuration may have changed in
    /// the same turn, so a quorum of the old or the new one suffices.
    fn check_commit(&self, leader: MemberId, raft: &Raft, old: &Configuration) -> Verdict {
        let index = raft.commit_index();
        let entry = raft.entry(index).map(|entry| Position { term: entry.term, index });
        let holds = |voter: &&MemberId| {
            let disk = self.members.get(voter);
            disk.is_some_and(|it| {
                it.holds(index, entry.map(|at| at.term)) || index <= it.lost_up_to
            })
        };
        let has_quorum =
            |it: &Configuration| it.voters.iter().filter(holds).count() > it.voters.len() / 2;
        Rule::DurableCommit.require(has_quorum(old) || has_quorum(raft.configuration()), || {
            let holders = Vec::from_iter(old.voters.iter().filter(holds).map(ToString::to_string));
            format!(
                "the leader {leader} commits entry {index}, but only {} of {} voters have synced \
                 it ({})",
                holders.len(),
                old.voters.len(),
                holders.join(", ")
            )
        })
    }
}
