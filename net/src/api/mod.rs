//! The v2 and v3 APIs: parses requests and formats responses.
//!
//! Each request enters [`Service::begin`] once. It gets an immediate response, or becomes a request
//! to the replica and an [`Exchange`] that waits for the reply. The exchange
//! receives each reply and returns the next step. It holds no connection state.
//!
//! The *replica* is this member's Raft node with its stores. The *host* connects it to the client connections
//! and runs the exchanges, and the *driver* does the host's I/O. A *turn* is one event-loop iteration. A body
//! is *pulled* if the host requests each piece when the connection has room.
//!
//! A member is *stalled* if it has stored no writes for seconds although the others commit them, and *cut
//! off* if it cannot reach a leader.

mod backlog;
pub mod discovery;
pub mod front;
pub mod gateway;
mod grants;
mod health;
mod kept_revisions;
mod metrics;
mod newcomers;
pub(crate) mod origins;
mod page;
mod peer_urls;
mod plain;
mod retries;
pub mod v2;
pub mod v3;

use bytes::Bytes;
use quorra_core::replica::{self, Asker, Replica};
use quorra_core::store::State;
use quorra_core::store::v2::Path;
use quorra_core::store::v2::auth::{Access, Caller, Claim};
use quorra_core::time::{Instant, Now};

pub use backlog::Backlog;
pub use front::{Call, Service};

use crate::http::Response;
use crate::machine::Level;
use crate::tls::Identity;

/// The etcd release whose behaviour clients can rely on. No suffix: Kubernetes and Patroni parse it.
pub const VERSION: &str = "3.7.4";

/// The member state that an API can read directly, without a request to the replica.
#[derive(Clone, Copy)]
pub struct View<'a> {
    /// The member's own state, read only.
    pub replica: &'a Replica,
    /// The member's flags.
    pub options: &'a crate::options::Options,
    /// What the host counts.
    pub statistics: &'a crate::statistics::Statistics,
    /// v2 events that wait for watchers.
    pub backlog: &'a Backlog,
    /// The identity in the client's certificate, if `--client-cert-auth` requires one.
    pub identity: Option<&'a Identity>,
    /// The client's connection and its failed logins, which determine the order of password checks.
    pub asker: Asker,
    /// About how many bytes may be sent to the client's connection now, without waiting for a pull.
    pub room: usize,
    /// The present turn's time.
    pub now: Now,
}

/// Why anyone could write through the v2 API although v3 authentication is enabled, if so.
pub(crate) fn v2_bypass(state: &State) -> Option<&'static str> {
    let guest = Claim { caller: Caller::Guest, slash: true, recursive: true };
    match state.v2().auth() {
        _ if !state.v3_auth().is_enabled() => None,
        auth if !auth.is_enabled() => Some("v2 authentication is disabled"),
        auth if auth.permits(Some(&guest), &Path::root(), Access::Write) => {
            Some("the v2 role guest may write everything")
        }
        _ => None,
    }
}

/// What a call has read from the stores by itself, without a request to the replica.
#[derive(Clone, Copy, Debug, Default)]
pub struct Scan {
    /// The keys that it has visited.
    pub(crate) keys: u64,
    /// The size of its response.
    pub(crate) bytes: u64,
}

