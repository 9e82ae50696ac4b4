//! Clusters whose members support different format levels.

use quorra_core::format::Level;
use quorra_core::store::membership::{Change, Member};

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

    // Enough to replace the entry by a checkpoint.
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
