//! The final upload at a clean stop, mostly while the operator enables encryption one member at a time.

use quorra_core::identity::ClusterId;
use quorra_core::replica::Request;

use super::model::Origin;
use super::{BackupWorld, SECOND, STEP};
use crate::backup_target::Target;
use crate::case::Case;
use crate::check::Verdict;
use crate::trace::Trace;

/// Runs `scenario` on several clusters of three that have a backup. It gets the leader.
fn with_backup(scenario: impl Fn(&mut BackupWorld, usize) -> Verdict) {
    let run = |seed| {
        let mut world = BackupWorld::of_case(seed, &Case::default(), Trace::new(false));
        world.settings.policy.spool_bytes = 1 << 20;
        // With the usual small segments, each vote would first wait for a new one.
        world.settings.knobs.segment_bytes = 64 << 10;
        world.hazards.old_format = false;
        let mut members = Vec::new();
        while members.len() != 3 {
            members = world.new_members(ClusterId(1));
        }
        world.launch(members, Origin::Empty, 0)?;
        world.pass(6 * SECOND)?;
        let leader = world.clusters[0].leader().expect("no fault has struck");
        scenario(&mut world, leader)
    };
    for seed in 0..8 {
        run(seed).unwrap_or_else(|violation| panic!("seed {seed}: {violation:?}"));
    }
}

/// `scenario` gets the leader, which has no key and a slow connection to the target, and the followers, which
/// have a key. The last write is not uploaded yet.
fn during_rollout(scenario: impl Fn(&mut BackupWorld, usize, [usize; 2]) -> Verdict) {
    with_backup(|world, leader| {
        world.rotate_key();
        world.clusters[0].members[leader].flags.keys.clear();
        world.pass(4 * SECOND)?;
        world.clusters[0].members[leader].upload_delay = SECOND;
        world.pass(3 * STEP)?;
        world.write(0);
        world.pass(STEP / 10)?;
        scenario(world, leader, [(leader + 1) % 3, (leader + 2) % 3])
    });
}

#[test]
fn a_leader_without_a_key_finishes_its_upload_if_its_successor_cannot_reach_the_target() {
    during_rollout(|world, leader, followers| {
        for follower in followers {
            world.clusters[0].members[follower].upload_delay = 1_000 * SECOND;
        }
        world.clusters[0].stop(leader);
        world.check_final_upload(0)
    });
}

#[test]
fn a_leader_without_a_key_ends_its_upload_once_its_successor_has_encrypted_the_backup() {
    during_rollout(|world, leader, _| {
        world.clusters[0].stop(leader);
        // The world checks the key of every piece.
        for _ in 0..25 {
            world.write(0);
            world.pass(STEP)?;
        }
        assert!(world.model.histories[0].encrypted.is_some());
        Ok(())
    });
}

#[test]
fn a_member_that_is_elected_while_it_stops_uploads_its_entries() {
    during_rollout(|world, leader, [successor, _]| {
        let before = world.model.histories[0].revision;
        let cluster = &mut world.clusters[0];
        cluster.stop(successor);
        let id = cluster.members[successor].bootstrap.member;
        cluster.ask(leader, Request::TransferLeadership(id));
        for _ in 0..100 {
            if world.clusters[0].is_stopping() {
                world.write(0);
                world.pass(STEP / 4)?;
            }
        }
        assert!(world.model.histories[0].revision > before, "the successor has committed writes");
        world.check_final_upload(0)
    });
}

#[test]
fn a_leader_of_a_busy_cluster_exits_without_a_warning_once_its_successor_uploads() {
    with_backup(|world, leader| {
        world.clusters[0].members[leader].upload_delay = SECOND;
        world.write(0);
        world.pass(STEP / 10)?;
        world.clusters[0].stop(leader);
        let deadline = world.now + 4 * SECOND;
        while world.clusters[0].is_stopping() {
            assert!(world.now < deadline, "the upload runs until its time limit");
            world.write(0);
            world.pass(STEP / 2)?;
        }
        assert!(!world.clusters[0].members[leader].has_warned);
        Ok(())
    });
}

#[test]
fn a_member_warns_if_it_exits_with_writes_that_no_series_can_take() {
    with_backup(|world, leader| {
        world.write(0);
        world.pass(STEP / 10)?;
        world.clusters[0].crash_all();
        // Alone, this member cannot be elected, so it cannot begin a series on the empty target.
        world.target = Target::new(world.chance.fork());
        world.clusters[0].start(world.now)?;
        world.clusters[0].isolate(leader, true);
        for other in [(leader + 1) % 3, (leader + 2) % 3] {
            world.clusters[0].crash(other);
        }
        world.pass(STEP)?;
        world.clusters[0].stop(leader);
        world.pass(4 * SECOND)?;
        assert!(!world.clusters[0].is_stopping(), "there is no upload to wait for");
        assert!(world.clusters[0].members[leader].has_warned);
        Ok(())
    });
}
