//! The trace records that the simulations of bare replicas and of whole servers share. `seat` is a machine's
//! index.

use std::fmt;
use std::hash::{Hash, Hasher};

use quorra_core::disk::Lane;
use quorra_core::raft::Notice;
use quorra_core::replica::StopReason;

use crate::describe::Describe;
use crate::disk::{Completion, Crash};
use crate::faults::Fault;
use crate::member::StartError;
use crate::network::Partition;
use crate::story::{Kind, Role, Story};
use crate::trace;

/// What happened.
#[derive(Debug)]
pub(crate) enum Step<'a> {
    Submitted { seat: usize, lane: Lane, ticket: u64, operations: usize },
    Disk { seat: usize, lane: Lane, answer: Completion },
    Asked { seat: usize, call: usize, request: &'a dyn Describe },
    Told { call: usize, outcome: &'a dyn Describe },
    Shows { seat: usize, term: u64, leads: bool, commit: u64, applied: u64, hash: u64 },
    Notice { seat: usize, notice: Notice },
    Started { seat: usize, incarnation: u64, applied: u64, last: u64, repairs: bool },
    Crashed { seat: usize, how: Crash },
    Stopped { seat: usize, reason: StopReason },
    Refused { seat: usize, refusal: StartError },
    Wiped { seat: usize },
    Joins { seat: usize },
    Struck(Fault),
    Parted(Partition),
    Phase(&'static str),
}

impl fmt::Display for Step<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Submitted { seat, lane, ticket, operations } => {
                write!(f, "m{seat} submits {lane:?} ticket {ticket}: {operations} operations")
            }
            Self::Disk { seat, lane, answer } => match answer.failure {
                None => write!(f, "m{seat} {lane:?} durable up to {}", answer.ticket),
                Some(failure) => write!(f, "a disk write of m{seat} fails: {failure:?}"),
            },
            Self::Asked { seat, call, request } => write!(f, "call {call} to m{seat}: {request:?}"),
            Self::Told { call, outcome } => write!(f, "call {call} returns: {outcome:?}"),
            Self::Shows { seat, term, leads, commit, applied, hash } => {
                let role = if *leads { " leads" } else { "" };
                write!(f, "m{seat}{role} term={term} commit={commit} applied={applied} {hash:016x}")
            }
            Self::Notice { seat, notice: Notice::Repaired } => {
                write!(f, "m{seat} completes its self-repair")
            }
            Self::Notice { seat, notice } => write!(f, "m{seat} reports {notice:?}"),
            Self::Started { seat, repairs: true, .. } => {
                write!(f, "m{seat} restarts with its damaged files set aside, to repair itself")
            }
            Self::Started { seat, incarnation: 1, .. } => write!(f, "m{seat} starts"),
            Self::Started { seat, last, .. } => {
                write!(f, "m{seat} restarts with a log up to entry {last}")
            }
            Self::Crashed { seat, how: Crash::Process } => write!(f, "the process of m{seat} ends"),
            Self::Crashed { seat, how: Crash::Power } => write!(f, "m{seat} loses power"),
            Self::Stopped { seat, reason } => write!(f, "m{seat} exits: {reason:?}"),
            Self::Refused { seat, refusal } => write!(f, "m{seat} does not start: {refusal}"),
            Self::Wiped { seat } => write!(f, "m{seat} loses its data directory"),
            Self::Joins { seat } => write!(f, "m{seat} is a new member now"),
            Self::Struck(fault) => write!(f, "--- fault: {fault:?}"),
            Self::Parted(partition) => write!(f, "--- partition: {partition:?}"),
            Self::Phase(phase) => write!(f, "=== {phase}"),
        }
    }
}

impl Hash for Step<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        std::mem::discriminant(self).hash(state);
        match self {
            Self::Submitted { seat, lane, ticket, operations } => {
                (seat, *lane == Lane::Log, ticket, operations).hash(state);
            }
            Self::Disk { seat, lane, answer } => (seat, *lane == Lane::Log, answer).hash(state),
            Self::Asked { seat, call, .. } => (seat, call).hash(state),
            Self::Told { call, .. } => call.hash(state),
            Self::Shows { seat, term, leads, commit, applied, hash } => {
                (seat, term, leads, commit, applied, hash).hash(state);
            }
            Self::Started { seat, incarnation, applied, .. } => {
                (seat, incarnation, applied).hash(state);
            }
            Self::Crashed { seat, how } => (seat, how).hash(state),
            Self::Notice { seat, .. }
            | Self::Stopped { seat, .. }
            | Self::Refused { seat, .. }
            | Self::Wiped { seat }
            | Self::Joins { seat } => seat.hash(state),
            Self::Struck(fault) => fault.hash(state),
            Self::Parted(partition) => partition.hash(state),
            Self::Phase(phase) => phase.hash(state),
        }
    }
}

impl trace::Step for Step<'_> {
    fn tell(&self, time: u64, story: &mut Story) {
        let kind = match *self {
            Self::Asked { seat, call, request } => {
                return story.asked(time, call, seat, request.describe());
            }
            Self::Told { call, outcome } => return story.answered(time, call, outcome.describe()),
            Self::Shows { seat, term, leads, .. } => {
                let role = if leads { Role::Leader { term } } else { Role::Follower { term } };
                return story.takes_role(time, seat, role);
            }
            Self::Crashed { seat, .. } => {
                story.takes_role(time, seat, Role::Down);
                Kind::Fault(seat)
            }
            Self::Disk { seat, answer: Completion { failure: Some(_), .. }, .. }
            | Self::Wiped { seat } => Kind::Fault(seat),
            Self::Notice { seat, notice: Notice::Repaired }
            | Self::Started { seat, .. }
            | Self::Stopped { seat, .. }
            | Self::Refused { seat, .. }
            | Self::Joins { seat } => Kind::Member(seat),
            Self::Phase(phase) => {
                return story.note(time, Kind::Phase, format!("next phase: {phase}"));
            }
            _ => return,
        };
        story.note(time, kind, self.to_string());
    }
}
