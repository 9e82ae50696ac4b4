//! Tests of when an upgraded cluster raises its format level, the version of the data formats that it uses.

use quorra_core::format::Level;
use quorra_sim::scenario::{Flag, Scenario};

use crate::seconds;

fn level(s: &Scenario) -> Level {
    s.replica(0).expect("m0 runs").state().level()
}

fn start_with(version: Level) -> Scenario {
    let mut s = Scenario::new(3);
    (0..3).for_each(|at| s.set(at, Flag::Version(version)));
    s.start_all();
    s.put(0, "key", "value");
    s
}

fn upgrade(s: &mut Scenario, at: usize) {
    s.stop(at);
    s.set(at, Flag::Version(Level::CURRENT));
    s.restart(at);
    s.wait(seconds(5));
}

#[test]
pub(crate) fn the_level_waits_for_the_oldest_member() {
    let mut s = start_with(Level::One);
    (0..2).for_each(|at| upgrade(&mut s, at));
    s.kill(2);
    s.wait(seconds(5));
    s.expect(0, "key", "value");
    assert_eq!(level(&s), Level::One);
}

#[test]
pub(crate) fn an_upgrade_is_finalized_only_on_request() {
    let mut s = start_with(Level::AUTOMATIC);
    (0..2).for_each(|at| upgrade(&mut s, at));
    s.finalize();
    upgrade(&mut s, 2);
    assert_eq!(level(&s), Level::AUTOMATIC, "a request before the last upgrade does not count");
    assert!(s.finalize());
    s.expect(0, "key", "value");
    assert_eq!(level(&s), Level::CURRENT);
}