/// What the host must do next for a call.
#[derive(Debug)]
pub enum Outcome {
    /// The answer. The exchange is over unless its body is still to come ([`Body::Stream`],
    /// [`Body::Pulled`]).
    ///
    /// [`Body::Stream`]: crate::http::Body::Stream
    /// [`Body::Pulled`]: crate::http::Body::Pulled
    Respond(Response),
    /// More of the body, sent at once. Unless it was pulled, it must respect [`View::room`].
    Data(Bytes),
    /// More of a [`Body::Pulled`], which then has no further data until `Speak`.
    ///
    /// [`Body::Pulled`]: crate::http::Body::Pulled
    Said(Bytes),
    /// The rest of the body. The exchange is over.
    Last(Bytes),
    /// The body is over, with these trailers. The exchange is over.
    End(Vec<(&'static str, Bytes)>),
    /// Abort the body, so that the client cannot mistake it for complete. The exchange is over.
    Abort,
    /// The client reads too slowly: close its connection, and drop the pending output.
    GiveUp,
    /// A [`Body::Pulled`] has data again after [`Exchange::on_pull`] returned [`Self::Wait`].
    ///
    /// It is pulled again once there is room. A [`Body::Stream`] becomes a pulled body.
    ///
    /// [`Body::Pulled`]: crate::http::Body::Pulled
    /// [`Body::Stream`]: crate::http::Body::Stream
    Speak,
    /// Submit this request to the replica. Earlier requests stay open.
    Ask(Box<replica::Request>),
    /// Submit this request to the replica under the ID of the call's oldest open request, so that all watches
    /// of a stream share one ID.
    Add(Box<replica::Request>),
    /// Have the driver do this. [`Exchange::on_errand`] is called when it is done.
    Run(Errand),
    /// Nothing for now: another reply will come, or a message.
    Wait,
    /// All of this, in order.
    All(Vec<Self>),
}

impl Outcome {
    /// The total size of the body data in this outcome.
    pub(crate) fn body_bytes(&self) -> usize {
        match self {
            Self::Data(piece) | Self::Said(piece) | Self::Last(piece) => piece.len(),
            Self::All(all) => all.iter().map(Self::body_bytes).sum(),
            _ => 0,
        }
    }

    /// This outcome followed by `next`. Allocates nothing if either is `Wait`.
    #[inline]
    fn then(self, next: Self) -> Self {
        match (self, next) {
            (Self::Wait, only) | (only, Self::Wait) => only,
            (Self::All(mut all), next) => {
                all.push(next);
                Self::All(all)
            }
            (first, next) => Self::All(vec![first, next]),
        }
    }
}

/// What a pull has done for a message that is too large for one piece.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Preparation {
    /// The bytes that were encoded only to find the message's length. They count against the turn's budget as
    /// if they were sent.
    pub measured_bytes: usize,
    /// The message's length, if the message begins with the next piece.
    pub message_bytes: Option<usize>,
}

/// What an API can have a driver do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Errand {
    /// Set the minimum severity of log lines.
    LogLevel(Level),
    /// Measure the process, and update `Statistics::measured`.
    Measure,
}

/// The cleanup that an ended call needs ([`Exchange::on_left`]). Its client sees none of it.
#[derive(Debug)]
pub enum Left {
    /// Nothing.
    Nothing,
    /// Submit this request to the replica, and pass the reply to `on_left`.
    Ask(Box<replica::Request>),
    /// Wait for the reply to the call's last request, and pass it to `on_left`.
    Hear,
}

/// A request's first outcome, and the exchange that handles further events. The exchange is
/// required unless the outcome is a complete response.
pub type Begun = (Outcome, Option<Box<dyn Exchange>>);

/// A complete, immediate response.
pub(super) fn respond(response: Response) -> Begun {
    (Outcome::Respond(response), None)
}

