//! Reads the data directory of a stopped etcd member.
//!
//! The member continues under its own ID, in its own cluster, with what etcd would serve after a
//! restart. The database and the newest `.snap` file are each the state at some index, and the WAL is
//! replayed onto both. So it makes no difference whether etcd was stopped or killed.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::TryLockError;
use std::path::Path;

use quorra_core::limits;
use quorra_core::raft::Term;
use quorra_core::replica::Bootstrap;
use quorra_core::store::State;
use quorra_core::store::bolt::Bolt;
use quorra_core::store::import::{
    Message, Metadata, Release, Replay, import, import_v2, read_metadata,
};
use quorra_core::store::membership::{Member, Membership};

use super::entry::{Payload, RequestId};
use super::log::Log;
use super::members::{Members, REMOVAL_V2_INDICES};
use super::snap::{self, RESTORE_ADVICE};
use super::v2_snapshot::Content;
use super::{replay, v2};
use crate::storage::bolt_file::Snapshot;

/// What an etcd member held.
pub(super) struct Imported {
    /// The member, and the cluster that it continues in.
    pub(super) bootstrap: Bootstrap,
    /// The other members, if it continues alone.
    pub(super) left_behind: Vec<Member>,
    /// How many entries above the commit index were replayed because it is forced.
    pub(super) uncommitted: u64,
    /// Its Raft term, which its clients have seen.
    pub(super) term: Term,
    /// The v2 and v3 stores.
    pub(super) state: State,
    /// How many keys were attached to a lease that no longer exists.
    pub(super) orphans: u64,
    /// The ID of the last request that the member itself proposed.
    pub(super) last_request: Option<RequestId>,
}

/// How the member continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// With the members that it has. Several are accepted only if all were just restored from one snapshot.
    Unforced,
    /// Alone (`--force-new-cluster`), with all entries of its WAL. The commit index on disk lags behind the
    /// acknowledged writes, so the entries above it may have been committed.
    Forced,
    /// Alone, and without the entries above the commit index. etcd's flag and Quorra before 0.5.0 drop them.
    ForcedAtCommitIndex,
}

/// Reads etcd's `snap` and `wal` directories, and changes nothing in them.
pub(super) fn read(snap: &Path, wal: &Path, mode: Mode) -> Result<Imported, String> {
    let path = snap.join("db");
    let locked = Snapshot::open(&path).map_err(|error| at(&path, error))?;
    match locked.handle().try_lock_shared() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            return Err(at(&path, "a running etcd is using it. Stop that etcd first"));
        }
        Err(TryLockError::Error(error)) => return Err(at(&path, error)),
    }
    let known = Bolt::open(&locked).and_then(|bolt| read_metadata(&bolt));
    let applied_index = known.map_err(|error| at(&path, error))?.applied_index;
    let log = Log::read(wal, applied_index)?;
    let path = snap::received_database(snap, &log, applied_index)?.unwrap_or(path);
    let database = Snapshot::open(&path).map_err(|error| at(&path, error))?;
    let bolt = Bolt::open(&database).map_err(|error| at(&path, error))?;
    let known = read_metadata(&bolt).map_err(|error| at(&path, error))?;
    let release = log.cluster_version().or(known.cluster_version).unwrap_or_default();

    let mut recovered = recover_cluster(snap, wal, &log, &known, release)?;
    let (committed, mut left_behind) = (recovered.end, BTreeMap::new());
    if mode == Mode::Forced {
        // A member whose removal is not known to be committed may still be running.
        left_behind = recovered.members.current.clone();
        recovered.replay_tail(&log, &known, release).map_err(|error| at(wal, error))?;
    }
    let Recovered { mut members, mut v2, end } = recovered;
    let count = members.current.len() as u64;
    let is_restored = (log.term, log.commit_index, known.applied_index) == (1, count, count);
    if !members.current.contains_key(&log.member) {
        let text = format!("member {} was removed from its cluster. {RESTORE_ADVICE}", log.member);
        return Err(at(&path, text));
    }
    if mode != Mode::Unforced {
        // A change of peer URLs may never have been committed. This member keeps its committed URLs, as with
        // etcd's flag, and the others may run at either.
        if let Some(own) = left_behind.remove(&log.member) {
            members.current.insert(log.member, own);
        }
        for other in members.current.values().filter(|it| it.id != log.member) {
            let urls = &mut left_behind.entry(other.id).or_insert_with(|| other.clone()).peer_urls;
            urls.extend(other.peer_urls.iter().cloned());
            urls.sort();
            urls.dedup();
        }
        for other in left_behind.keys() {
            if members.remove(*other) {
                v2.spend_indices(REMOVAL_V2_INDICES);
            }
        }
        members.current.values_mut().for_each(|member| member.is_learner = false);
    } else if count > 1 && !is_restored {
        let text = format!(
            "it belongs to one of {count} members, and a cluster cannot be migrated one member at \
             a time. Restore one snapshot on all members. Or stop all etcd members, and start \
             only the last leader with --force-new-cluster as a one-member cluster"
        );
        return Err(at(&path, text));
    }
    let Members { current, removed } = members;
    let members = current.values().cloned().collect();
    let bootstrap = Bootstrap { cluster: log.cluster, member: log.member, members };
    let membership = Membership { cluster: log.cluster, members: current, removed };
    // A Quorra snapshot has its v2 data in an extra bbolt bucket. A restore with etcdutl keeps that bucket
    // but creates an empty v2 store, so prefer the bucket.
    let ours = import_v2(&bolt).map_err(|error| at(&path, error))?.filter(|_| is_restored);
    let is_from_etcd = ours.is_none();
    let v2 = ours.map_or_else(|| v2.finish().map_err(|error| at(snap, error)), Ok)?;

    let imported = import(&bolt, membership, v2, -1, limits::SLICE_KEYS);
    let (mut state, orphans) = imported.map_err(|error| at(&path, error))?;
    let mut v3 = Replay::new(&bolt, &mut state, release).map_err(|error| at(&path, error))?;
    let entries = log.entries(known.applied_index, end);
    for (index, payload) in entries.map_err(|gap| at(wal, format!("{gap}. {RESTORE_ADVICE}")))? {
        if let Payload::V3(request) = payload
            && let Err(error) = replay::apply(&mut v3, request, release)
        {
            if index <= committed {
                return Err(at(wal, format!("entry {index} {error}")));
            }
            // Without a quorum, etcd could never apply this entry either.
            log::warn!(
                "the v3 requests in etcd's WAL entries {index} to {end} are dropped, as by etcd's \
                 --force-new-cluster. They are not known to be committed, and the first cannot be \
                 replayed"
            );
            break;
        }
    }
    if is_from_etcd {
        state.close_unused_v2();
    }
    let (term, last_request) = (Term(log.term), log.last_request);
    let (left_behind, uncommitted) = (left_behind.into_values().collect(), end - committed);
    Ok(Imported { bootstrap, left_behind, uncommitted, term, state, orphans, last_request })
}

