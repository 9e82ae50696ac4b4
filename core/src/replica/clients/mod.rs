//! The handling of client requests, from arrival to response.
//!
//! `service` dispatches them. A command is admitted (`admission`) and proposed (`proposals`, `writes`,
//! `copies`). A linearizable read waits for its read-index round (`reads`), a watch for changes (`watches`),
//! a lease request for the leader (`leases`), and a password for a hashing thread (`credentials`). If
//! authentication is enabled, the client is identified first: by `callers` for v2, and by `v3_callers` and
//! `sessions` for v3.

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
