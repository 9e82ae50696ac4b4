//! Checks that the retention policy, which deletes old backups, frees space in a backup target that has
//! reached its quota, even if the oldest file cannot be deleted.

use quorra_core::backup::{Goal, Piece};
use quorra_core::replica::Request;

use super::{BackupWorld, SECOND, STEP};
use crate::check::{Rule, Verdict};

/// The time allowed for a failed upload, and for the leader's next scans of the target, which apply
/// retention.
const PATIENCE: u64 = 10 * SECOND;

impl BackupWorld {
    pub(super) fn check_full_target(&mut self) -> Verdict {
        let is_plain = self.model.window <= 10 * SECOND && self.model.harmed.is_empty();
        let number = self.living().into_iter().find(|it| is_plain && !self.model.has_twin(*it));
        let found = number.and_then(|it| Some((it, self.clusters[it].leader()?)));
        let Some((number, leader)) = found else { return Ok(()) };
        self.write(number);
        self.pass(SECOND)?;
        self.clusters[number].ask(leader, Request::Backup);
        self.pass(SECOND)?;
        let Some(series) = self.clusters[number].progress().and_then(|it| it.series) else {
            return Ok(());
        };
        let (revision, catalog) = (self.model.histories[number].revision, self.target.catalog());
        let pieces = catalog.pieces_of(series).iter().skip(1);
        let newest = catalog.fulls(series).next_back().map(|full| full.end.index);
        let is_replaced = |it: &&Piece| it.taken().is_none() && Some(it.end.index) <= newest;
        let logs = Vec::from_iter(pieces.filter(is_replaced).map(Piece::to_string));
        self.target.fill(series, self.chance.index(2));
        self.note(format!("the target is full, and protects {:?}", self.target.held));
        self.write(number);
        self.pass(STEP)?;
        let is_freed = |world: &Self| logs.iter().all(|it| !world.target.objects.contains_key(it));
        let mut holds = self.wait(self.model.window + PATIENCE, is_freed)?;
        // Other deletions may have made room for a full backup, which has replaced the newest one. The log is
        // then needed until the new one is as old as the window.
        let fulls =
            Vec::from_iter(self.target.catalog().fulls(series).map(|it| Some(it.end.index)));
        if !holds && !fulls.contains(&newest) && fulls.iter().any(|it| *it > newest) {
            holds = self.wait(self.model.window + PATIENCE, is_freed)?;
        }
        Rule::Retention
            .require(holds, || format!("c{number} keeps some of {logs:?} on a full target"))?;
        self.trace.count("full targets");
        let mut request = quorra_core::backup::Request::new(Goal::Latest);
        request.series = self.clusters[number]
            .progress()
            .and_then(|it| it.series)
            .or(Some(series))
            .map(|it| it.to_string());
        let last = self.restore(&request, None)?.map(|(_, it)| it.restored.state.revision());
        Rule::Retention.require(last.as_ref().is_ok_and(|last| *last >= revision), || {
            format!("c{number} has given up revision {revision} on a full target: {last:?}")
        })
    }
}
