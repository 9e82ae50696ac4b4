//! The operator, who creates, stops, restores and forks clusters, and rotates their key.

use quorra_core::backup::{Goal, Recovered, Request};
use quorra_core::format::Level;
use quorra_core::identity::ClusterId;
use quorra_core::raft::Index;
use quorra_core::store::membership::Membership;

use super::cluster::{Cluster, Member};
use super::model::{History, Origin};
use super::upload::{Destination, Flags};
use super::{BackupWorld, SECOND, STEP};
use crate::check::{Rule, Verdict};
use crate::core_world::{identity, member};
use crate::restore;

/// The gap between the highest revision in the target and the first revision of a restored cluster.
const REVISION_STEP: i64 = 1_000_000;

impl BackupWorld {
    pub(super) fn right_flags(&self) -> Flags {
        Flags { destination: Some(Destination::Shared), keys: self.model.keys.clone() }
    }

    pub(super) fn new_members(&mut self, cluster: ClusterId) -> Vec<Member> {
        let all = Vec::from_iter((0..self.chance.pick(&[1, 3, 3])).map(identity));
        let bootstraps = all.iter().map(|own| member::bootstrap(cluster, own.id, all.clone()));
        bootstraps.map(|it| Member::new(it, self.right_flags(), self.chance.fork())).collect()
    }

    /// Starts a cluster that has its parent's writes up to the revision `kept`.
    pub(super) fn launch(&mut self, members: Vec<Member>, origin: Origin, kept: i64) -> Verdict {
        let number = self.clusters.len();
        self.note(format!("c{number} starts with {} members: {origin:?}", members.len()));
        let mut cluster = Cluster::new(members, self.settings.clone(), self.chance.fork());
        cluster.clock_lag = number as i64;
        let is_old = self.hazards.old_format && origin == Origin::Empty;
        cluster.level = if is_old { Level::Two } else { Level::CURRENT };
        cluster.start(self.now)?;
        let starts =
            cluster.replicas().map(|it| (it.status().applied_index, it.state().revision()));
        let (applied, revision) = starts.max().expect("a cluster has members");
        // A member on a copied disk has not replayed its WAL yet, so take the starting point from the model.
        let (applied, revision) = match origin {
            Origin::Forced(parent) | Origin::Copied(parent) => {
                let last =
                    self.model.histories[parent].all_writes().rfind(|it| it.revision == kept);
                let last = last.filter(|_| revision < kept);
                (last.map_or(applied, |write| write.index), kept)
            }
            _ => (applied, revision),
        };
        let mut history = History::new(origin, self.now, applied, revision);
        history.knows_origin = cluster.replicas().all(|it| it.state().level() >= Level::Three);
        let writes =
            history.parent().into_iter().flat_map(|it| self.model.histories[it].all_writes());
        history.inherited.extend(writes.filter(|it| it.revision <= kept).cloned());
        if let Origin::Forced(parent) | Origin::Copied(parent) = origin {
            let items = self.model.histories[parent].items.iter();
            history.items.extend(items.filter(|(index, _)| *index <= applied).cloned());
        }
        self.model.histories.push(history);
        self.clusters.push(cluster);
        if is_old {
            self.pass(3 * SECOND)?;
            self.clusters[number].crash_all();
            self.clusters[number].level = Level::CURRENT;
        }
        self.clusters[number].start(self.now)?;
        self.pass(STEP)
    }

    /// Starts an empty cluster. All of these have the same cluster ID and member IDs.
    pub(super) fn create_cluster(&mut self) -> Verdict {
        if self.chance.per_mille(500) {
            self.rotate_key();
        }
        let members = self.new_members(ClusterId(1));
        self.launch(members, Origin::Empty, 0)
    }

    /// Adds a backup encryption key to all key files, which members reload while they run.
    pub(super) fn rotate_key(&mut self) {
        self.note("the operator adds a key".into());
        self.model.keys.push(self.model.keys.len() as u64 + 1);
        for member in self.clusters.iter_mut().flat_map(|cluster| &mut cluster.members) {
            member.flags.keys.clone_from(&self.model.keys);
        }
    }

