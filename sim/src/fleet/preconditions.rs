//! Checks a promotion and a raise of the format level at the moment when they take effect.
//!
//! The format level is the version of the data formats that a cluster uses. A history is a group of members
//! that must agree on one Raft log. A restore or a forced start begins another one (a fork).

use std::collections::BTreeMap;

use quorra_core::format::Level;
use quorra_core::identity::MemberId;
use quorra_core::raft::{Configuration, Index};
use quorra_core::replica::Replica;

use crate::check::{Rule, Verdict};

/// What the simulator knows about the members of one history.
#[derive(Default)]
pub(super) struct Preconditions {
    /// For each member, the highest format level that it has supported, and its highest log index so far.
    best: BTreeMap<MemberId, (Level, Index)>,
    /// The newest state that any of them has applied.
    newest: Option<(Index, Level, Configuration)>,
}

impl Preconditions {
    pub(super) fn has_run(&self, id: MemberId) -> bool {
        self.best.contains_key(&id)
    }

    /// Checks any promotion or level raise that this member is the first to apply. After a fork, unknown
    /// members are excused: they may have run without being counted for this history.
    pub(super) fn observe(&mut self, replica: &Replica, has_forked: bool) -> Verdict {
        let shown = (replica.levels().supported(), replica.raft().last().index);
        let best = self.best.entry(replica.id()).or_insert(shown);
        *best = (best.0.max(shown.0), best.1.max(shown.1));

        let (applied, state) = (replica.status().applied_index, replica.state());
        if state.is_blocked() || self.newest.as_ref().is_some_and(|(index, ..)| applied <= *index) {
            return Ok(());
        }
        let (level, members) = (state.level(), state.configuration());
        let Some((_, old_level, old)) = self.newest.replace((applied, level, members.clone()))
        else {
            return Ok(());
        };
        for id in members.voters.iter().chain(&members.learners) {
            let (best, was_learner) = (self.best.get(id), old.learners.contains(id));
            let is_unknown = has_forked && best.is_none();
            if level > old_level && (was_learner || old.voters.contains(id)) {
                Rule::FormatLevel.require_unless(
                    is_unknown,
                    best.is_some_and(|it| it.0 >= level),
                    || format!("the format level rises to {level}, which {id} has never supported"),
                )?;
            }
            if was_learner && members.voters.contains(id) {
                Rule::MembershipChange.require_unless(
                    is_unknown,
                    best.is_some_and(|it| it.1 > Index(0)),
                    || format!("{id} is promoted before it has received any entry"),
                )?;
            }
        }
        Ok(())
    }
}
