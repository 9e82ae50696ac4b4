//! The replicated state machine, to which committed commands are applied.
//!
//! It has two stores that share only the log: [`v2`], a tree of files and directories with one index, and
//! [`v3`], a flat multi-version map with revisions. It also holds the [`membership`] and the [`alarm`]s. The
//! state is a pure function of the sequence of commands. Its only source of time is the timestamp ("stamp")
//! that the leader puts in each command.

pub mod alarm;
mod authorship;
pub(crate) mod backup_record;
pub mod bolt;
pub mod checkpoint;
pub mod client_limits;
pub mod command;
pub mod downgrade;
pub mod export;
pub(crate) mod fork_marker;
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
