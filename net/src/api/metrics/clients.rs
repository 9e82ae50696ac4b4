//! Limits of clients, the audit log, and certificates.

use super::families::Families;
use crate::api::View;

pub(super) fn put(families: &mut Families, view: View<'_>) {
    let ((delayed, refused), (queued, dropped)) =
        (view.statistics.throttled.total, view.statistics.audited);
    let help = "The total number of requests that a client limit has delayed.";
    families.counter("quorra_limit_delayed_total", help, delayed);
    let help = "The total number of requests and watches that a client limit has refused.";
    families.counter("quorra_limit_refused_total", help, refused);
    let help = "The total number of records that were queued for the audit log.";
    families.counter("quorra_audit_records_total", help, queued);
    let help = "The total number of audit records that were dropped because the queue was full.";
    families.counter("quorra_audit_dropped_total", help, dropped);
    let help = "The Unix time at which the first of the member's certificates or CA bundles expires. 0 without TLS.";
    let expiry = view.statistics.expiry.as_ref().map_or(0, |it| it.at.0 / 1_000_000_000);
    families.gauge("quorra_certificate_expiry_timestamp_seconds", help, expiry as f64);
}
