//! Schedules audits while the leader's uploads fail. Audits apply the retention policy, which is the leader's
//! only way to free space on a full target.

use super::context::{Context, Moment, check_interval};
use crate::time::Instant;

/// Times the audits that run while uploads fail.
#[derive(Default)]
pub(super) enum StallTimer {
    #[default]
    Uploading,
    Waiting(Instant),
    Confirming(u64),
}

impl StallTimer {
    /// If an audit is due, returns a moment at which a quorum confirmed this member's leadership.
    pub(super) fn advance(
        &mut self,
        is_failing: bool,
        context: &mut Context<'_>,
    ) -> Option<Moment> {
        let now = context.now.monotonic;
        let waiting = Self::Waiting(now + check_interval(context.policy));
        match *self {
            _ if !is_failing || context.is_stopping => *self = Self::Uploading,
            Self::Uploading => *self = waiting,
            Self::Waiting(due) if due <= now => *self = Self::Confirming(context.barrier.ask()),
            Self::Waiting(_) => {}
            Self::Confirming(number) => {
                return context.barrier.passed(number).inspect(|_| *self = waiting);
            }
        }
        None
    }
}
