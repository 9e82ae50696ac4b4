//! The production driver of [`quorra_net::host::Host`]: what only an operating system can give.
//!
//! To run a member inside your own program, see [`embed`].
//!
//! The one idea: everything a member decides is decided in `quorra-core`, everything it says is
//! said in `quorra-net`; this crate waits, and carries bytes. One thread runs the `reactor` and
//! with it the whole member; beside it are only the two threads of the disk's lanes, the
//! two that hash passwords ([`workers`]), one that exports traces if there are any ([`otlp`]),
//! one that reads when certificates end, those of [`backup`] and [`live_import`], and short-lived ones that resolve names.
//!
//! A start, from top to bottom: [`flags`], the data directory, [`bootstrap`] (only for a member
//! without data), recovery, `reactor`. Deliberately absent: any decision about protocol or
//! consensus.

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
