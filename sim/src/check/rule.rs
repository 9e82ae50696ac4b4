//! The invariants ("rules") that the simulator checks, each with the sentence that a failure report prints.
//!
//! A [`Violation`] of a rule has two lines: that sentence, and what was observed. The second line
//! names members as `m1` and calls as `call 57`, like the trace. It starts with `At 1.234567 s: ` if
//! the rule was broken earlier than the run ended.

use std::cell::RefCell;

use super::{Verdict, Violation};
use crate::describe::Time;

/// Lists each rule once, for the type and for `Rule::ALL`.
macro_rules! rules {
    ($($rule:ident,)*) => {
        /// An invariant that the simulator checks.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[allow(missing_docs, reason = "`sentence` explains each")]
        pub enum Rule {
            $($rule,)*
        }

        impl Rule {
            pub(crate) const ALL: &[Self] = &[$(Self::$rule),*];
        }
    };
}

rules! {
    OneVote,
    OneLeader,
    Forward,
    LogMatching,
    CompleteLeader,
    SameEntries,
    SameState,
    MembershipChange,
    Configuration,
    DurableCommit,
    DurableClaim,
    DurableApply,
    Restart,
    Starts,
    SetAside,
    Salvage,
    Checkpoint,
    Backup,
    ExactRestore,
    BackupHealth,
    BackupSchedule,
    Retention,
    Encrypted,
    LastUpload,
    FormatLevel,
    Linearizable,
    MonotonicRead,
    Joined,
    Explained,
    KeptWrite,
    AppliedOnce,
    Compaction,
    LeaseTtl,
    KeyTtl,
    Watch,
    Permission,
    Limit,
    Refusal,
    Answered,
    Quiet,
    Fair,
    Audited,
    Prompt,
    Idle,
    LeaseEnds,
    Recovers,
    SlowDisks,
    Bounded,
    Protocol,
    NoPanic,
    Deterministic,
    OneHistory,
    OneStore,
    RightSide,
    LastCopy,
    NoEmptyCluster,
    MeantMember,
    WholeJob,
    Completes,
    OneWriter,
    OwnFence,
    AbortWins,
    OneHolder,
    SameAccess,
    KeptCopy,
    TruthfulImport,
    AutoCompaction,
    KeyEnds,
    Counted,
    Throttle,
    StableLeader,
    Failover,
    LeaderRests,
    Diagnosis,
    Cleanup,
}

/// How often a rule was checked, and how often it was waived.
type Tally = (Rule, [u64; 2]);

thread_local! {
    /// Indexed by the rule's discriminant. Each run has its own thread, so these are the counts of one run.
    static TALLIES: RefCell<Vec<Option<Tally>>> = const { RefCell::new(Vec::new()) };
}

