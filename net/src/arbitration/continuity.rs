//! Since when a cluster has had its quorum without a break.
//!
//! Members pass this on to each other, so it survives a rolling restart. It is never stored, so it ends
//! when all of them stop.

use quorra_core::time::{Duration, WallTime};
use serde::{Deserialize, Serialize};

/// An election or a restart that takes less than so many election timeouts is no break.
const BREAK_TIMEOUTS: u32 = 5;
const BREAK_MIN: Duration = Duration::from_secs(5);

/// An unbroken period with quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Quorum {
    pub(crate) since: WallTime,
    /// A quorum of the voters was heard at or after this time.
    pub(crate) heard: WallTime,
    /// When a leader was last known. A member believes in its leader for a while after losing it.
    pub(crate) led: WallTime,
}

#[derive(Debug, Default)]
pub(super) struct Continuity(Option<Quorum>);

impl Continuity {
    pub(super) fn quorum(&self) -> Option<Quorum> {
        self.0
    }

    /// `heard` is when a quorum was last heard, if one is connected.
    pub(super) fn observe(
        &mut self,
        now: WallTime,
        heard: Option<WallTime>,
        has_leader: bool,
        election_timeout: Duration,
    ) {
        let oldest = now - BREAK_MIN.max(election_timeout * BREAK_TIMEOUTS);
        self.0.take_if(|it| it.heard.min(it.led) < oldest);
        match (&mut self.0, heard) {
            (Some(quorum), _) => {
                quorum.heard = heard.unwrap_or(quorum.heard).min(now);
                quorum.led = if has_leader { now } else { quorum.led.min(now) };
            }
            (None, Some(heard)) if has_leader && heard >= oldest => {
                self.0 = Some(Quorum { since: now, heard, led: now });
            }
            (None, _) => {}
        }
    }

    /// Takes over what a peer of the same history knows.
    pub(super) fn merge(&mut self, theirs: Option<Quorum>) {
        let Some(theirs) = theirs else { return };
        let ours = self.0.get_or_insert(theirs);
        ours.since = ours.since.min(theirs.since);
    }
}
