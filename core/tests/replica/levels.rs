//! Clusters whose members support different format levels.
//!
//! A *format level* is a version of the data format. The cluster raises its level only once all members
//! support the new one.

use quorra_core::format::Level;
use quorra_core::history::{Conflict, Root, Stage, Standing};
use quorra_core::peer_key::PeerKey;
use quorra_core::store::membership::{Change, Member};
use quorra_core::time::Duration;

use super::*;

const OLD: MemberId = MemberId(3);

fn levels(cluster: &Cluster) -> Vec<Level> {
    let running = cluster.nodes.values().filter_map(|node| node.replica.as_ref());
    running.map(|replica| replica.state().level()).collect()
}

fn pass_seconds(cluster: &mut Cluster, seconds: u64) {
    (0..seconds * 100).for_each(|_| cluster.turn());
}

fn mixed() -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.is_strict = false;
    cluster.nodes.get_mut(&OLD).expect("there are three").level = Level::One;
    cluster.start_all();
    pass_seconds(&mut cluster, 3);
    cluster
}

fn upgrade(cluster: &mut Cluster) {
    cluster.kill(OLD);
    cluster.nodes.get_mut(&OLD).expect("there are three").level = Level::Two;
    cluster.start(OLD);
}

#[test]
fn the_level_is_raised_when_the_last_member_is_upgraded_and_then_stays() {
    let mut cluster = mixed();
    assert_eq!(levels(&cluster), [Level::One; 3]);
    cluster.kill(OLD);
    pass_seconds(&mut cluster, 5);
    assert_eq!(levels(&cluster), [Level::One; 2], "a member that is down may still be old");
    upgrade(&mut cluster);
    cluster.wait(|cluster| levels(cluster) == [Level::Two; 3]);

    // Write enough that a checkpoint (a Raft snapshot on disk) replaces the log entry that raised the level.
    for _ in 0..40 {
        cluster.call(MemberId(1), put("key", &[0; 10_000]));
    }
    assert!(cluster.nodes[&OLD].files.keys().any(|file| matches!(file, File::Checkpoint(_))));
    (1..=3).for_each(|id| cluster.kill(MemberId(id)));
    cluster.start(OLD);
    assert_eq!(levels(&cluster), [Level::Two]);
}

#[test]
fn a_command_of_a_higher_level_is_refused_with_the_member_that_lags() {
    let mut cluster = mixed();
    let reply = cluster.call(MemberId(1), Request::Write(Body::FormatLevel(Level::Two)));
    let expected = Failure::FormatLevel { needed: Level::Two, lagging: Some(OLD) };
    assert_eq!(reply.outcome.err(), Some(expected));
    assert_eq!(levels(&cluster), [Level::One; 3]);
}

#[test]
fn a_learner_that_has_not_reported_holds_the_level_back() {
    let mut cluster = mixed();
    let learner = Member {
        id: MemberId(4),
        name: String::new(),
        peer_urls: vec!["http://m4:2380".into()],
        client_urls: Vec::new(),
        is_learner: true,
    };
    let change = |change| Request::Write(Body::Membership(change));
    assert!(cluster.call(MemberId(1), change(Change::Add(learner))).outcome.is_ok());
    upgrade(&mut cluster);
    pass_seconds(&mut cluster, 5);
    assert_eq!(levels(&cluster), [Level::One; 3]);
    assert!(cluster.call(MemberId(1), change(Change::Remove(MemberId(4)))).outcome.is_ok());
    cluster.wait(|cluster| levels(cluster) == [Level::Two; 3]);
}

fn replace_version(cluster: &mut Cluster, id: MemberId, level: Level) {
    cluster.kill(id);
    cluster.nodes.get_mut(&id).expect("there are three").level = level;
    cluster.start(id);
    pass_seconds(cluster, 3);
}

/// A cluster that 0.2.0 bootstrapped and never wrote to, and whose members now all run this version.
/// The list holds the `--upgrade-finalize-after` of each, in seconds.
fn upgraded(waits: [Option<u64>; 3]) -> Cluster {
    let mut cluster = Cluster::new(3);
    for (node, wait) in cluster.nodes.values_mut().zip(waits) {
        (node.level, node.finalize_after) = (Level::Two, wait.map(Duration::from_secs));
    }
    cluster.start_all();
    pass_seconds(&mut cluster, 3);
    (1..=3).for_each(|id| replace_version(&mut cluster, MemberId(id), Level::CURRENT));
    assert_eq!(levels(&cluster), [Level::Two; 3]);
    cluster
}

#[test]
fn a_new_cluster_rises_when_its_last_founder_starts() {
    let mut cluster = Cluster::new(3);
    (1..=2).for_each(|id| cluster.start(MemberId(id)));
    pass_seconds(&mut cluster, 3);
    // Write enough to trigger a checkpoint.
    for _ in 0..40 {
        assert!(cluster.call(MemberId(1), put("key", &[0; 10_000])).outcome.is_ok());
    }
    (1..=2).for_each(|id| replace_version(&mut cluster, MemberId(id), Level::CURRENT));
    assert_eq!(levels(&cluster), [Level::One; 2]);
    cluster.start(MemberId(3));
    cluster.wait(|cluster| levels(cluster) == [Level::CURRENT; 3]);
}

#[test]
fn a_cluster_with_an_older_founder_is_not_new() {
    for old in [Level::One, Level::Two] {
        let mut cluster = Cluster::new(3);
        cluster.nodes.get_mut(&OLD).expect("there are three").level = old;
        cluster.start_all();
        pass_seconds(&mut cluster, 3);
        replace_version(&mut cluster, OLD, Level::CURRENT);
        assert_eq!(levels(&cluster), [Level::Two; 3], "{old}");
    }
}

