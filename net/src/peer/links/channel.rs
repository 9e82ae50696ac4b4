//! The buffers and timeouts of one peer connection.
//!
//! The *caller*, or opener, is the member that dials. It sends a *hello*, and is accepted with a *welcome*. A
//! *proof* is a message authentication code that shows cluster membership. An *incarnation* is the number of
//! one start of a member.

use bytes::{Bytes, BytesMut};
use quorra_core::format::Level;
use quorra_core::history::Standing;
use quorra_core::identity::{Incarnation, MemberId};
use quorra_core::peer_key::Proof;
use quorra_core::time::{Duration, Instant};

use super::super::handshake::Lane;
use super::announcements::Announced;
use super::backlog::Backlog;
use super::moves::Contact;
use crate::arbitration::Address;

/// The time within which a caller must authenticate. Traffic does not extend it.
pub(super) const GREETING_TIME: Duration = Duration::from_secs(4);
/// The ping interval of an idle outgoing connection.
const PING_INTERVAL: Duration = Duration::from_secs(1);
/// The read and write timeout.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// The write timeout of the connection that carries log entries. On a slow link a full socket buffer takes
/// seconds to drain, and a timeout would cause all queued entries to be retransmitted.
const STALL_MAX: Duration = Duration::from_secs(20);

/// A connection's buffers, timers and handshake state.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) role: Role,
    pub(super) input: BytesMut,
    pub(super) output: BytesMut,
    /// What entries the output carries.
    pub(super) backlog: Backlog,
    /// When something came in last.
    pub(super) heard: Instant,
    /// When something was queued last.
    pub(super) spoke: Instant,
    /// When output was last written, or became non-empty.
    pub(super) taken: Instant,
    /// The connection is outgoing and its handshake has succeeded. Pings keep it alive.
    pub(super) open: bool,
    /// Incoming: the protocol version that it was opened with.
    pub(super) version: Level,
    /// The encoded hello, over which proofs are computed.
    pub(super) hello: Bytes,
    /// Outgoing: the address that was dialed, which may have left the member list since.
    pub(super) dialed: Option<Address>,
    /// Outgoing: the incarnation that has accepted it.
    pub(super) responder: Option<Incarnation>,
    /// Outgoing: the peer's newest incarnation that had dialed this member when the hello was sent.
    pub(super) newest_caller: Option<Incarnation>,
    /// Outgoing: the peer has said that it is connected to another process of this member.
    pub(super) has_duplicate_notice: bool,
    /// The opener's proof. It is kept even if there is no key to verify it with yet.
    pub(super) proof: Option<Proof>,
    /// Incoming: the peer's proof is verified. Outgoing: the welcome had a proof, which was verified if a key
    /// was available.
    pub(super) proven: bool,
    /// The caller has shown a valid peer certificate.
    pub(super) is_certified: bool,
    pub(super) announced: Announced,
    /// The peer's last announcement on this connection says that it serves no clients.
    pub(super) is_withdrawn: bool,
    /// The peer's contacts with the other members, according to that announcement.
    pub(super) contacts: Vec<Contact>,
    /// The peer's last description of its data on this connection, used to detect a split brain.
    pub(super) standing: Option<Standing>,
    /// The deadline for the caller to authenticate.
    pub(super) shows_by: Option<Instant>,
}

/// What a connection is for, as far as it is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// Accepted; the magic and the version come next.
    Stranger,
    /// Accepted; the hello comes next.
    Caller,
    /// The hello has arrived; the proof comes next.
    Claimant,
    Incoming(MemberId, Lane),
    Outgoing(MemberId, Lane),
    /// Refused or broken; it closes.
    Ending,
}

/// The action for an expired timer.
pub(super) enum Due {
    Ping,
    GiveUp(&'static str),
}

impl Connection {
    pub(super) fn new(role: Role, now: Instant) -> Self {
        let (input, output) = (BytesMut::new(), BytesMut::new());
        Self {
            role,
            input,
            output,
            backlog: Backlog::default(),
            heard: now,
            spoke: now,
            taken: now,
            open: false,
            version: Level::One,
            hello: Bytes::new(),
            dialed: None,
            responder: None,
            newest_caller: None,
            has_duplicate_notice: false,
            proof: None,
            proven: false,
            is_certified: false,
            announced: Announced::Nothing,
            is_withdrawn: false,
            contacts: Vec::new(),
            standing: None,
            shows_by: (role == Role::Stranger).then(|| now + GREETING_TIME),
        }
    }

    fn stall_max(&self) -> Duration {
        match self.role {
            Role::Outgoing(_, Lane::Entries) if self.open => STALL_MAX,
            _ => SILENCE_MAX,
        }
    }

    /// Checks the timers. The read timeout applies only to accepted connections, and the write timeout only
    /// while output is queued.
    pub(super) fn due(&self, now: Instant) -> Option<Due> {
        if !self.output.is_empty() && self.taken + self.stall_max() <= now {
            return Some(Due::GiveUp("write timed out"));
        }
        if self.shows_by.is_some_and(|by| by <= now) {
            return Some(Due::GiveUp("the peer did not authenticate in time"));
        }
        match self.role {
            Role::Outgoing(..) => (self.open && self.output.is_empty())
                .then_some(Due::Ping)
                .filter(|_| self.spoke.next_period(PING_INTERVAL) <= now),
            _ => (self.heard + SILENCE_MAX <= now).then_some(Due::GiveUp("read timed out")),
        }
    }

    /// When [`Self::due`] may have something next.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let stall = (!self.output.is_empty()).then(|| self.taken + self.stall_max());
        let other = match self.role {
            Role::Outgoing(..) => {
                (self.open && self.output.is_empty()).then(|| self.spoke.next_period(PING_INTERVAL))
            }
            _ => Some(self.heard + SILENCE_MAX),
        };
        Instant::earliest(&[stall, other, self.shows_by])
    }
}
