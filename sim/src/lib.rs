//! The deterministic simulator: it runs whole clusters through partitions, crashes and power cuts. Each
//! seed defines one simulated environment, called a world.
//!
//! A member is a function of its inputs, so a run that derives every input from one seed can be replayed step
//! by step on any machine. The [`core_world`] drives replicas with messages, for speed, and the backup world
//! does so for several clusters that share one backup target. Everything else is a workload on the `fleet`,
//! which drives whole servers with the bytes of their connections: `presets` combines workloads by the seed,
//! and `scenario` scripts the fleet for regression tests. A seat is the index of a simulated machine.
//!
//! Invariant: the seed determines the run. No run depends on a real clock, a memory address, a hash map's
//! order or the machine's randomness. [`trace::Trace`] hashes every step, so that two runs can be compared
//! by one number.
//!
//! The simulator deliberately avoids knowledge of a member's internals. The worlds use its input and output
//! types, and the checkers know how a correct cluster behaves.

mod api_workload;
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
pub mod host_workload;
mod http;
#[cfg(madsim)]
mod import_workload;
pub mod leaseholders;
mod member;
#[cfg(madsim)]
mod memory_workload;
pub mod model;
pub mod network;
#[cfg(madsim)]
mod operator_workload;
pub mod options;
pub mod page;
pub mod plants;
#[cfg(madsim)]
mod presets;
mod queue;
mod remedy;
#[cfg(madsim)]
mod requests_workload;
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

// The module's name in version 0.4.0, kept for compatibility.
#[doc(hidden)]
pub use host_workload as host_world;