impl Rule {
    /// The rule in words.
    #[must_use]
    pub fn sentence(self) -> &'static str {
        match self {
            Self::OneVote => "A member votes for at most one candidate in a term.",
            Self::Backup => {
                "A backup catches up, and each of its points restores the committed state."
            }
            Self::ExactRestore => {
                "A restore gives the requested point of the intended history, or refuses."
            }
            Self::BackupHealth => {
                "A backup is restorable, or its cluster reports in time why it is not."
            }
            Self::BackupSchedule => {
                "Backup tasks run at their intervals, and pause after a failure."
            }
            Self::Retention => {
                "Retention deletes what is obsolete in its own history, and nothing else."
            }
            Self::Encrypted => {
                "An encrypted backup never continues in plaintext or with a wrong key."
            }
            Self::LastUpload => "A cluster that is stopped cleanly uploads the rest of its log.",
            Self::Failover => {
                "A write at a member with a healthy quorum does not time out because the leader changes."
            }
            Self::LeaderRests => "On a steady network, the leadership comes to rest.",
            Self::Diagnosis => "A cluster is reported as healthy if, and only if, it works.",
            Self::Cleanup => {
                "What a member has admitted, it can snapshot, restart with and clean up within its memory and disk."
            }
            Self::OneLeader => "A term has at most one leader.",
            Self::Forward => "A member's term, commit index and applied index never decrease.",
            Self::LogMatching => "An index and a term identify one log entry, and all before it.",
            Self::CompleteLeader => "A new leader's log holds every committed entry.",
            Self::SameEntries => "Members apply only committed entries, and all apply the same.",
            Self::SameState => "Members that have applied the same entries hold the same state.",
            Self::MembershipChange => "The membership changes one member at a time, by the log.",
            Self::Configuration => "Raft's voters and learners are those of the member list.",
            Self::DurableCommit => "An entry is committed only when a quorum has it on disk.",
            Self::DurableClaim => {
                "A member sends a term, vote or acknowledgement only after syncing it."
            }
            Self::DurableApply => "A member applies an entry only after syncing it.",
            Self::Restart => "A restart keeps the term, the vote and the entries that were synced.",
            Self::Starts => "A member starts, unless damage leaves its identity or vote in doubt.",
            Self::SetAside => "What could be exported before a repair can be exported after it.",
            Self::Salvage => {
                "A salvage is the state at a committed entry, and omits nothing of intact files."
            }
            Self::Checkpoint => {
                "A state that is loaded from a snapshot equals the one that was saved."
            }
            Self::FormatLevel => {
                "No member is given a format level that it does not support, and no upgrade is finalized unasked."
            }
            Self::Linearizable => {
                "A linearizable call sees every write that completed before it began."
            }
            Self::MonotonicRead => {
                "A member never returns an older revision than it has returned before."
            }
            Self::Joined => "A member never serves a state from before it joined.",
            Self::Explained => "Every response is the one that the committed log explains.",
            Self::KeptWrite => "An acknowledged write is never lost.",
            Self::AppliedOnce => "A write takes effect at most once, and a rejected write never.",
            Self::Compaction => "Compacted revisions cannot be read, and all others can.",
            Self::LeaseTtl => {
                "A lease lives for its TTL after each renewal, and until it is revoked."
            }
            Self::KeyTtl => "A v2 key does not expire before its TTL.",
            Self::Watch => {
                "A watch delivers every event of its keys once, in order, by whole revisions."
            }
            Self::Permission => "A client reads, watches and changes only what its roles allow.",
            Self::Limit => {
                "A member at its quota, disk or memory limit rejects writes that add data."
            }
            Self::Refusal => "A request is rejected only for a reason that holds.",
            Self::Answered => "Without faults, every call is answered and every stream advances.",
            Self::StableLeader => {
                "A single follower that does not hear the leader cannot depose it."
            }
            Self::Quiet => "Each warning, and each election after the first, has a cause.",
            Self::Fair => "Every call advances while other clients flood the member.",
            Self::Audited => "Every response has an audit record, or is counted in a gap.",
            Self::Prompt => "An idle cluster answers within a few round trips.",
            Self::Idle => "An idle cluster closes its WALs, and then neither writes nor spins.",
            Self::LeaseEnds => {
                "Without faults, a lease expires on time, and its TTL is checkpointed."
            }
            Self::Recovers => "After the faults end, the cluster recovers and serves writes.",
            Self::SlowDisks => "Writes commit while all disks are slow.",
            Self::Bounded => "A member's disk, memory and work per turn stay within their bounds.",
            Self::Protocol => "A member follows the protocols that it speaks.",
            Self::NoPanic => "A member never panics.",
            Self::Deterministic => "A seed always gives the same run.",
            Self::OneWriter => {
                "An import leaves one writable store, and reports the writes that slip through."
            }
            Self::OwnFence => {
                "An import fences only its source, and only while it finishes or is finished."
            }
            Self::AbortWins => "An aborted import never finishes.",
            Self::OneHolder => {
                "A lock whose lease is renewed on either side of an import stays with its holder."
            }
            Self::SameAccess => {
                "An import has the users, permissions and auth setting of its source."
            }
            Self::KeptCopy => {
                "An import has exactly its source's keys, and keeps them if the source loses them."
            }
            Self::TruthfulImport => {
                "An importing member serves current data or fails, and says what it waits for."
            }
            Self::AutoCompaction => {
                "Automatic compaction keeps its retention, and drops older history on time."
            }
            Self::KeyEnds => "Without faults, a v2 key expires on time.",
            Self::Throttle => "A client gets what its limit allows, no more and no less.",
            Self::Counted => "Metrics and statistics count what has happened.",
            Self::OneHistory => "Members of different histories never exchange entries or state.",
            Self::OneStore => {
                "Five seconds after two histories of a cluster meet, a client of both sees one store."
            }
            Self::RightSide => {
                "A cluster with a quorum of intact members, which the operator has not replaced, serves."
            }
            Self::LastCopy => {
                "No automatic procedure destroys the last intact copy of a committed state."
            }
            Self::NoEmptyCluster => {
                "With --bootstrap-requires-all-members, no empty cluster forms beside a member's data."
            }
            Self::MeantMember => "A procedure removes or promotes only the member that was meant.",
            Self::WholeJob => "A procedure that reports success has done its whole job.",
            Self::Completes => "After the faults end, a procedure completes if there is quorum.",
        }
    }

    /// Creates a violation of this rule. `observed` describes what happened.
    #[must_use]
    pub fn broken(self, observed: &str) -> Violation {
        Violation(format!("{}\n{observed}", self.sentence()))
    }

    /// The rule holds if `condition` does.
    ///
    /// # Errors
    /// If it does not.
    pub fn require(self, condition: bool, observed: impl FnOnce() -> String) -> Verdict {
        self.judge();
        if condition { Ok(()) } else { Err(self.broken(&observed())) }
    }

    /// Like `require`, but waives the rule if `is_excused`.
    pub(crate) fn require_unless(
        self,
        is_excused: bool,
        condition: bool,
        observed: impl FnOnce() -> String,
    ) -> Verdict {
        if is_excused {
            self.excuse();
            return Ok(());
        }
        self.require(condition, observed)
    }

    /// Counts a case in which the rule could have failed the run.
    pub(crate) fn judge(self) {
        self.count(0);
    }

    /// Counts a case in which the rule was not applied.
    pub(crate) fn excuse(self) {
        self.count(1);
    }

    fn count(self, column: usize) {
        TALLIES.with_borrow_mut(|all| {
            if all.len() <= self as usize {
                all.resize(self as usize + 1, None);
            }
            all[self as usize].get_or_insert((self, [0; 2])).1[column] += 1;
        });
    }

    /// Returns how often this thread has checked and waived each rule, and resets those counts.
    pub(crate) fn take_tallies() -> impl Iterator<Item = Tally> {
        TALLIES.take().into_iter().flatten()
    }

    /// Like `require`, for something that happened at an earlier `time`.
    ///
    /// # Errors
    /// If `condition` does not hold.
    pub fn require_at(
        self,
        time: u64,
        condition: bool,
        observed: impl FnOnce() -> String,
    ) -> Verdict {
        self.require(condition, || format!("At {}: {}", Time(time), observed()))
    }
}

impl Violation {
    /// The sentence of the rule, and what was observed.
    #[must_use]
    pub fn parts(&self) -> (Option<&str>, &str) {
        self.0.split_once('\n').map_or((None, &self.0), |(rule, observed)| (Some(rule), observed))
    }

    /// When the rule was broken, if the text says so. Rounded up to a microsecond.
    #[must_use]
    pub fn time(&self) -> Option<u64> {
        let (seconds, _) = self.parts().1.strip_prefix("At ")?.split_once(" s: ")?;
        Some(seconds.replace('.', "").parse::<u64>().ok()? * 1_000 + 999)
    }
}

/// Attributes a violation to a rule, unless it already names one.
pub(crate) trait Under {
    fn under(self, rule: Rule) -> Self;
}

impl<T> Under for Result<T, Violation> {
    fn under(self, rule: Rule) -> Self {
        rule.judge();
        self.map_err(|violation| match violation.parts() {
            (None, observed) => rule.broken(observed),
            (Some(_), _) => violation,
        })
    }
}
