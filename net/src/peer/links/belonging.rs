//! Peer authentication: a connecting peer must prove that it belongs to the cluster.
//!
//! The *caller* is the member that dials. It sends a *hello*, and is accepted with a *welcome*. A *proof* is
//! a message authentication code that shows cluster membership.
//!
//! The members share a cluster key. The first leader generates it, and the log replicates it. Each member
//! derives a per-member key from it, and authenticates its hellos and handshake responses with that. With
//! `--peer-secret-file`, the secret replaces the cluster key from the first handshake on.
//!
//! ```text
//! this member      the caller                      is
//! has the key      proves that it belongs          accepted, even if it is not listed yet
//!                  does not, within seconds        refused; its messages have no effect
//! has none yet     is in the member list           accepted
//!                  is not, but neither is this     accepted, because it may be the leader
//!                  member (it joins), or no key
//!                  has come for KEYLESS_TIME
//!                  is not                          refused
//! ```
//!
//! A peer need not be in the local member list. A member that was down while all others were replaced knows
//! none of them, but can still authenticate them.
//!
//! A member has no key just after bootstrap or while it joins. Members that have the key dial its listed peer
//! URL and *introduce* it: they send it its per-member key, with which it can dial them. Once a member has
//! applied the cluster key, every peer that it accepted without a proof must send one.
//!
//! A member acts on a report that it was removed, or started again elsewhere, only if the report is
//! authenticated. Without a key, it trusts only peers that it has dialed at their listed URLs.
//!
//! Without TLS some risks remain. An eavesdropper can replay a handshake, and learns the key when it is
//! generated or a member joins (but never a secret from a file). An attacker who takes over a member's
//! address is introduced. A member without a key can be deceived by any peer that it accepts.

use bytes::Bytes;
use quorra_core::codec::{DecodeError, Write};
use quorra_core::identity::MemberId;
use quorra_core::peer_key::{PeerKey, Proof};
use quorra_core::time::{Duration, Instant};

use super::channel::{GREETING_TIME, Role};
use super::{Links, Order, Outgoing};
use crate::machine::ConnectionId;
use crate::peer::frame::{self, Kind};
use crate::peer::handshake::{Lane, Rejection, Signed};

/// After this long without a key, a member also accepts peers that are not in its member list.
const KEYLESS_TIME: Duration = Duration::from_secs(15);

/// Why a peer's proof was not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProofError {
    /// Its response was not authenticated with this member's peer secret.
    OtherSecret,
    /// Its response was authenticated with another cluster key.
    OtherKey,
    /// It has dialed this member, and sent an invalid proof for its hello.
    InvalidHello,
}

impl ProofError {
    fn reason(self) -> &'static str {
        match self {
            Self::OtherSecret => {
                "the peer did not prove that it belongs to the cluster. Check that all members \
                 have the same --peer-secret-file"
            }
            Self::OtherKey => "the peer has the same cluster ID, but was bootstrapped separately",
            Self::InvalidHello => "the connecting peer does not belong to the cluster",
        }
    }
}

/// The cluster key, with which this member creates and verifies proofs.
#[derive(Debug, Default)]
pub(super) struct Keys {
    shared: Option<PeerKey>,
    /// The key comes from `--peer-secret-file`, so no member needs an introduction.
    is_given: bool,
}

impl Keys {
    pub(super) fn are_known(&self) -> bool {
        self.shared.is_some()
    }

    pub(super) fn is_given(&self) -> bool {
        self.is_given
    }

    pub(super) fn shared(&self) -> Option<&PeerKey> {
        self.shared.as_ref()
    }

    /// Derives a per-member key.
    pub(super) fn of(&self, member: MemberId) -> Option<PeerKey> {
        self.shared.as_ref().map(|shared| shared.of_member(member))
    }

    /// Whether `proof` authenticates `hello` as sent by `member`.
    pub(super) fn accept(&self, member: MemberId, hello: &[u8], proof: &Proof) -> bool {
        self.of(member).is_some_and(|key| key.accepts(&hello_parts(hello), proof))
    }

    /// Whether a handshake response is authenticated as sent by `member`. False if either side has no key
    /// yet.
    ///
    /// # Errors
    /// If the proof is invalid, or is missing although a peer secret is configured.
    pub(super) fn examine<T>(
        &self,
        member: MemberId,
        hello: &[u8],
        answer: &Signed<T>,
    ) -> Result<bool, ProofError> {
        let Some(key) = self.of(member) else { return Ok(false) };
        match answer.is_proven(&key, hello) {
            Some(true) => Ok(true),
            None if !self.is_given => Ok(false),
            _ if self.is_given => Err(ProofError::OtherSecret),
            _ => Err(ProofError::OtherKey),
        }
    }

    /// Whether a response shows that its sender has another cluster key. Every bootstrap generates a new one,
    /// even if the cluster ID is the same.
    pub(super) fn is_of_other_cluster<T>(
        &self,
        member: MemberId,
        hello: &[u8],
        answer: &Signed<T>,
    ) -> bool {
        self.examine(member, hello, answer) == Err(ProofError::OtherKey)
    }

