//! Which [format level](crate::format) each member supports, and when the cluster may use it.

use alloc::collections::BTreeMap;

use crate::format::Level;
use crate::identity::MemberId;
use crate::plant::Bug;
use crate::raft::{Raft, Term};
use crate::replica::Failure;
use crate::store::State;
use crate::store::command::Body;

/// The levels of this member and its peers.
#[derive(Debug)]
pub struct Levels {
    member: MemberId,
    supported: Level,
    /// Only of connected peers: one that is down may come back as an older version.
    reported: BTreeMap<MemberId, Level>,
    /// The last raise that this member put into its log, and in which term.
    proposed: Option<(Term, Level)>,
}

impl Levels {
    pub(crate) fn new(member: MemberId, supported: Level) -> Self {
        Self { member, supported, reported: BTreeMap::new(), proposed: None }
    }

    /// The highest level that this member supports.
    #[must_use]
    pub fn supported(&self) -> Level {
        self.supported
    }

    /// The highest level that a member is known to support. It is 1 until the member reports more.
    #[must_use]
    pub fn of(&self, member: MemberId) -> Level {
        match member == self.member {
            true => self.supported,
            false => self.reported.get(&member).copied().unwrap_or_default(),
        }
    }

    pub(crate) fn report(&mut self, peer: MemberId, level: Level) {
        self.reported.insert(peer, level);
    }

    pub(crate) fn forget(&mut self, peer: MemberId) {
        self.reported.remove(&peer);
    }

    /// The gate for commands: why one cannot be proposed at the cluster's level, if so.
    pub(crate) fn refuse(&self, body: &Body, state: &State) -> Option<Failure> {
        let needed = body.level();
        (needed > state.level()).then(|| {
            let mut members = state.membership().members.keys().copied();
            Failure::FormatLevel { needed, lagging: members.find(|id| self.of(*id) < needed) }
        })
    }

    /// The level that a leader should raise the cluster to now. It waits while a membership change
    /// is in the log, because that may add a member of an older version.
    pub(crate) fn due(&self, raft: &Raft, state: &State) -> Option<Level> {
        if state.level() >= self.supported || raft.is_changing() {
            return None;
        }
        let common = match Bug::UngatedLevel.is_planted() {
            true => self.supported,
            false => state.membership().members.keys().map(|id| self.of(*id)).min()?,
        };
        (common > state.level() && self.proposed != Some((raft.term(), common))).then_some(common)
    }

    /// The raise is in the log. It commits in this term, or the next leader decides again.
    pub(crate) fn proposed(&mut self, term: Term, level: Level) {
        self.proposed = Some((term, level));
    }
}
