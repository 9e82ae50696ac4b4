//! Who is heard at a peer port: whoever shows that it belongs to the cluster.
//!
//! The members of a cluster share a key. Its first leader draws it, the log brings it to everybody,
//! and from it follows a key of each member's own, by which a member proves each hello and each
//! answer to one. With `--peer-secret-file` the file takes the key's place from the first word on.
//!
//! ```text
//! this member      who calls                       is
//! has the key      proves that it belongs          heard, whether the log names it yet or not
//!                  does not, within seconds        refused; nothing that it said counts
//! has none yet     is named by the log             heard
//!                  is not, but neither is this     heard: nothing else is possible
//!                  member (it joins), or no key
//!                  has come for KEYLESS_TIME
//!                  is not                          refused
//! ```
//!
//! Being missing from a member's own list proves nothing: who was away while all others were
//! replaced knows none of them, but they prove that they belong.
//!
//! A member has no key while its cluster is young or while it joins. Those who have it call it at
//! the address that the log names, and *introduce* it: they tell it its own key, with which it
//! can call them. When the log brings the key, whoever was heard without a proof owes one.
//!
//! That a member was removed, or started again elsewhere, is believed with a proof; without a key,
//! only from those whom this member has called at addresses that the log names.
//!
//! What remains without TLS: whoever *reads* the traffic can repeat a greeting, and learns the key
//! when it is drawn or a member joins (never that of a file); whoever takes over a member's address
//! is introduced. And a member without a key can be lied to by those that it hears.

use bytes::Bytes;
use quorra_core::codec::{DecodeError, Write};
use quorra_core::identity::MemberId;
use quorra_core::peer_key::{PeerKey, Proof};
use quorra_core::time::{Duration, Instant};

use super::channel::{GREETING_TIME, Role};
use super::{Links, Outgoing};
use crate::machine::ConnectionId;
use crate::peer::frame::{self, Kind};
use crate::peer::handshake::{Lane, Rejection, Signed};

/// After so long without a key, a member hears others than those whom its log names.
const KEYLESS_TIME: Duration = Duration::from_secs(15);

const OTHER_KEY: &str = "the peer has the same cluster ID, but was bootstrapped separately";

/// What this member judges others by, and shows them.
#[derive(Debug, Default)]
pub(super) struct Keys {
    shared: Option<PeerKey>,
    /// An operator gave it to every member: nobody needs to be introduced.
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

    /// A member's own key.
    pub(super) fn of(&self, member: MemberId) -> Option<PeerKey> {
        self.shared.as_ref().map(|shared| shared.of_member(member))
    }

    /// Whether a member said this hello.
    pub(super) fn accept(&self, member: MemberId, hello: &[u8], proof: &Proof) -> bool {
        self.of(member).is_some_and(|key| key.accepts(&hello_parts(hello), proof))
    }

    /// Whether an answer shows that it is this member's. Without a key here, or one there, it
    /// does not.
    ///
    /// # Errors
    /// When it cannot be this member's.
    pub(super) fn examine<T>(
        &self,
        member: MemberId,
        hello: &[u8],
        answer: &Signed<T>,
    ) -> Result<bool, DecodeError> {
        let Some(key) = self.of(member) else { return Ok(false) };
        match answer.is_proven(&key, hello) {
            Some(true) => Ok(true),
            None if !self.is_given => Ok(false),
            _ if self.is_given => Err(DecodeError {
                rule: "the peer did not prove that it belongs to the cluster. Check that all \
                       members have the same --peer-secret-file",
                offset: 0,
            }),
            _ => Err(DecodeError { rule: OTHER_KEY, offset: 0 }),
        }
    }

    /// Whether an answer shows that its sender has another cluster key. Every bootstrap draws a new
    /// one, even if the cluster ID is the same.
    pub(super) fn is_of_other_cluster<T>(
        &self,
        member: MemberId,
        hello: &[u8],
        answer: &Signed<T>,
    ) -> bool {
        !self.is_given && self.examine(member, hello, answer).is_err()
    }

    /// A rejection in the log's words.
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
    /// The operator gave this key to every member, and to nobody else. Before the first connection.
    pub fn give_key(&mut self, key: PeerKey) {
        assert!(self.connections.values().all(|found| found.hello.is_empty()), "nobody has spoken");
        self.keys = Keys { shared: Some(key), is_given: true };
    }

    /// Whether this member knows who belongs to its cluster.
    #[must_use]
    pub fn has_key(&self) -> bool {
        self.keys.are_known()
    }

    /// The log has brought the key. From now on everybody owes a proof; what was heard without one
    /// counts no more.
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
            if let Err(error) = self.examine(connection) {
                self.abandon(now, connection, error.rule);
            }
            self.prove(now, connection);
            self.introduce(now, connection);
        }
    }

    /// Judges what a caller has shown, if there is a key to judge it by.
    ///
    /// # Errors
    /// When it does not belong.
    pub(super) fn examine(&mut self, connection: ConnectionId) -> Result<(), DecodeError> {
        let Some(found) = self.connections.get_mut(&connection) else { return Ok(()) };
        let (Role::Incoming(id, _), Some(proof)) = (found.role, found.proof) else {
            return Ok(());
        };
        if !self.keys.are_known() {
            return Ok(());
        }
        if !self.keys.accept(id, &found.hello, &proof) {
            return Err(DecodeError {
                rule: "the connecting peer does not belong to the cluster",
                offset: 0,
            });
        }
        found.proven = true;
        found.shows_by = None;
        Ok(())
    }

    /// Shows whom this member has greeted that it belongs, as soon as it can.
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

    /// Tells a member its own key that has shown none, if it was called where the log says.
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

    /// A peer tells this member its own key.
    ///
    /// # Errors
    /// When that is none.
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

    /// Whether nothing else is possible than to hear whoever comes. A log that does not name this
    /// member yet is too old to tell who leads, and so is one that has brought no key for long,
    /// or whose restored cluster is already running.
    pub(super) fn hears_anybody(&self, now: Instant) -> bool {
        let is_named = self.membership.members.contains_key(&self.me);
        let is_late = self.began.is_some_and(|began| began + KEYLESS_TIME <= now);
        !self.keys.are_known() && (!is_named || is_late || self.has_confirmed())
    }
}
