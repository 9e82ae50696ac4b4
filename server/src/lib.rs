//! The production driver of [`quorra_net::host::Host`]: sockets, files, clocks and threads.
//!
//! To run a member inside your own program, see [`embed`].
//!
//! A member's logic is in `quorra-core` and its wire protocols are in `quorra-net`. This crate performs the
//! I/O. One thread runs the event loop (`reactor`), and with it the whole member. Background threads write
//! the WAL and checkpoints, hash passwords ([`workers`]), export traces ([`otlp`]), check certificate expiry,
//! run [`backup`] and [`live_import`], and resolve host names.
//!
//! Startup goes through [`flags`], the data directory, [`bootstrap`] (only for a member without data),
//! recovery and `reactor`, in that order. No protocol or consensus decision belongs in this crate.

pub mod atomic_file;
pub mod backup;
pub mod bootstrap;
pub mod client;
pub mod clock;
mod conversion;
mod courier;
pub mod data_dir;
pub mod descriptors;
mod dev;
pub mod disk;
pub mod dns;
pub mod embed;
pub mod entropy;
pub mod etcd;
pub mod flags;
#[cfg(test)]
mod generated_page;
pub mod grpc;
pub mod inspection;
pub mod live_import;
pub mod logging;
pub mod manual;
pub mod memory;
pub mod network;
mod operations;
#[doc(hidden)]
pub mod os;
pub mod otlp;
pub mod password_file;
pub mod peer_secret;
mod ports;
pub mod process;
pub mod program;
mod protections;
pub mod proxy;
pub mod reactor;
mod recovery;
mod redaction;
mod reloading;
pub mod replacement;
pub mod shell;
pub mod signals;
pub mod start;
mod threads;
pub mod tls;
pub mod tokens;
pub mod units;
pub mod urls;
pub mod workers;

pub use redaction::{command_line as redact_command_line, urls as redact_urls};

/// The commit that this binary was built from, or `unknown`.
pub const COMMIT: &str = env!("QUORRA_BUILD_COMMIT");
