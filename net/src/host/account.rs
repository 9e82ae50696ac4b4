//! The bookkeeping of one call (a client's RPC or HTTP request) for `quorractl top`, per-client limits, the
//! slow-request log and the audit log.

use quorra_core::replica::{Replica, Reply, Request, Response};
use quorra_core::store::v3::Interval;
use quorra_core::time::{Instant, Now};

use super::accesses::{self, Operation};
use super::audit::{AuditLog, Record};
use super::cost::Cost;
use super::identity::{Client, Source, User, is_denial};
use super::slow_log::Timing;
use super::throttle::Charge;
use super::traffic::Samples;
use super::watch_counts::{Counted, WatchCounts};
use super::{ConnectionId, Security};
use crate::api::v3::http_api;
use crate::http;
use crate::statistics::Measurements;

/// What is needed to identify a call's client: the connection's TLS state, its remote address, and the
/// replica, which maps tokens to users.
#[derive(Clone, Copy)]
pub(super) struct Origin<'a>(pub(super) &'a Security, pub(super) &'a str, pub(super) &'a Replica);

#[derive(Debug)]
pub(super) struct Account {
    pub(super) user: User,
    pub(super) timing: Timing,
    pub(super) request_bytes: usize,
    /// The call has been checked against its client's limits. A call that makes several requests to the
    /// replica, such as Lock, is checked only once.
    pub(super) is_admitted: bool,
    /// The call uses Quorra's HTTP API (`/kv`, `/services`), where one HTTP request can make several v3
    /// requests.
    pub(super) is_http_api: bool,
    /// The response is a list of keys that is produced while it is sent.
    pub(super) streams_keys: bool,
    pub(super) charge: Option<Charge>,
    pub(super) watches: Option<Counted>,
    pub(super) samples: Samples,
    pub(super) record: Option<Box<Record>>,
}

impl Account {
    pub(super) fn new(
        now: Instant,
        request: &http::Request,
        audited: Option<(Box<Record>, User)>,
    ) -> Self {
        let (record, user) = audited.unzip();
        Self {
            user: user.unwrap_or_default(),
            timing: Timing::new(now),
            request_bytes: request.bytes(),
            is_admitted: false,
            is_http_api: http_api::is_addressed(request),
            streams_keys: request.rpc && request.path.ends_with(b"/RangeStream"),
            charge: None,
            watches: None,
            samples: Samples::default(),
            record,
        }
    }

    pub(super) fn client<'a>(
        &'a self,
        Origin(security, address, replica): Origin<'a>,
    ) -> Client<'a> {
        self.user.client(security, address, replica)
    }

    /// The ID by which expensive requests are grouped, so that each client gets a fair share of time.
    ///
    /// Unrelated anonymous clients often have one address, so each of their connections gets its own ID.
    pub(super) fn share(&self, connection: ConnectionId, origin: Origin<'_>) -> u64 {
        let client = self.client(origin);
        let number = connection.0.to_le_bytes();
        crc32c::crc32c(if client.source == Source::Address {
            &number
        } else {
            client.identity.as_bytes()
        })
        .into()
    }

    /// Notes a request's user and keys. Returns true if it opens a watch or compares a range of keys: such a
    /// request must go through module `admission` even if no client has a limit.
    pub(super) fn on_request(&mut self, request: &Request) -> bool {
        self.user.on_request(request);
        let mut needs_admission = false;
        accesses::for_each(request, &mut |operation, _| {
            self.timing.note(operation);
            // In the HTTP API, every read or write of keys counts against the limits, not just the first.
            self.is_admitted &= !self.is_http_api;
            needs_admission |= matches!(
                operation,
                Operation::Watch(_)
                    | Operation::V2Watch(_)
                    | Operation::Compare(Interval::Between(..) | Interval::From(_))
            );
        });
        needs_admission
    }

    pub(super) fn on_reply(
        &mut self,
        now: Now,
        reply: &Reply,
        origin: Origin<'_>,
        (top, watches, audit): (&Measurements, &WatchCounts, &mut Option<AuditLog>),
    ) {
        self.user.on_reply(reply);
        self.streams_keys |= matches!(reply.outcome, Ok(Response::V2Listing(_)));
        if let Some(charge) = &mut self.charge {
            charge.add(now.monotonic, Cost::of_reply(reply));
        }
        if top.is_counting() && is_denial(reply) {
            std::mem::take(&mut self.samples).deny(top, self.client(origin).identity);
        }
        // The token's user may have become known only with this reply. Count the watches for that user.
        if self.watches.is_some() && self.user.resolve(origin.2) {
            self.watches = Some(watches.count(self.client(origin).identity, 1));
        }
        if let Some(record) = &mut self.record {
            self.user.resolve(origin.2);
            if record.on_reply(reply) {
                self.audit(now, None, origin, audit);
            }
        }
    }

    /// Writes the call's audit record, unless it has been written already.
    pub(super) fn audit(
        &mut self,
        now: Now,
        response: Option<&http::Response>,
        origin: Origin<'_>,
        log: &mut Option<AuditLog>,
    ) {
        let Origin(security, address, replica) = origin;
        if let (Some(record), Some(log)) = (&mut self.record, log)
            && record.end(response, replica)
        {
            log.write(now.wall, record, self.user.client(security, address, replica));
        }
    }
}