    pub(super) fn operate(&mut self) -> Verdict {
        if let [one, other] = self.living()[..] {
            let number = self.chance.pick(&[one, other]);
            self.give_up(number)?;
        }
        let number = self.living()[0];
        let action = self.chance.index(if self.hazards.forks { 9 } else { 5 });
        if action < 2 {
            if action == 0 {
                self.rotate_key();
            }
            return Ok(());
        }
        let kept = self.model.histories[number].revision;
        let originals = self.clusters[number].members.iter();
        let mut copies = Vec::from_iter(originals.map(|it| it.copy(self.chance.fork())));
        // Write to the original cluster, so that the disk copies lag behind it.
        for _ in 0..self.chance.pick(&[0, 2, 8]) {
            self.write(number);
            self.pass(STEP)?;
        }
        if !self.hazards.forks || self.chance.per_mille(500) {
            self.give_up(number)?;
        }
        match action {
            2 | 3 | 5 => self.restore_cluster(number),
            4 if !self.hazards.old_format => {
                let mut member = copies.swap_remove(self.chance.index(copies.len()));
                member.is_forced = true;
                self.launch(vec![member], Origin::Forced(number), kept)
            }
            6 | 7 => self.launch(copies, Origin::Copied(number), kept),
            _ => self.create_cluster(),
        }
    }

    fn give_up(&mut self, number: usize) -> Verdict {
        if self.chance.per_mille(500) {
            self.stop_cleanly(number)?;
        }
        self.note(format!("c{number} is given up"));
        self.clusters[number].crash_all();
        self.model.histories[number].ended = Some(self.now);
        self.pass(STEP)
    }

    /// Stops the members in any order, right after a write.
    fn stop_cleanly(&mut self, number: usize) -> Verdict {
        let mut seats = Vec::from_iter(self.clusters[number].seats());
        self.chance.shuffle(&mut seats);
        for seat in seats {
            self.write(number);
            let pause = self.chance.pick(&[1, STEP / 50, STEP]);
            self.pass(pause)?;
            self.note(format!("c{number} m{seat} is stopped"));
            self.clusters[number].stop(seat);
        }
        self.check_final_upload(number)
    }

    /// Waits for the stopping members to exit, and requires that the backup has every write.
    pub(super) fn check_final_upload(&mut self, number: usize) -> Verdict {
        let has_stopped = self.wait(6 * SECOND, |world| !world.clusters[number].is_stopping())?;
        Rule::LastUpload.require(has_stopped, || format!("c{number} does not stop"))?;
        // If no WAL is kept just for the backup (`spool_bytes` is 0), entries may be gone before their
        // upload. A member must then warn of that.
        let has_warned = self.clusters[number].members.iter().any(|it| it.has_warned);
        if self.settings.policy.spool_bytes == 0 && has_warned {
            return Ok(());
        }
        let own = self.model.writers.iter().filter(|(_, writers)| writers.contains(&number));
        let mut reached = 0;
        for series in Vec::from_iter(own.map(|(series, _)| series.to_string())) {
            let mut request = Request::new(Goal::Latest);
            request.series = Some(series);
            if let Ok((_, recovered)) = self.restore(&request, None)? {
                reached = reached.max(recovered.restored.state.revision());
            }
        }
        let last = self.model.histories[number].revision;
        Rule::LastUpload.require(reached >= last, || {
            format!("c{number} has stopped at revision {last}, and its backup ends at {reached}")
        })
    }

    /// Restores some point as the server does, or creates an empty cluster if that is refused.
    fn restore_cluster(&mut self, number: usize) -> Verdict {
        for _ in 0..8 {
            let request = self.draw_request(number);
            let Some((parent, recovered)) = self.restore_as_advised(&request, None)? else {
                continue;
            };
            let Recovered { restored, revision_bound, .. } = recovered;
            let (kept, mut state) = (restored.state.revision(), restored.state);
            state.leave_history(restored.point.index, kept);
            let keeps_revisions = self.hazards.forks && self.chance.per_mille(300);
            assert!(
                keeps_revisions || state.skip_to_revision(revision_bound + REVISION_STEP, kept)
            );
            let cluster = ClusterId(self.clusters.len() as u64 + 1);
            let mut members = self.new_members(cluster);
            let all = members[0].bootstrap.members.iter().map(|it| (it.id, it.clone())).collect();
            state.renew_cluster(Membership { cluster, members: all, removed: [].into() });
            for member in &mut members {
                restore::install(&mut member.disk, &mut state, &member.bootstrap);
            }
            self.trace.count("restored clusters");
            let items =
                self.model.histories[parent].items.iter().filter(|it| it.0 <= restored.point.index);
            let items = Vec::from_iter(items.map(|(_, item)| (Index(0), item.clone())));
            self.launch(members, Origin::Restored(parent), kept)?;
            self.model.histories[self.clusters.len() - 1].items.extend(items);
            return Ok(());
        }
        self.create_cluster()
    }
}
