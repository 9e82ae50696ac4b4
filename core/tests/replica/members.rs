//! Membership changes that are refused, and the *forced start* (`--force-new-cluster`) of the last member of
//! a cluster that has lost quorum.

use quorra_core::identity::MemberId;
use quorra_core::raft::{self, Index};
use quorra_core::replica::{Failure, Input, Message, Request, Response, StopReason};
use quorra_core::store::command::Body;
use quorra_core::store::membership::{Change, Member, MembershipError};
use quorra_core::store::v3::auth::Change as Rule;
use quorra_core::time::Duration;

use crate::cluster::Cluster;
use crate::{get, put, put_revision, range, set, value_of};

fn change(cluster: &mut Cluster, through: MemberId, change: Change) -> Result<usize, Failure> {
    let reply = cluster.call(through, Request::Write(Body::Membership(change)));
    reply.outcome.map(|response| match response {
        Response::Members(members) => members.len(),
        other => panic!("{other:?} does not answer a change"),
    })
}

fn refused(refusal: MembershipError) -> Result<usize, Failure> {
    Err(Failure::Membership(refusal))
}

fn newcomer(is_learner: bool) -> Change {
    let (id, name, client_urls) = (MemberId(9), String::new(), Vec::new());
    let peer_urls = vec!["http://m9:2380".to_string()];
    Change::Add(Member { id, name, peer_urls, client_urls, is_learner })
}

fn enable_users(cluster: &mut Cluster, through: MemberId) {
    let root = || "root".to_string();
    for change in [
        Rule::AddUser { name: root(), hash: None },
        Rule::GrantRole { user: root(), role: root() },
        Rule::Enable,
    ] {
        let reply = cluster.call(through, Request::V3Auth { change, password: None });
        assert!(matches!(reply.outcome, Ok(Response::V3Auth(_))), "{reply:?}");
    }
}

pub(crate) fn pass(cluster: &mut Cluster, time: Duration) {
    let end = cluster.now.monotonic + time;
    cluster.wait(|cluster| cluster.now.monotonic >= end);
}

#[test]
fn strict_checks_keep_a_connected_quorum() {
    let mut cluster = Cluster::started(3);
    let leader = cluster.leader().expect("it was started");
    let others: Vec<MemberId> = cluster.nodes.keys().copied().filter(|id| *id != leader).collect();
    for is_learner in [false, true] {
        let early = change(&mut cluster, leader, newcomer(is_learner));
        assert_eq!(early, refused(MembershipError::Unhealthy), "connections must prove themselves");
    }
    pass(&mut cluster, Duration::from_secs(6));
    let now = cluster.now.monotonic;
    let full = |cluster: &Cluster| {
        cluster.nodes[&leader].replica.as_ref().is_some_and(|r| r.passes_full_check(now))
    };
    assert!(full(&cluster));
    cluster.kill(others[0]);
    assert!(!full(&cluster));
    let fourth = change(&mut cluster, leader, newcomer(true));
    assert_eq!(fourth, refused(MembershipError::Unhealthy), "four would need three");
    let live = change(&mut cluster, leader, Change::Remove(others[1]));
    assert_eq!(live, refused(MembershipError::Unhealthy), "it would cost the quorum");
    assert_eq!(change(&mut cluster, leader, Change::Remove(others[0])), Ok(2), "it is down");
    let gone = change(&mut cluster, leader, Change::Remove(others[0]));
    assert_eq!(gone, refused(MembershipError::Removed));
    let unknown = change(&mut cluster, leader, Change::Promote(MemberId(7)));
    assert_eq!(unknown, refused(MembershipError::NotFound));
    let through_a_follower = change(&mut cluster, others[1], Change::Promote(leader));
    assert_eq!(through_a_follower, refused(MembershipError::NotLearner), "the leader decides");
}

/// `--strict-reconfig-check` is taken from the member that receives the request, not from the leader.
#[test]
fn the_member_that_is_asked_decides_how_strict_to_be() {
    let mut cluster = Cluster::started(3);
    let leader = cluster.leader().expect("it was started");
    let others: Vec<MemberId> = cluster.nodes.keys().copied().filter(|id| *id != leader).collect();
    cluster.kill(others[0]);
    cluster.is_strict = false;
    cluster.start(others[0]);
    pass(&mut cluster, Duration::from_secs(6));
    cluster.kill(others[1]);
    assert_eq!(cluster.leader(), Some(leader));
    assert_eq!(change(&mut cluster, leader, newcomer(true)), refused(MembershipError::Unhealthy));
    assert_eq!(change(&mut cluster, others[0], newcomer(true)), Ok(4));
}

