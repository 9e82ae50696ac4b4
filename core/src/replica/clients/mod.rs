//! What clients ask of a member, from the question to the answer.
//!
//! `service` sorts it: a command is admitted (`admission`) and proposed (`proposals`, `writes`, `copies`), a
//! linearizable read waits for its round (`reads`), a watch for changes (`watches`), a question about
//! a lease for the leader (`leases`), and a password for a thread of its own (`credentials`). Who asks
//! is found out before, where users count: `callers` for v2, `v3_callers` and `sessions` for v3.

pub(super) mod admission;
pub(super) mod callers;
mod copies;
pub(super) mod credentials;
pub(super) mod jobs;
pub(super) mod lease_checkpoints;
pub(super) mod lease_clock;
pub(super) mod lease_handover;
pub(super) mod leases;
mod outbox;
pub(super) mod proposals;
pub(super) mod reads;
pub(super) mod request;
mod revocations;
pub(super) mod service;
pub(super) mod sessions;
pub(super) mod v3_callers;
pub(super) mod watches;
mod withdrawal;
pub(super) mod writes;
