//! A member serves nothing before it has caught up once.

use quorra_core::disk::File;
use quorra_core::history::{Foundation, Root, Stage};
use quorra_core::identity::MemberId;
use quorra_core::peer_key::PeerKey;
use quorra_core::replica::{Bootstrap, Failure, Message, Read, Replica, Request};
use quorra_core::store::State;
use quorra_core::store::command::Body;
use quorra_core::store::membership::{Change, Member};
use quorra_core::time::{Duration, Now};

use crate::cluster::Cluster;
use crate::members::pass;
use crate::{put, range, value_of};

fn replica(cluster: &Cluster, id: MemberId) -> &Replica {
    cluster.nodes[&id].replica.as_ref().expect("it runs")
}

fn assert_serves_nothing(cluster: &mut Cluster, id: MemberId) {
    let others = [Read::Members { linearizable: false }, Read::Leases, Read::CaughtUp];
    for request in others.map(Request::Read).into_iter().chain([range("a", true)]) {
        assert_eq!(cluster.call(id, request).outcome.err(), Some(Failure::Timeout));
    }
    assert!(!replica(cluster, id).has_cluster_data());
}

#[test]
fn a_late_initial_member_serves_only_after_it_has_caught_up() {
    let (mut cluster, [one, two, late]) = (Cluster::new(3), [1, 2, 3].map(MemberId));
    cluster.start(one);
    cluster.start(two);
    cluster.wait(|cluster| cluster.leader().is_some());
    cluster.call(one, put("a", b"1"));
    cluster.kill(one);
    cluster.kill(two);
    for _ in 0..2 {
        cluster.start(late);
        assert_serves_nothing(&mut cluster, late);
        assert!(replica(&cluster, late).knows_members(), "the other initial members ask it");
        cluster.kill(late);
    }
    cluster.start(late);
    cluster.start(one);
    assert_eq!(value_of(&cluster.call(late, range("a", true))), Some(b"1".to_vec()));

    // A member only has to catch up once, so it needs no quorum after a restart.
    cluster.call(one, Request::Write(Body::V2Sync));
    cluster.kill(one);
    cluster.kill(late);
    cluster.start(late);
    assert!(replica(&cluster, late).has_joined());
}

/// Adds a member that needs a snapshot, and cannot receive one yet. It is not started.
fn cluster_with_joining_member() -> (Cluster, MemberId) {
    let mut cluster = Cluster::new(3);
    cluster.checkpoint_log_bytes = 8 << 10;
    cluster.start_all();
    let leader = cluster.leader().expect("it was started");
    for _ in 0..300 {
        cluster.call(leader, put("a", &[1; 1_000]));
    }
    pass(&mut cluster, Duration::from_secs(6));
    let (id, peer_urls) = (MemberId(9), vec!["http://m9:2380".to_string()]);
    let new =
        Member { id, name: String::new(), peer_urls, client_urls: Vec::new(), is_learner: false };
    let added = cluster.call(leader, Request::Write(Body::Membership(Change::Add(new))));
    assert!(added.outcome.is_ok(), "{added:?}");

    let empty = Cluster::new(1).nodes.into_values().next().expect("it has one node");
    cluster.nodes.insert(id, empty);
    let of_cluster = replica(&cluster, leader).membership().cluster;
    let joins = Bootstrap { cluster: of_cluster, member: id, members: Vec::new() };
    cluster.recover(id, joins).expect("the first start records that it joins");
    cluster.loses_snapshots = true;
    (cluster, id)
}

/// Otherwise it would expire v2 keys by its own wall clock, if it became the leader before the next report.
#[test]
fn a_joining_member_learns_the_cluster_time_before_it_knows_the_members() {
    let (mut cluster, id) = cluster_with_joining_member();
    cluster.start(id);
    pass(&mut cluster, Duration::from_secs(2));
    assert!(!replica(&cluster, id).knows_members());
    let ahead = Now { wall: cluster.now.wall + Duration::from_secs(3_600), ..cluster.now };
    assert_eq!(replica(&cluster, id).time(ahead), cluster.now.wall);
}

/// A member that does not know its history cannot pause when it meets another one.
#[test]
fn a_member_whose_first_command_arrives_in_a_snapshot_knows_its_history() {
    let (mut cluster, id) = cluster_with_joining_member();
    let leader = cluster.leader().expect("it was started");
    cluster.call(leader, Request::Write(Body::ClusterKey(PeerKey::of_text(b"key"))));
    cluster.start(id);
    cluster.wait(|cluster| replica(cluster, id).raft().leader().is_some());
    let publish = Body::Publish { member: id, name: "m9".into(), client_urls: Vec::new() };
    cluster.ask(id, Request::Write(publish));
    cluster.wait(|cluster| replica(cluster, leader).state().published_in(id).is_some());
    cluster.kill(id);
    for _ in 0..300 {
        cluster.call(leader, put("a", &[2; 1_000]));
    }
    pass(&mut cluster, Duration::from_secs(10));
    cluster.loses_snapshots = false;
    cluster.start(id);
    cluster.wait(|cluster| replica(cluster, id).has_joined());
    assert_eq!(replica(&cluster, id).standing().stage, replica(&cluster, leader).standing().stage);
}

