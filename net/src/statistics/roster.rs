//! Remembers recent membership changes, so that the event timeline can name a member that has been removed.

use std::collections::{BTreeMap, VecDeque};

use quorra_core::identity::MemberId;
use quorra_core::store::membership::Membership;
use quorra_core::time::WallTime;

use super::ring::push;

const CHANGES_MAX: usize = 128;

#[derive(Clone, Debug, PartialEq, Eq)]
enum Change {
    Added,
    Promoted,
    /// Holds the name that the member had when it was removed.
    Removed(String),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Roster {
    /// Each member's name, and whether it is a learner.
    members: BTreeMap<MemberId, (String, bool)>,
    changes: VecDeque<(WallTime, MemberId, Change)>,
}

impl Roster {
    /// Returns the members that were removed, added or promoted since the last update.
    pub(super) fn update(&mut self, now: WallTime, membership: &Membership) -> Vec<MemberId> {
        let is_first = self.members.is_empty();
        let mut changes = Vec::new();
        self.members.retain(|id, (name, _)| {
            let stays = membership.members.contains_key(id);
            if !stays {
                changes.push((*id, Change::Removed(std::mem::take(name))));
            }
            stays
        });
        for member in membership.members.values() {
            let (name, was_learner) = self.members.entry(member.id).or_insert_with(|| {
                changes.extend((!is_first).then_some((member.id, Change::Added)));
                (String::new(), member.is_learner)
            });
            name.clone_from(&member.name);
            if std::mem::replace(was_learner, member.is_learner) && !member.is_learner {
                changes.push((member.id, Change::Promoted));
            }
        }
        let changed = changes.iter().map(|(id, _)| *id).collect();
        for (id, change) in changes {
            push(&mut self.changes, CHANGES_MAX, (now, id, change));
        }
        changed
    }

    /// The name of a removed member. It is empty if the member never started.
    pub(super) fn former_name(&self, member: MemberId) -> Option<&str> {
        self.changes.iter().find_map(|(_, id, change)| match change {
            Change::Removed(name) if *id == member && !self.members.contains_key(id) => {
                Some(name.as_str())
            }
            _ => None,
        })
    }

    /// Describes in a sentence how `member` was added, promoted or removed at `time`.
    pub(super) fn describe(&self, time: WallTime, member: MemberId, name: &str) -> Option<String> {
        let (.., change) = self.changes.iter().find(|(at, id, _)| (*at, *id) == (time, member))?;
        let name = self.former_name(member).filter(|name| !name.is_empty()).unwrap_or(name);
        Some(match change {
            Change::Added => format!("{name} was added."),
            Change::Promoted => format!("{name} was promoted."),
            Change::Removed(_) => format!("{name} was removed."),
        })
    }
}
