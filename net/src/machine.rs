//! The interface between a machine and its driver: all inputs and all actions.
//!
//! A machine is a server without I/O: a member ([`Host`](crate::host::Host)) or a
//! [`Proxy`](crate::proxy::Proxy). Its driver performs the actions and reports their results as
//! inputs.
//!
//! A *turn* is one iteration of the event loop. A *lane* is a queue of disk writes (the WAL, or the snapshot
//! writer), and a *ticket* numbers a batch of them.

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

/// Identifies a connection, and is never reused. The driver assigns even numbers to accepted
/// connections, and the machine assigns odd numbers to outgoing ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub u64);

/// What a listener is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listener {
    /// Clients of both APIs.
    Client,
    /// Only gRPC clients, because HTTP clients have listeners of their own.
    Rpc,
    /// Only HTTP clients (`--listen-client-http-urls`).
    Http,
    /// Other members.
    Peer,
    /// Monitoring systems: only metrics and health checks.
    Metrics,
}

/// A server without I/O, which a driver runs.
pub trait Machine {
    /// Handles one input.
    fn input(&mut self, now: Now, input: Input<'_>);

    /// The next thing to do, in order.
    fn next_action(&mut self) -> Option<Action>;

    /// When [`Input::Tick`] is wanted next; in the past while work is left.
    fn deadline(&self) -> Instant;

    /// Whether the memory limit rejects writes. The driver must then report [`Input::Memory`] even while
    /// nothing else happens.
    fn is_short_of_memory(&self) -> bool {
        false
    }

    /// Whether a requested stop has writes left to upload to the backup. The driver warns if it exits then.
    fn has_unfinished_upload(&self) -> bool {
        false
    }

    /// The bytes that wait to be written to a connection; empty if there are none.
    fn output(&mut self, connection: ConnectionId) -> &[u8];

    /// That many bytes of [`Self::output`] were taken.
    fn written(&mut self, now: Now, connection: ConnectionId, bytes: usize);
}

/// The transport security of a connection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Security {
    /// No TLS.
    #[default]
    Plain,
    /// TLS, with the identity in the verified client certificate. Only a listener with
    /// `--client-cert-auth` or `--peer-client-cert-auth` reports one.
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
        /// The new connection's ID, an even number.
        connection: ConnectionId,
        /// By which listener.
        listener: Listener,
        /// The remote address.
        remote: &'a str,
        /// Its transport security. The driver terminates TLS, so it reports a connection after the
        /// handshake and passes on plaintext.
        security: Security,
    },
    /// A connection that [`Action::Connect`] asked for is open.
    Connected(ConnectionId),
    /// These bytes came in; never empty. At most 64 KiB for each connection and turn.
    Received(ConnectionId, &'a [u8]),
    /// The other side will send no more, but may still read.
    HalfClosed(ConnectionId),
    /// The connection is gone, or could not be opened. After [`Action::Close`], this is reported only if the
    /// connection broke before its output was written.
    Closed(ConnectionId),
    /// The lane's writes up to this ticket are durable. See `replica::Input::Durable`.
    Durable(Lane, Ticket),
    /// A disk write has failed. See `replica::Input::Failed`.
    Failed(Lane, Ticket, DiskFailure),
    /// The result of a disk read. See `replica::Input::Read`.
    Read(ReadId, Result<Bytes, DiskFailure>),
    /// The result of a background job. See `replica::Input::Job`.
    Job(JobId, JobResult),
    /// What [`Action::Measure`] asked for.
    Measured(Box<Measured>),
    /// The memory use of the process, reported periodically if there is a limit.
    Memory {
        /// The resident memory.
        resident_bytes: u64,
        /// The limit, above which the member rejects writes that add data.
        bytes_max: u64,
    },
    /// The member's certificate that expires first, reported periodically if there is one.
    Expiry(Box<Expiry>),
    /// The old data that the member has kept on disk when it repaired damage or divergence. Sent whenever the
    /// list changes.
    SetAside(Vec<SetAsideState>),
    /// Time has passed.
    Tick,
    /// The turn has no more inputs. Ends every turn.
    Flush,
    /// The member is asked to shut down gracefully.
    Stop,
}

/// What a machine wants done.
#[derive(Debug)]
pub enum Action {
    /// The connection has output: see [`Machine::output`].
    Write(ConnectionId),
    /// Pause (true) or resume (false) reading from a connection, for backpressure.
    Pause(ConnectionId, bool),
    /// Close it once its output is written (or at once, dropping the output).
    Close {
        /// The connection to close.
        connection: ConnectionId,
        /// Whether what is left of the output is dropped.
        at_once: bool,
    },
    /// Open a connection to this URL (`http://host:port`); names are resolved again each time.
    Connect(ConnectionId, String),
    /// Perform these disk operations. See `replica::Effect::Disk`.
    Disk(Lane, Ticket, Vec<DiskOp>),
    /// Read from the disk. See `replica::Effect::Read`.
    Read(ReadId, DiskRead),
    /// Run a background job. See `replica::Effect::Job`.
    Job(JobId, Job),
    /// Report a notice of the replica to the operator.
    Notice(Notice),
    /// Report to the operator and the service manager that the member now serves clients.
    Ready,
    /// Write a line to the log.
    Log(Level, String),
    /// Write a line with fields to the log.
    Event(LogEvent),
    /// Set the minimum severity of log lines.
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
    /// The severity.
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

/// The severity of a log line.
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
