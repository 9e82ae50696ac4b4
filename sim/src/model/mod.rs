//! Reference models: an independent implementation of etcd's semantics, which gives the expected responses.
//!
//! The models are sequential and keep everything: plain maps, linear scans, whole histories. They share only
//! the request and response types with the core.

pub mod auth;
pub mod contest;
pub mod members;
pub mod rights;
pub mod v2;
pub mod v3;