/// The state machine of a pending request.
///
/// It ends when its response is complete, its client cancels it, or its connection closes. The host
/// then cancels its requests to the replica, and drops it after any cleanup.
pub trait Exchange: std::fmt::Debug {
    /// Handles a reply from the replica.
    fn on_reply(&mut self, reply: replica::Reply, view: View<'_>) -> Outcome;

    /// Like `on_reply`, for an exchange with concurrent requests. `request_number` is the sequence number
    /// of the request within the exchange, from zero.
    fn on_reply_to(
        &mut self,
        _request_number: u32,
        reply: replica::Reply,
        view: View<'_>,
    ) -> Outcome {
        self.on_reply(reply, view)
    }

    /// Returns about the given number of bytes of a [`Body::Pulled`], or its end.
    ///
    /// It is called only when there is room, so no data piles up for a slow client. After
    /// [`Outcome::Wait`] or [`Outcome::Ask`], it is not called again until the exchange returns
    /// [`Outcome::Speak`]. Empty data means that the exchange needs more time.
    ///
    /// [`Body::Pulled`]: crate::http::Body::Pulled
    fn on_pull(&mut self, _bytes: usize, _view: View<'_>) -> Outcome {
        Outcome::Abort
    }

    /// Called once after each [`Self::on_pull`].
    fn take_preparation(&mut self) -> Preparation {
        Preparation::default()
    }

    /// The errand of an [`Outcome::Run`] is done.
    fn on_errand(&mut self, _view: View<'_>) -> Outcome {
        Outcome::Wait
    }

    /// A gRPC call's client sent a further message.
    fn on_message(&mut self, _message: Bytes, _view: View<'_>) -> Outcome {
        Outcome::Wait
    }

    /// Whether [`Self::on_message`] may be called. If not, messages stay buffered in the stream,
    /// and flow control holds back the client.
    fn takes_messages(&self) -> bool {
        true
    }

    /// The bytes that a long-lived exchange has accumulated, which count against the limit for open
    /// calls.
    fn held_bytes(&self) -> usize {
        0
    }

    /// What it has read, if this is a call of the diagnostics API that reads keys.
    fn scan(&self) -> Option<Scan> {
        None
    }

    /// The number of watches, if this is a stream of v3 watches or observes an election.
    fn watches(&self) -> Option<u64> {
        None
    }

    /// The service and the method, if this is a unary v3 call that waits for no other client.
    fn method(&self) -> Option<(&'static str, &'static str)> {
        None
    }

    /// A gRPC call's client will send no more.
    fn on_end(&mut self, _view: View<'_>) -> Outcome {
        Outcome::Wait
    }

    /// Returns the next cleanup step. It is called when the call ends for any reason, and again
    /// with the reply to each step.
    fn on_left(&mut self, _reply: Option<replica::Reply>, _view: View<'_>) -> Left {
        Left::Nothing
    }

    /// The member is shutting down. A call that needs cleanup must end now, while the replica still
    /// runs.
    fn on_stop(&mut self, _view: View<'_>) -> Outcome {
        Outcome::Wait
    }

    /// Whether the client would retry at another member if this one withdrew the call's pending write.
    fn is_redirectable(&self) -> bool {
        false
    }

    /// This member has stalled, has been cut off, or has recovered. A call that would wait in vain ends,
    /// so that its client moves on.
    fn on_stall(&mut self, _view: View<'_>) -> Outcome {
        Outcome::Wait
    }

    /// When to call [`Self::on_deadline`]. The host reads it when the exchange begins, and after
    /// each deadline.
    fn deadline(&self) -> Option<Instant> {
        None
    }

    /// The deadline has passed. The exchange must end or set a later deadline, or else the host
    /// closes the connection.
    fn on_deadline(&mut self, _view: View<'_>) -> Outcome {
        Outcome::Wait
    }
}

/// The error with which a stalled member refuses clients.
pub(crate) const STALLED: &str =
    "this member is stalled: it cannot store the cluster's writes. Use another member";

/// The same for a member that is cut off.
pub(crate) const CUT_OFF: &str =
    "this member is cut off: it cannot reach a leader. Use another member";

/// Whether a member has been cut off for at least the request timeout.
pub(crate) fn is_long_cut_off(replica: &Replica) -> bool {
    replica.cut_off_for() >= replica.request_timeout()
}

/// Why a member that has never caught up refuses a request.
fn not_joined(view: View<'_>) -> &'static str {
    match view.replica.is_repairing() {
        true => "this member is repairing itself, and has not yet caught up with the cluster",
        false => "this member is new, and has not yet caught up with the cluster",
    }
}

/// Why this member serves no clients, if so: it was removed, or it avoids a split brain with another history
/// (a separately bootstrapped, restored or forced version of its cluster).
pub(crate) fn refusal(view: View<'_>) -> Option<&'static str> {
    let split = &view.statistics.split;
    let is_removed = split.was_removed || view.replica.accepts_removal();
    split.refusal.or_else(|| is_removed.then_some("this member has been removed from the cluster"))
}

/// The error message for `refusal`. For a removed member it is etcd's, which clients recognize.
fn refusal_error(view: View<'_>) -> Option<String> {
    let reason = refusal(view).map(|_| view.statistics.split.refusal.unwrap_or("server stopped"));
    reason.map(|reason| format!("etcdserver: {reason}"))
}
