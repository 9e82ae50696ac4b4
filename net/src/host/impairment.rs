//! Tells the open calls when this member can no longer serve them, and when it has recovered.
//!
//! A *call* is a client's RPC or HTTP request. A member is *impaired* while it applies none of the cluster's
//! new writes: it is stalled (it stores none, although the others commit them), is cut off from the others,
//! or receives a snapshot.

use quorra_core::replica::Replica;
use quorra_core::time::Now;

use super::Host;
use crate::api;
use crate::clients::Server;

/// Everything that an open call may react to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Impairment {
    is_impaired: bool,
    is_stalled: bool,
    is_cut_off: bool,
    is_long_cut_off: bool,
}

impl Impairment {
    fn of(replica: &Replica) -> Self {
        Self {
            is_impaired: replica.is_impaired(),
            is_stalled: replica.is_stalled(),
            is_cut_off: replica.is_cut_off(),
            is_long_cut_off: api::is_long_cut_off(replica),
        }
    }
}

impl Host {
    /// Notifies every open call, if the impairment has changed.
    pub(super) fn follow_impairment(&mut self, now: Now) {
        let present = Impairment::of(&self.replica);
        let before = std::mem::replace(&mut self.impairment, present);
        if present == before {
            return;
        }
        // Deliver the replica's pending replies first: a watch must know of all events before it reports its
        // progress.
        self.drain(now);
        if !present.is_impaired {
            self.backlog.retries.take();
        }
        let mut calls = Vec::new();
        for (id, connection) in self.clients.connections.iter() {
            for (stream, waiting) in &connection.calls {
                calls.push((*id, *stream));
                if connection.half_closed || present.is_impaired && waiting.call.is_redirectable() {
                    waiting.requests.withdraw(&mut self.replica);
                }
            }
        }
        for (id, stream) in calls {
            self.tell(now, id, stream, |waiting, view| waiting.call.on_stall(view));
            self.settle(now, id);
        }
    }
}