/// Each removal is safe when it is requested, but the second would lose quorum once the first is applied.
#[test]
fn removals_that_are_safe_alone_are_not_so_together() {
    let mut cluster = Cluster::started(4);
    let leader = cluster.leader().expect("it was started");
    let others: Vec<MemberId> = cluster.nodes.keys().copied().filter(|id| *id != leader).collect();
    pass(&mut cluster, Duration::from_secs(6));
    cluster.kill(others[0]);
    let first = cluster.ask(leader, Request::Write(Body::Membership(Change::Remove(others[1]))));
    let second = change(&mut cluster, leader, Change::Remove(others[2]));
    assert!(cluster.replies[&first][0].outcome.is_ok());
    assert_eq!(second, refused(MembershipError::Unhealthy));
}

#[test]
fn a_learner_is_promoted_when_it_has_nearly_the_whole_log() {
    let mut cluster = Cluster::started(3);
    let leader = cluster.leader().expect("it was started");
    let follower = *cluster.nodes.keys().find(|id| **id != leader).expect("three members");
    pass(&mut cluster, Duration::from_secs(6));
    assert_eq!(change(&mut cluster, follower, newcomer(true)), Ok(4));
    let holds = |cluster: &mut Cluster, tenths: u64| {
        let replica = cluster.nodes[&leader].replica.as_ref().expect("it runs");
        let (term, last) = (replica.raft().term(), replica.raft().last().index.0);
        let told = raft::Message::Appended { term, match_index: Index(last * tenths / 10) };
        cluster.input(leader, Input::Peer(MemberId(9), Message::Raft(told)));
    };
    for through in [leader, follower] {
        holds(&mut cluster, 8);
        let early = change(&mut cluster, through, Change::Promote(MemberId(9)));
        assert_eq!(early, refused(MembershipError::LearnerNotReady));
    }
    holds(&mut cluster, 10);
    assert_eq!(change(&mut cluster, follower, Change::Promote(MemberId(9))), Ok(4));
    let replica = cluster.nodes[&leader].replica.as_ref().expect("it runs");
    assert_eq!(replica.state().configuration().voters.len(), 4);
}

#[test]
fn the_member_that_is_asked_decides_how_many_learners_there_may_be() {
    let mut cluster = Cluster::started(3);
    let (usual, generous) = (MemberId(1), MemberId(2));
    let restart = |cluster: &mut Cluster, count_max| {
        cluster.kill(generous);
        cluster.learners.count_max = count_max;
        cluster.start(generous);
        pass(cluster, Duration::from_secs(6));
    };
    let learner = |id| {
        let (name, peer_urls) = (String::new(), vec![format!("http://m{id}:2380")]);
        let (id, client_urls) = (MemberId(id), Vec::new());
        Change::Add(Member { id, name, peer_urls, client_urls, is_learner: true })
    };
    restart(&mut cluster, 2);
    assert_eq!(change(&mut cluster, usual, learner(6)), Ok(4));
    assert_eq!(change(&mut cluster, usual, learner(7)), refused(MembershipError::TooManyLearners));
    assert_eq!(change(&mut cluster, generous, learner(8)), Ok(5));
    assert_eq!(
        change(&mut cluster, generous, learner(9)),
        refused(MembershipError::TooManyLearners)
    );
    // A rejected change stays rejected when the log is replayed with another limit.
    restart(&mut cluster, 5);
    for node in cluster.nodes.values() {
        let learners = node.replica.as_ref().expect("it runs").state().configuration().learners;
        assert_eq!(Vec::from_iter(learners), [MemberId(6), MemberId(8)]);
    }
}

