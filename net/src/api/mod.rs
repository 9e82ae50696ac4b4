//! Both APIs: what a request means, and how its answer reads.
//!
//! A request enters [`Service::begin`] once. It is answered at once, or turned into a question to
//! the replica beside an [`Exchange`] that waits for the reply. An exchange is given each reply
//! to its questions and says what follows; it holds nothing of the connection.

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

/// What an API can see of its member without asking.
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
    /// Whom the client's certificate names, where clients must show one (`--client-cert-auth`).
    pub identity: Option<&'a Identity>,
    /// The client's connection, as far as the order of password checks depends on it.
    pub asker: Asker,
    /// About how many bytes that connection may be given without being pulled.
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

/// What follows from a request or a reply.
#[derive(Debug)]
pub enum Outcome {
    /// The answer. The exchange is over unless its body is still to come ([`Body::Stream`],
    /// [`Body::Pulled`]).
    ///
    /// [`Body::Stream`]: crate::http::Body::Stream
    /// [`Body::Pulled`]: crate::http::Body::Pulled
    Respond(Response),
    /// More of the body; sent at once. Unless it was pulled, only as far as there is [`View::room`].
    Data(Bytes),
    /// The same of a [`Body::Pulled`], and nothing behind it for now.
    ///
    /// [`Body::Pulled`]: crate::http::Body::Pulled
    Said(Bytes),
    /// The rest of the body. The exchange is over.
    Last(Bytes),
    /// The body is over, with these trailers. The exchange is over.
    End(Vec<(&'static str, Bytes)>),
    /// The body cannot be completed, and nobody shall take it for whole. The exchange is over.
    Abort,
    /// Its reader is too far behind: the connection is closed, with all that waits in it.
    GiveUp,
    /// The body of a [`Body::Pulled`] that had nothing to say ([`Exchange::on_pull`] said
    /// [`Self::Wait`]) has something to say now: it is pulled again, once there is room. A
    /// [`Body::Stream`] becomes such a body.
    ///
    /// [`Body::Pulled`]: crate::http::Body::Pulled
    /// [`Body::Stream`]: crate::http::Body::Stream
    Speak,
    /// Ask the replica this, beside whatever else was asked.
    Ask(Box<replica::Request>),
    /// Ask this under the name of the oldest question that is open: a watch of many places is one
    /// question.
    Add(Box<replica::Request>),
    /// Have the driver do this; [`Exchange::on_errand`] hears when it is done.
    Run(Errand),
    /// Nothing for now: another reply will come, or a message.
    Wait,
    /// All of this, in order.
    All(Vec<Self>),
}

impl Outcome {
    /// The length of the pieces of a body that it carries.
    pub(crate) fn body_bytes(&self) -> usize {
        match self {
            Self::Data(piece) | Self::Said(piece) | Self::Last(piece) => piece.len(),
            Self::All(all) => all.iter().map(Self::body_bytes).sum(),
            _ => 0,
        }
    }

    /// This, and then that. Takes no list while one of them is nothing.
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
    /// The bytes that were encoded only to measure it. They count for the turn as if they were sent.
    pub measured_bytes: usize,
    /// Its length, if it begins with the next piece.
    pub message_bytes: Option<usize>,
}

/// What an API can have a driver do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Errand {
    /// Write only lines to the log that matter as much as this, or more.
    LogLevel(Level),
    /// Measure the process: `Statistics::measured` is new then.
    Measure,
}

/// What is left to be done when a call is over, although nobody hears of it ([`Exchange::on_left`]).
#[derive(Debug)]
pub enum Left {
    /// Nothing.
    Nothing,
    /// Ask the replica this; the exchange hears the reply.
    Ask(Box<replica::Request>),
    /// The exchange has to hear first what is answered to its last question.
    Hear,
}

/// How a request begins: what follows at once, and who hears the replies. An outcome that is not
/// a whole answer needs an exchange.
pub type Begun = (Outcome, Option<Box<dyn Exchange>>);

/// A whole answer at once.
pub(super) fn respond(response: Response) -> Begun {
    (Outcome::Respond(response), None)
}

/// A request that waits for the replica. It is over when it is answered, when its client has gone
/// and when its connection is closed; the host then cancels what it has asked, and drops it once
/// nothing is left to be done.
pub trait Exchange: std::fmt::Debug {
    /// The replica says this to what was asked.
    fn on_reply(&mut self, reply: replica::Reply, view: View<'_>) -> Outcome;

    /// The same, for an exchange that asks several things at once: `question` is the reply's place
    /// among all that it has asked, from zero.
    fn on_reply_to(&mut self, _question: u32, reply: replica::Reply, view: View<'_>) -> Outcome {
        self.on_reply(reply, view)
    }

    /// The reader of a [`Body::Pulled`] has room for about so many bytes: gives some of the body, or
    /// its end. So whoever reads slowly makes nothing wait here but the exchange itself. Whoever has
    /// nothing to say ([`Outcome::Wait`], [`Outcome::Ask`]) is not asked again until it says
    /// [`Outcome::Speak`]; no bytes at all mean that it needs more time.
    ///
    /// [`Body::Pulled`]: crate::http::Body::Pulled
    fn on_pull(&mut self, _bytes: usize, _view: View<'_>) -> Outcome {
        Outcome::Abort
    }

    /// Called once after each [`Self::on_pull`].
    fn take_preparation(&mut self) -> Preparation {
        Preparation::default()
    }

    /// What [`Outcome::Run`] wanted is done.
    fn on_errand(&mut self, _view: View<'_>) -> Outcome {
        Outcome::Wait
    }

    /// A gRPC call's client sent a further message.
    fn on_message(&mut self, _message: Bytes, _view: View<'_>) -> Outcome {
        Outcome::Wait
    }

    /// Whether [`Self::on_message`] may be called. Messages wait in the client's stream while not,
    /// and it is sent no more window than that takes.
    fn takes_messages(&self) -> bool {
        true
    }

    /// What it holds that has come since it began, in bytes: for one whose answer is not over soon.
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

    /// The call is over, or its client has gone: says what is left to be done. The same after each
    /// reply to what it has said.
    fn on_left(&mut self, _reply: Option<replica::Reply>, _view: View<'_>) -> Left {
        Left::Nothing
    }

    /// This member is about to go. Whoever has something left to be done ends now, while it still can be.
    fn on_stop(&mut self, _view: View<'_>) -> Outcome {
        Outcome::Wait
    }

    /// Whether its client repeats it at another member if its write is withdrawn.
    fn is_redirectable(&self) -> bool {
        false
    }

    /// This member has stalled, has been cut off, or has recovered. A call that would wait in vain ends,
    /// so that its client moves on.
    fn on_stall(&mut self, _view: View<'_>) -> Outcome {
        Outcome::Wait
    }

    /// When [`Self::on_deadline`] is wanted; asked after the exchange began, and after each.
    fn deadline(&self) -> Option<Instant> {
        None
    }

    /// The time is up. An exchange that has no further deadline ends now, or its client is
    /// abandoned.
    fn on_deadline(&mut self, _view: View<'_>) -> Outcome {
        Outcome::Wait
    }
}

/// Why a stalled member sends its clients away.
pub(crate) const STALLED: &str =
    "this member is stalled: it cannot store the cluster's writes. Use another member";

/// The same for a member that is cut off.
pub(crate) const CUT_OFF: &str =
    "this member is cut off: it cannot reach a leader. Use another member";

/// Whether a member has been cut off for longer than a request waits.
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

/// Why this member serves no clients, if so: it was removed, or another history serves instead.
pub(crate) fn refusal(view: View<'_>) -> Option<&'static str> {
    let split = &view.statistics.split;
    let is_removed = split.was_removed || view.replica.accepts_removal();
    split.refusal.or_else(|| is_removed.then_some("this member has been removed from the cluster"))
}

/// The same as the error of a request. For a removed member it is etcd's, which clients recognize.
fn refusal_error(view: View<'_>) -> Option<String> {
    let reason = refusal(view).map(|_| view.statistics.split.refusal.unwrap_or("server stopped"));
    reason.map(|reason| format!("etcdserver: {reason}"))
}
