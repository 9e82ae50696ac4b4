//! What a replica tracks about its peers: since when they are connected, and which entries they have
//! acknowledged.
//!
//! An *incarnation* numbers one start of a member. A member *publishes* itself by committing its name and
//! client URLs.

use alloc::collections::{BTreeMap, BTreeSet};

use crate::identity::{Incarnation, MemberId};
use crate::raft::{Index, Position, Term};
use crate::replica::Replica;
use crate::time::{Duration, Instant};

/// # Invariants
/// - `acknowledged` never goes back for a peer.
#[derive(Default)]
pub(crate) struct Peers {
    connected_since: BTreeMap<MemberId, Instant>,
    acknowledged: BTreeMap<MemberId, Position>,
    /// The connected peers that have reached their memory limit.
    short_of_memory: BTreeSet<MemberId>,
    /// When a peer last announced that a live import (a copy of a running etcd cluster) is about to begin.
    pub(crate) import_announced_at: Option<Instant>,
}

impl Peers {
    pub(crate) fn connected(&mut self, now: Instant, peer: MemberId) {
        self.connected_since.entry(peer).or_insert(now);
    }

    pub(crate) fn disconnected(&mut self, peer: MemberId) {
        self.connected_since.remove(&peer);
        self.short_of_memory.remove(&peer);
    }

    pub(crate) fn report_memory(&mut self, peer: MemberId, is_short: bool) {
        match is_short && self.is_connected(peer) {
            true => self.short_of_memory.insert(peer),
            false => self.short_of_memory.remove(&peer),
        };
    }

    pub(crate) fn short_of_memory(&self) -> impl Iterator<Item = MemberId> {
        self.short_of_memory.iter().copied()
    }

    pub(crate) fn is_connected(&self, peer: MemberId) -> bool {
        self.connected_since.contains_key(&peer)
    }

    pub(crate) fn all_connected(&self) -> impl Iterator<Item = MemberId> {
        self.connected_since.keys().copied()
    }

    /// Whether a peer has been connected for at least that long.
    pub(crate) fn connected_for(&self, now: Instant, peer: MemberId, least: Duration) -> bool {
        self.connected_since.get(&peer).is_some_and(|since| now.since(*since) >= least)
    }

    /// Records that a peer has reported its log durable up to this position.
    pub(crate) fn acknowledge(&mut self, peer: MemberId, position: Position) {
        let highest = self.acknowledged.entry(peer).or_default();
        *highest = position.max(*highest);
    }

    /// The highest position that a peer has acknowledged since this member started.
    pub(crate) fn acknowledged_by(&self, peer: MemberId) -> Position {
        self.acknowledged.get(&peer).copied().unwrap_or_default()
    }
}

impl Replica {
    /// Detects a lost data directory, given the incarnation in which the cluster last saw this member publish
    /// itself.
    ///
    /// If that incarnation predates the data directory, and the log has no command that the member has
    /// proposed since, there was an earlier directory whose votes and entries are lost. The unapplied entries
    /// are searched because they may hold a newer publication.
    pub(crate) fn on_published(&mut self, incarnation: Incarnation) {
        let Some(life) = self.life.filter(|life| !life.includes(incarnation)) else { return };
        let applied = self.machine.applied().index.0;
        let mut unapplied = applied + 1..=self.raft.last().index.0;
        let holds = |index| self.raft.entry(Index(index)).is_some_and(|entry| life.made(entry));
        if !unapplied.any(holds) {
            self.raft.lost_everything(self.now.monotonic, &mut self.out);
        }
    }

    /// Records an acknowledgement from a member in the current term.
    ///
    /// Non-members are ignored, because their number is unbounded. So are older terms, because the entry at
    /// that index may since have been replaced here. The recorded position is sent back to the peer in the
    /// next handshake, and a peer that never had that entry would conclude that its disk is damaged.
    pub(crate) fn remember_acknowledgement(&mut self, from: MemberId, term: Term, index: Index) {
        let is_member = self.machine.state().membership().members.contains_key(&from);
        let counts = is_member && term == self.raft.term();
        if let Some(entry) = self.raft.entry(index).filter(|_| counts) {
            self.peers.acknowledge(from, Position { term: entry.term, index });
        }
    }

    /// Records the durable position that a member reports. If it restarts from an older copy of its data
    /// directory, any peer can then reveal the loss, not only the leader that it acknowledged to.
    ///
    /// A position from a term that this member has not seen is ignored. It proves nothing, and would keep the
    /// sender from voting for a long time.
    pub(crate) fn remember_durable(&mut self, from: MemberId, durable: Position) {
        if durable.term <= self.raft.term() {
            self.peers.acknowledge(from, durable);
        }
    }

    pub(crate) fn on_connected(&mut self, peer: MemberId, acknowledged: Position) {
        let now = self.now.monotonic;
        self.peers.connected(now, peer);
        self.reports.hurry();
        self.levels.hurry();
        self.leases.ask_again();
        self.storage.came_back(now, peer);
        self.raft.acknowledged_before(now, acknowledged, &mut self.out);
        self.raft.reachable(now, peer, true, &mut self.out);
        self.advance_first_election();
    }

    /// Records that this member once acknowledged entries up to `position`, as a peer has reported.
    ///
    /// [`Input::Connected`](crate::replica::Input::Connected) does that too, but only if the peer dials back. It
    /// does not dial an older copy of this member that runs at a former address.
    pub fn note_acknowledged(&mut self, now: Instant, position: Position) {
        self.raft.acknowledged_before(now, position, &mut self.out);
    }

    /// Records the incarnation from the handshake of a peer that has connected.
    ///
    /// Below format level 4 (the cluster-wide version of the data formats), a snapshot cannot prove that it
    /// has all writes that this member has applied. Incarnations can show that no other voter has restarted,
    /// and so that none has lost writes. Otherwise the member saves a copy of its state before it installs a
    /// snapshot.
    pub fn note_incarnation(&mut self, peer: MemberId, incarnation: Incarnation) {
        self.storage.peer_starts.connected(peer, incarnation);
    }

    pub(crate) fn on_disconnected(&mut self, peer: MemberId) {
        self.storage.peer_starts.disconnected(peer);
        self.backup_reports.forget(peer);
        self.peers.disconnected(peer);
        self.levels.forget(peer);
        self.failover.forget(peer);
        self.raft.reachable(self.now.monotonic, peer, false, &mut self.out);
        if self.raft.leader() == Some(peer) {
            self.proposals.writes.outbox.reopen();
            if self.membership().removed.contains(&peer) {
                self.raft.leader_removed(self.now.monotonic, peer);
            }
        }
    }
}
