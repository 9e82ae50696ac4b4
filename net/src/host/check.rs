//! Checks the invariants that span the parts of a host.

use super::waiting::Waiting;
use super::{Host, Owner};
use crate::clients::Connection;

impl Host {
    /// Panics if an invariant is broken; for the simulator and the fuzzer.
    pub fn check(&self) {
        let deadline = self.deadline.get();
        assert!(deadline.is_none_or(|it| *it == self.earliest_deadline()), "it is not stale");
        self.replica.check();
        self.clients.connections.values().for_each(Connection::check);
        let sum = |bytes: fn(&Connection<Box<Waiting>>) -> usize| {
            self.clients.connections.values().map(bytes).sum::<usize>()
        };
        let held = (sum(|it| it.held_bytes), sum(|it| it.due_bytes));
        assert_eq!(held, self.clients.budget.bytes(), "what is held is counted");
        let calls = sum(|it| it.calls.values().map(|call| call.weight()).sum());
        assert_eq!((calls, calls), (sum(|it| it.calls_bytes), self.calls_bytes), "so are calls");
        let is_open = |id| self.clients.connections.contains_key(id);
        assert!(self.backlog.laggards().iter().all(is_open), "a watcher goes with its connection");
        for (request, owner) in self.owners.iter() {
            let Owner::Call(connection, stream) = owner else { continue };
            let call = self.clients.connections.get(connection).and_then(|c| c.calls.get(stream));
            let asked = call.into_iter().flat_map(|call| call.requests.iter());
            let is_asked = asked.into_iter().any(|pending| pending.request == *request);
            assert!(is_asked, "a request is owned by a call that waits for it");
        }
    }
}
