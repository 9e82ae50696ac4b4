//! The deterministic simulator: whole clusters through partitions, crashes and power cuts, one
//! seed a world.
//!
//! The one idea: a member is a function of its inputs, so a world that makes up every input from
//! one seed can be lived through again, step by step, on any machine. The [`core_world`] drives replicas
//! by messages, for speed, and the backup world does so for several clusters on one target. Everything
//! else is a workload on the `fleet`, which drives whole hosts by the bytes of their connections:
//! `presets` combines workloads by the seed, and `scenario` scripts the fleet for regression tests.
//!
//! The invariant: a seed fixes the world. Nothing here reads a clock, an address, a hash map's
//! order or the machine's randomness; [`trace::Trace`] sums up every step, so that two runs can be
//! compared by one number.
//!
//! Deliberately absent: any knowledge of how a member works inside. The worlds know the doors, the
//! checkers know what a correct cluster shows.

mod api_world;
mod backup_target;
mod backup_world;
pub mod callers;
pub mod case;
pub mod chance;
pub mod check;
mod clock;
pub mod core_world;
pub mod coverage;
pub mod describe;
pub mod disk;
mod disturbances;
mod exclusions;
pub mod faults;
mod fleet;
pub mod historians;
pub mod history;
pub mod host_world;
mod http;
#[cfg(madsim)]
mod import_world;
pub mod leaseholders;
mod member;
#[cfg(madsim)]
mod memory_workload;
pub mod model;
pub mod network;
#[cfg(madsim)]
mod operator_world;
pub mod options;
pub mod page;
pub mod plants;
#[cfg(madsim)]
mod presets;
mod queue;
mod remedy;
#[cfg(madsim)]
mod requests_world;
mod restore;
mod restored;
mod rollback;
pub mod runner;
#[cfg(madsim)]
pub mod scenario;
pub mod shrink;
#[cfg(madsim)]
mod small_disks;
pub mod story;
#[cfg(madsim)]
mod tasks;
mod tenants;
pub mod timeline;
pub mod trace;
mod versions;
mod wires;
pub mod workload;
mod world;
