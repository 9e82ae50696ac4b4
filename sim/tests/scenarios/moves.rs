//! Members move to other peer URLs while one member is down.

use quorra_sim::scenario::Scenario;

use crate::force_flag::without_third;
use crate::histories::set_peer_urls;
use crate::seconds;

/// Updates the peer URL of the running member `from`, and restarts it on the machine `to`.
fn move_member(s: &mut Scenario, from: usize, to: usize) {
    set_peer_urls(s, from, from, &[to]);
    s.kill(from);
    s.copy_to(from, to);
    s.restart(to);
    s.put(to, "key", "moved");
}

/// While m2 is down, m0 and m1 move to m3 and m4.
fn with_moved_peers() -> Scenario {
    let mut s = without_third();
    move_member(&mut s, 0, 3);
    move_member(&mut s, 1, 4);
    s
}

#[test]
fn a_member_catches_up_after_all_of_its_peers_have_moved() {
    let mut s = with_moved_peers();
    s.restart(2);
    s.expect(2, "key", "moved");
    s.kill(3);
    s.put(2, "key", "with the other peer");
}

#[test]
fn a_member_completes_the_quorum_of_a_peer_that_has_moved() {
    let mut s = with_moved_peers();
    s.kill(3);
    s.wait(seconds(10));
    s.restart(2);
    s.expect(2, "key", "moved");
    s.put(4, "key", "later");
}

#[test]
fn a_leftover_at_a_former_url_does_not_take_the_place_of_the_moved_member() {
    let mut s = without_third();
    set_peer_urls(&mut s, 0, 2, &[3]);
    s.copy_to(2, 3);
    s.restart(3);
    s.expect(3, "key", "new");
    s.kill(3);

    // The old host has missed the update, and starts more often than the new one.
    for _ in 0..3 {
        s.restart(2);
        s.wait(seconds(10));
        assert!(s.try_put(2, "key", "by the leftover").is_err());
        s.kill(2);
    }
    s.restart(3);
    s.put(3, "key", "later");
}
