//! What every simulated member has: an identity, options, and a recovery from its disk.
//!
//! A seat is a machine's index. A checkpoint is a Raft snapshot on disk.

use std::fmt;

use bytes::Bytes;
use quorra_core::identity::{ClusterId, Incarnation, MemberId};
use quorra_core::raft::{self, Index};
use quorra_core::replica::{
    Bootstrap, Options, Recovery, RecoveryError, RecoveryStep, Replica, needs_bootstrap,
};
use quorra_core::store::membership::Member as Identity;
use quorra_core::time::{Duration, Now};

use crate::check::view::View;
use crate::disk::Disk;
use crate::faults::Knobs;

/// The identity of the member in this seat.
pub(crate) fn identity(seat: usize) -> Identity {
    let peer_urls = vec![format!("http://10.0.0.{seat}:2380")];
    let id = MemberId::of_bootstrap(&peer_urls, "simulated");
    Identity { id, name: String::new(), peer_urls, client_urls: Vec::new(), is_learner: false }
}

/// Whether a member is meant to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    /// Not added yet.
    Spare,
    /// Not added yet, but about to replace a member that lost its disk.
    Successor,
    /// A member of the cluster.
    Member,
    /// It has lost its disk, and must not be restarted.
    Wiped,
    /// It was permanently removed from the cluster.
    Removed,
}

impl Standing {
    /// Whether it may be added.
    pub(crate) fn is_free(self) -> bool {
        matches!(self, Self::Spare | Self::Successor)
    }

    /// Whether the cluster lacks a member here until an operator has replaced it.
    pub(crate) fn leaves_a_gap(self) -> bool {
        matches!(self, Self::Wiped | Self::Successor)
    }

    /// Whether this seat's member was removed or wiped, or is a replacement that has not been added yet.
    pub(crate) fn is_gone(self) -> bool {
        self == Self::Removed || self.leaves_a_gap()
    }
}

/// The options of one start.
pub(crate) fn options(knobs: &Knobs, id: MemberId, incarnation: u64, seed: u64) -> Options {
    Options {
        raft: raft::Options {
            id,
            election_timeout: knobs.election_timeout,
            heartbeat_interval: knobs.heartbeat_interval,
            pre_vote: knobs.pre_vote,
            check_quorum: true,
            inflight_messages_max: knobs.inflight_messages_max,
            inflight_bytes_max: knobs.inflight_bytes_max,
            append_bytes_target: knobs.append_bytes_target,
            tail_bytes_max: knobs.tail_bytes_max,
            uncommitted_bytes_max: knobs.uncommitted_bytes_max,
        },
        incarnation: Incarnation(incarnation),
        seed,
        segment_bytes: knobs.segment_bytes,
        checkpoint_log_bytes: knobs.checkpoint_log_bytes,
        entries_kept: knobs.entries_kept(id),
        // Two members' checkpoints of one state need not be equal: some have smaller chunks.
        checkpoint_chunk_bytes: knobs.snapshot_part_bytes / if id.0 % 2 == 1 { 2 } else { 1 },
        snapshot_part_bytes: knobs.snapshot_part_bytes,
        v2_history_events: knobs.v2_history_events,
        slice_keys: knobs.slice_keys,
        request_bytes_max: 64 << 10,
        quota_bytes: knobs.quota_bytes,
        auto_compaction: knobs.auto_compaction,
        learners: Default::default(),
        lease_checkpoint_interval: knobs.lease_checkpoint_interval,
        strict_reconfig_check: knobs.strict_reconfig_check,
        token_ttl: Some(Duration::from_secs(300)),
        version: "3.7.4".into(),
    }
}

/// What a member is started with when its disk is empty.
pub(crate) fn bootstrap(cluster: ClusterId, member: MemberId, members: Vec<Identity>) -> Bootstrap {
    Bootstrap { cluster, member, members }
}

/// The bootstrap configuration of a start without flags: a new single-member cluster.
fn without_flags(member: MemberId) -> Bootstrap {
    let peer_urls = vec!["http://localhost:2380".into()];
    let (name, client_urls, is_learner) = ("default".into(), Vec::new(), false);
    let alone = Identity { id: member, name, peer_urls, client_urls, is_learner };
    bootstrap(ClusterId::of(&[member]), member, vec![alone])
}

/// Why a member does not start.
#[derive(Clone, Copy, Debug)]
pub(crate) enum StartError {
    /// A write or sync failed during recovery, or the process crashed before it completed.
    Disk,
    /// Recovery could not read the disk's content, or rejected it.
    Content(RecoveryError),
}

impl StartError {
    /// Whether the error is transient, so that a later start may succeed.
    pub(crate) fn passes(self, disk: &Disk) -> bool {
        disk.condition.unreadable || matches!(self, Self::Disk)
    }
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Disk => f.write_str("its disk takes nothing"),
            Self::Content(error) => error.fmt(f),
        }
    }
}

/// Recovers a replica from a disk. `bootstrap` is passed on only if the disk needs it. Otherwise recovery
/// gets a default bootstrap configuration or none, to check that it relies on the disk alone.
///
/// # Errors
/// When the disk does not work, or holds what no crash can leave behind.
pub(crate) fn recover(
    disk: &mut Disk,
    options: Options,
    (bootstrap, is_forced): (Option<Bootstrap>, bool),
    now: Now,
) -> Result<Box<Replica>, StartError> {
    let found = disk.open();
    let bootstrap = if needs_bootstrap(&found, disk.has_run, is_forced) {
        bootstrap
    } else {
        (!found.is_empty()).then(|| without_flags(options.raft.id))
    };
    let recovery =
        Recovery::start(options, found, bootstrap, now).skipping_covered_wal(!disk.is_backed_up);
    run_recovery(
        disk,
        if is_forced { recovery.forcing_new_cluster() } else { recovery.repairing() },
    )
}

/// Reads and writes what a recovery asks for, until the replica is ready.
pub(crate) fn run_recovery(
    disk: &mut Disk,
    recovery: Recovery,
) -> Result<Box<Replica>, StartError> {
    let mut recovery = recovery.with_set_aside(disk.set_aside_numbers().len());
    let mut bytes: Option<Bytes> = None;
    loop {
        match recovery.next(bytes.take()) {
            RecoveryStep::Read(read) => bytes = disk.read(read).ok(),
            RecoveryStep::Write(ops)
                if disk.has_room_for(&ops) && disk.write_at_start(ops.clone()) => {}
            RecoveryStep::Write(_) => return Err(StartError::Disk),
            RecoveryStep::Ready(mut replica) => {
                replica.note_set_aside(disk.set_aside_numbers());
                assert!(!disk.lacks_log(), "a member has started although its log was deleted");
                disk.has_run = true;
                return Ok(replica);
            }
            RecoveryStep::Failed(error) => return Err(StartError::Content(error)),
        }
    }
}

/// What a replica shows to the checkers. The state's hash is left out where nothing was applied since index
/// `known`.
pub(crate) fn view(replica: &Replica, known: Option<Index>) -> View {
    let status = replica.status();
    let changed = known != Some(status.applied_index);
    View {
        term: status.term,
        leads: status.role == raft::RoleName::Leader,
        commit_index: status.commit_index,
        applied_index: status.applied_index,
        last_index: replica.raft().last().index,
        base_index: replica.raft().base().index,
        state_hash: if changed { replica.state_hash() } else { None },
    }
}
