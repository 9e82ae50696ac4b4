//! Ends a call (a client's RPC or HTTP request), and runs the cleanup that some calls need afterwards.
//!
//! A call that waits for a lock has a key in the lock's queue. If its client disconnects or times
//! out, the key must be deleted, and it may not be known yet whether the key was written. So an
//! ended call may send further requests, or first wait for its last reply. The client sees none of
//! this.

use quorra_core::replica::{self, Asker, Reply, RequestId};
use quorra_core::time::Now;

use super::account::Origin;
use super::calls::SLOW_READ;
use super::{Action, ConnectionId, Host, Owner};
use crate::api::{Call, Left, View};
use crate::http::StreamId;

impl Host {
    /// Ends a call and cancels its open requests, except one whose reply the cleanup depends on.
    pub(super) fn end_call(&mut self, now: Now, id: ConnectionId, stream: StreamId) {
        let Some(connection) = self.clients.connections.get_mut(&id) else { return };
        let Some(mut over) = connection.calls.remove(&stream) else { return };
        connection.calls_bytes -= over.counted_bytes;
        self.calls_bytes -= over.counted_bytes;
        let origin = Origin(&connection.security, &connection.remote, &self.replica);
        over.account.audit(now, None, origin, &mut self.audit);
        let timing = &over.account.timing;
        if let Some(thresholds) = self.slow
            && let times = thresholds.exceeded(now.monotonic, timing)
            && times != [None; 2]
            && let Some((service, method)) =
                over.call.method().or_else(|| timing.is_v2.then_some(("v2", "keys")))
            && self.complaints.tells(
                now.monotonic,
                if times[1].is_some() { "expensive requests" } else { "slow requests" },
            )
        {
            let (method, client) = (format!("/{service}/{method}"), over.account.client(origin));
            self.actions
                .extend(thresholds.events(times, timing, &method, client).map(Action::Event));
        }
        if let Some(deadline) = over.deadline {
            self.call_deadlines.remove(&(deadline, id, stream));
        }
        let left = over.call.on_left(None, self.view_of_nobody(now));
        let heard = over.requests.newest().filter(|_| matches!(left, Left::Hear));
        for pending in over.requests.iter().filter(|it| Some(it.request) != heard) {
            // As in etcd, slow reads and failed proposals include those that the client has abandoned.
            let read_since = pending.reads_since.filter(|_| !pending.is_watch);
            let is_slow = read_since.is_some_and(|since| now.monotonic.since(since) >= SLOW_READ);
            self.statistics.reads_slow += u64::from(is_slow);
            self.statistics.proposals_failed += u64::from(pending.is_proposal);
            self.owners.swap_remove(&pending.request);
            self.step(now, replica::Input::Cancel(pending.request));
        }
        match (left, heard) {
            (Left::Ask(request), _) => self.ask_for_left(now, over.call, *request),
            (Left::Hear, Some(request)) => {
                self.replica.withdraw(request);
                self.owners.insert(request, Owner::Left);
                self.left.insert(request, over.call);
            }
            _ => {}
        }
    }

    /// The context for the handlers of an ended call, which no longer has a connection.
    fn view_of_nobody(&self, now: Now) -> View<'_> {
        View {
            replica: &self.replica,
            options: &self.options,
            statistics: &self.statistics,
            backlog: &self.backlog,
            identity: None,
            asker: Asker::default(),
            room: 0,
            now,
        }
    }

    /// Submits a cleanup request of an ended call.
    fn ask_for_left(&mut self, now: Now, call: Call, request: replica::Request) {
        let request = self.ask(now, Owner::Left, request);
        self.left.insert(request, call);
    }

    /// A reply to a call that is over.
    pub(super) fn on_left_reply(&mut self, now: Now, request: RequestId, reply: Reply) {
        self.owners.swap_remove(&request);
        let mut call = self.left.remove(&request).expect("it waits for the reply");
        if let Left::Ask(next) = call.on_left(Some(reply), self.view_of_nobody(now)) {
            self.ask_for_left(now, call, *next);
        }
    }
}
