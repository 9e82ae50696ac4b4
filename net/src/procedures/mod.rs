//! The procedures that decide about a member's data and about membership: [`start`], [`first_start`],
//! [`may_restore`], [`ForcedStart`], [`promote`], [`replace`] and [`retire`].
//!
//! Each is sequential `async` code over an [`Environment`], which makes the calls and keeps the time.
//! `quorra` and `quorractl` implement it with sockets, and the simulator with its own network and
//! clock. No procedure keeps state of its own: each continues from the member list, so it can be
//! dropped at any `await`, repeated, or run twice at once.

mod cluster;
mod decision;
mod error;
mod forced_copy;
mod forced_start;
pub mod import;
mod join_history;
mod peer_route;
mod peer_survey;
mod peers;
mod plan;
mod rejoin;
mod replace;
mod restore;
mod retire;
pub mod start;
#[cfg(test)]
mod tests;
mod trust;

use std::time::Duration;

use prost::Message;

pub use self::cluster::{Cluster, Survey};
pub use self::decision::{Decision, Newcomer, decide, founder, restored_id};
pub use self::error::{CallError, Error};
pub use self::forced_copy::{CopyCheck, EtcdData, ForcedCopy, Original};
pub use self::forced_start::ForcedStart;
pub use self::join_history::{find_history, join_history};
pub use self::peer_survey::{Found, PeerSurvey};
pub(crate) use self::peers::{
    APPLIED, CLUSTER, CODE, HISTORY, PARENT, PROOF, RESTORED, ROOT, STARTED, WITHDRAWN, hex,
    members_proof, rejoin_proof,
};
pub use self::peers::{Answer, HttpAnswer, Running, empty_answer};
pub use self::plan::{Plan, Step};
pub use self::rejoin::{first_start, promote};
pub use self::replace::{Progress, replace};
pub use self::restore::{RunningCluster, may_restore, may_restore_if_new};
pub use self::retire::{Retirement, retire};
pub use self::trust::Trust;

/// The network, clock and log that a procedure uses.
#[expect(async_fn_in_trait, reason = "a procedure stays on one thread, so no future must be Send")]
pub trait Environment {
    /// The time on a monotonic clock, since any fixed moment.
    fn now(&self) -> Duration;

    /// Waits.
    async fn sleep(&self, time: Duration);

    /// Sends one HTTP request without a body to each of these peer URLs, all at once. Returns their
    /// responses in the same order, or why there was none within `timeout`.
    async fn ask_peers(
        &self,
        urls: &[String],
        method: &str,
        target: &str,
        timeout: Duration,
    ) -> Vec<Result<HttpAnswer, String>>;

    /// Makes one unary gRPC call, such as `etcdserverpb.Cluster/MemberList`, at one endpoint and within
    /// a time limit. It does not repeat a call that the server may have performed.
    async fn call<A: Message + Default>(
        &self,
        endpoint: &Endpoint,
        method: &str,
        request: &impl Message,
    ) -> Result<A, CallError>;

    /// Writes a line to the member's log.
    fn log(&self, level: Level, text: &str);
}

/// A client URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The URL, including its scheme.
    pub url: String,
    /// Whether a password or a token may be sent there.
    pub is_trusted: bool,
}

impl Endpoint {
    /// An endpoint that the operator has named.
    #[must_use]
    pub fn given(url: impl Into<String>) -> Self {
        Self { url: url.into(), is_trusted: true }
    }
}

/// The level of a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// Progress.
    Info,
    /// The operator may have to act.
    Warning,
}

/// Whether this URL asks for TLS.
fn is_secure(url: &str) -> bool {
    url.starts_with("https:") || url.starts_with("unixs:")
}

/// The host name or IP address in a URL, without brackets.
pub(crate) fn host_of(url: &str) -> &str {
    let address = url.split_once("://").map_or(url, |(_, address)| address);
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}
