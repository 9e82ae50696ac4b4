//! The kinds of disturbances, and for how long each has effects.
//!
//! A disturbance is a fault or other condition that can explain a symptom: a timeout, a rejected request, a
//! warning or an election.

use crate::fleet::SECOND;

/// Lists each cause once, for the type and for [`Cause::ALL`].
macro_rules! causes {
    ($($(#[$doc:meta])* $cause:ident,)*) => {
        /// A kind of disturbance of one member. In the variants, "it" is that member.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum Cause {
            $($(#[$doc])* $cause,)*
        }

        impl Cause {
            const ALL: &[Self] = &[$(Self::$cause),*];
        }
    };
}

causes! {
    /// Its cluster has just been bootstrapped. This cause ends a second after the first election.
    Start,
    /// Its process does not run, or is shutting down.
    Down,
    /// Its process is paused, or its event-loop iterations are slow.
    Pause,
    /// One of its links is cut or delayed, or a connection is reset or refused.
    Link,
    /// Poor conditions throughout the fault phase: packet loss, low bandwidth, or network or disk latency
    /// that is high for the election timeout.
    ///
    /// If a symptom has no other cause, its check counts as waived instead of passed.
    Weather,
    /// Its network or its disk is slow enough to be reported as slow, but too fast to explain a timeout.
    Latency,
    SlowDisk,
    FullDisk,
    /// Its disk fails reads or syncs.
    FailingDisk,
    /// Its files or its state are damaged or outdated, or it is repairing them.
    Damage,
    /// It has not caught up since another disturbance.
    CatchingUp,
    /// It receives or installs the leader's snapshot.
    Snapshot,
    /// Its cluster holds an election, which needs a cause of its own.
    Election,
    /// An operator asks it to transfer leadership.
    Transfer,
    /// It has a leader priority.
    Priority,
    /// It is the first to apply a membership change.
    Membership,
    /// It runs, but has not joined yet or was removed.
    Outsider,
    Learner,
    /// After a forced start, restore, copy or second bootstrap, the machines do not form one cluster.
    Fork,
    /// It was restored from a snapshot, and has not yet learned the history ID, which distinguishes the
    /// restored cluster from the original.
    Restored,
    /// It runs an earlier version.
    OldVersion,
    /// Its cluster still uses an older version ("level") of the data formats.
    OldFormat,
    /// Its wall clock is not the true time.
    WrongClock,
    /// The monotonic clocks differ in speed, which distorts its measurements of round trips.
    Drift,
    MemoryLimit,
    /// One more request could exceed its storage quota.
    Quota,
    /// It has uncommitted entries, and the size limit above which it rejects proposals is small.
    Backlog,
    /// A client asks it to raise or disarm an alarm.
    AlarmRequest,
    /// It has a NOSPACE alarm that an earlier disturbance explains.
    NoSpaceAlarm,
    /// It has a CORRUPT alarm that an earlier disturbance explains.
    CorruptAlarm,
    /// v3 authentication is enabled.
    V3Auth,
    /// A client sends it garbage.
    HostileClient,
    /// Clients flood it, or do not read their responses.
    Overload,
    /// Its backup target fails, or it may keep too little WAL for entries that await upload.
    Backup,
}

/// What can keep a member from taking part in consensus in time.
pub(crate) const DELAYS: &[Cause] = &[
    Cause::Start,
    Cause::Down,
    Cause::Pause,
    Cause::Link,
    Cause::Weather,
    Cause::SlowDisk,
    Cause::FullDisk,
    Cause::FailingDisk,
    Cause::Damage,
    Cause::CatchingUp,
    Cause::Snapshot,
    Cause::Election,
    Cause::Transfer,
    Cause::Outsider,
    Cause::Fork,
];

impl Cause {
    /// For how many nanoseconds after its end this disturbance can still explain a symptom, if at all.
    pub(super) fn aftermath(self, election_timeout: u64, reconnection: u64) -> Option<u64> {
        // Members need up to two timeouts to notice a loss, on clocks that may be slow, and may retry.
        let settling = 5 * election_timeout;
        Some(match self {
            Self::Start => return None,
            Self::Backlog | Self::Learner | Self::V3Auth => SECOND,
            // A message can be under way for three seconds.
            Self::Link | Self::Weather => settling + 3 * SECOND + reconnection,
            Self::Down | Self::Membership | Self::Outsider | Self::Fork | Self::HostileClient => {
                settling + SECOND + reconnection
            }
            _ => settling + 2 * SECOND,
        })
    }
}

/// A set of causes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Causes(u64);

impl Causes {
    pub(super) fn has(self, cause: Cause) -> bool {
        self.0 & (1 << cause as u32) != 0
    }

    pub(super) fn set(&mut self, cause: Cause, is_on: bool) {
        self.0 &= !(1 << cause as u32);
        self.add_if(cause, is_on);
    }

    pub(crate) fn add_if(&mut self, cause: Cause, holds: bool) {
        self.0 |= u64::from(holds) << cause as u32;
    }

    pub(super) fn iter(self) -> impl Iterator<Item = Cause> {
        Cause::ALL.iter().copied().filter(move |it| self.has(*it))
    }
}