    /// Formats a rejection for a log line.
    pub(super) fn describe(&self, rejection: Rejection) -> String {
        match rejection {
            Rejection::Stranger if self.is_given => {
                format!("{rejection}. Check that all members have the same --peer-secret-file")
            }
            _ => rejection.to_string(),
        }
    }
}

fn hello_parts(hello: &[u8]) -> [&[u8]; 2] {
    [b"hello", hello]
}

impl Links {
    /// Sets the key from `--peer-secret-file`. Must be called before the first handshake.
    pub fn give_key(&mut self, key: PeerKey) {
        assert!(self.connections.values().all(|found| found.hello.is_empty()), "nobody has spoken");
        self.keys = Keys { shared: Some(key), is_given: true };
    }

    /// Whether this member has the cluster key, and so can authenticate peers.
    #[must_use]
    pub fn has_key(&self) -> bool {
        self.keys.are_known()
    }

    /// Sets the cluster key from the log. Existing incoming connections must now authenticate, or are closed.
    pub fn set_key(&mut self, now: Instant, key: PeerKey) {
        if self.keys.are_known() {
            return;
        }
        self.keys.shared = Some(key);
        for connection in self.connections.keys().copied().collect::<Vec<_>>() {
            if let Some(found) = self.connections.get_mut(&connection)
                && matches!(found.role, Role::Incoming(..))
            {
                found.shows_by = Some(now + GREETING_TIME);
            }
            self.examine(now, connection);
            self.prove(now, connection);
            self.introduce(now, connection);
        }
    }

    /// Verifies the proof of an incoming connection, once both the proof and the key are available. Closes
    /// the connection if the proof is invalid.
    pub(super) fn examine(&mut self, now: Instant, connection: ConnectionId) {
        let Some(found) = self.connections.get_mut(&connection) else { return };
        let (Role::Incoming(id, _), Some(proof)) = (found.role, found.proof) else { return };
        if !self.keys.are_known() {
            return;
        }
        if !self.keys.accept(id, &found.hello, &proof) {
            return self.close_unauthenticated(now, id, connection, ProofError::InvalidHello);
        }
        found.proven = true;
        found.shows_by = None;
    }

    /// Logs that a peer has failed authentication, and closes its connection.
    pub(super) fn close_unauthenticated(
        &mut self,
        now: Instant,
        id: MemberId,
        connection: ConnectionId,
        error: ProofError,
    ) {
        let text = format!("cannot authenticate peer {}: {}", self.label(id), error.reason());
        self.orders.push_back(Order::Complain("unauthenticated peers", text));
        self.abandon(now, connection, error.reason());
    }

    /// Sends the proof for this member's hello, once, as soon as a key is available.
    pub(super) fn prove(&mut self, now: Instant, connection: ConnectionId) {
        let Some(found) = self.connections.get_mut(&connection) else { return };
        let Role::Outgoing(id, _) = found.role else { return };
        if found.hello.is_empty() || found.proof.is_some() {
            return;
        }
        let told = || self.peers.get(&id).and_then(|peer| peer.introduction.clone());
        let Some(key) = self.keys.of(self.me).or_else(told) else { return };
        let proof = key.prove(&hello_parts(&found.hello));
        found.proof = Some(proof);
        self.put(now, connection, |out| frame::put(out, Kind::Proof, |out| out.put_bytes(&proof)));
    }

    /// Sends a peer its per-member key if its welcome had no proof, provided that it is in the member list.
    pub(super) fn introduce(&mut self, now: Instant, connection: ConnectionId) {
        let Some(found) = self.connections.get(&connection) else { return };
        let Role::Outgoing(id, Lane::Control) = found.role else { return };
        let is_named = self.peers.get(&id).is_some_and(|peer| !peer.newcomer);
        if !found.open || found.proven || !is_named || self.keys.is_given {
            return;
        }
        let Some(key) = self.keys.of(id) else { return };
        self.put(now, connection, |out| {
            frame::put(out, Kind::Introduction, |out| out.put_bytes(key.as_bytes()));
        });
    }

    /// Handles an introduction, in which a peer sends this member its per-member key.
    ///
    /// # Errors
    /// If the key has the wrong length.
    pub(super) fn introduced(
        &mut self,
        now: Instant,
        by: MemberId,
        content: &Bytes,
    ) -> Result<(), DecodeError> {
        let error = DecodeError { rule: "the cluster key has the wrong length", offset: 0 };
        let key = PeerKey::new(content).ok_or(error)?;
        let Some(peer) = self.peers.get_mut(&by).filter(|_| !self.keys.are_known()) else {
            return Ok(());
        };
        peer.introduction = Some(key);
        let greeted: Vec<_> = peer.outgoing.values().filter_map(Outgoing::connection).collect();
        greeted.into_iter().for_each(|connection| self.prove(now, connection));
        Ok(())
    }

    /// Whether this member must accept unlisted peers without authenticating them.
    ///
    /// That is so if it has no key and its member list may be too old to include the leader: the list lacks
    /// this member, no key has arrived for `KEYLESS_TIME`, or its restored cluster is already running.
    pub(super) fn hears_anybody(&self, now: Instant) -> bool {
        let is_named = self.membership.members.contains_key(&self.me);
        let is_late = self.began.is_some_and(|began| began + KEYLESS_TIME <= now);
        !self.keys.are_known() && (!is_named || is_late || self.has_confirmed())
    }
}
