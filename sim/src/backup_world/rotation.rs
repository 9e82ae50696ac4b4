//! After the operator adds a backup encryption key, the current state can soon be restored with that key
//! alone.

use quorra_core::backup::{Goal, Request};

use super::{BackupWorld, SECOND};
use crate::check::{Rule, Verdict};

/// The time allowed for the leader to notice the new key at its next upload, and to store a full backup. It
/// is shorter than any interval between scheduled full backups.
const ROTATION_TIME: u64 = 3 * SECOND / 2;
const ELECTION_TIME: u64 = 8 * SECOND;

impl BackupWorld {
    pub(super) fn check_key_rotation(&mut self) -> Verdict {
        let number = self.living().into_iter().find(|it| !self.model.has_twin(*it));
        let found = number.and_then(|it| Some((it, self.clusters[it].leader()?)));
        let Some((number, leader)) = found else { return Ok(()) };
        self.rotate_key();
        let mut patience = ROTATION_TIME;
        // Sometimes restart the leader first, unless a `.meta` file in the target was lost. The next leader
        // needs those files to learn which key each full backup is encrypted with.
        if !self.model.has_lost_notes() && self.chance.per_mille(400) {
            self.note(format!("c{number} m{leader} restarts before it can store a full backup"));
            self.target.rejects_fulls = true;
            self.pass(SECOND)?;
            self.clusters[number].crash(leader);
            self.pass(SECOND / 10)?;
            self.target.rejects_fulls = false;
            self.clusters[number].start(self.now)?;
            patience += ELECTION_TIME;
        }
        let keys = Vec::from_iter(self.model.keys.last().copied());
        let series = |world: &Self| world.clusters[number].progress()?.series;
        let has_full = self.wait(patience, |world| {
            series(world).is_some_and(|it| world.target.has_full_with(it, keys[0]))
        })?;
        Rule::Encrypted
            .require(has_full, || format!("c{number} takes no full backup with its new key"))?;
        let mut request = Request::new(Goal::Latest);
        request.series = series(self).map(|it| it.to_string());
        let refusal = request.restore(&mut self.target.client(self.now, &keys)).err();
        Rule::Encrypted.require(refusal.is_none(), || {
            format!("the new key does not restore c{number}: {refusal:?}")
        })
    }
}