/// Otherwise it would expire new v2 keys early, if it became the leader before the next report.
#[test]
fn a_member_that_has_just_joined_follows_a_correction_of_the_cluster_time() {
    let (mut cluster, id) = cluster_with_joining_member();
    let leader = cluster.leader().expect("it was started");
    cluster.start(id);
    pass(&mut cluster, Duration::from_secs(2));
    // No report reaches it once it knows the members.
    cluster.holds = Box::new(move |_, to, it| to == id && matches!(it, Message::Report(_)));
    cluster.loses_snapshots = false;
    cluster.wait(|it| replica(it, id).member().is_some());

    // No TTL is pending, so the leader follows its wall clock at once.
    let error = Duration::from_secs(3_600);
    cluster.now.wall = cluster.now.wall - error;
    cluster.turn();
    cluster.call(leader, put("a", b"1"));
    assert_eq!(replica(&cluster, leader).time(cluster.now), cluster.now.wall);
    let ahead = Now { wall: cluster.now.wall + error, ..cluster.now };
    let message_delay = Duration::from_millis(10);
    assert_eq!(replica(&cluster, id).time(ahead), cluster.now.wall - message_delay);
}

#[test]
fn a_joining_member_serves_nothing_until_its_snapshot_is_in() {
    let (mut cluster, id) = cluster_with_joining_member();
    for _ in 0..2 {
        cluster.start(id);
        assert_serves_nothing(&mut cluster, id);
        assert!(!replica(&cluster, id).knows_members());
        cluster.kill(id);
    }
    cluster.loses_snapshots = false;
    cluster.start(id);
    cluster.wait(|cluster| replica(cluster, id).member().is_some());
    assert_eq!(value_of(&cluster.call(id, range("a", true))), Some(vec![1; 1_000]));
    assert!(replica(&cluster, id).knows_members() && replica(&cluster, id).has_cluster_data());
}

/// A member that joins a restored cluster receives the restored data as a snapshot.
///
/// It must not conclude that it was restored itself, or upgraded members would refuse it as the start of a
/// separate cluster.
///
/// The cluster here has no cluster key for authenticating peers, like a cluster of version 0.2.0 with a peer
/// secret.
#[test]
fn a_joining_member_does_not_take_the_first_snapshot_for_its_own_restore() {
    let (first, id) = (MemberId(1), MemberId(9));
    let membership = replica(&Cluster::started(1), first).membership().clone();
    let members = membership.members.values().cloned().collect();
    let restored = Bootstrap { cluster: membership.cluster, member: first, members };
    let mut state = State::new(100);
    state.renew_cluster(membership);
    let mut writer = state.begin_checkpoint(Bootstrap::FOUNDED_BEHIND).expect("it is idle");
    let bytes = Vec::from_iter(std::iter::from_fn(|| writer.next_chunk(&mut state))).concat();
    let mut cluster = Cluster::new(1);
    let node = cluster.nodes.get_mut(&first).expect("it is there");
    node.files.insert(File::Checkpoint(1), bytes);
    node.write(restored.operations());
    cluster.start_all();
    assert!(replica(&cluster, first).standing().is_restored());

    pass(&mut cluster, Duration::from_secs(1));
    let peer_urls = vec!["http://m9:2380".to_string()];
    let new =
        Member { id, name: String::new(), peer_urls, client_urls: Vec::new(), is_learner: false };
    assert!(
        cluster.call(first, Request::Write(Body::Membership(Change::Add(new)))).outcome.is_ok()
    );
    cluster.nodes.insert(id, Cluster::new(1).nodes.into_values().next().expect("it has one node"));
    let joins = Bootstrap { member: id, members: Vec::new(), ..restored };
    cluster.recover(id, joins).expect("the first start records that it joins");
    // The member's first own write removes the origin file, which records that it is joining.
    for writer in [first, id, id] {
        cluster.start(id);
        assert_eq!(replica(&cluster, id).standing().stage, Stage::Open);
        pass(&mut cluster, Duration::from_secs(3));
        assert!(cluster.call(writer, put("a", b"1")).outcome.is_ok());
        assert!(cluster.nodes[&id].files.contains_key(&File::Checkpoint(1)));
        cluster.kill(id);
    }
}

/// Otherwise it would accept any peer, and could lead a cluster that was restored without it.
#[test]
fn an_initial_member_that_has_lost_its_mark_file_knows_how_its_log_began() {
    let mut cluster = Cluster::started(3);
    let leader = cluster.leader().expect("it was started");
    (1..=3).map(MemberId).filter(|id| *id != leader).for_each(|id| cluster.kill(id));
    let key = replica(&cluster, leader).first_key(PeerKey::of_text(b"key"));
    let proposed = Some(Root::of(&key));
    cluster.ask(leader, Request::Write(Body::ClusterKey(key)));
    cluster.kill(leader);
    cluster.start(leader);
    pass(&mut cluster, Duration::from_secs(1));
    cluster.kill(leader);
    let files = &mut cluster.nodes.get_mut(&leader).expect("it is a member").files;
    assert!(files.remove(&File::Mark).is_some() && !files.contains_key(&File::Origin));
    cluster.start(leader);
    assert_eq!(
        replica(&cluster, leader).standing().stage,
        Stage::Initial { foundation: Foundation::EMPTY, proposed, confirmed: None }
    );
}
