//! The numbers that stand for messages, failures, rejections and lanes (the kinds of peer connection) on the
//! wire.
//!
//! Released versions depend on them, so a number is never changed or used again. `golden.txt` has
//! the resulting bytes.

use bytes::BytesMut;
use quorra_core::codec::DecodeError;
use quorra_core::format::Level;
use quorra_core::replica::Failure;
use quorra_core::store::membership::MembershipError;

use super::control::{Fields, put};
use super::handshake::{Lane, Rejection};

/// The first field of a control frame.
pub(super) mod message {
    pub(crate) const REQUEST_VOTE: u32 = 0;
    pub(crate) const VOTE: u32 = 1;
    pub(crate) const APPENDED: u32 = 2;
    pub(crate) const REJECTED: u32 = 3;
    pub(crate) const HEARTBEAT: u32 = 4;
    pub(crate) const HEARTBEAT_ANSWER: u32 = 5;
    pub(crate) const READ_INDEX: u32 = 6;
    pub(crate) const READ_INDEX_ANSWER: u32 = 7;
    pub(crate) const CHUNK_ANSWER: u32 = 8;
    pub(crate) const TIMEOUT_NOW: u32 = 9;
    pub(crate) const REFUSE: u32 = 10;
    pub(crate) const REPORT: u32 = 11;
    pub(crate) const PUBLISHED: u32 = 12;
    pub(crate) const LEASE_QUESTION: u32 = 13;
    pub(crate) const LEASE_ANSWER: u32 = 14;
    pub(crate) const READINESS: u32 = 20;
    pub(crate) const BACKUP: u32 = 21;
    pub(crate) const IMPORT_PENDING: u32 = 22;
    pub(crate) const TOP_REQUEST: u32 = 30;
    pub(crate) const TOP_RESPONSE: u32 = 31;
    pub(crate) const ANNOUNCEMENT: u32 = 40;
    pub(crate) const DUPLICATE: u32 = 41;
    pub(crate) const REFUSE_IN_TERM: u32 = 50;
    pub(crate) const CONDITION: u32 = 51;
    pub(crate) const TRANSFER: u32 = 52;
    pub(crate) const LEASE_TIMES: u32 = 53;
}

/// A value that is sent as a number, followed by the fields that the number calls for.
pub(super) trait Coded: Sized {
    fn write(&self, out: &mut BytesMut);
    fn read(fields: &mut Fields<'_>) -> Result<Self, DecodeError>;
}

const UNKNOWN: DecodeError = DecodeError { rule: "a message has an unknown code", offset: 0 };

impl Coded for Failure {
    fn write(&self, out: &mut BytesMut) {
        match *self {
            Self::Timeout => put(out, &0_u32),
            Self::TimeoutLeaderLost => put(out, &1_u32),
            Self::TimeoutDisconnected => put(out, &2_u32),
            Self::LeaderChanged => put(out, &3_u32),
            Self::NoLeader => put(out, &4_u32),
            Self::NotLeader => put(out, &5_u32),
            Self::TooLarge => put(out, &6_u32),
            Self::TooManyRequests => put(out, &7_u32),
            Self::NoSpace => put(out, &8_u32),
            Self::Stopped => put(out, &9_u32),
            Self::BadTransferee => put(out, &10_u32),
            Self::SlowTransfer => put(out, &11_u32),
            Self::Membership(error) => put(out, &(12_u32, membership_code(error))),
            Self::Learner => put(out, &13_u32),
            Self::Corrupt => put(out, &14_u32),
            Self::FormatLevel { needed, lagging } => {
                put(out, &(15_u32, u32::from(needed.number()), lagging));
            }
            Self::MemoryLimit(member) => put(out, &(16_u32, member)),
            Self::Importing => put(out, &17_u32),
        }
    }

    fn read(fields: &mut Fields<'_>) -> Result<Self, DecodeError> {
        Ok(match fields.take::<u32>()? {
            0 => Self::Timeout,
            1 => Self::TimeoutLeaderLost,
            2 => Self::TimeoutDisconnected,
            3 => Self::LeaderChanged,
            4 => Self::NoLeader,
            5 => Self::NotLeader,
            6 => Self::TooLarge,
            7 => Self::TooManyRequests,
            8 => Self::NoSpace,
            9 => Self::Stopped,
            10 => Self::BadTransferee,
            11 => Self::SlowTransfer,
            12 => Self::Membership(membership_error(fields.take()?).ok_or(UNKNOWN)?),
            13 => Self::Learner,
            14 => Self::Corrupt,
            15 => {
                let needed = Level::of_number(fields.take()?).ok_or(UNKNOWN)?;
                Self::FormatLevel { needed, lagging: fields.take()? }
            }
            16 => Self::MemoryLimit(fields.take()?),
            17 => Self::Importing,
            _ => return Err(UNKNOWN),
        })
    }
}

fn membership_code(error: MembershipError) -> u32 {
    match error {
        MembershipError::IdExists => 0,
        MembershipError::PeerUrlExists => 1,
        MembershipError::NotFound => 2,
        MembershipError::Removed => 3,
        MembershipError::NotLearner => 4,
        MembershipError::LearnerNotReady => 5,
        MembershipError::TooManyLearners => 6,
        MembershipError::NotEnoughStarted => 7,
        MembershipError::Unhealthy => 8,
    }
}

fn membership_error(code: u32) -> Option<MembershipError> {
    Some(match code {
        0 => MembershipError::IdExists,
        1 => MembershipError::PeerUrlExists,
        2 => MembershipError::NotFound,
        3 => MembershipError::Removed,
        4 => MembershipError::NotLearner,
        5 => MembershipError::LearnerNotReady,
        6 => MembershipError::TooManyLearners,
        7 => MembershipError::NotEnoughStarted,
        8 => MembershipError::Unhealthy,
        _ => return None,
    })
}

impl Coded for Rejection {
    fn write(&self, out: &mut BytesMut) {
        match *self {
            Self::Version(version) => put(out, &(0_u32, version)),
            Self::Cluster(cluster) => put(out, &(1_u32, cluster)),
            Self::Member(member) => put(out, &(2_u32, member)),
            Self::Unknown => put(out, &3_u32),
            Self::Removed => put(out, &4_u32),
            Self::Incarnation(seen) => put(out, &(5_u32, seen)),
            Self::Stranger => put(out, &6_u32),
            Self::History(held) => put(out, &(7_u32, held)),
        }
    }

    fn read(fields: &mut Fields<'_>) -> Result<Self, DecodeError> {
        Ok(match fields.take::<u32>()? {
            0 => Self::Version(fields.take()?),
            1 => Self::Cluster(fields.take()?),
            2 => Self::Member(fields.take()?),
            3 => Self::Unknown,
            4 => Self::Removed,
            5 => Self::Incarnation(fields.take()?),
            6 => Self::Stranger,
            7 => Self::History(fields.take()?),
            _ => return Err(UNKNOWN),
        })
    }
}

impl From<Lane> for u32 {
    fn from(lane: Lane) -> Self {
        match lane {
            Lane::Control => 0,
            Lane::Bulk => 1,
            Lane::Entries => 2,
        }
    }
}

impl TryFrom<u32> for Lane {
    type Error = DecodeError;

    fn try_from(code: u32) -> Result<Self, DecodeError> {
        Self::ALL.into_iter().find(|lane| u32::from(*lane) == code).ok_or(UNKNOWN)
    }
}
