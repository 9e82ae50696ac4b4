//! The trace records for the core world's messages, connections and disk reads.
//!
//! The core world simulates replicas that exchange messages, without any wire format.

use std::fmt;

use quorra_core::raft;
use quorra_core::replica::Message;

use crate::trace;

/// A compact summary of a message, for the trace.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct Summary {
    kind: &'static str,
    term: u64,
    numbers: [u64; 3],
}

impl Summary {
    pub(super) fn of(message: &Message) -> Self {
        let told = |kind, term: raft::Term, numbers| Self { kind, term: term.0, numbers };
        match message {
            Message::Forward(payload) => {
                told("Forward", raft::Term(0), [payload.len() as u64, 0, 0])
            }
            Message::ForwardInTerm(term, payload) => {
                told("Forward", *term, [payload.len() as u64, 0, 0])
            }
            Message::RefuseInTerm { term, counter, .. } => told("Refuse", *term, [*counter, 0, 0]),
            Message::Condition(_) => told("Condition", raft::Term(0), [0; 3]),
            Message::Transfer { term, reason } => told(reason.describe(), *term, [0; 3]),
            Message::LeaseTimes(times) => {
                told("LeaseTimes", times.term, [times.leases.len() as u64, 0, 0])
            }
            Message::Refuse { counter, .. } => told("Refuse", raft::Term(0), [*counter, 0, 0]),
            Message::Report(report) => {
                let time = report.time.map_or(0, |time| time.0.unsigned_abs());
                let behind = report.wants_behind.map_or(0, |index| index.0);
                told("Report", report.last_term, [report.last_index.0, time, behind])
            }
            Message::Backup(_) => told("Backup", raft::Term(0), [0; 3]),
            Message::Readiness(readiness) => {
                told("Readiness", raft::Term(0), [readiness.running_time.as_secs(), 0, 0])
            }
            Message::ImportPending => told("ImportPending", raft::Term(0), [0; 3]),
            Message::Published(start) => told("Published", raft::Term(0), [start.0, 0, 0]),
            Message::LeaseQuestion { number, lease, renews } => {
                let numbers = [*number, lease.0.cast_unsigned(), u64::from(*renews)];
                told("LeaseQuestion", raft::Term(0), numbers)
            }
            Message::LeaseAnswer { number, time } => {
                let remaining = time.map_or(0, |time| time.remaining.cast_unsigned());
                told("LeaseAnswer", raft::Term(0), [*number, remaining, 0])
            }
            Message::Raft(message) => Self::of_raft(message),
        }
    }

    fn of_raft(message: &raft::Message) -> Self {
        use raft::Message as M;
        let told = |kind, term: &raft::Term, numbers| Self { kind, term: term.0, numbers };
        match message {
            M::RequestVote { term, pre, last_index, last_term, .. } => {
                let kind = if *pre { "RequestPreVote" } else { "RequestVote" };
                told(kind, term, [last_index.0, last_term.0, 0])
            }
            M::Vote { term, pre, granted } => {
                let kind = if *pre { "PreVote" } else { "Vote" };
                told(kind, term, [u64::from(*granted), 0, 0])
            }
            M::Append { term, prev_index, commit_index, entries, .. } => {
                told("Append", term, [prev_index.0, entries.len() as u64, commit_index.0])
            }
            M::Appended { term, match_index } => told("Appended", term, [match_index.0, 0, 0]),
            M::Rejected { term, prev_index, hint_index, .. } => {
                told("Rejected", term, [prev_index.0, hint_index.0, 0])
            }
            M::Heartbeat { term, commit_index, round } => {
                told("Heartbeat", term, [commit_index.0, *round, 0])
            }
            M::HeartbeatAnswer { term, round } => told("HeartbeatAnswer", term, [*round, 0, 0]),
            M::ReadIndex { term, contexts } => {
                told("ReadIndex", term, [contexts.len() as u64, 0, 0])
            }
            M::ReadIndexAnswer { term, contexts, index } => {
                let index = index.map_or(0, |index| index.0);
                told("ReadIndexAnswer", term, [contexts.len() as u64, index, 0])
            }
            M::Chunk { term, chunk } => {
                told("Chunk", term, [chunk.snapshot.index.0, chunk.offset, chunk.total])
            }
            M::ChunkAnswer { term, snapshot, received, installed } => {
                let received = received.unwrap_or(u64::MAX);
                told("ChunkAnswer", term, [snapshot.index.0, received, u64::from(*installed)])
            }
            M::TimeoutNow { term } => told("TimeoutNow", term, [0, 0, 0]),
        }
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c] = self.numbers;
        write!(f, "{} term={} {a} {b} {c}", self.kind, self.term)
    }
}

/// The trace records that only the core world has.
#[derive(Debug, Hash)]
pub(super) enum Traffic {
    Sent { from: usize, to: usize, message: Summary, copies: usize },
    Arrived { from: usize, to: usize, message: Summary },
    Read { seat: usize, bytes: u64 },
    Connected { a: usize, b: usize, up: bool },
}

impl fmt::Display for Traffic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Sent { from, to, message, copies } => {
                write!(f, "m{from} sends to m{to} x{copies}: {message}")
            }
            Self::Arrived { from, to, message } => write!(f, "m{to} hears m{from}: {message}"),
            Self::Read { seat, bytes } => write!(f, "m{seat} has read {bytes} bytes"),
            Self::Connected { a, b, up } => {
                write!(f, "m{a} and m{b} {}", if *up { "connect" } else { "disconnect" })
            }
        }
    }
}

impl trace::Step for Traffic {}
