//! One connection between members: what waits on it, and when it is given up.

use bytes::{Bytes, BytesMut};
use quorra_core::format::Level;
use quorra_core::history::Standing;
use quorra_core::identity::{Incarnation, MemberId};
use quorra_core::peer_key::Proof;
use quorra_core::time::{Duration, Instant};

use super::super::handshake::Lane;
use super::announcements::Announced;
use super::backlog::Backlog;

/// How long a caller may take to show who it is, however much it says meanwhile.
pub(super) const GREETING_TIME: Duration = Duration::from_secs(4);
/// A connection that has nothing to say pings this often.
const PING_INTERVAL: Duration = Duration::from_secs(1);
/// A connection on which nothing is heard, or nothing taken, for so long is given up.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// The same for output that may fill a system's buffer: over a slow link it takes seconds until
/// there is room again, and what waits must not be sent all over for that.
const STALL_MAX: Duration = Duration::from_secs(20);

/// A connection's bytes on their way, and its clocks.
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
    /// When output was taken last, or began to wait.
    pub(super) taken: Instant,
    /// Outgoing, and welcome: pings keep it alive.
    pub(super) open: bool,
    /// Incoming: the protocol version that it was opened with.
    pub(super) version: Level,
    /// What its opener said first; proofs are about it.
    pub(super) hello: Bytes,
    /// Outgoing: the newest start of the peer that had called when the hello was sent.
    pub(super) newest_caller: Option<Incarnation>,
    /// What its opener has shown, whether or not there is a key to judge it by.
    pub(super) proof: Option<Proof>,
    /// The other side has shown that it belongs to the cluster, as far as can be judged here.
    pub(super) proven: bool,
    /// The caller has shown a valid peer certificate.
    pub(super) is_certified: bool,
    pub(super) announced: Announced,
    /// What the other side holds, as it has said last on this connection.
    pub(super) standing: Option<Standing>,
    /// When a caller must have shown who it is.
    pub(super) shows_by: Option<Instant>,
}

/// What a connection is for, as far as it is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// Accepted; the magic and the version come next.
    Stranger,
    /// Accepted; the hello comes next.
    Caller,
    /// It has said who it is; the proof comes next.
    Claimant,
    Incoming(MemberId, Lane),
    Outgoing(MemberId, Lane),
    /// Refused or broken; it closes.
    Ending,
}

/// What time asks of a connection.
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
            newest_caller: None,
            proof: None,
            proven: false,
            is_certified: false,
            announced: Announced::Nothing,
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

    /// Only a listener expects to hear, and only who has something to say can stall.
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
                .filter(|_| self.spoke + PING_INTERVAL <= now),
            _ => (self.heard + SILENCE_MAX <= now).then_some(Due::GiveUp("read timed out")),
        }
    }

    /// When [`Self::due`] may have something next.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let stall = (!self.output.is_empty()).then(|| self.taken + self.stall_max());
        let other = match self.role {
            Role::Outgoing(..) => {
                (self.open && self.output.is_empty()).then(|| self.spoke + PING_INTERVAL)
            }
            _ => Some(self.heard + SILENCE_MAX),
        };
        Instant::earliest(&[stall, other, self.shows_by])
    }
}
