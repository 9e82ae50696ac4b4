//! Leases expire on time and never early, regardless of leader changes and failures.

use bytes::Bytes;
use quorra_core::identity::MemberId;
use quorra_core::replica::{Failure, LeaseTime, Read, Reply, Request, Response};
use quorra_core::store::command::Body;
use quorra_core::store::v3::{self, LeaseId, Put, Write};
use quorra_core::time::Duration;

use crate::cluster::Cluster;
use crate::members::pass;
use crate::{put_revision, range, value_of};

const LEASE: LeaseId = LeaseId(7);

fn time_of(reply: &Reply) -> Option<LeaseTime> {
    match reply.outcome {
        Ok(Response::Lease(time)) => time,
        ref other => panic!("not the time of a lease: {other:?}"),
    }
}

fn grant(cluster: &mut Cluster, through: MemberId, lease: Option<LeaseId>, ttl: u64) -> LeaseTime {
    let reply = cluster.call(through, Request::LeaseGrant { lease, ttl });
    time_of(&reply).expect("it was granted")
}

/// Requests the lease's remaining TTL from a member. With `renews`, the request is a keep-alive.
fn ask(cluster: &mut Cluster, through: MemberId, renews: bool) -> Option<LeaseTime> {
    time_of(&cluster.call(through, Request::LeaseTime { lease: LEASE, renews }))
}

/// Puts a key with the lease.
fn attach(cluster: &mut Cluster, through: MemberId) -> i64 {
    let (key, value) = (Bytes::from_static(b"k"), Some(Bytes::from_static(b"v")));
    let put = Put { key, value, lease: Some(Some(LEASE)), previous: false };
    put_revision(&cluster.call(through, Request::Write(Body::V3(Write::Put(put)))))
}

fn is_there(cluster: &mut Cluster, through: MemberId) -> bool {
    value_of(&cluster.call(through, range("k", false))).is_some()
}

