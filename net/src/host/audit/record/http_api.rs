//! The audit record of a request to Quorra's HTTP API (`/kv`, `/services`).
//!
//! Such a request takes several *steps*, each a request to the replica: it may check a password, read or
//! write keys, and grant or revoke a lease. It still gets only one record, which looks like that of a v3 call
//! and describes its last write of keys, or else its reads.

use quorra_core::replica::{Read, Request};
use quorra_core::store::command::Body;
use quorra_core::store::v3::Write;

use super::{AuditLevel, Operation, Outcome, Record, Route, User, accesses, put_lease, user_of};
use crate::api::View;
use crate::api::v3::http_api::Description;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Steps {
    changes: bool,
    has_written: bool,
    /// The current step is one that the record describes, and not an auxiliary one such as a login.
    is_recorded: bool,
    renewed: Option<quorra_core::store::v3::LeaseId>,
}

impl Record {
    pub(in crate::host) fn of_http_api(request: Description, view: View<'_>) -> (Box<Self>, User) {
        let Description { method: (service, method), changes, keys, credential } = request;
        let level = if changes { AuditLevel::Writes } else { AuditLevel::All };
        let mut record = Box::new(Self::new(Route::V3 { service, method }, level));
        record.steps = Some(Steps { changes, ..Steps::default() });
        // Record the keys now, because the request may be denied before any step names them.
        if let Some((name, keys)) = keys {
            record.add_range(name, Operation::Browse(&keys).bounds(), |_| {});
        }
        (record, user_of(credential, view.replica))
    }

    pub(super) fn is_in_auxiliary_step(&self) -> bool {
        self.steps.is_some_and(|steps| !steps.is_recorded)
    }

    pub(super) fn on_step(&mut self, request: &Request) {
        let Some(steps) = &mut self.steps else { return };
        steps.is_recorded = match request.asked() {
            Request::Read(Read::V3Range { .. } | Read::V3Watch { .. }) => !steps.changes,
            Request::Write(Body::V3(write)) => {
                let method = match write {
                    Write::Put(_) => "Put",
                    Write::DeleteRange(_) => "DeleteRange",
                    _ => "Txn",
                };
                self.route = Route::V3 { service: "etcdserverpb.KV", method };
                (self.has_ranges, self.has_reply, self.succeeded) = (false, false, None);
                (self.outcome, steps.has_written) = (Outcome::Open, true);
                true
            }
            Request::LeaseTime { lease, .. } => {
                steps.renewed = Some(*lease);
                false
            }
            _ => false,
        };
        if steps.is_recorded {
            accesses::for_each(request, &mut |operation, branch| self.add(operation, branch));
        }
    }

    /// Sets the outcome from the response's HTTP status, which is None if the client has disconnected.
    pub(super) fn end_steps(&mut self, status: Option<u16>) {
        let Some(Steps { has_written, renewed, .. }) = self.steps else { return };
        self.outcome = match status {
            None if has_written && self.has_reply && self.outcome == Outcome::Open => Outcome::Ok,
            None => self.outcome,
            Some(..=399) => Outcome::Ok,
            Some(404 | 412) if self.has_reply => Outcome::Ok,
            Some(401 | 403) => Outcome::Denied,
            Some(429) => Outcome::Throttled,
            Some(504) => Outcome::Unknown,
            Some(_) => Outcome::Failed,
        };
        if let Some(lease) = renewed.filter(|_| !has_written && self.outcome == Outcome::Ok) {
            self.route = Route::V3 { service: "etcdserverpb.Lease", method: "LeaseKeepAlive" };
            self.level = AuditLevel::All;
            self.ranges.clear();
            put_lease(&mut self.details, lease);
        }
    }
}
