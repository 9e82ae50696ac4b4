//! The door of a machine: everything that can come in, and everything that can go out.
//!
//! A machine is a server without an operating system: a member ([`Host`](crate::host::Host)) or a
//! [`Proxy`](crate::proxy::Proxy). A driver is told what to do, does it, and says what has come of it.

use std::fmt;

use bytes::Bytes;
use quorra_core::disk::{DiskFailure, DiskOp, DiskRead, Lane, Ticket};
use quorra_core::raft::Notice;
use quorra_core::replica::{Job, JobId, JobResult, ReadId, StopReason};
use quorra_core::time::{Instant, Now};
use serde_json::Value;

use crate::statistics::{Measured, SetAsideState};
use crate::tls::{Expiry, Identity};
use crate::trace::Span;

/// Names a connection. Chosen by whoever opens it: even numbers by the driver for accepted
/// ones, odd numbers by the host for those it asks for. Never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub u64);

/// What a listener is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listener {
    /// Clients of both APIs.
    Client,
    /// Clients that speak gRPC, where the others have listeners of their own.
    Rpc,
    /// Those others (`--listen-client-http-urls`).
    Http,
    /// Other members.
    Peer,
    /// Whoever looks after members: nothing but `/metrics` and `/health`.
    Metrics,
}

/// What a driver drives.
pub trait Machine {
    /// Something happened.
    fn input(&mut self, now: Now, input: Input<'_>);

    /// The next thing to do, in order.
    fn next_action(&mut self) -> Option<Action>;

    /// When [`Input::Tick`] is wanted next; in the past while work is left.
    fn deadline(&self) -> Instant;

    /// The bytes that wait to be written to a connection; empty if there are none.
    fn output(&mut self, connection: ConnectionId) -> &[u8];

    /// That many bytes of [`Self::output`] were taken.
    fn written(&mut self, now: Now, connection: ConnectionId, bytes: usize);
}

/// What lies between a connection's plaintext and its wire.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Security {
    /// Nothing.
    #[default]
    Plain,
    /// TLS, with the verified identity of a client that had to show one: only a listener with
    /// `--client-cert-auth` (for peers `--peer-client-cert-auth`) tells any.
    Tls(Option<Identity>),
}

impl Security {
    /// Whether it is TLS.
    #[must_use]
    pub fn is_secure(&self) -> bool {
        matches!(self, Self::Tls(_))
    }

    /// Whom the other side's certificate names.
    #[must_use]
    pub fn identity(&self) -> Option<&Identity> {
        match self {
            Self::Plain => None,
            Self::Tls(identity) => identity.as_ref(),
        }
    }
}

/// What a driver tells its machine.
#[derive(Debug)]
pub enum Input<'a> {
    /// A connection was accepted.
    Accepted {
        /// Even.
        connection: ConnectionId,
        /// By which listener.
        listener: Listener,
        /// Where from, for logs.
        remote: &'a str,
        /// What protects it. TLS lies below the host: a connection is accepted when its handshake
        /// is over, and what is received is plaintext.
        security: Security,
    },
    /// A connection that [`Action::Connect`] asked for is open.
    Connected(ConnectionId),
    /// These bytes came in; never empty. At most 64 KiB for each connection and turn.
    Received(ConnectionId, &'a [u8]),
    /// The other side will send no more, but may still read.
    HalfClosed(ConnectionId),
    /// The connection is gone, or could not be opened. After [`Action::Close`] only if it broke
    /// before its output was written.
    Closed(ConnectionId),
    /// See the replica's door.
    Durable(Lane, Ticket),
    /// See the replica's door.
    Failed(Lane, Ticket, DiskFailure),
    /// See the replica's door.
    Read(ReadId, Result<Bytes, DiskFailure>),
    /// See the replica's door.
    Job(JobId, JobResult),
    /// What [`Action::Measure`] asked for.
    Measured(Box<Measured>),
    /// How much memory the process takes, and may: told now and then where there is a limit.
    Memory {
        /// What is in use.
        resident_bytes: u64,
        /// Beyond it the member refuses to grow.
        bytes_max: u64,
    },
    /// Which of its certificates ends first: told now and then where there are any.
    Expiry(Box<Expiry>),
    /// The states that repairs have set aside: sent whenever they change.
    SetAside(Vec<SetAsideState>),
    /// Time has passed.
    Tick,
    /// The turn has no more inputs. Ends every turn.
    Flush,
    /// The operating system asks the member to go.
    Stop,
}

/// What a machine wants done.
#[derive(Debug)]
pub enum Action {
    /// The connection has output: see [`Machine::output`].
    Write(ConnectionId),
    /// Stop (or go on) reading from a connection: its requests wait already.
    Pause(ConnectionId, bool),
    /// Close it once its output is written (or at once, dropping the output).
    Close {
        /// Which.
        connection: ConnectionId,
        /// Whether what is left of the output is dropped.
        at_once: bool,
    },
    /// Open a connection to this URL (`http://host:port`); names are resolved anew each time.
    Connect(ConnectionId, String),
    /// See the replica's door.
    Disk(Lane, Ticket, Vec<DiskOp>),
    /// See the replica's door.
    Read(ReadId, DiskRead),
    /// See the replica's door.
    Job(JobId, Job),
    /// Tell the operator.
    Notice(Notice),
    /// Tell the operator of the service manager: clients are served from now on.
    Ready,
    /// Write a line to the log.
    Log(Level, String),
    /// Write a line with fields to the log.
    Event(LogEvent),
    /// Write only lines to the log that matter as much as this, or more.
    LogLevel(Level),
    /// Measure what only the operating system knows, then answer [`Input::Measured`].
    Measure,
    /// Export these spans, or drop them: nothing waits for it.
    Trace(Vec<Span>),
    /// The process must end. Nothing follows.
    Stop(StopReason),
}

/// A log line with fields that scripts can match.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEvent {
    /// How much it matters.
    pub level: Level,
    /// What happened.
    pub message: String,
    /// Strings, integers and booleans, by name.
    pub fields: Vec<(&'static str, Value)>,
}

impl LogEvent {
    pub(crate) fn new(level: Level, message: impl Into<String>) -> Self {
        Self { level, message: message.into(), fields: Vec::new() }
    }

    pub(crate) fn with(mut self, name: &'static str, value: impl Into<Value>) -> Self {
        self.fields.push((name, value.into()));
        self
    }
}

impl fmt::Display for LogEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        self.fields.iter().try_for_each(|(name, value)| write!(f, " {name}={value}"))
    }
}

/// How much a log line matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Something is broken.
    Error,
    /// Something may need an operator.
    Warn,
    /// Something happened.
    Info,
    /// Details.
    Debug,
}
