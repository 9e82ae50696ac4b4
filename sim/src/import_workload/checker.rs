//! The rules of an import. They compare what the clusters have applied, and what clients were told.
//!
//! A live import replicates a running cluster (the "source") into a new one (the "copy"). To finish, it makes
//! the source reject writes with a CORRUPT alarm (the "fence"), and then the copy starts to accept writes
//! (the "switch"). A fence is identified by the alarm's member ID. After a failure or an abort, the import
//! "releases" the source by removing its fence.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorra_core::replica::Replica;
use quorra_core::store::live_import::{Fences, Phase};
use quorra_core::store::v2::auth::PasswordHash;
use quorra_core::store::v3::Pair;
use quorra_core::store::v3::auth::{Auth, Permission};

use super::clients::{LOCK, TTL_MAX};
use super::response::{Promise, Response};
use super::{Deployment, ORIGINAL, SECOND};
use crate::check::{Rule, Verdict};

/// The time limit for raising a lost fence again, removing one that arrived late, and copying user changes.
pub(super) const BOUND: u64 = 5 * SECOND;
/// The time limit for copying password changes, which needs a snapshot of the source.
pub(super) const PASSWORD_BOUND: u64 = 60 * SECOND;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Access {
    pub(super) is_enabled: bool,
    users: Vec<(String, Vec<String>)>,
    roles: Vec<(String, Vec<Permission>)>,
}

impl Access {
    fn of(auth: &Auth) -> Self {
        Self {
            is_enabled: auth.is_enabled(),
            users: auth.users().map(|(name, user)| (name.into(), user.roles.clone())).collect(),
            roles: auth.roles().map(|(name, it)| (name.into(), it.to_vec())).collect(),
        }
    }
}

/// The newest state that any member of a cluster has applied.
#[derive(Debug, Default)]
pub(super) struct View {
    pub(super) applied: u64,
    pub(super) revision: i64,
    pub(super) keys: Vec<Pair>,
    pub(super) leases: usize,
    pub(super) access: Access,
    pub(super) passwords: Vec<Option<PasswordHash>>,
    access_changed: u64,
    /// The member ID of each alarm, and when it was raised.
    pub(super) alarms: BTreeMap<u64, u64>,
    /// When the last alarm was disarmed.
    unfenced_at: u64,
    pub(super) phase: Option<Phase>,
    phase_changed: u64,
    pub(super) fences: Option<Fences>,
    pub(super) switch_revision: i64,
    /// The newest source revision of which this cluster has had a complete copy.
    pub(super) copied: i64,
    /// The revisions at which the importing cluster has saved its imported data to a file that still exists.
    pub(super) kept: BTreeSet<i64>,
    is_aborted: bool,
}

#[derive(Default)]
pub(super) struct Checker {
    /// The state of each running cluster, and of the source that the run began with (the "original" source).
    pub(super) views: BTreeMap<Deployment, View>,
    /// The original source was stopped for good.
    pub(super) is_source_gone: bool,
    /// The revision whose deletions the source omits from watches. Only scenarios set it, and they compare
    /// the copy's keys themselves.
    pub(super) omitted_deletions: Option<i64>,
    /// The puts that the original source has acknowledged, by revision.
    pub(super) written: BTreeMap<i64, Bytes>,
    /// When the original source reached each revision, and its keys then.
    history: BTreeMap<i64, (u64, Vec<Pair>)>,
    /// When each fence first reached the source.
    fenced_at: BTreeMap<u64, u64>,
    /// The fences that the operator has tried to disarm.
    disarmed: BTreeSet<u64>,
    /// The fence of each import that has finished.
    switches: BTreeSet<u64>,
    promises: BTreeMap<i64, Promise>,
}

impl Checker {
    pub(super) fn source(&self) -> &View {
        &self.views[&ORIGINAL]
    }

