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
    /// A GET of the metrics or statistics at this path.
    Scrape(&'static str),
    /// A call that a scenario in `scenes` sends and checks itself. Holds its method name in the audit log.
    Scripted(String),
}

pub(super) struct Call {
    pub(super) request: Request,
    pub(super) peer: Peer,
    pub(super) credential: Credential,
    /// The command that the call must append to the log unless it is rejected. Cleared once applied.
    pub(super) awaits: Option<Body>,
    pub(super) sent: Sent,
    pub(super) entry: Option<Entry>,
    pub(super) response: Response,
}

/// The log entry of a write.
pub(super) struct Entry {
    pub(super) command: Command,
    /// The index in `Ledger::states` of the model state that the entry was applied to.
    pub(super) before: usize,
    /// The auth or alarm error that rejected the entry. Store errors are checked with the response.
    pub(super) refusal: Option<Failure>,
}

impl Call {
    /// Whether the call is a watch or a keep-alive stream, which may stay open indefinitely.
    pub(super) fn is_stream(&self) -> bool {
        matches!(self.request, Request::Watch(_) | Request::KeepAlive | Request::V2Watch(_))
    }

    /// Whether the client is waiting for a message that the member must send for this call.
    pub(super) fn is_waiting(&self) -> bool {
        match &self.request {
            Request::Watch(stream) => stream.is_waiting(),
            Request::V2Watch(_) => self.response.status == 0,
            Request::Scripted(_) => false,
            _ => !self.is_stream(),
        }
    }
}