#[test]
fn any_member_finalizes_once_all_are_upgraded_and_reachable() {
    let mut cluster = upgraded([None; 3]);
    let refusal = Failure::FormatLevel { needed: Level::CURRENT, lagging: Some(OLD) };
    cluster.kill(OLD);
    assert_eq!(cluster.call(MemberId(1), Request::FinalizeUpgrade).outcome.err(), Some(refusal));
    cluster.start(OLD);
    replace_version(&mut cluster, OLD, Level::Two);
    assert_eq!(cluster.call(MemberId(1), Request::FinalizeUpgrade).outcome.err(), Some(refusal));
    replace_version(&mut cluster, OLD, Level::CURRENT);
    assert_eq!(levels(&cluster), [Level::Two; 3], "a refused request has no later effect");
    // `OLD` has just restarted and is a follower, so this also tests finalizing through a follower.
    for id in [OLD, OLD, MemberId(1)] {
        assert!(cluster.call(id, Request::FinalizeUpgrade).outcome.is_ok());
    }
    cluster.wait(|cluster| levels(cluster) == [Level::CURRENT; 3]);
}

#[test]
fn the_longest_wait_counts_and_survives_restarts() {
    let mut cluster = upgraded([Some(5), Some(40), Some(5)]);
    pass_seconds(&mut cluster, 20);
    (1..=3).for_each(|id| replace_version(&mut cluster, MemberId(id), Level::CURRENT));
    assert_eq!(levels(&cluster), [Level::Two; 3]);
    pass_seconds(&mut cluster, 12);
    assert_eq!(levels(&cluster), [Level::CURRENT; 3]);
}

#[test]
fn the_wait_begins_again_after_a_rollback() {
    let mut cluster = upgraded([Some(30); 3]);
    pass_seconds(&mut cluster, 20);
    replace_version(&mut cluster, OLD, Level::Two);
    replace_version(&mut cluster, OLD, Level::CURRENT);
    pass_seconds(&mut cluster, 25);
    assert_eq!(levels(&cluster), [Level::Two; 3]);
    pass_seconds(&mut cluster, 5);
    assert_eq!(levels(&cluster), [Level::CURRENT; 3]);
}

#[test]
fn one_member_can_forbid_automatic_finalization() {
    let mut cluster = upgraded([Some(0), None, Some(0)]);
    pass_seconds(&mut cluster, 10);
    assert_eq!(levels(&cluster), [Level::Two; 3]);
}

#[test]
fn each_forced_start_begins_a_history_before_the_upgrade_is_finalized() {
    let mut cluster = upgraded([None; 3]);
    let key = Request::Write(Body::ClusterKey(PeerKey::of_text(b"drawn")));
    assert!(cluster.call(OLD, key).outcome.is_ok());
    let standing = |it: &Cluster| it.nodes[&OLD].replica.as_ref().expect("it runs").standing();
    let mut earlier = vec![standing(&cluster)];
    (1..=2).for_each(|id| cluster.kill(MemberId(id)));
    for _ in 0..2 {
        cluster.alone = true;
        replace_version(&mut cluster, OLD, Level::CURRENT);
        let forced = standing(&cluster);
        assert!(earlier.iter().all(|it| it.conflict(&forced) == Some(Conflict::Forked)));
        earlier.push(forced);
    }
    cluster.alone = false;
    replace_version(&mut cluster, OLD, Level::Two);
    replace_version(&mut cluster, OLD, Level::CURRENT);
    assert_eq!(standing(&cluster).stage, earlier[2].stage, "a rollback keeps the ID");
    assert_eq!(levels(&cluster), [Level::Two]);
}

#[test]
fn a_late_initial_member_of_an_older_cluster_does_not_claim_a_new_history() {
    for (others, is_new) in [(Level::Two, false), (Level::CURRENT, true)] {
        let mut cluster = Cluster::new(3);
        cluster.nodes.values_mut().take(2).for_each(|node| node.level = others);
        (1..=2).for_each(|id| cluster.start(MemberId(id)));
        pass_seconds(&mut cluster, 3);
        assert!(cluster.call(MemberId(1), put("key", b"value")).outcome.is_ok());
        cluster.start(MemberId(3));
        pass_seconds(&mut cluster, 3);
        let late = cluster.nodes[&MemberId(3)].replica.as_ref().expect("it runs");
        let root = Root::of(&late.first_key(PeerKey::of_text(b"drawn")));
        let [keyed, keyless] =
            [Stage::Member { root, id: None }, Stage::Upgraded { proposed: None }]
                .map(|stage| Standing::new(stage, 1, 1));
        assert_eq!(keyed.conflict(&keyless), is_new.then_some(Conflict::Separate));
    }
}

#[test]
fn a_key_that_follows_the_first_write_of_an_older_cluster_claims_no_new_history() {
    let mut cluster = Cluster::new(3);
    cluster.nodes.get_mut(&OLD).expect("there are three").level = Level::Two;
    (1..=2).for_each(|id| cluster.start(MemberId(id)));
    pass_seconds(&mut cluster, 3);
    cluster.start(OLD);
    pass_seconds(&mut cluster, 3);
    let leader = cluster.leader().expect("there is a quorum");
    cluster.ask(leader, put("key", b"value"));
    let replica = cluster.nodes[&leader].replica.as_ref().expect("it runs");
    assert!(leader != OLD && replica.state().is_unused(), "the write is not applied yet");
    let root = Root::of(&replica.first_key(PeerKey::of_text(b"drawn")));
    let [keyed, keyless] = [Stage::Member { root, id: None }, Stage::Upgraded { proposed: None }]
        .map(|stage| Standing::new(stage, 1, 1));
    assert_eq!(keyed.conflict(&keyless), None);
}