    /// Updates the cluster's view from one member after an event-loop iteration, and checks the new state.
    pub(super) fn observe(&mut self, now: u64, cluster: Deployment, replica: &Replica) -> Verdict {
        let (status, state) = (replica.status(), replica.state());
        let view = self.views.entry(cluster).or_default();
        if status.applied_index.0 <= view.applied || state.is_blocked() {
            return Ok(());
        }
        (view.applied, view.revision) = (status.applied_index.0, state.revision());
        view.leases = state.v3().leases_len();
        view.keys = Vec::from_iter(state.v3().records_at(view.revision).map(|record| Pair {
            key: Bytes::copy_from_slice(record.key()),
            value: Bytes::copy_from_slice(record.value()),
            create_revision: record.create_revision(),
            mod_revision: record.mod_revision(),
            version: record.version(),
            lease: record.lease(),
            sub: 0,
        }));
        let access = Access::of(state.v3_auth());
        let passwords = Vec::from_iter(state.v3_auth().users().map(|(_, user)| user.hash.clone()));
        if access != view.access || passwords != view.passwords {
            (view.access, view.passwords, view.access_changed) = (access, passwords, now);
        }
        if !view.alarms.is_empty() {
            view.unfenced_at = now;
        }
        let alarms = replica.alarms().into_iter().map(|alarm| alarm.member.0);
        view.alarms = alarms.map(|id| (id, view.alarms.get(&id).copied().unwrap_or(now))).collect();
        if cluster == ORIGINAL {
            self.history.entry(view.revision).or_insert_with(|| (now, view.keys.clone()));
            for fence in view.alarms.keys() {
                self.fenced_at.entry(*fence).or_insert(now);
            }
            return Ok(());
        }
        Rule::OwnFence.require(view.alarms.is_empty(), || {
            format!("cluster {cluster} is fenced, and is not the source")
        })?;
        let Some(import) = state.live_import() else { return Ok(()) };
        let ttl = state.v3().leases(None).map(|(_, lease)| lease.ttl).max().unwrap_or(0);
        Rule::TruthfulImport.require(ttl <= TTL_MAX, || {
            format!("cluster {cluster} has a lease with a TTL of {ttl} s")
        })?;
        let is_released = view.phase == Some(Phase::Releasing) && import.phase != Phase::Releasing;
        let released =
            view.fences.filter(|_| is_released).map(|it| (it.current(), view.phase_changed));
        view.fences = Some(Fences::new(import, state.source_watch(), status.cluster.0));
        view.switch_revision = state.source_watch().map_or(0, |watch| watch.switch_revision);
        view.is_aborted |= import.after_release == Phase::Aborted;
        let is_new = view.phase.replace(import.phase) != Some(import.phase);
        if is_new {
            view.phase_changed = now;
        }
        if let Some((fence, begun)) = released {
            self.check_release(cluster, fence, begun)?;
        }
        match import.phase {
            Phase::Following | Phase::Finishing => self.check_copy(cluster),
            Phase::Finished if is_new => self.check_switch(cluster),
            Phase::Loading | Phase::Aborted => self.check_partial_copy(cluster, replica),
            _ => Ok(()),
        }
    }

    /// Checks that `fence` is gone from the source when the import reports its release as complete. The
    /// exception is a fence that a delayed request has raised since the release began, at time `begun`.
    fn check_release(&self, cluster: Deployment, fence: u64, begun: u64) -> Verdict {
        let is_removed = self.source().alarms.get(&fence).is_none_or(|raised| *raised >= begun);
        Rule::OwnFence.require_unless(self.is_source_gone, is_removed, || {
            format!("cluster {cluster} reports its fence as removed, and the source still has it")
        })
    }

    pub(super) fn on_copy(&mut self, cluster: Deployment, revision: i64, is_kept: bool) {
        let kept = &mut self.views.entry(cluster).or_default().kept;
        if is_kept {
            kept.insert(revision);
        } else {
            kept.remove(&revision);
        }
    }

