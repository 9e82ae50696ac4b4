//! Decides whether the other voters have run without a restart since a given state.
//!
//! An *incarnation* identifies one run of a member's process. The replicated state records the incarnation in
//! which each member last published its name and URLs, and a peer's handshake names its current one. A voter
//! that is not connected may have restarted.
//!
//! A voter can lose committed entries only across a restart. So if none has restarted, the leader's snapshot
//! can safely replace this member's state.

use alloc::collections::BTreeMap;

use crate::identity::{Incarnation, MemberId};
use crate::store::State;
use crate::time::{Duration, Instant};

/// After a partition, members redial each other within this time.
const CONNECT_TIME: Duration = Duration::from_secs(3);
/// If this member's event loop stalls for longer, all connections are disregarded. Running peers reconnect
/// after such a stall, and a connection that remains may be half-open.
const STALL_MAX: Duration = Duration::from_secs(6);

/// The incarnations of the connected peers.
#[derive(Default)]
pub(crate) struct PeerStarts {
    connected: BTreeMap<MemberId, Incarnation>,
    now: Option<Instant>,
    /// Since when an arriving snapshot has been waiting for a voter to connect.
    waiting_since: Option<Instant>,
}

impl PeerStarts {
    pub(crate) fn connected(&mut self, peer: MemberId, incarnation: Incarnation) {
        self.connected.insert(peer, incarnation);
    }

    pub(crate) fn disconnected(&mut self, peer: MemberId) {
        self.connected.remove(&peer);
    }

    /// Runs in every event-loop iteration. `at_risk` is a state that an arriving snapshot may replace only if
    /// no voter has restarted.
    pub(super) fn advance(&mut self, now: Instant, member: MemberId, at_risk: Option<&State>) {
        if self.now.replace(now).is_some_and(|last| now.since(last) > STALL_MAX) {
            self.connected.clear();
        }
        let lacks_voter = at_risk.is_some_and(|state| {
            other_voters(member, state).any(|voter| !self.connected.contains_key(&voter))
        });
        self.waiting_since = lacks_voter.then(|| self.waiting_since.unwrap_or(now));
    }

    /// Until when the snapshot waits for a voter that may be about to connect. None if it does not wait.
    pub(super) fn waits_until(&self) -> Option<Instant> {
        self.waiting_since.map(|since| since + CONNECT_TIME).filter(|end| self.now < Some(*end))
    }

    /// Whether every other voter is connected, in the incarnation that is recorded both in this member's
    /// state (`own`) and in the snapshot's (`later`).
    pub(super) fn rules_out_restart(&self, member: MemberId, own: &State, later: &State) -> bool {
        other_voters(member, own).all(|voter| {
            let running = self.connected.get(&voter).copied();
            running.is_some() && [own, later].iter().all(|it| it.published_in(voter) == running)
        })
    }
}

fn other_voters(member: MemberId, state: &State) -> impl Iterator<Item = MemberId> {
    state.configuration().voters.into_iter().filter(move |voter| *voter != member)
}
