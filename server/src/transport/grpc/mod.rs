//! A gRPC client for a cluster's client API. Concurrent calls to a member share one HTTP/2 connection.
//!
//! A [`Connection`] starts calls, and a [`Call`] sends and receives messages. Neither retries: [`Failover`]
//! decides what is safe to retry, and at which endpoint. Unlike the member's event loop, this client uses
//! tokio, because it waits for many things at once and is not on a hot path.

mod activity;
pub(crate) mod busy_link;
mod call;
mod connection;
mod endpoint;
mod failover;
mod keepalive;
pub mod policy;
mod throttle;

pub use call::Call;
pub use connection::{Connection, Dialer};
pub use endpoint::Endpoint;
pub use failover::{CallError, Failover, Settings, wait};
pub use policy::Kind;
