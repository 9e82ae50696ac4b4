//! What an operator does about a full store or an alarm, as the NOSPACE runbook says.

use bytes::Bytes;
use quorra_core::replica::{Replica, Request};
use quorra_core::store::alarm::{Change, Kind};
use quorra_core::store::command::Body;
use quorra_core::store::v3::{DeleteRange, Interval, Write};

/// The operator's next request, given the leader's state: delete, compact, then disarm. `None` if nothing
/// needs fixing.
pub(crate) fn next_step(leader: &Replica, quota_bytes: Option<u64>) -> Option<Request> {
    let (store, alarms) = (leader.state().v3(), leader.state().alarms());
    // A CORRUPT alarm also rejects deletions, so it must be disarmed before space can be freed.
    let is_full = quota_bytes.is_some_and(|quota| store.bytes() > quota / 2);
    let must_free = is_full && !alarms.has(Kind::Corrupt);
    let body = if must_free && store.live_keys() > 0 {
        let interval = Interval::From(Bytes::from_static(&[0]));
        Body::V3(Write::DeleteRange(DeleteRange { interval, previous: false }))
    } else if must_free && store.compact_revision() < store.revision() {
        Body::V3(Write::Compact { revision: store.revision(), physical: true })
    } else {
        Body::Alarm(Change::Disarm(alarms.iter().max_by_key(|it| it.kind == Kind::Corrupt)?))
    };
    Some(Request::Write(body))
}
