//! The invariants that a correct cluster keeps under any faults.
//!
//! Checkers observe members' messages and states, not their internal decisions. [`consensus`] and
//! [`membership`] check every message and every state during the run. Afterwards, [`replay`] and
//! [`real_time`] check the clients' histories against the committed log (the "ledger"). They need no search,
//! because the log gives the order of operations. [`search`] works without the log, and is used only for
//! small samples.
//!
//! [`size`] and [`memory`] look for leaks. `services` checks v3 permissions, locks, elections and snapshots
//! against the log. `durability` compares what members send and commit with what their disks have synced, and
//! `derived` compares derived state with its source.

pub(crate) mod audit;
pub mod compaction;
pub mod consensus;
pub(crate) mod derived;
pub(crate) mod durability;
pub(crate) mod inherited_leases;
pub(crate) mod leadership;
pub(crate) mod leases;
pub mod lifetimes;
pub mod membership;
pub mod memory;
mod models;
pub mod past;
pub mod real_time;
pub(crate) mod refusals;
pub mod replay;
mod rule;
pub(crate) mod salvage;
pub mod search;
pub(crate) mod services;
pub mod size;
pub(crate) mod steps;
pub mod view;
pub(crate) mod watches;

use std::fmt;

pub use rule::Rule;
pub(crate) use rule::Under;

/// A rule that a cluster broke, and what was observed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation(pub String);

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Whether a rule held.
pub type Verdict = Result<(), Violation>;

/// Returns a violation with the text from `told`, unless `condition` holds.
pub fn require(condition: bool, told: impl FnOnce() -> String) -> Verdict {
    if condition { Ok(()) } else { Err(Violation(told())) }
}
