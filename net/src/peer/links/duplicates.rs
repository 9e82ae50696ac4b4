//! Two processes that run as the same member, one of them on a copy of the data directory.
//!
//! Raft's quorums intersect only if each member is one process. But a copy can form a second quorum, with peers
//! that still dial the member's former address. Two rules limit the damage:
//!
//! - A member accepts Raft messages only from the process that it has last reached by dialing.
//! - A process sends nothing to the replicas of its peers while a voter refuses it as a copy, and is connected to
//!   the other process. The voter says so in a notice before the rejection. The rejection alone is no proof,
//!   because it is repeated after the other process has exited.
//!
//! The copy does not exit, because it may be about to replace the other process. It resumes as soon as the
//! notice is not repeated, because it may then be the only process of its member.
//!
//! A *hello* is the first message of a dialing member. Its *incarnation* is the number of that member's start.

use std::collections::BTreeMap;

use quorra_core::identity::MemberId;
use quorra_core::replica::Message;
use quorra_core::time::Instant;

use super::announcements::Announced;
use super::{Links, Order};
use crate::machine::{ConnectionId, Level};
use crate::peer::codes::message::DUPLICATE;
use crate::peer::control;
use crate::peer::frame::{self, Frame, Kind};
use crate::peer::handshake::{Hello, Rejection};

/// The voters that have reported another process at the last attempt to open a control connection to them, and
/// those connections.
#[derive(Debug, Default)]
pub(super) struct Refusals(BTreeMap<MemberId, ConnectionId>);

impl Refusals {
    /// Whether this process must send nothing to the replicas of its peers.
    pub(super) fn forbid_sending(&self) -> bool {
        !self.0.is_empty()
    }
}

impl Links {
    /// Whether this is a Raft message from another process than the one that this member has last reached.
    pub(super) fn is_from_other_process(&self, from: MemberId, message: &Message) -> bool {
        let Some(peer) = self.peers.get(&from) else { return false };
        matches!(message, Message::Raft(_)) && peer.reached.is_some() && peer.reached != peer.heard
    }

    /// Sends the notice, if `rejection` names an earlier start that is connected to this member.
    pub(super) fn send_duplicate_notice(
        &mut self,
        now: Instant,
        connection: ConnectionId,
        hello: &Hello,
        rejection: Rejection,
    ) {
        let is_copy = matches!(rejection, Rejection::Incarnation(it) if it < hello.incarnation);
        let is_connected = self.peers.get(&hello.from).is_some_and(|peer| peer.up);
        // Versions that send no announcement accept no frame before the rejection.
        if is_copy && is_connected && self.announced(connection) != Announced::Nothing {
            self.put(now, connection, |out| {
                frame::put(out, Kind::Control, |out| control::put(out, &DUPLICATE));
            });
        }
    }

    /// Takes the notice, if that is what the frame carries. It counts only once the rejection is authenticated.
    pub(super) fn read_duplicate_notice(&mut self, connection: ConnectionId, frame: &Frame) {
        if let Some(found) = self.connections.get_mut(&connection) {
            found.has_duplicate_notice |=
                control::get(&frame.content).is_ok_and(|code: u32| code == DUPLICATE);
        }
    }

    /// Handles the refusal of a control connection that names an earlier start of this member. A refusal by a
    /// learner is ignored, because a learner is in no quorum.
    pub(super) fn note_refusal(&mut self, peer: MemberId, connection: ConnectionId) {
        let is_voter = self.membership.members.get(&peer).is_some_and(|it| !it.is_learner);
        let found = self.connections.get(&connection);
        if !(is_voter && found.is_some_and(|it| it.has_duplicate_notice)) {
            return;
        }
        if !self.refusals.forbid_sending() {
            let text = format!(
                "this process sends no Raft messages, because peer {} is connected to another \
                 process with the same member ID. Check where this member's peer URL leads on that \
                 peer's host, and stop the process that should not run",
                self.label(peer)
            );
            self.orders.push_back(Order::Log(Level::Warn, text));
        }
        self.refusals.0.insert(peer, connection);
    }

    /// Forgets a peer's refusal, unless it was the outcome of this `attempt` to open a control connection.
    pub(super) fn forget_refusal(&mut self, peer: MemberId, attempt: Option<ConnectionId>) {
        if self.refusals.0.get(&peer).is_none_or(|refused| Some(*refused) == attempt) {
            return;
        }
        self.refusals.0.remove(&peer);
        if !self.refusals.forbid_sending() {
            let text = "this process sends Raft messages again, because no peer reports another \
                        process with the same member ID";
            self.orders.push_back(Order::Log(Level::Info, text.into()));
        }
    }
}
