//! Checks Raft's safety properties (Raft paper, figure 3) after every step. Also checks that no message is
//! sent before the state that it reports is durable.

use std::collections::BTreeMap;

use quorra_core::identity::MemberId;
use quorra_core::raft::{EntryKind, Index, Message, Position, Raft, ReadContext, RoleName, Term};

use crate::cluster::Disk;

/// Cluster-wide facts that must never change once they have been observed.
#[derive(Default)]
pub(crate) struct Witness {
    leaders: BTreeMap<Term, MemberId>,
    /// The term and checksum of each committed entry, and the first term in which a member saw it committed.
    committed: BTreeMap<Index, (Term, u32, Term)>,
    /// An entry's index and term fix its content and the term of the entry before.
    entries: BTreeMap<(Index, Term), (u32, Option<Term>)>,
    seen: BTreeMap<MemberId, (Term, Index)>,
    votes: BTreeMap<(MemberId, Term), MemberId>,
    reads: BTreeMap<(MemberId, ReadContext), Index>,
}

impl Witness {
    /// Records a restart. The member may lose a term that was not durable, because no peer has seen it. Its
    /// commit index may go back too, because the stored one is only a hint.
    pub(crate) fn restarted(&mut self, member: MemberId, disk: &Disk) {
        self.seen.insert(member, (disk.hard_state.term, Index(0)));
    }

    /// Checks a member after it has processed an input.
    pub(crate) fn judge(&mut self, member: MemberId, raft: &Raft, base: Position) {
        raft.check();
        let (term, commit_index) =
            self.seen.insert(member, (raft.term(), raft.commit_index())).unwrap_or_default();
        assert!(raft.term() >= term, "{member}: its term went back");
        assert!(raft.commit_index() >= commit_index, "{member}: its commit index went back");
        assert!(raft.applicable_index() <= raft.commit_index(), "{member}: applies too much");
        self.judge_log(member, raft, base);
        self.judge_commit(member, raft, base);
        if raft.role() == RoleName::Leader {
            let leader = *self.leaders.entry(raft.term()).or_insert(member);
            assert_eq!(leader, member, "two members lead term {}", raft.term());
            self.judge_leader(member, raft, base);
        }
    }

    fn judge_log(&mut self, member: MemberId, raft: &Raft, base: Position) {
        let mut previous = None;
        for index in base.index.0..=raft.last().index.0 {
            let Some(entry) = raft.entry(Index(index)) else {
                previous = (index == base.index.0).then_some(base.term);
                continue;
            };
            let place = (entry.index, entry.term);
            let (checksum, before) =
                self.entries.entry(place).or_insert((entry.checksum, previous));
            assert_eq!(*checksum, entry.checksum, "{member}: {place:?} differs between logs");
            if let (Some(before), Some(previous)) = (*before, previous) {
                assert_eq!(before, previous, "{member}: logs differ before {place:?}");
            }
            previous = Some(entry.term);
        }
    }

    fn judge_commit(&mut self, member: MemberId, raft: &Raft, base: Position) {
        for index in base.index.0 + 1..=raft.commit_index().0 {
            if let Some(entry) = raft.entry(Index(index)) {
                let known = (entry.term, entry.checksum, raft.term());
                let (term, checksum, since) = self.committed.entry(entry.index).or_insert(known);
                let content = (entry.term, entry.checksum);
                assert_eq!((*term, *checksum), content, "{member}: {index} is committed otherwise");
                *since = raft.term().min(*since);
            }
        }
    }

    /// Leader completeness: a leader has every entry committed before its term. A deposed leader may lack
    /// entries committed since.
    fn judge_leader(&self, member: MemberId, raft: &Raft, base: Position) {
        let behind = self.committed.range(base.index.next()..);
        for (&index, (term, ..)) in behind.filter(|(_, (.., since))| *since < raft.term()) {
            assert!(index <= raft.last().index, "{member} leads without committed {index}");
            if let Some(entry) = raft.entry(index) {
                assert_eq!(entry.term, *term, "{member} leads with another entry at {index}");
            }
        }
    }

    /// Records a read request. The read must see every entry that any member has committed so far.
    pub(crate) fn asked(&mut self, member: MemberId, context: ReadContext) {
        let newest = self.committed.last_key_value().map_or(Index(0), |(index, _)| *index);
        self.reads.insert((member, context), newest);
    }

    /// Checks the index of a confirmed read.
    pub(crate) fn judge_read(&self, member: MemberId, context: ReadContext, index: Index) {
        let newest = self.reads.get(&(member, context)).expect("only what was asked is answered");
        assert!(index >= *newest, "{member}: a read at {index} misses what is committed");
    }

    /// Checks a message against what its sender's disk holds at that moment.
    pub(crate) fn judge_message(
        &mut self,
        from: MemberId,
        to: MemberId,
        message: &Message,
        disk: &Disk,
    ) {
        let carried = match message {
            Message::RequestVote { pre: true, term, .. }
            | Message::Vote { pre: true, granted: true, term } => Term(term.0 - 1),
            message => message.term(),
        };
        let granted_ahead = matches!(message, Message::Vote { pre: true, granted: true, .. });
        assert!(granted_ahead || disk.hard_state.term >= carried, "{from}: {message:?} too early");
        match message {
            Message::Vote { pre: false, granted: true, .. } => {
                assert_eq!(disk.hard_state.vote, Some(to), "{from}: a vote that is not durable");
                let voted = *self.votes.entry((from, message.term())).or_insert(to);
                assert_eq!(voted, to, "{from} votes twice in {}", message.term());
            }
            Message::RequestVote { pre, last_index, last_term, .. } => {
                assert!(*pre || disk.hard_state.vote == Some(from), "{from}: its own vote");
                let last = Position { term: *last_term, index: *last_index };
                assert_eq!(disk.last(), last, "{from}: boasts of a log that is not durable");
            }
            Message::Appended { match_index, .. } => {
                assert!(disk.last().index >= *match_index, "{from}: acknowledges too early");
            }
            Message::Append { entries, .. } => {
                let mut changes = entries.iter().filter(|e| e.kind == EntryKind::Configuration);
                assert!(changes.all(|entry| !entry.payload.is_empty()), "{from}: a change is one");
            }
            _ => {}
        }
    }
}
