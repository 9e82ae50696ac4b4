//! An error needs a cause: a world without a quota has no reason to report a full store, and a fast
//! world without faults has none to time out.

use quorra_core::plant::Bug;
use quorra_core::replica::{Failure, Read, Request};
use quorra_core::store::alarm::Kind;

use super::{Rule, Verdict};
use crate::faults::{Fault, Swarm};
use crate::history::{History, Outcome};

/// What a run had beside its [`Swarm`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Causes {
    /// Somebody raised alarms of this kind by hand.
    pub(crate) raised: Option<Kind>,
    /// From then on every member had a leader, if the world is calm.
    pub(crate) led_from: u64,
}

/// Checks the calls so far. A fast world must not have begun its scenes yet.
pub(crate) fn check(history: &History, swarm: &Swarm, causes: Causes) -> Verdict {
    let may_be_full = swarm.knobs.quota_bytes.is_some() || swarm.draws(Fault::FullDisk);
    for operation in history.operations() {
        let Outcome::Refused(failure) = operation.outcome else { continue };
        let is_slow = !swarm.is_fast() || operation.started < causes.led_from;
        let (rule, has_cause) = match failure {
            // A health check fails for many reasons, and does not say which.
            _ if operation.request == Request::Read(Read::Barrier) => continue,
            // Nor does v2's auth API.
            _ if matches!(operation.request.asked(), Request::V2Auth { .. }) => continue,
            Failure::NoSpace => {
                let is_short = swarm.draws(Fault::MemoryLimit);
                (Rule::Refusal, may_be_full || is_short || causes.raised == Some(Kind::NoSpace))
            }
            Failure::MemoryLimit(_) => (Rule::Refusal, swarm.draws(Fault::MemoryLimit)),
            Failure::Corrupt => (
                Rule::Refusal,
                causes.raised == Some(Kind::Corrupt) || Bug::DivergentApply.is_planted(),
            ),
            Failure::Learner => (Rule::Refusal, swarm.draws(Fault::Membership)),
            Failure::TooLarge => (Rule::Refusal, false),
            Failure::TooManyRequests => {
                (Rule::Refusal, is_slow || swarm.knobs.uncommitted_bytes_max < 1 << 20)
            }
            _ => (Rule::Answered, is_slow),
        };
        if has_cause {
            rule.excuse();
            continue;
        }
        rule.require_at(operation.ended, false, || {
            format!(
                "call {} fails with {failure:?}, and nothing in this run explains that",
                operation.call
            )
        })?;
    }
    Ok(())
}
