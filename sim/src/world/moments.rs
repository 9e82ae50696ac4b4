//! Crashes that wait for a member to reach a critical moment.

use super::{Planned, World};
use crate::coverage::Rare;
use crate::faults::Fault;

/// A member has reached a moment. If a fault waits for that, it crashes within so many nanoseconds.
pub(super) fn at_moment(world: &mut impl World, seat: usize, moment: Rare, within: u64) {
    let is_staging = world.is_staging();
    let (stage, member) = world.at(seat);
    if !is_staging && stage.shared.bad_moments.remove(&moment) {
        stage.trace.sometimes(moment);
        stage.trace.strike(Fault::BadMoment);
        let (time, incarnation) = (stage.now + stage.chance.between(0, within), member.incarnation);
        world.schedule(time, Planned::Crash(seat, incarnation));
    }
}
