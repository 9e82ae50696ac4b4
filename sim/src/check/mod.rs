//! What every correct cluster shows, whatever befalls it.
//!
//! Checkers see what members say and show, never how they came to it. [`consensus`] and
//! [`membership`] watch every message and every state while the world runs; [`replay`] and
//! [`real_time`] judge the clients' histories against the committed log afterwards, in linear time,
//! because the log is the witness of the order; [`search`] needs no witness, and is kept for small
//! samples. [`size`] and [`memory`] look at what stays behind. `services` holds v3's rights, locks,
//! elections and snapshots against the log. `durability` compares what members say and commit with
//! what their disks have synced, and `derived` compares their state with its source.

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

/// A rule that a cluster broke, and how it showed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation(pub String);

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Whether a rule held.
pub type Verdict = Result<(), Violation>;

/// Holds if `condition` does; `told` says how it broke.
pub fn require(condition: bool, told: impl FnOnce() -> String) -> Verdict {
    if condition { Ok(()) } else { Err(Violation(told())) }
}
