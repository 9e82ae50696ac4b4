//! The models' state after each entry that the member has applied.

use std::collections::BTreeMap;
use std::rc::Rc;

use quorra_core::store::v2::Event;
use quorra_net::proto::ResponseHeader;

use super::admin::Admin;
use super::peer::CLUSTER;
use super::store::Store;
use crate::model;

#[derive(Clone, Default)]
pub(super) struct State {
    /// When the entry that led to this state was applied.
    pub(super) time: u64,
    /// The Raft index.
    pub(super) index: u64,
    pub(super) v2: Rc<model::v2::Model>,
    pub(super) v3: Rc<Store>,
    pub(super) admin: Rc<Admin>,
}

/// When a request was sent.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sent {
    pub(super) time: u64,
    /// The index in `Ledger::states` of the oldest state that the response may show.
    pub(super) state: usize,
    pub(super) watchable: i64,
}

#[derive(Default)]
pub(super) struct Ledger {
    /// All states in log order, starting with the empty one.
    pub(super) states: Vec<State>,
    /// Each v2 event by its index, with the store before it.
    pub(super) v2_events: BTreeMap<u64, (Event, Rc<model::v2::Model>)>,
    /// How many v2 indexes the member keeps for watches.
    pub(super) v2_history: u64,
    pub(super) now: u64,
    pub(super) member: u64,
    pub(super) term: u64,
    pub(super) commit_index: u64,
    /// The position of the newest state that the member has applied completely.
    pub(super) visible: usize,
    /// The revision at which the member last had no unfinished work, such as a large delete that takes
    /// several event-loop iterations. Watches can read the events up to this revision.
    pub(super) watchable: i64,
}

impl Ledger {
    pub(super) fn newest(&self) -> &State {
        &self.states[self.states.len() - 1]
    }

    pub(super) fn sent_now(&self) -> Sent {
        Sent { time: self.now, state: self.visible, watchable: self.watchable }
    }

    pub(super) fn since(&self, sent: Sent) -> &[State] {
        &self.states[sent.state..]
    }

    /// Whether users, roles or the auth setting have changed since a request was sent.
    pub(super) fn have_rules_changed(&self, sent: Sent) -> bool {
        let rules =
            |state: &State| (state.admin.v3_auth.rules.enabled, state.admin.v3_auth.revision());
        rules(&self.states[sent.state]) != rules(self.newest())
    }

    pub(super) fn revision_at(&self, time: u64) -> i64 {
        let after = self.states.partition_point(|state| state.time <= time);
        self.states[after.saturating_sub(1)].v3.revision()
    }

    /// When the store reached a revision, or the current time if it has not.
    pub(super) fn first_time_of(&self, revision: i64) -> u64 {
        self.states.iter().find(|it| it.v3.revision() >= revision).map_or(self.now, |it| it.time)
    }

    pub(super) fn header(&self, revision: i64) -> Option<ResponseHeader> {
        Some(ResponseHeader {
            cluster_id: CLUSTER.0,
            member_id: self.member,
            revision,
            raft_term: self.term,
        })
    }

    /// The expected header of a response that may show any revision since its request was sent. It has the
    /// received revision, clamped to that range.
    pub(super) fn header_since(
        &self,
        sent: Sent,
        received: Option<&ResponseHeader>,
    ) -> Option<ResponseHeader> {
        let oldest = self.states[sent.state].v3.revision();
        self.header(received.map_or(0, |it| it.revision).clamp(oldest, self.newest().v3.revision()))
    }
}
