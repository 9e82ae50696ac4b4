//! Scripted regression tests on the simulated fleet. See `quorra_sim::scenario`.

#![cfg(madsim)]

mod backups;
mod duplicates;
mod failover;
mod faults;
mod force_flag;
mod forced_copies;
mod histories;
mod membership;
mod moves;
mod neighbors;
mod only_copy;
#[cfg(feature = "plants")]
mod plants;
mod raft;
mod removed_hosts;
mod restores;
mod stalls;
mod starts;
mod store;
mod upgrades;

use std::time::Duration;

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}
