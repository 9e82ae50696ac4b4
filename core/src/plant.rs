//! Bugs that can be planted, to show that the simulator finds them.
//!
//! Where a rule is kept, the code asks whether the bug that breaks it is planted. With the feature
//! `plants` the simulator chooses one at run time, so that a single build tries them all.
//!
//! The invariant: without that feature, which no crate turns on by default, the answer is a
//! constant `false`, and there is nothing that could change it.

#[cfg(feature = "plants")]
use core::sync::atomic::{AtomicU8, Ordering};

/// Lists each bug once, for the type and for [`Bug::ALL`].
macro_rules! bugs {
    ($($(#[$doc:meta])* $bug:ident,)*) => {
        /// A mistake that this code, or another of its kind, once had.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Bug {
            $($(#[$doc])* $bug,)*
        }

        impl Bug {
            /// All of them.
            pub const ALL: &[Self] = &[$(Self::$bug),*];
        }
    };
}

bugs! {
    /// Leaders commit entries of earlier terms by counting (Raft paper, figure 8).
    PriorTermCommit,
    /// Leaders change members before an entry of their own term is applied (raft-dev, July 2015).
    EarlyChange,
    /// Leaders commit what is behind a change of the members by the majority before it.
    CommitPastChange,
    /// Leaders answer linearizable reads without asking a majority whether they still lead.
    ReadWithoutQuorum,
    /// Members apply and show what their own disk may still lose.
    EarlyApply,
    /// One member's state goes wrong now and then.
    DivergentApply,
    /// The right to a v2 write is not checked where the write stands in the log.
    UnjudgedWrite,
    /// A checkpoint's chunk takes 16 items before its size is looked at.
    LongChunks,
    /// A checkpoint takes the place of the log without having been read back.
    UnreadCheckpoint,
    /// A member whose log is empty takes its first members from the flags of a later start.
    LaterFlags,
    /// A start believes the end of the log that a failed sync has left in the page cache.
    TrustedCache,
    /// The cluster's time is the latest that a leader's wall clock ever showed.
    LatestWallClock,
    /// A half-received snapshot stays, and keeps its member from taking checkpoints.
    StaleSnapshot,
    /// A removed member goes as soon as it knows, whoever may still need its vote.
    EarlyFarewell,
    /// Heartbeats and votes wait behind entries.
    SharedLane,
    /// A restart forgets which entries leaders had replaced: they are taken for lost.
    ForgottenEntries,
    /// Parts of two members' snapshots of one entry are taken for parts of one.
    MixedSnapshots,
    /// A start does not ask how far its log had come.
    UnnoticedLoss,
    /// A directory of which only the count of starts is left is taken for a new one.
    ForgottenStart,
    /// A member votes although others remember more of its log than it holds.
    IncompleteVoter,
    /// A leader backs up entries that are not committed yet.
    UncommittedBackup,
    /// Retention takes every series with the same cluster ID for its own.
    BackupByClusterId,
    /// Retention measures ages with the wall clock.
    WallClockRetention,
    /// A leader backs up with whichever key it has, or with none.
    BackupKeyIsLocal,
    /// A restore ends before a piece that it cannot read, as if that did not exist.
    UnreadableIsAbsent,
    /// A restore to the time of a write leaves that write out.
    RestoreTimeOffByOne,
    /// A new leader does not give leases their full time.
    ShortLeases,
    /// A member that leads again goes on with the times that it had for leases.
    OldLeaseClock,
    /// A deposed leader revokes leases by its own times (etcd-io/etcd#15247).
    StaleRevocation,
    /// A lease is kept alive although its revocation is in the log.
    LateRenewal,
    /// A compaction takes the removal of a key that happened in its very revision.
    LostRemoval,
    /// A start does not count the newest revision if the store was compacted up to it.
    FallenRevision,
    /// A v3 watch with more to tell than there is room for forgets the rest.
    LostEvents,
    /// A v3 watch that is woken is told again what it has heard.
    DoubledEvents,
    /// The changes of a revision come one by one.
    SplitRevisions,
    /// A v3 watch is told how far it has come while events are on their way.
    EarlyProgress,
    /// A v3 watch from a coming revision on begins at once.
    EarlyWatch,
    /// No right is needed for what a transaction within a transaction does.
    UnjudgedNesting,
    /// A key may be attached to a lease whose other keys the caller may not write.
    UnjudgedLease,
    /// A v3 watch goes on when its user has lost the right to it.
    UnreviewedWatch,
    /// A token outlives the password that it was given for.
    LastingToken,
    /// A member that has just started judges a login by its own log alone.
    StaleLogin,
    /// A member that has just started refuses a token or a write by its own log alone.
    StaleRefusal,
    /// A contender wins when the key in front of his goes, whoever is in front of that.
    JumpedQueue,
    /// A lock is granted to a contender whose lease has ended while he waited.
    ExpiredLock,
    /// A leader whose key has gone may still proclaim.
    DeposedLeader,
    /// A snapshot has the leases of the moment when they are written, not those of its revision.
    LateLeases,
    /// A restore does not ask how far the history was compacted.
    UncompactedRestore,
    /// A leader raises the format level although some members do not support it.
    UngatedLevel,
    /// A leader finalizes an upgrade as soon as all members support the new format level.
    UnaskedFinalize,
    /// A renewal counts only once the leader has applied all earlier entries.
    WaitingRenewal,
    /// A renewal is acknowledged although a committed entry has revoked its lease.
    RevokedRenewal,
    /// A compaction keeps the values that were deleted at its revision.
    KeptValues,
    /// The prepared length of a WAL segment is not recorded, so a truncated file goes unnoticed.
    UnnotedLength,
    /// Members with the same IDs and peer secret talk to each other, whatever their histories.
    HistoriesMix,
    /// A member that repairs itself forgets its term and its vote.
    ForgetfulRepair,
    /// A member that repairs itself votes before it has its data back.
    EarlyRepairVote,
    /// A member that repairs itself serves reads before it has its data back.
    EarlyRepairRead,
    /// A repair deletes the state that it replaces, instead of setting it aside.
    DiscardedState,
    /// A salvage claims to have the entries behind the damage.
    HopefulSalvage,
    /// A finished import does not raise its fence again after it was disarmed.
    TrustedFence,
    /// An imported lease expires although it is renewed at the source.
    UnsharedLease,
    /// An import lists users only when the auth revision changes, which `auth enable` does not do.
    MissedAuthEnable,
    /// An import goes on with a source that has another history.
    UncheckedSource,
    /// An import replaces its complete copy without keeping it.
    UnkeptCopy,
    /// The switch of an import is applied after its abort.
    SwitchAfterAbort,
    /// The driver of an import goes on finishing after an abort, and never removes its fence.
    UnnoticedAbort,
    /// `member retire` skips members that have never started, because they have no name.
    RetireSkipsUnstarted,
    /// An empty member bootstraps although it must hear from all members, and some are silent.
    SilenceMeansNew,
    /// A rejoining member removes a member of the same name at other peer URLs.
    RejoinRemovesNamesake,
    /// A joining member campaigns when it has applied only some of the initial members.
    PartialCandidate,
    /// A new member serves reads before it has caught up.
    JoinerServesEmpty,
    /// A leader with a slow disk resigns although no other member is faster.
    ResignWithoutBetter,
    /// The key index keeps the old copy of a record that was moved out of a sparse block.
    HalfMovedRecord,
    /// A write that compares a range takes the whole slice, so long reads do not advance.
    StarvedReads,
    /// A gap in the audit log counts only the last batch that was dropped.
    UndercountedGap,
    /// The audit log drops a record without counting it if another one waits in the same turn.
    UnauditedResponse,
    /// Periodic compaction keeps no history, whatever the retention.
    IgnoredRetention,
    /// The expiry of a lease revokes a newer lease with the same ID.
    ExpiredSuccessor,
    /// A physical compaction returns before the history is freed.
    EarlyPhysical,
    /// An automatic watch ID may be one that the client has chosen for another watch.
    TakenWatchId,
    /// A leader without the import's flags accepts writes until the import begins.
    UnannouncedImport,
}

impl Bug {
    /// Whether the code is to make this mistake.
    #[inline(always)]
    #[must_use]
    pub fn is_planted(self) -> bool {
        #[cfg(feature = "plants")]
        return PLANTED.load(Ordering::Relaxed) == self as u8;
        #[cfg(not(feature = "plants"))]
        false
    }
}

/// From now on every member in this process has that bug, and no other.
#[cfg(feature = "plants")]
pub fn choose(bug: Option<Bug>) {
    PLANTED.store(bug.map_or(u8::MAX, |bug| bug as u8), Ordering::Relaxed);
}

#[cfg(feature = "plants")]
static PLANTED: AtomicU8 = AtomicU8::new(u8::MAX);
