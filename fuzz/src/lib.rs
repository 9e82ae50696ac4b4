//! Fuzz targets for every parser, and for the whole server.
//!
//! A target is a plain function of bytes. libFuzzer calls it with coverage-guided inputs (`fuzz/run`, behind
//! the feature `libfuzzer`). `cargo test` calls it on stable Rust with the corpus and a fixed number of
//! mutations of each file (module `replay`).
//!
//! A target must return for every input. A panic means that an assertion in the code under test has failed,
//! or one of the target's own properties: any split of the input gives the same output, encoding round trips
//! are lossless, and `check()` passes.
//!
//! This crate has no logic that the server needs. The `reseal` functions, which correct the checksums of
//! mutated input, are defined next to their formats.

pub mod answer;
pub mod backup;
pub mod canary;
pub mod certificates;
pub mod checkpoint;
pub mod command;
mod disk;
pub mod etcd;
pub mod etcd_wal;
pub mod grpc;
pub mod host;
pub mod http1;
pub mod http2;
pub mod http_api;
pub mod insight;
pub mod json;
pub mod log;
mod member;
pub mod peer;
mod pieces;
mod question;
pub mod replay;
pub mod replica;
pub mod server_name;
pub mod tls;
pub mod v2;

/// A fuzz target. It is deterministic, and must return for every input.
pub type Target = fn(&[u8]);

/// The targets by the names of their corpora. The target `canary` is left out, because it has a deliberate
/// bug and must fail.
pub const TARGETS: [(&str, Target); 15] = [
    ("answer", answer::run),
    ("checkpoint", checkpoint::run),
    ("command", command::run),
    ("etcd", etcd::run),
    ("grpc", grpc::run),
    ("host", host::run),
    ("http1", http1::run),
    ("http2", http2::run),
    ("insight", insight::run),
    ("json", json::run),
    ("log", log::run),
    ("peer", peer::run),
    ("replica", replica::run),
    ("tls", tls::run),
    ("v2", v2::run),
];

/// Further targets, mostly for input that only the real server's I/O layer (the *driver*) reads:
/// certificates, handshakes and foreign files.
pub const DRIVER_TARGETS: &[(&str, Target)] = &[
    ("backup", backup::run),
    ("certificates", certificates::run),
    ("etcd_wal", etcd_wal::run),
    ("http_api", http_api::run),
    ("server_name", server_name::run),
];
