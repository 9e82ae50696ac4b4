//! Calls that raise or remove a fence can fail, with or without having taken effect.
//!
//! A fence is the CORRUPT alarm with which a live import makes its source cluster reject writes.

use std::collections::BTreeMap;

use quorra_net::proto::AlarmAction;

use super::checker::BOUND;
use crate::chance::Chance;

/// Whether a failed call has lost its request or its response. The caller gets the same error for both.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Loss {
    Request,
    Response,
}

/// Decides which calls fail. Failures are so far apart that a retry still meets the checker's time limits, so
/// those limits are not extended.
#[derive(Default)]
pub(super) struct Losses {
    pub(super) per_mille: u64,
    /// For each action of an `Alarm` request, the time before which no further call fails.
    spared_until: BTreeMap<i32, u64>,
}

impl Losses {
    pub(super) fn draw(&mut self, now: u64, action: i32, chance: &mut Chance) -> Option<Loss> {
        let spared_until = self.spared_until.entry(action).or_default();
        if now < *spared_until || !chance.per_mille(self.per_mille) {
            return None;
        }
        *spared_until = now + 2 * BOUND;
        // Mostly lose the response when a fence is raised, and the request when it is removed. Both leave the
        // source fenced although the caller got an error.
        let loses_response =
            chance.per_mille(if action == AlarmAction::ACTIVATE { 750 } else { 250 });
        Some(if loses_response { Loss::Response } else { Loss::Request })
    }
}