    fn check_partial_copy(&self, cluster: Deployment, replica: &Replica) -> Verdict {
        let View { revision, keys, copied, kept, .. } = &self.views[&cluster];
        let has_all_keys = self.history.get(revision).is_none_or(|(_, wanted)| keys == wanted);
        if revision >= copied && (has_all_keys || self.omitted_deletions.is_some()) {
            return Ok(());
        }
        Rule::KeptCopy.require(kept.last().unwrap_or(&0) >= copied, || {
            format!("cluster {cluster} has discarded its copy at revision {copied} before it has a new one")
        })?;
        Rule::TruthfulImport.require(replica.import_forbids_snapshot(), || {
            format!("cluster {cluster} offers a snapshot of a partial copy")
        })
    }

    fn check_copy(&mut self, cluster: Deployment) -> Verdict {
        let newest = self.source().revision;
        let View { revision, keys, copied, access, .. } = self.views.entry(cluster).or_default();
        Rule::KeptCopy.require((*copied..=newest).contains(revision), || {
            format!("cluster {cluster} went from revision {copied} to {revision}, and its source reached {newest}")
        })?;
        *copied = *revision;
        Rule::SameAccess.require(!access.users.is_empty(), || {
            format!("cluster {cluster} has lost the user root")
        })?;
        let Some((_, wanted)) = self.history.get(revision) else { return Ok(()) };
        Rule::KeptCopy.require_unless(self.omitted_deletions.is_some(), keys == wanted, || {
            format!("at revision {revision}, cluster {cluster} has {keys:?}, and its source had {wanted:?}")
        })
    }

    fn check_switch(&mut self, cluster: Deployment) -> Verdict {
        let (source, view) = (&self.views[&ORIGINAL], &self.views[&cluster]);
        Rule::AbortWins.require(!view.is_aborted, || format!("cluster {cluster} has finished"))?;
        let fence = view.fences.map_or(0, Fences::current);
        let Some(fenced_at) = self.fenced_at.get(&fence) else {
            return Err(
                Rule::OneWriter.broken(&format!("cluster {cluster} has finished without a fence"))
            );
        };
        let is_only =
            self.switches.insert(fence) && self.switches.difference(&self.disarmed).count() <= 1;
        Rule::OneWriter
            .require(is_only, || format!("cluster {cluster} has finished beside another import"))?;
        let due = self.source_revision_at(*fenced_at);
        Rule::KeptCopy.require(view.switch_revision >= due, || {
            format!("cluster {cluster} has finished without revision {due}")
        })?;
        let (ours, theirs) = ((&view.access, &view.passwords), (&source.access, &source.passwords));
        Rule::SameAccess.require(ours == theirs || source.access_changed >= *fenced_at, || {
            format!("cluster {cluster} has finished with {ours:?}, and the source has {theirs:?}")
        })
    }

    fn source_revision_at(&self, time: u64) -> i64 {
        self.history.iter().rfind(|(_, (at, _))| *at < time).map_or(0, |(revision, _)| *revision)
    }

