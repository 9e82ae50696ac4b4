//! Bugs that can be switched on (*planted*), to show that the simulator finds them.
//!
//! Code that enforces a rule checks whether the bug that breaks the rule is planted. With the feature
//! `plants`, the simulator chooses a bug at run time, so that one binary can test them all.
//!
//! Without that feature, which no crate enables by default, every check is the constant `false`.
//!
//! A *checkpoint* is a Raft snapshot on disk. An *import* copies a running etcd cluster, its *source*. To
//! finish, it blocks writes at the source (the *fence*), and then enables them here (the *switch*).

#[cfg(feature = "plants")]
use core::sync::atomic::{AtomicU8, Ordering};

/// Lists each bug once, for the type and for [`Bug::ALL`].
macro_rules! bugs {
    ($($(#[$doc:meta])* $bug:ident,)*) => {
        /// A bug that Quorra or a similar system once had.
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
    /// Leaders commit entries after a membership change with a quorum of the old configuration.
    CommitPastChange,
    /// Leaders answer linearizable reads without asking a majority whether they still lead.
    ReadWithoutQuorum,
    /// Members apply and serve entries that are not yet durable on their own disk.
    EarlyApply,
    /// One member's state occasionally diverges.
    DivergentApply,
    /// Permissions for a v2 write are not checked when it is applied.
    UnjudgedWrite,
    /// A checkpoint adds v2 items to a chunk 16 at a time, ignoring the chunk's size limit in between.
    LongChunks,
    /// A checkpoint takes the place of the log without having been read back.
    UnreadCheckpoint,
    /// A member that restarts with an empty log takes the initial cluster from its current flags, not from
    /// those of its first start.
    LaterFlags,
    /// Recovery trusts WAL records that a failed fsync has left only in the page cache.
    TrustedCache,
    /// The cluster time, by which v2 TTLs expire, is the latest time that any leader's wall clock ever
    /// showed.
    LatestWallClock,
    /// A half-received snapshot stays, and keeps its member from taking checkpoints.
    StaleSnapshot,
    /// A removed member exits as soon as it learns of its removal, although others may need its vote.
    EarlyFarewell,
    /// Heartbeats and votes share a peer connection with log entries, and queue behind them.
    SharedLane,
    /// A restart forgets which entries leaders had overwritten, and treats them as lost.
    ForgottenEntries,
    /// Chunks from two members' snapshots of the same index are combined into one file.
    MixedSnapshots,
    /// Recovery ignores the `mark` file, so a lost end of the WAL goes unnoticed.
    UnnoticedLoss,
    /// A data directory that has lost everything but its start counter (incarnation) is treated as new.
    ForgottenStart,
    /// A member votes although it has lost entries that it acknowledged.
    IncompleteVoter,
    /// A leader backs up entries that are not committed yet.
    UncommittedBackup,
    /// Backup retention may delete any backup with this cluster's ID, even one that another cluster wrote.
    BackupByClusterId,
    /// Retention measures ages with the wall clock.
    WallClockRetention,
    /// A leader backs up with whichever key it has, or with none.
    BackupKeyIsLocal,
    /// A restore silently stops before a backup file that it cannot read, as if the backup ended there.
    UnreadableIsAbsent,
    /// A restore to the time of a write leaves that write out.
    RestoreTimeOffByOne,
    /// A new leader does not give leases their full TTL.
    ShortLeases,
    /// A re-elected leader reuses the lease deadlines of its earlier term.
    OldLeaseClock,
    /// A deposed leader revokes leases by its stale deadlines (etcd-io/etcd#15247).
    StaleRevocation,
    /// A lease is kept alive although its revocation is in the log.
    LateRenewal,
    /// A compaction drops a delete event at exactly the compaction revision.
    LostRemoval,
    /// A restart loses the newest revision if the store was compacted up to it.
    FallenRevision,
    /// A v3 watch drops the events that do not fit in the available buffer space.
    LostEvents,
    /// A v3 watch that is woken resends events that it has already delivered.
    DoubledEvents,
    /// The events of one revision are sent in separate watch responses.
    SplitRevisions,
    /// A v3 watch sends a progress notification ahead of pending events.
    EarlyProgress,
    /// A v3 watch with a future start revision begins at once.
    EarlyWatch,
    /// Permissions are not checked in nested transactions.
    UnjudgedNesting,
    /// A key may be attached to a lease whose other keys the caller may not write.
    UnjudgedLease,
    /// A v3 watch continues after its user has lost the permission for it.
    UnreviewedWatch,
    /// A token remains valid after its user's password has changed.
    LastingToken,
    /// A member that has just started checks a login against its own, possibly stale, log.
    StaleLogin,
    /// A member that has just started rejects a token or a write based on its own, possibly stale, log.
    StaleRefusal,
    /// A lock or election waiter wins when its predecessor's key is deleted, although older keys
    /// remain.
    JumpedQueue,
    /// A lock is granted to a waiter whose lease has expired in the meantime.
    ExpiredLock,
    /// The leader of an Election can still proclaim after its key was deleted.
    DeposedLeader,
    /// A snapshot has the leases that exist when its lease section is written, not those at its revision.
    LateLeases,
    /// A restore ignores the compaction revision.
    UncompactedRestore,
    /// A leader raises the format level although some members do not support it.
    UngatedLevel,
    /// A leader finalizes an upgrade as soon as all members support the new format level.
    UnaskedFinalize,
    /// A lease renewal takes effect only once the leader has applied all earlier entries.
    WaitingRenewal,
    /// A renewal is acknowledged although a committed entry has revoked its lease.
    RevokedRenewal,
    /// A compaction keeps the values that were deleted at its revision.
    KeptValues,
    /// The prepared length of a WAL segment is not recorded, so a truncated file goes unnoticed.
    UnnotedLength,
    /// Members with the same IDs and peer secret talk to each other, even if their logs come from different
    /// bootstraps or restores.
    HistoriesMix,
    /// A member that repairs itself forgets its term and its vote.
    ForgetfulRepair,
    /// A member that repairs itself votes before it has its data back.
    EarlyRepairVote,
    /// A member that repairs itself serves reads before it has its data back.
    EarlyRepairRead,
    /// A member that repairs itself deletes its old state, instead of keeping it under `set-aside/`.
    DiscardedState,
    /// A salvage of damaged files reports that it has recovered the entries after the damage.
    HopefulSalvage,
    /// After an import has finished, the fence (an alarm at the source) is not raised again if it gets
    /// disarmed.
    TrustedFence,
    /// An imported lease expires although it is renewed at the source.
    UnsharedLease,
    /// An import lists users only when the auth revision changes, which `auth enable` does not do.
    MissedAuthEnable,
    /// An import continues although the source's revision history no longer matches what was copied from it.
    UncheckedSource,
    /// An import that starts over discards its earlier complete copy of the source, instead of saving it.
    UnkeptCopy,
    /// The switch of an import is applied after its abort.
    SwitchAfterAbort,
    /// An import that is aborted while it finishes does not notice the abort, and never removes its fence.
    UnnoticedAbort,
    /// `member retire` skips members that have never started, because they have no name.
    RetireSkipsUnstarted,
    /// A member without data, which should bootstrap only after all other members have responded, does so
    /// although some are unreachable.
    SilenceMeansNew,
    /// A rejoining member removes a member of the same name at other peer URLs.
    RejoinRemovesNamesake,
    /// A joining member campaigns when it has applied only some of the initial members.
    PartialCandidate,
    /// A new member serves reads before it has caught up.
    JoinerServesEmpty,
    /// A leader with a slow disk resigns although no other member is faster.
    ResignWithoutBetter,
    /// After a v3 record is moved out of a mostly unused memory block, the key index still points to the old
    /// copy.
    HalfMovedRecord,
    /// A write that compares a range uses up the work budget of an event-loop iteration, so long reads do not
    /// advance.
    StarvedReads,
    /// When the audit log drops several batches in a row, it reports only the last one's records as dropped.
    UndercountedGap,
    /// The audit log drops a record, without counting it, if another record is already buffered in the same
    /// event-loop iteration.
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
    /// Whether this bug is switched on.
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