#[test]
fn only_a_learner_that_keeps_up_is_promoted_unasked() {
    for auto_promote in [false, true] {
        let mut cluster = Cluster::new(3);
        (cluster.learners.auto_promote, cluster.is_strict) = (auto_promote, false);
        cluster.start_all();
        let leader = cluster.leader().expect("it was started");
        let Change::Add(learner) = newcomer(true) else { unreachable!("it is added") };
        let started = Change::Add(Member { name: "m9".into(), ..learner });
        assert_eq!(change(&mut cluster, leader, started), Ok(4));
        // Enough entries that a learner which lags by one would qualify for a manual promotion.
        (0..20).for_each(|_| drop(cluster.call(leader, put("k", b"v"))));
        // Automatic promotion must work with authentication enabled.
        enable_users(&mut cluster, leader);
        // Whether the learner is a voter after `seconds` at this lag. With None, it does not respond at all.
        let mut votes_after = |seconds: u32, lag: Option<u64>| {
            for _ in 0..seconds * 2 {
                let raft = cluster.nodes[&leader].replica.as_ref().expect("it runs").raft();
                if let Some(lag) = lag {
                    let match_index = Index(raft.last().index.0 - lag);
                    let told = raft::Message::Appended { term: raft.term(), match_index };
                    cluster.input(leader, Input::Peer(MemberId(9), Message::Raft(told)));
                }
                pass(&mut cluster, Duration::from_millis(500));
            }
            let replica = cluster.nodes[&leader].replica.as_ref().expect("it runs");
            replica.state().configuration().voters.len() == 4
        };
        assert!(!votes_after(14, Some(1)), "it answers, and is stuck");
        assert!(!votes_after(6, Some(0)), "it is too early");
        assert!(!votes_after(8, None), "it has the whole log, and is down");
        assert!(!votes_after(6, Some(0)), "its time begins anew");
        assert_eq!(votes_after(7, Some(0)), auto_promote);
    }
}

/// A follower may apply a change before the leader does. A second change right after it must not be rejected
/// as if the cluster were unhealthy.
#[test]
fn a_followers_clients_change_members_one_after_the_other() {
    let mut cluster = Cluster::started(3);
    let leader = cluster.leader().expect("it was started");
    let follower = *cluster.nodes.keys().find(|id| **id != leader).expect("three members");
    pass(&mut cluster, Duration::from_secs(6));
    cluster.ask(follower, Request::Write(Body::Membership(newcomer(true))));
    let urls = vec!["http://elsewhere:2380".to_string()];
    assert_eq!(change(&mut cluster, follower, Change::Update(MemberId(9), urls)), Ok(4));
}

/// A force-started member cannot know which entries after its commit index were acknowledged.
#[test]
fn the_last_of_a_lost_cluster_keeps_its_whole_log() {
    let mut cluster = Cluster::started(3);
    let last = cluster.leader().expect("it was started");
    put_revision(&cluster.call(last, put("kept", b"1")));
    pass(&mut cluster, Duration::from_secs(1));
    let others: Vec<MemberId> = cluster.nodes.keys().copied().filter(|id| *id != last).collect();
    others.iter().for_each(|id| cluster.kill(*id));
    let reply = cluster.call(last, put("uncommitted", b"2"));
    assert!(matches!(reply.outcome, Err(Failure::Timeout)), "{reply:?}");
    cluster.kill(last);
    cluster.alone = true;
    cluster.start(last);
    cluster.alone = false;
    for _ in 0..2 {
        cluster.wait(|cluster| cluster.leader() == Some(last));
        assert_eq!(value_of(&cluster.call(last, range("kept", false))), Some(b"1".to_vec()));
        assert_eq!(value_of(&cluster.call(last, range("uncommitted", false))), Some(b"2".to_vec()));
        let replica = cluster.nodes[&last].replica.as_ref().expect("it runs");
        assert_eq!(replica.membership().members.keys().collect::<Vec<_>>(), [&last]);
        assert!(others.iter().all(|other| replica.membership().removed.contains(other)));
        cluster.kill(last);
        cluster.start(last);
    }
}

/// A forced start removes the other members without a user's credentials. Authentication must not reject
/// that, or the member would wait for their votes forever.
#[test]
fn a_forced_start_asks_no_user() {
    let mut cluster = Cluster::started(3);
    let last = cluster.leader().expect("it was started");
    enable_users(&mut cluster, last);
    (1..=3).for_each(|id| cluster.kill(MemberId(id)));
    cluster.alone = true;
    cluster.start(last);
    cluster.wait(|cluster| cluster.leader() == Some(last));
}

