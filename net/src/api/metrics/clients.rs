//! Limits of clients, and the audit log.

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
}
