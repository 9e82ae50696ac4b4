//! A connection with an open call must not fall silent.
//!
//! The rule counts silence, not the time that a call takes: a large response through a small window
//! is slow, but it never stops.
//!
//! A "fast world" is a run without faults, and with a fast network and fast disks.

use quorra_core::replica::Request;
use quorra_core::store::alarm::Kind;
use quorra_core::store::command::Body;
use quorra_core::store::v3::Write;

use super::{Actor, HISTORY, HostWorld};
use crate::check::{Rule, Verdict};
use crate::describe::Time;
use crate::wires::WireId;

/// The longest silence in a fast world, in nanoseconds.
pub(super) const FAST_SILENCE: u64 = 2_000_000_000;
/// The longest silence in other worlds. It exceeds any fault, and a member's request timeout.
const SLOW_SILENCE: u64 = 30_000_000_000;

impl HostWorld {
    /// Whether no fault can delay a call that begins now.
    pub(super) fn is_undisturbed(&self) -> bool {
        !self.fleet.troubled || self.fleet.swarm.is_calm()
    }

    /// Whether this is a fast world, still before its final checks, that has had a leader since `time`.
    pub(super) fn is_fast_since(&self, time: u64) -> bool {
        self.fleet.troubled
            && self.fleet.swarm.is_fast()
            && time >= self.fleet.histories[HISTORY].led_from()
    }

    /// The alarm that an administrator raises in this world.
    pub(super) fn raised_alarm(&self) -> Option<Kind> {
        self.actors.iter().find_map(|actor| match actor {
            Actor::Administrator(administrator) => administrator.raises,
            _ => None,
        })
    }

    /// When a silence that began at that time becomes too long.
    pub(super) fn silence_ends(&self, since: u64) -> u64 {
        since + if self.is_fast_since(since) { FAST_SILENCE } else { SLOW_SILENCE }
    }

    /// Whether a silent request may still be waiting for a tenant's snapshot download. A download blocks a
    /// physical compaction, for ten more seconds if its client has vanished.
    pub(super) fn may_await_download(&self, request: &Request, since: u64) -> bool {
        matches!(request, Request::Write(Body::V3(Write::Compact { physical: true, .. })))
            && self.tenants.is_some()
            && self.fleet.now < since + SLOW_SILENCE
    }

    /// Checks a call whose connection has carried nothing since that time.
    pub(super) fn check_silence(
        &self,
        (call, seat, wire): (usize, usize, WireId),
        since: u64,
    ) -> Verdict {
        let hangs = self.fleet.now >= self.silence_ends(since) && self.is_served(wire);
        let is_excused =
            self.fleet.shared.has_installed(seat) && self.fleet.now < since + SLOW_SILENCE;
        Rule::Answered.require_unless(hangs && is_excused, !hangs, || {
            format!(
                "call {call} hangs: m{seat} has sent nothing on its connection since {}",
                Time(since)
            )
        })
    }
}
