//! Checks that every error returned to a client has a matching cause, such as an injected fault. The cause
//! must have affected a member that the request depends on, during the request or shortly before.

use quorra_core::plant::Bug;
use quorra_core::replica::{Failure, Read, Request};

use super::{Rule, Verdict};
use crate::disturbances::Scope::{Any, Listed, Own, RecentLeader, Service};
use crate::disturbances::{self, Cause, DELAYS, Need, Scope};
use crate::history::{Operation, Outcome};
use crate::world::World;

const fn refusal(causes: &'static [(Scope, &[Cause])]) -> Need<'static> {
    Need { rule: Rule::Refusal, causes, delay: 0 }
}

/// The causes that can explain a timeout, a lost leader, or a connection that ends without a response.
pub(crate) const UNAVAILABLE: Need<'_> = Need {
    rule: Rule::Answered,
    causes: &[
        (Service, DELAYS),
        (Any, &[Cause::Membership]),
        (Own, &[Cause::Learner, Cause::MemoryLimit]),
    ],
    delay: 0,
};
/// The causes that can explain "database space exceeded". The memory limit is one, because it is reported as
/// this error to peers that support only the oldest data format (level 1).
const NO_SPACE: Need<'_> = refusal(&[
    (Listed, LACK_OF_SPACE),
    (RecentLeader, LACK_OF_SPACE),
    (Any, &[Cause::MemoryLimit]),
]);
const LACK_OF_SPACE: &[Cause] =
    &[Cause::Quota, Cause::FullDisk, Cause::NoSpaceAlarm, Cause::AlarmRequest];
/// The causes that can explain a rejection at the memory limit. The error may outlast its cause by `delay`,
/// because a partitioned member does not learn that a peer is below its limit again.
pub(crate) const MEMORY_LIMIT: Need<'_> =
    Need { delay: 10 * crate::fleet::SECOND, ..refusal(&[(Any, &[Cause::MemoryLimit])]) };
const CORRUPT: Need<'_> =
    refusal(&[(Listed, &[Cause::CorruptAlarm, Cause::AlarmRequest]), (Own, &[Cause::Damage])]);
const LEARNER: Need<'_> = refusal(&[(Own, &[Cause::Learner, Cause::CatchingUp, Cause::Outsider])]);
const FORMAT_LEVEL: Need<'_> = refusal(&[(Listed, &[Cause::OldFormat, Cause::OldVersion])]);
const TOO_MANY: Need<'_> = refusal(&[
    (Service, DELAYS),
    (Service, &[Cause::Backlog, Cause::Overload, Cause::MemoryLimit]),
    (Any, &[Cause::Membership]),
]);

/// The causes that can explain an API error with this text.
pub(crate) fn need_of(text: &str) -> Need<'static> {
    let needs = [
        ("memory limit", MEMORY_LIMIT),
        ("space exceeded", NO_SPACE),
        ("corrupt cluster", CORRUPT),
        ("for learner", LEARNER),
        ("format level", FORMAT_LEVEL),
        ("too many requests", TOO_MANY),
    ];
    needs.into_iter().find(|(part, _)| text.contains(part)).map_or(UNAVAILABLE, |(_, need)| need)
}

/// The causes that can explain an HTTP error status.
pub(crate) fn need_of_status(status: u16) -> Need<'static> {
    match status {
        429 => TOO_MANY,
        507 => NO_SPACE,
        _ => UNAVAILABLE,
    }
}

/// A call that has just failed.
pub(crate) struct Failed {
    call: usize,
    seat: usize,
    started: u64,
    failure: Failure,
    /// Whether the call is a health check or a v2 auth request. Those fail for many reasons, and do not say
    /// which.
    is_vague: bool,
}

impl Failed {
    pub(crate) fn of(operation: &Operation) -> Option<Self> {
        let Operation { call, seat, started, outcome: Outcome::Refused(failure), .. } = *operation
        else {
            return None;
        };
        let is_vague = operation.request == Request::Read(Read::Barrier)
            || matches!(operation.request.asked(), Request::V2Auth { .. });
        Some(Self { call, seat, started, failure, is_vague })
    }

    pub(crate) fn check(self, world: &mut impl World) -> Verdict {
        let Self { call, seat, started, failure, is_vague } = self;
        let need = match failure {
            // Refused membership changes are checked elsewhere, under `Rule::MembershipChange`.
            Failure::Membership(_) => return Ok(()),
            Failure::NoSpace => NO_SPACE,
            Failure::MemoryLimit(_) => MEMORY_LIMIT,
            Failure::Corrupt => CORRUPT,
            Failure::Learner => LEARNER,
            Failure::FormatLevel { .. } => FORMAT_LEVEL,
            Failure::TooLarge => refusal(&[]),
            Failure::TooManyRequests => TOO_MANY,
            _ => UNAVAILABLE,
        };
        if is_vague && failure == Failure::Timeout || Bug::DivergentApply.is_planted() {
            need.rule.excuse();
            return Ok(());
        }
        disturbances::explain(world, (seat, started), &need, || {
            format!("call {call} fails at m{seat} with {failure:?}")
        })
    }
}