    pub(super) fn on_response(&mut self, response: Response) -> Verdict {
        match response {
            Response::Written { by: ORIGINAL, revision, key } => {
                drop(self.written.insert(revision, key));
            }
            Response::Written { by, .. } => {
                let phase = self.views.get(&by).and_then(|view| view.phase);
                Rule::OneWriter.require(phase.is_none_or(|it| it == Phase::Finished), || {
                    format!("cluster {by} has accepted a write in the phase {phase:?}")
                })?;
            }
            Response::Read { by, revision, sent } => {
                let due = match self.views.get(&by) {
                    Some(View { phase: Some(Phase::Finished), switch_revision, .. }) => {
                        self.source_revision_at(sent).min(*switch_revision)
                    }
                    Some(View { phase: Some(_), .. }) => self.source_revision_at(sent),
                    _ => 0,
                };
                Rule::TruthfulImport.require(revision >= due, || {
                    format!("cluster {by} served a linearizable read at revision {revision}, when the source had {due}")
                })?;
            }
            Response::Holds(promise) => {
                // An import need not honor a lease that was confirmed by a deleted cluster, or by one that
                // has replaced the source. A holder that relied on such a confirmation may have lost the
                // lock.
                let binds =
                    |by| by == ORIGINAL || self.views.get(&by).is_some_and(|it| it.phase.is_some());
                let is_unbroken = self.promises.get(&promise.lease).is_none_or(|it| binds(it.by));
                if is_unbroken {
                    self.promises.insert(promise.lease, promise);
                }
            }
            Response::Released(lease) => self.promises.retain(|held, _| *held != lease),
            Response::Aborted(by) => {
                self.views.entry(by).and_modify(|view| view.is_aborted = true);
            }
            Response::Disarming(fence) => self.disarmed.extend([fence]),
        }
        Ok(())
    }

    /// Checks what must hold at all times. Time limits count at the earliest from `calm_from`, when faults
    /// stop having effects.
    pub(super) fn check(&self, now: u64, calm_from: u64) -> Verdict {
        for (cluster, view) in &self.views {
            let (Some(phase), Some(fences), source) = (view.phase, view.fences, self.source())
            else {
                continue;
            };
            let is_within = |bound, since: u64| {
                self.is_source_gone || now <= since.max(calm_from).max(view.phase_changed) + bound
            };
            match phase {
                Phase::Finished => {
                    self.check_finished(now, *cluster, fences.current())?;
                    let is_fenced =
                        !source.alarms.is_empty() || is_within(BOUND, source.unfenced_at);
                    Rule::OneWriter.require(is_fenced, || {
                        format!("cluster {cluster} does not raise its fence again")
                    })?;
                }
                Phase::Finishing => {}
                _ => {
                    let mut own = source.alarms.iter().filter(|(id, _)| fences.contains(**id));
                    Rule::OwnFence.require(
                        own.all(|(_, since)| is_within(BOUND, *since)),
                        || {
                            format!(
                                "cluster {cluster} leaves the source fenced in the phase {phase:?}"
                            )
                        },
                    )?;
                }
            }
            let follows = (view.access == source.access || is_within(BOUND, source.access_changed))
                && (view.passwords == source.passwords
                    || is_within(PASSWORD_BOUND, source.access_changed));
            Rule::SameAccess.require(follows || phase != Phase::Following, || {
                let [ours, theirs] = [view, source].map(|it| (&it.access, &it.passwords));
                format!("cluster {cluster} has {ours:?}, and the source has {theirs:?}")
            })?;
        }
        Ok(())
    }

    fn check_finished(&self, now: u64, cluster: Deployment, fence: u64) -> Verdict {
        let (source, view) = (self.source(), &self.views[&cluster]);
        Rule::AbortWins.require(!view.is_aborted, || format!("cluster {cluster} has finished"))?;
        let is_frozen =
            source.alarms.contains_key(&fence) && source.revision == view.switch_revision;
        Rule::OneWriter.require(is_frozen || self.disarmed.contains(&fence), || {
            format!(
                "cluster {cluster} and the source accept writes, and nobody has disarmed the fence"
            )
        })?;
        let holder = view.keys.iter().find(|pair| pair.key == LOCK).map(|pair| pair.lease);
        self.promises.values().try_for_each(|&Promise { by, lease, acquired: (at, revision), until }| {
            let has_lock = at == cluster || at == ORIGINAL && revision <= view.switch_revision;
            let is_bound = has_lock && now < until && [ORIGINAL, cluster].contains(&by);
            Rule::OneHolder.require(!is_bound || holder == Some(lease), || {
                format!("cluster {by} has confirmed lease {lease}, but in cluster {cluster} the lock's lease is {holder:?}")
            })
        })
    }
}
