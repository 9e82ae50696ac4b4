//! The replicated state: what committed commands have made of it.
//!
//! Two stores that share nothing but the log: [`v2`], a tree of files and directories with one
//! index, and [`v3`], a flat multi-version map with revisions; beside them the [`membership`] and the
//! [`alarm`]s.
//! All of it is a pure function of the sequence of commands; time enters only as the leader's
//! stamp in a command.

pub mod alarm;
mod authorship;
pub mod bolt;
pub mod checkpoint;
pub mod client_limits;
pub mod command;
pub mod downgrade;
pub mod export;
mod fragmentation;
mod hash;
pub mod import;
pub mod live_import;
pub mod membership;
mod state;
mod term_marks;
pub mod v2;
pub mod v3;

pub use state::{Applied, Maintenance, Outcome, Session, State, WorkId};
