//! What a call keeps for `top`, limits, the slow-request log and the audit log.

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

/// The connection of a call, and the replica that knows the users.
#[derive(Clone, Copy)]
pub(super) struct Origin<'a>(pub(super) &'a Security, pub(super) &'a str, pub(super) &'a Replica);

#[derive(Debug)]
pub(super) struct Account {
    pub(super) user: User,
    pub(super) timing: Timing,
    pub(super) request_bytes: usize,
    /// It has passed the limits. A call with several steps, such as Lock, does that once.
    pub(super) is_admitted: bool,
    /// It is a request of the HTTP API, which stands for several v3 calls.
    pub(super) is_http_api: bool,
    /// Its response is a list that is made while it is sent.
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

    /// The number under which the call shares long work. Unrelated anonymous clients often have one
    /// address, so each of their connections gets a share.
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

    /// Returns whether the request opens a watch or compares a range, which needs admission even
    /// without limits.
    pub(super) fn on_request(&mut self, request: &Request) -> bool {
        self.user.on_request(request);
        let mut needs_admission = false;
        accesses::for_each(request, &mut |operation, _| {
            self.timing.note(operation);
            // Each of its reads and writes of keys counts against the limits.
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
        // The replica may have read the token only now.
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

    /// Writes the audit record, unless that is done.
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
