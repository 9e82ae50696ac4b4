//! The real binary, real sockets and real files: what no simulation can show.
//!
//! Each test covers a whole scenario, such as durability under `kill -9`, startup or shutdown.

mod api;
mod auth;
mod background;
mod binaries;
mod catalog;
mod clients;
mod cluster;
mod command_lines;
mod config_apply;
mod config_exec;
mod config_outputs;
mod config_releases;
mod config_render;
mod configuration;
mod data_directory;
mod debug_bundle;
mod dev;
mod discovery;
mod dns;
mod endpoint_failover;
mod etcdctl;
mod front_door;
mod health;
mod histories;
mod init;
mod insight;
mod lives;
mod locks;
mod logs;
mod main_job;
mod members;
mod monitoring;
mod one_writer;
mod outages;
mod profiles;
mod protobuf;
mod proxy;
mod quorractl;
mod quorractl_edges;
mod reference;
mod relay;
mod released_data;
mod restore_advice;
mod secrets;
mod service;
mod shared_settings;
mod skipped;
mod snapshots;
mod start_up;
mod takeover;
mod tls;
mod traces;
mod v3_auth;
mod volume;
mod wire;

#[path = "../../../net/tests/v2_corpus/json.rs"]
mod json;
#[path = "../../../net/tests/v2_corpus/scenario.rs"]
mod scenario;
#[path = "../../../net/tests/v2_corpus/server.rs"]
mod server;
