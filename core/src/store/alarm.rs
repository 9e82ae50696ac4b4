//! Alarms. An active alarm makes the cluster reject v3 writes until it is disarmed.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::{hash, v3};
use crate::identity::MemberId;
use crate::limits;

/// The type of an alarm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// A member has used up its quota. v3 puts and lease grants are rejected.
    NoSpace,
    /// The members' states differ. All v3 writes, lease grants and revocations are rejected.
    Corrupt,
}

/// An alarm for one member. The ID need not be that of an actual member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Alarm {
    /// The type of the alarm.
    pub kind: Kind,
    /// The member that the alarm is about.
    pub member: MemberId,
}

/// A change of the active alarms. Both kinds are idempotent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Activates the alarm.
    Raise(Alarm),
    /// Deactivates the alarm.
    Disarm(Alarm),
}

/// The alarms that were raised and not disarmed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Alarms(pub(super) BTreeSet<Alarm>);

impl Alarms {
    /// Applies a change and returns the affected alarm. The result is empty if there is no room for a new
    /// alarm, or if the alarm to disarm was not active.
    pub(super) fn change(&mut self, change: Change) -> Vec<Alarm> {
        match change {
            Change::Raise(alarm) => {
                let of_kind = self.iter().filter(|raised| raised.kind == alarm.kind).count();
                if of_kind >= limits::ALARMS_MAX && !self.0.contains(&alarm) {
                    return Vec::new();
                }
                self.0.insert(alarm);
                Vec::from([alarm])
            }
            Change::Disarm(alarm) => self.0.take(&alarm).into_iter().collect(),
        }
    }

    /// All active alarms.
    pub fn iter(&self) -> impl Iterator<Item = Alarm> + '_ {
        self.0.iter().copied()
    }

    /// Whether there is one of this kind.
    #[must_use]
    pub fn has(&self, kind: Kind) -> bool {
        self.iter().any(|alarm| alarm.kind == kind)
    }

    /// The alarm that rejects a v3 write, if any. `Corrupt` takes precedence over `NoSpace`.
    pub(super) fn against(&self, write: &v3::Write) -> Option<Kind> {
        if self.0.is_empty() {
            None
        } else if self.has(Kind::Corrupt) {
            Some(Kind::Corrupt)
        } else {
            write.has_put().then_some(Kind::NoSpace)
        }
    }

    /// The alarm that rejects a lease grant or revocation, if any. `NoSpace` allows a revocation, because it
    /// frees space.
    pub(super) fn against_lease(&self, is_granted: bool) -> Option<Kind> {
        match (self.has(Kind::Corrupt), is_granted && self.has(Kind::NoSpace)) {
            (true, _) => Some(Kind::Corrupt),
            (false, true) => Some(Kind::NoSpace),
            (false, false) => None,
        }
    }

    /// The alarms' part of the state hash. Zero if no alarm is active.
    pub(super) fn hash(&self) -> u64 {
        let alarms = self.iter().map(|Alarm { kind, member }| hash::of_pair(kind as u64, member.0));
        alarms.fold(0, u64::wrapping_add)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Any member ID is accepted, so without a limit a client could fill the memory of all members with
    /// alarms.
    #[test]
    fn alarms_are_bounded_by_kind() {
        let mut alarms = Alarms::default();
        let alarm = |kind, id| Alarm { kind, member: MemberId(id) };
        let mut raise = |alarm| alarms.change(Change::Raise(alarm)).len();
        let raised = (0..5_000).map(|id| raise(alarm(Kind::NoSpace, id))).sum::<usize>();
        assert_eq!(raised, limits::ALARMS_MAX);
        assert_eq!(raise(alarm(Kind::NoSpace, 1)), 1, "it is there");
        assert_eq!(raise(alarm(Kind::Corrupt, 5_000)), 1, "others find room");
    }
}
