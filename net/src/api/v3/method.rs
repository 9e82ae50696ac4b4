//! The description of a method: one row of the table in module `services`.

use std::fmt;

use quorra_core::replica::Need;

use super::format::Format;
use crate::api::{Begun, View};
use crate::grpc::Code;
use crate::http::Request;
use crate::proto::schema::Descriptor;
use crate::statistics::{Histogram, Requests};

/// A service of gRPC.
#[derive(Debug)]
pub(super) struct Service {
    /// The full name, such as `etcdserverpb.KV`.
    pub(super) name: &'static str,
    pub(super) methods: &'static [Method],
}

/// A method of the v3 API.
#[derive(Clone, Copy)]
pub(super) struct Method {
    pub(super) name: &'static str,
    pub(super) handler: &'static dyn Handler,
    /// Its gateway paths, below `/v3`.
    pub(super) paths: &'static [&'static str],
    /// It changes state if it succeeds, so cross-origin calls are refused.
    pub(super) changes: bool,
    pub(super) is_on_learners: bool,
    /// The method is served even while the member refuses clients, because it helps to find out why and shows
    /// no keys.
    pub(super) is_diagnostic: bool,
    /// The permission needed if a unary method responds without a request to the replica. Otherwise the
    /// replica checks the permissions.
    pub(super) need: Option<&'static Need>,
    /// A missing permission is reported even if the request is also invalid, as in etcd.
    pub(super) authorizes_first: bool,
    /// Where the time of a unary call is counted, beside the method's own histogram.
    pub(super) histogram: Option<fn(&Requests, Code) -> &Histogram>,
}

/// Serves the calls of a method.
pub(super) trait Handler: Sync {
    fn signature(&self) -> Signature;

    fn begin(&self, route: Route, request: &Request, view: View<'_>) -> Begun;
}

/// What a method takes and gives.
#[derive(Clone, Copy, Debug)]
pub(super) struct Signature {
    pub(super) flow: Flow,
    pub(super) request: fn() -> &'static Descriptor,
    pub(super) response: fn() -> &'static Descriptor,
}

/// Who may send more than one message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flow {
    Unary,
    ServerStream,
    BidiStream,
}

/// The method that a request calls, and the wire format of the call.
#[derive(Clone, Copy, Debug)]
pub(in crate::api) struct Route {
    pub(super) service: &'static Service,
    pub(super) method: &'static Method,
    /// The method's index among all methods, which is also its index in the metrics.
    pub(super) place: usize,
    pub(super) format: Format,
}

impl Route {
    /// Begins a call.
    pub(in crate::api) fn begin(self, request: &Request, view: View<'_>) -> Begun {
        self.method.handler.begin(self, request, view)
    }

    /// Whether a call changes something if it succeeds.
    pub(in crate::api) fn changes(self) -> bool {
        self.method.changes
    }
}

/// A read-only method. By default it has no gateway path, is refused by learners, and needs the
/// role `root`.
pub(super) const fn reads(name: &'static str, handler: &'static dyn Handler) -> Method {
    Method {
        name,
        handler,
        paths: &[],
        changes: false,
        is_on_learners: false,
        is_diagnostic: false,
        need: Some(const { &Need::Root }),
        authorizes_first: false,
        histogram: None,
    }
}

/// Like `reads`, for a method that changes state.
pub(super) const fn changes(name: &'static str, handler: &'static dyn Handler) -> Method {
    Method { changes: true, ..reads(name, handler) }
}

impl Method {
    pub(super) const fn at(self, paths: &'static [&'static str]) -> Self {
        Self { paths, ..self }
    }

    pub(super) const fn on_learners(self) -> Self {
        Self { is_on_learners: true, ..self }
    }

    pub(super) const fn diagnostic(self) -> Self {
        Self { is_diagnostic: true, ..self }
    }

    pub(super) const fn for_any_user(self) -> Self {
        Self { need: Some(const { &Need::Name }), ..self }
    }

    pub(super) const fn for_anybody(self) -> Self {
        Self { need: None, ..self }
    }

    pub(super) const fn authorize_first(self) -> Self {
        Self { authorizes_first: true, ..self }
    }

    pub(super) const fn timed(self, histogram: fn(&Requests, Code) -> &Histogram) -> Self {
        Self { histogram: Some(histogram), ..self }
    }
}

impl fmt::Debug for Method {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}
