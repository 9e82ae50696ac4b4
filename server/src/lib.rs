//! The production driver of [`quorra_net::host::Host`]: sockets, files, clocks and threads.
//!
//! To run a member inside your own program, see [`embed`].
//!
//! A member's logic is in `quorra-core` and its wire protocols are in `quorra-net`. This crate performs the
//! I/O. One thread runs the event loop ([`reactor`]), and with it the whole member. Background threads write
//! the WAL and checkpoints ([`storage`]), hash passwords, run backups and live imports ([`jobs`]), export
//! traces ([`telemetry`]), check certificate expiry, and resolve host names.
//!
//! [`start`] goes through [`flags`], the data directory, [`bootstrap`] (only for a member without data),
//! recovery and [`reactor`], in that order. No protocol or consensus decision belongs in this crate.
//!
//! Each module imports only those after it in this list: [`embed`], [`start`], [`restore`], [`bootstrap`],
//! [`reactor`], [`flags`], [`jobs`], [`telemetry`], [`transport`], [`storage`], [`system`], [`util`].

pub mod bootstrap;
pub mod embed;
pub mod flags;
pub mod jobs;
pub mod reactor;
pub mod restore;
pub mod start;
pub mod storage;
pub mod system;
pub mod telemetry;
pub mod transport;
pub mod util;

pub use util::redaction::{command_line as redact_command_line, urls as redact_urls};

/// The commit that this binary was built from, or `unknown`.
pub const COMMIT: &str = env!("QUORRA_BUILD_COMMIT");

// The paths of version 0.4.0, for programs that depend on this crate. Do not use them in this repository.
#[doc(hidden)]
pub use self::{
    bootstrap::replacement,
    flags::peer_secret,
    jobs::{live_import, tokens, workers},
    reactor::network,
    restore::{etcd, inspection},
    start::proxy,
    storage::{data_dir, disk},
    system::{atomic_file, clock, descriptors, entropy, memory, os, process, signals},
    telemetry::{logging, otlp},
    transport::{client, dns, grpc, tls, urls},
    util::{manual, password_file, program, shell, units},
};

#[doc(hidden)]
pub mod backup {
    pub use crate::jobs::backup::*;
    pub use crate::restore::{Member, Point, Revisions, Wanted};
}
