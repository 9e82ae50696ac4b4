//! The work that the replica delegates to background threads: backup, live import, password hashing
//! and JWTs. [`workers`] dispatches it.

pub mod backup;
pub mod live_import;
pub(crate) mod result_sender;
pub mod tokens;
pub mod workers;
