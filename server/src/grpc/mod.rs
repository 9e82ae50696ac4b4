//! A gRPC client, for what asks a cluster from outside: one HTTP/2 connection to one member, with
//! any number of calls at a time.
//!
//! A [`Connection`] begins calls, a [`Call`] sends and receives messages. Neither repeats anything:
//! a [`Failover`] knows what may be done twice, and where else to ask. It runs on tokio, which the
//! member itself does without: a client waits for many things at once, and none of it is hot.

mod call;
mod connection;
mod endpoint;
mod failover;
pub mod policy;

pub use call::Call;
pub use connection::{Connection, Dialer};
pub use endpoint::Endpoint;
pub use failover::{CallError, Failover, Settings, wait};
pub use policy::Kind;
