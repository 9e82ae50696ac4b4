//! The deterministic simulator: whole clusters through partitions, crashes and power cuts, one
//! seed a world.
//!
//! The one idea: a member is a function of its inputs, so a world that makes up every input from
//! one seed can be lived through again, step by step, on any machine. Two worlds share faults,
//! workloads, models and checkers: the [`core_world`] drives replicas by messages, the
//! [`host_world`] drives whole hosts by the bytes of their connections. A third, the operator world,
//! runs the production procedures on such hosts, and has rules of its own for several histories. The
//! backup world has several clusters on one backup target.
//! The import world runs a live import between two clusters of them. The API world sends generated
//! requests to one host, and compares every field of the responses.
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
pub mod core_world;
pub mod coverage;
pub mod describe;
pub mod disk;
pub mod faults;
pub mod historians;
pub mod history;
pub mod host_world;
#[cfg(madsim)]
mod import_world;
pub mod leaseholders;
pub mod model;
pub mod network;
#[cfg(madsim)]
mod operator_world;
pub mod options;
pub mod page;
pub mod plants;
mod queue;
mod remedy;
mod restore;
mod rollback;
pub mod runner;
pub mod shrink;
pub mod story;
#[cfg(madsim)]
mod tasks;
mod tenants;
pub mod timeline;
pub mod trace;
mod versions;
pub mod workload;
mod world;
