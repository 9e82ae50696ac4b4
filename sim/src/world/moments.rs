//! Faults that wait for a member to reach a critical moment.

use super::{Planned, World};
use crate::chance::nanos;
use crate::coverage::Rare;
use crate::faults::Fault;

/// Called when a member reaches `moment`. If a crash is planned for that kind of moment, the member crashes
/// within `within` nanoseconds.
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

/// The faults that can be aimed at one member.
const AIMED: [Fault; 8] = {
    use Fault::{FailedSync, FullDisk, Kill, Partition, Pause, Reset, SlowDisk, SlowLink};
    [Kill, Pause, Partition, SlowLink, Reset, SlowDisk, FullDisk, FailedSync]
};
/// The limit on aimed faults per run. Each fault causes more elections and restarts, which would trigger
/// further faults without end.
const AIMED_MAX: usize = 4;

/// A member has taken a step of an election, a transfer, a membership change or a start. One of the seed's
/// faults may strike it within the next round trip.
pub(crate) fn at_step(world: &mut impl World, seat: usize) {
    let stage = world.stage();
    let faults = Vec::from_iter(AIMED.into_iter().filter(|it| stage.swarm.draws(*it)));
    let may_strike = stage.troubled && !faults.is_empty() && stage.shared.aimed < AIMED_MAX;
    if may_strike && stage.chance.per_mille(60) {
        stage.shared.aimed += 1;
        let delay = stage.chance.between(0, 2 * nanos(stage.swarm.weather.delay.1));
        let (time, fault) = (stage.now + delay, stage.chance.pick(&faults));
        world.schedule(time, Planned::Aimed(fault, seat));
    }
}