fn milliseconds(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

fn leader(cluster: &Cluster) -> MemberId {
    cluster.leader().expect("somebody leads")
}

#[test]
fn every_member_grants_keeps_alive_and_tells_the_end() {
    let mut cluster = Cluster::started(3);
    let leader = leader(&cluster);
    let others: Vec<MemberId> = cluster.nodes.keys().copied().filter(|id| *id != leader).collect();
    assert_eq!(grant(&mut cluster, others[0], Some(LEASE), 0).ttl, 2, "the least there is");
    attach(&mut cluster, others[1]);
    for member in [leader, others[0], others[1]] {
        pass(&mut cluster, milliseconds(1_800));
        let renewed = ask(&mut cluster, member, true).expect("its time was not up");
        assert_eq!((renewed.ttl, renewed.remaining), (2, 2));
    }
    pass(&mut cluster, milliseconds(1_500));
    let left = ask(&mut cluster, others[0], false).map(|time| time.remaining);
    assert_eq!((left, is_there(&mut cluster, others[1])), (Some(0), true));
    pass(&mut cluster, milliseconds(600));
    for member in [leader, others[0], others[1]] {
        assert!(!is_there(&mut cluster, member));
        assert_eq!([false, true].map(|renews| ask(&mut cluster, member, renews)), [None, None]);
    }
    let again =
        cluster.call(leader, Request::Write(Body::LeaseRevoke { lease: LEASE, expired: None }));
    assert!(matches!(again.outcome, Ok(Response::V3(Err(v3::Error::LeaseNotFound)))), "{again:?}");
}

/// Only the leader knows a lease's remaining TTL. A new leader restarts the full TTL, so that the client has
/// time to find it.
#[test]
fn a_lease_has_its_whole_time_after_a_change_of_leaders_and_after_a_restart() {
    for size in [1, 3] {
        let mut cluster = Cluster::started(size);
        let first = leader(&cluster);
        grant(&mut cluster, first, Some(LEASE), 10);
        attach(&mut cluster, first);
        pass(&mut cluster, milliseconds(9_000));
        cluster.kill(first);
        if size == 1 {
            cluster.start(first);
        }
        cluster.wait(|cluster| cluster.leader().is_some_and(|id| size == 1 || id != first));
        let second = leader(&cluster);
        pass(&mut cluster, milliseconds(9_900));
        assert!(is_there(&mut cluster, second), "{size} members");
        pass(&mut cluster, milliseconds(3_000));
        assert!(!is_there(&mut cluster, second), "{size} members");
    }
}

/// The next leader applies the grant only after its election, when its own first entry commits. It must still
/// extend the lease by an election timeout, like the leases that it already knew.
#[test]
fn a_lease_that_was_just_granted_gets_an_election_timeout_from_the_next_leader() {
    let mut cluster = Cluster::started(1);
    let first = leader(&cluster);
    grant(&mut cluster, first, Some(LEASE), 10);
    let second = depose(&mut cluster, first);
    pass(&mut cluster, milliseconds(10_500));
    assert_eq!(ask(&mut cluster, second, false).map(|time| time.remaining), Some(0));
    pass(&mut cluster, milliseconds(700));
    assert_eq!(ask(&mut cluster, second, false), None);
}

/// A cluster with a lease of 20 s, whose last lease checkpoint has recorded a remaining TTL of 8 or 9 s.
fn with_checkpoint(size: u64) -> (Cluster, MemberId) {
    let mut cluster = Cluster::new(size);
    cluster.lease_checkpoint_interval = Some(milliseconds(3_000));
    cluster.start_all();
    let first = leader(&cluster);
    grant(&mut cluster, first, Some(LEASE), 20);
    attach(&mut cluster, first);
    pass(&mut cluster, milliseconds(13_000));
    (cluster, first)
}

/// Kills and restarts the leader, and returns the next leader.
fn depose(cluster: &mut Cluster, first: MemberId) -> MemberId {
    cluster.kill(first);
    cluster.start(first);
    cluster.wait(|cluster| cluster.leader().is_some());
    leader(cluster)
}

#[test]
fn the_next_leader_goes_on_from_a_checkpoint() {
    for size in [1, 3] {
        let (mut cluster, first) = with_checkpoint(size);
        let second = depose(&mut cluster, first);
        pass(&mut cluster, milliseconds(7_000));
        assert!(is_there(&mut cluster, second), "{size} members");
        pass(&mut cluster, milliseconds(3_500));
        assert!(!is_there(&mut cluster, second), "{size} members");
    }
}

/// The leader crashes right after it acknowledges the keep-alive. The single member has lease checkpoints
/// disabled by then, but must still clear the existing one.
#[test]
fn a_keep_alive_takes_the_checkpoint_back_before_it_is_acknowledged() {
    for (size, through) in [(1, 1), (3, 1), (3, 2)] {
        let (mut cluster, mut first) = with_checkpoint(size);
        if size == 1 {
            cluster.lease_checkpoint_interval = None;
            first = depose(&mut cluster, first);
        }
        assert_eq!(ask(&mut cluster, MemberId(through), true).map(|time| time.remaining), Some(20));
        let second = depose(&mut cluster, first);
        pass(&mut cluster, milliseconds(19_900));
        assert!(is_there(&mut cluster, second), "{size} members");
    }
}

/// A leader that resumes after a long pause still believes that it leads, and sees all leases as expired.
#[test]
fn a_leader_that_stood_still_revokes_nothing() {
    for size in [1, 3] {
        let mut cluster = Cluster::started(size);
        let first = leader(&cluster);
        grant(&mut cluster, first, Some(LEASE), 5);
        attach(&mut cluster, first);
        let stopped = cluster.nodes.get_mut(&first).and_then(|node| node.replica.take());
        for _ in 0..6 {
            if let Some(second) = cluster.leader() {
                assert!(ask(&mut cluster, second, true).is_some());
            }
            pass(&mut cluster, milliseconds(3_000));
        }
        cluster.nodes.get_mut(&first).expect("it is there").replica = stopped;
        pass(&mut cluster, milliseconds(1_000));
        let leader = leader(&cluster);
        assert!(is_there(&mut cluster, leader), "{size} members");
        assert!(ask(&mut cluster, first, true).is_some(), "{size} members");
    }
}

/// If a keep-alive succeeded while the revocation is in the log, the client would rely on a lease it has
/// lost.
#[test]
fn a_lease_whose_time_is_up_is_not_kept_alive() {
    let mut cluster = Cluster::started(1);
    let one = MemberId(1);
    grant(&mut cluster, one, Some(LEASE), 2);
    attach(&mut cluster, one);
    pass(&mut cluster, milliseconds(1_500));
    cluster.now.monotonic = cluster.now.monotonic + milliseconds(600);
    assert_eq!(ask(&mut cluster, one, true), None);
    assert!(!is_there(&mut cluster, one));
}

#[test]
fn the_names_that_members_choose_differ() {
    let mut cluster = Cluster::started(3);
    let mut names = Vec::new();
    for _ in 0..2 {
        for member in (1..=3).map(MemberId) {
            names.extend((0..3).map(|_| grant(&mut cluster, member, None, 60).lease));
            cluster.kill(member);
            cluster.start(member);
            cluster.wait(|cluster| cluster.leader().is_some());
        }
    }
    assert!(names.iter().all(|name| name.0 > 0), "{names:?}");
    names.sort_unstable();
    names.dedup();
    assert_eq!(names.len(), 18);
    let listed = cluster.call(MemberId(2), Request::Read(Read::Leases));
    let Ok(Response::Leases(listed)) = listed.outcome else { panic!("not a list: {listed:?}") };
    let mut listed: Vec<LeaseId> = listed.into_iter().collect();
    listed.sort_unstable();
    assert_eq!(listed, names);
}

/// Without a quorum, a keep-alive fails with "no leader" rather than a timeout, on a former leader as on a
/// follower.
#[test]
fn whoever_is_left_alone_tells_a_renewal_that_there_is_no_leader() {
    for has_led in [false, true] {
        let mut cluster = Cluster::started(2);
        let leader = leader(&cluster);
        let follower = MemberId(3 - leader.0);
        grant(&mut cluster, leader, Some(LEASE), 30);
        let (left, gone) = if has_led { (leader, follower) } else { (follower, leader) };
        cluster.kill(gone);
        let reply = cluster.call(left, Request::LeaseTime { lease: LEASE, renews: true });
        assert_eq!(reply.outcome.err(), Some(Failure::NoLeader), "has led: {has_led}");
    }
}
