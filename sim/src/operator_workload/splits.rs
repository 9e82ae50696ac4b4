//! Operator actions that create a second history, and how the operator follows the members' advice.
//!
//! A history is a cluster's lineage since its bootstrap, restore or forced start. When two histories meet,
//! the members of one stop serving clients. They log advice: restart with `--join-history` to join the other
//! history, or with `--overrule-history` to keep their own.

use quorra_core::history::HistoryId;
use quorra_net::procedures::start::RecordFile;

use super::intent::Command;
use super::one_store::Meetings;
use super::settings::Listing;
use super::{CLONE, MACHINES, OperatorWorld, SECOND};
use crate::check::Verdict;
use crate::disk::Crash;
use crate::fleet::waiting::Waiting;
use crate::story::Kind;

/// A wait that exceeds the time that `one_store` gives two histories to decide which stops serving.
pub(super) const OBSERVATION: u64 = 11 * SECOND;

/// The value of a flag in the command that a log line advises.
fn advised<'a>(line: &'a str, flag: &str) -> Option<&'a str> {
    line.split_once(&format!("\"quorra --{flag}="))?.1.split('"').next()
}

fn history_id(text: &str) -> HistoryId {
    HistoryId(u128::from_str_radix(text, 16).expect("the advice names a history"))
}

impl OperatorWorld {
    /// Adds the other wanted machines to the cluster of this one, as kubeadm does.
    pub(super) async fn grow_from(&mut self, first: usize) -> Verdict {
        let others = Vec::from_iter(self.wanted.iter().copied().filter(|at| *at != first));
        others.iter().try_for_each(|at| self.wipe(*at))?;
        self.wait_until(5 * SECOND, |world| world.votes(first)).await?;
        for at in others {
            self.services[at].listing = Listing::Members;
            let run = self.start_command(Command::Add { at, is_learner: true });
            self.wait_until(8 * SECOND, |world| world.runs[run].result.is_some()).await?;
            self.enable(at, 0);
            let name = self.fleet.machines[at].flags.name.clone();
            self.start_command(Command::Replace { name, to: at, gives_url: true });
            self.wait_until(5 * SECOND, |world| world.votes(at)).await?;
        }
        Ok(())
    }

    /// A member whose `--initial-cluster` lists only itself loses its disk, or is restored alone.
    pub(super) async fn reset_first(&mut self) -> Verdict {
        let at = self.wanted[0];
        self.wipe(at)?;
        self.services[at].listing = Listing::Alone;
        if let Some(file) = self.snapshot.clone().filter(|_| self.fleet.chance.per_mille(250)) {
            self.restore_onto(at, file, self.fleet.now)?;
        }
        self.enable(at, 2 * SECOND);
        self.observe_and_follow_advice().await
    }

    /// Starts a member with `--force-new-cluster`, and waits until it runs.
    async fn start_forced(&mut self, at: usize, leaves_flag: bool) -> Verdict {
        self.disable(at);
        self.services[at].history_flags.forces = true;
        self.enable(at, 0);
        self.wait_until(5 * SECOND, |world| world.fleet.machines[at].replica().is_some()).await?;
        self.services[at].history_flags.forces = leaves_flag;
        Ok(())
    }

    /// Forces a new cluster while the others are stopped, cut off or running. Later they are all back.
    pub(super) async fn force_one(&mut self, at: usize) -> Verdict {
        if self.ledger.writes_held(at) == 0 {
            return Ok(());
        }
        match self.fleet.chance.index(6) {
            0 => {}
            1 | 2 => self.fleet.wires.network.isolate(at, None, MACHINES),
            _ => (0..MACHINES).for_each(|at| self.disable(at)),
        }
        let leaves_flag = self.fleet.chance.per_mille(300);
        self.start_forced(at, leaves_flag).await?;
        self.pause(4 * SECOND).await?;
        if self.fleet.chance.per_mille(300) {
            self.disable(at);
        }
        self.fleet.wires.network.heal();
        self.wanted.clone().into_iter().for_each(|at| self.enable(at, 2 * SECOND));
        self.observe_and_follow_advice().await
    }