/// The membership and the v2 store, which etcd recovers together.
struct Recovered {
    members: Members,
    v2: v2::Replay,
    /// The last entry that was replayed.
    end: u64,
}

fn recover_cluster(
    snap: &Path,
    wal: &Path,
    log: &Log,
    database: &Metadata,
    release: Release,
) -> Result<Recovered, String> {
    // Since 3.6, etcd has no v2 API and the database's member list is authoritative, so no `.snap` file is
    // needed. The exception is a cluster that never had a leader: an older tool may just have restored it.
    let was_never_led = log.term <= 1;
    let is_before_3_6 = release != Release::default() && release < Release::V3_6;
    let needs_snapshot = was_never_led || is_before_3_6 || !database.is_versioned;
    let (snapshot, damaged) =
        if needs_snapshot { snap::newest(snap, log)? } else { Default::default() };
    let in_snapshot =
        |error| at(snap, format!("the snapshot at index {}: {error}", snapshot.index));
    let content = Content::parse(&snapshot.v2).map_err(in_snapshot)?;
    let known_members =
        Members::of_database(database).map_err(|error| at(&snap.join("db"), error))?;
    let (members, start) = if !snapshot.v2.is_empty() {
        (Members::of_v2_store(&content.root).map_err(in_snapshot)?, snapshot.index)
    } else if was_never_led || (needs_snapshot && snapshot.index == 0) {
        (Members::default(), 0)
    } else {
        (known_members.clone(), database.applied_index)
    };
    let v2 = v2::Replay::new(content).map_err(in_snapshot)?;

    let mut recovered = Recovered { members, v2, end: start };
    let replay_to = |recovered: &mut Recovered, end: u64| {
        let entries = log.entries(recovered.end, end).map_err(|gap| {
            let causes: String = damaged.iter().map(|cause| format!("{cause}; ")).collect();
            format!("{causes}{}. {RESTORE_ADVICE}", at(wal, gap))
        })?;
        for (index, payload) in entries {
            let applied = recovered.apply(payload, release, &known_members);
            applied.map_err(|error| at(wal, format!("entry {index}: {error}")))?;
        }
        recovered.end = recovered.end.max(end);
        Ok::<_, String>(())
    };
    // etcd does not sync its commit index, so the database can be ahead of it.
    replay_to(&mut recovered, log.commit_index.max(database.applied_index.min(log.last_index())))?;
    // The entries of the only voter are committed once they are written.
    if recovered.members.is_only_voter(log.member) {
        replay_to(&mut recovered, log.last_index())?;
    }
    for cause in &damaged {
        log::warn!(cause; "skipped a damaged etcd snapshot and replayed the WAL instead");
    }
    Ok(recovered)
}

impl Recovered {
    /// Continues with the entries that are not known to be committed. It stops before a removal of this
    /// member, which would make its data unusable.
    fn replay_tail(
        &mut self,
        log: &Log,
        database: &Metadata,
        release: Release,
    ) -> Result<(), String> {
        let known_members = Members::of_database(database)?;
        for (index, payload) in log.entries(self.end, log.last_index()).into_iter().flatten() {
            if matches!(payload, Payload::Membership(it) if Members::is_removal_of(it, log.member))
            {
                break;
            }
            let applied = self.apply(payload, release, &known_members);
            applied.map_err(|error| format!("entry {index}: {error}"))?;
            self.end = index;
        }
        Ok(())
    }

    fn apply(
        &mut self,
        payload: &Payload,
        release: Release,
        database: &Members,
    ) -> Result<(), String> {
        let indices = match payload {
            Payload::Membership(change) => self.members.apply(change, release, database)?,
            Payload::Publish(member) => usize::from(self.members.current.contains_key(member)),
            Payload::ClusterVersion(_) => 1,
            Payload::V2(request) => {
                self.v2.apply(&Message::read(request.clone())?);
                0
            }
            Payload::V3(_) | Payload::Empty => 0,
        };
        self.v2.spend_indices(indices);
        Ok(())
    }
}

fn at(path: &Path, error: impl Display) -> String {
    format!("{}: {error}", path.display())
}
