//! The system calls that only Linux has, and their substitutes on other Unix systems.
//!
//! The modules `linux` and `portable` have the same items. A build with the feature `portable` uses the
//! latter on Linux, so that it can be tested there. The public items are for `quorractl`, and are not a
//! stable API.

#[cfg(not(portable))]
mod linux;
#[cfg(any(portable, test))]
#[cfg_attr(
    not(portable),
    allow(
        dead_code,
        unused_imports,
        unreachable_pub,
        reason = "unit test builds only check that it compiles"
    )
)]
mod portable;
mod sync;

#[cfg(not(portable))]
pub use linux::*;
#[cfg(portable)]
pub use portable::*;
use rustix::process::Pid;
pub use sync::{sync_all, sync_data};

/// An entry of the process table.
pub struct Process {
    /// Its PID.
    pub id: Pid,
    /// The process that has started or adopted it.
    pub parent: Pid,
    /// Whether only its exit status is left.
    pub has_exited: bool,
}

/// How much memory this process uses, and how much it can get.
pub(crate) struct Room {
    pub(crate) used_bytes: u64,
    pub(crate) bytes_max: u64,
    /// What sets that limit.
    pub(crate) owner: &'static str,
}