    /// Recovers from lost quorum, but leaves `--force-new-cluster` set. Later the forced member restarts.
    pub(super) async fn leave_force_flag(&mut self, at: usize) -> Verdict {
        if self.ledger.writes_held(at) == 0 {
            return Ok(());
        }
        (0..MACHINES).for_each(|at| self.disable(at));
        self.start_forced(at, true).await?;
        self.grow_from(at).await?;
        self.pause(2 * SECOND).await?;
        self.kill(at, Crash::Process);
        self.observe_and_follow_advice().await
    }

    /// Waits, and then may restart one member that serves no clients with a flag that its log names.
    async fn observe_and_follow_advice(&mut self) -> Verdict {
        self.wait(OBSERVATION).await?;
        let Some(at) = (0..CLONE).find(|at| self.services[*at].advice.is_some()) else {
            return Ok(());
        };
        // Only a member that has yielded refuses to start with this damage, and that is rare.
        let yielded = (0..CLONE).find(|at| self.fleet.machines[*at].record.has_yielded());
        if self.fleet.chance.per_mille(300) || yielded.is_some() {
            self.start_with_damage(yielded.unwrap_or(at), RecordFile::History, "garbage").await?;
        }
        if self.fleet.chance.per_mille(400) {
            return Ok(());
        }
        let joins = self.fleet.chance.per_mille(500);
        self.follow_advice(at, joins);
        if joins && self.fleet.chance.per_mille(400) {
            // Isolate the member for a while, so that its first attempt to join the other history fails.
            self.fleet.wires.network.isolate(at, None, MACHINES);
            self.wait(6 * SECOND).await?;
            self.fleet.wires.network.heal();
        }
        self.wait(OBSERVATION).await
    }

    /// Restarts a member with the `--join-history` or the `--overrule-history` that it has logged last.
    pub(crate) fn follow_advice(&mut self, at: usize, joins: bool) {
        let Some(line) = self.services[at].advice.take() else { return };
        self.disable(at);
        let flags = &mut self.services[at].history_flags;
        if joins {
            let (id, url) =
                advised(&line, "join-history").and_then(|it| it.split_once('@')).unzip();
            (flags.join, flags.overrule) = (id.map(history_id).zip(url.map(String::from)), None);
        } else {
            (flags.join, flags.overrule) =
                (None, advised(&line, "overrule-history").map(history_id));
            (self.meetings, self.has_overruled) = (Meetings::default(), true);
            self.overruling = Some(at);
        }
        let text = format!("m{at} is restarted as advised: {flags:?}");
        self.note(Kind::Member(at), text);
        self.fleet.trace.count("advice followed");
        self.enable(at, 0);
    }

    /// Overwrites one of the small files that control startup with `text`, and restarts the member. Unless
    /// the member rewrites the file within a second, the original content is restored.
    pub(super) async fn start_with_damage(
        &mut self,
        at: usize,
        file: RecordFile,
        text: &'static str,
    ) -> Verdict {
        self.disable(at);
        self.enable(at, 0);
        let Some(content) = self.fleet.machines[at].disk.record_files.get_mut(&file) else {
            return Ok(());
        };
        let intact = std::mem::replace(content, text.into());
        self.note(Kind::Member(at), format!("the file {} of m{at} is damaged", file.name()));
        self.services[at].is_damaged = true;
        self.wait(SECOND).await?;
        if let Some(content) =
            self.fleet.machines[at].disk.record_files.get_mut(&file).filter(|it| **it == text)
        {
            *content = intact;
        }
        Ok(())
    }

    /// Keeps a log line that advises the operator to restart this machine.
    pub(super) fn read_log(&mut self, at: usize, line: &str) {
        let machine = &mut self.services[at];
        if advised(line, "overrule-history").is_some()
            && line.contains(&format!("restart {} ", self.fleet.machines[at].flags.name))
        {
            machine.advice = Some(line.into());
        }
    }
}
