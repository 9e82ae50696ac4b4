//! A call, from its request to the end of its response.

use quorra_core::store::command::{Body, Command};

use super::ledger::Sent;
use super::peer::Peer;
use super::response::Response;
use super::tokens::Credential;
use super::v2_watches::V2Watch;
use super::validation::Failure;
use super::watches::WatchStream;
use super::{v2, v3};

pub(super) enum Request {
    V2(v2::Request),
    V2Watch(V2Watch),
    V3(v3::Request),
    Watch(WatchStream),
    KeepAlive,
    /// Of this page.
    Scrape(&'static str),
    /// A scene checks its response. It has this method in the audit log.
    Scripted(String),
}

pub(super) struct Call {
    pub(super) request: Request,
    pub(super) peer: Peer,
    pub(super) credential: Credential,
    /// The command that it must cause unless it is rejected, until that is applied.
    pub(super) awaits: Option<Body>,
    pub(super) sent: Sent,
    pub(super) entry: Option<Entry>,
    pub(super) response: Response,
}

/// The entry of a write.
pub(super) struct Entry {
    pub(super) command: Command,
    /// The position of the state that it has met.
    pub(super) before: usize,
    /// Why it has had no effect, unless that is for the stores to say.
    pub(super) refusal: Option<Failure>,
}

impl Call {
    /// Whether it may stay open for ever.
    pub(super) fn is_stream(&self) -> bool {
        matches!(self.request, Request::Watch(_) | Request::KeepAlive | Request::V2Watch(_))
    }

    /// Whether the member owes it a message.
    pub(super) fn is_waiting(&self) -> bool {
        match &self.request {
            Request::Watch(stream) => stream.is_waiting(),
            Request::V2Watch(_) => self.response.status == 0,
            Request::Scripted(_) => false,
            _ => !self.is_stream(),
        }
    }
}
