//! Checks automatic compaction and the expiry of v2 keys against the settings.

use quorra_core::replica::AutoCompaction;

use super::SECOND;
use super::ledger::Ledger;
use super::peer::clock;
use crate::chance::nanos;
use crate::check::{Rule, Verdict};

/// The time to commit and apply an entry.
const SLACK: u64 = SECOND / 4;
/// How often etcd compacts in revision mode.
const REVISION_INTERVAL: u64 = 300 * SECOND;
/// How often etcd looks for expired v2 keys.
const SYNC_INTERVAL: u64 = SECOND / 2;

pub(super) struct Schedule {
    pub(super) compaction: AutoCompaction,
    pub(super) heartbeat_interval: u64,
    /// Since when the member is the leader.
    pub(super) since: u64,
}

impl Schedule {
    /// The longest time for which obsolete history may stay.
    pub(super) fn compaction_delay(&self) -> u64 {
        SLACK
            + match self.compaction {
                AutoCompaction::Off => 0,
                // One retention period, plus a tenth each for sampling revisions and for noticing the
                // period's end.
                AutoCompaction::Periodic(retention) => nanos(retention) * 12 / 10,
                AutoCompaction::Revision(_) => REVISION_INTERVAL,
            }
    }

    /// The highest revision that may be compacted at `time` by a member that has tracked revisions
    /// since `start`.
    fn obsolete(&self, ledger: &Ledger, start: u64, time: u64) -> i64 {
        match self.compaction {
            AutoCompaction::Periodic(retention) if time >= start + nanos(retention) => {
                ledger.revision_at(time - nanos(retention))
            }
            AutoCompaction::Revision(kept) if time >= start => ledger.revision_at(time) - kept,
            _ => 0,
        }
    }

    pub(super) fn on_compaction(&self, ledger: &Ledger, revision: i64, proposed: u64) -> Verdict {
        let allowed = self.obsolete(ledger, 0, proposed);
        Rule::AutoCompaction.require((1..=allowed).contains(&revision), || {
            format!(
                "m0 compacts to revision {revision}, but {:?} allows {allowed}",
                self.compaction
            )
        })
    }

    pub(super) fn check_overdue(&self, ledger: &Ledger) -> Verdict {
        let due =
            self.obsolete(ledger, self.since, ledger.now.saturating_sub(self.compaction_delay()));
        Rule::AutoCompaction.require(ledger.newest().v3.compacted().max(0) >= due, || {
            format!("m0 has not compacted to revision {due} with {:?}", self.compaction)
        })?;
        let Some((expiration, path)) = ledger.newest().v2.next_expiry() else { return Ok(()) };
        // The member only checks for expired keys at its next heartbeat.
        let looked = ledger.now.saturating_sub(SYNC_INTERVAL + self.heartbeat_interval + SLACK / 5);
        Rule::KeyEnds.require(looked < self.since || expiration > clock(looked).wall, || {
            format!("m0 still has {path:?}")
        })
    }
}