/// A removed member keeps running, even after a restart, until a voter confirms its removal.
///
/// Otherwise the survivor of two might never learn that the change is committed, and wait for its vote
/// forever.
#[test]
fn a_removed_member_goes_when_it_is_told_so() {
    let mut cluster = Cluster::started(2);
    pass(&mut cluster, Duration::from_secs(6));
    let leader = cluster.leader().expect("it was started");
    let survivor = *cluster.nodes.keys().find(|id| **id != leader).expect("two members");
    assert_eq!(change(&mut cluster, leader, newcomer(true)), Ok(3));
    assert_eq!(change(&mut cluster, leader, Change::Remove(leader)), Ok(2));
    let is_told = |cluster: &Cluster| cluster.nodes[&leader].stopped == Some(StopReason::Removed);
    cluster.wait(is_told);
    cluster.wait(|cluster| cluster.leader() == Some(survivor));
    put_revision(&cluster.call(survivor, put("alone", b"1")));
    cluster.kill(survivor);
    cluster.start(leader);
    // A learner's report does not show that the survivor knows of the removal.
    cluster.input(leader, Input::Removed(MemberId(9)));
    pass(&mut cluster, Duration::from_secs(20));
    let removed = cluster.nodes[&leader].replica.as_ref().expect("no voter has told it");
    assert_eq!((removed.status().leader, removed.status().role), (None, raft::RoleName::Follower));
    cluster.start(survivor);
    cluster.wait(is_told);
}

/// A member started with `--force-new-cluster` tells the others that they were removed. Members that have a
/// leader must ignore that, or a healthy cluster would shut down.
#[test]
fn who_begins_a_cluster_of_its_own_ends_no_other() {
    let mut cluster = Cluster::started(3);
    let leader = cluster.leader().expect("it was started");
    let followers: Vec<MemberId> =
        cluster.nodes.keys().copied().filter(|id| *id != leader).collect();
    for _ in 0..20 {
        for healthy in [leader, followers[0]] {
            cluster.input(healthy, Input::Removed(followers[1]));
        }
        pass(&mut cluster, Duration::from_secs(1));
    }
    let stopped = cluster.nodes.values().filter(|node| node.stopped.is_some());
    assert_eq!(stopped.count(), 0);
    put_revision(&cluster.call(leader, put("a", b"1")));
}

/// Members that return after the last one was forced into a new cluster must exit. Otherwise two clusters
/// with the same ID would accept writes.
#[test]
fn a_lost_cluster_that_comes_back_too_late_ends() {
    let mut cluster = Cluster::started(3);
    let last = cluster.leader().expect("it was started");
    let others: Vec<MemberId> = cluster.nodes.keys().copied().filter(|id| *id != last).collect();
    (1..=3).for_each(|id| cluster.kill(MemberId(id)));
    others.iter().for_each(|id| cluster.start(*id));
    for _ in 0..20 {
        for id in others
            .iter()
            .filter(|id| cluster.nodes[id].stopped.is_none())
            .copied()
            .collect::<Vec<_>>()
        {
            cluster.input(id, Input::Removed(last));
        }
        pass(&mut cluster, Duration::from_secs(1));
    }
    assert!(others.iter().all(|id| cluster.nodes[id].stopped == Some(StopReason::Removed)));
}

/// The commit index on disk lags, so a forced start must keep the entries after it.
#[test]
fn a_forced_start_keeps_the_last_acknowledged_write() {
    let mut cluster = Cluster::started(3);
    let last = cluster.leader().expect("it was started");
    let revision = put_revision(&cluster.call(last, put("a", b"1")));
    (1..=3).for_each(|id| cluster.kill(MemberId(id)));
    cluster.alone = true;
    cluster.start(last);
    pass(&mut cluster, Duration::from_secs(3));
    assert_eq!(put_revision(&cluster.call(last, put("b", b"2"))), revision + 1);
}

/// The entries of a forced start must continue the cluster time, the log's clock by which v2 keys expire.
///
/// Otherwise the wall clock takes over, and if it is behind the cluster time, no lock expires until it has
/// caught up.
#[test]
fn a_lock_ends_in_time_after_a_forced_start() {
    let mut cluster = Cluster::started(3);
    let last = cluster.leader().expect("it was started");
    cluster.call(last, set("/lock", "v", Some(20)));
    (1..=3).for_each(|id| cluster.kill(MemberId(id)));
    cluster.now.wall.0 -= 3_600_000_000_000;
    cluster.alone = true;
    cluster.start(last);
    pass(&mut cluster, Duration::from_secs(25));
    let found = cluster.call(last, get("/lock")).outcome;
    assert!(matches!(found, Ok(Response::V2(Err(_)))), "{found:?}");
}
