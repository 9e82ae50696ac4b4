//! Every message, under etcd's name and with etcd's numbers: a file for each service.

mod auth;
mod cluster;
mod concurrency;
mod health;
mod kv;
mod lease;
mod maintenance;
mod watch;

pub use auth::*;
pub use cluster::*;
pub use concurrency::*;
pub use health::*;
pub use kv::*;
pub use lease::*;
pub use maintenance::*;
pub use watch::*;
