//! A follower that installs a snapshot, after it has freed its old state and before it has loaded the new
//! one.

use quorra_core::replica::{Credential, Failure, Replica, StopReason};
use quorra_core::store::v3::LeaseId;
use quorra_core::store::v3::auth::Change;
use quorra_core::time::Duration;

use super::*;

fn replica(cluster: &Cluster, id: MemberId) -> &Replica {
    cluster.nodes[&id].replica.as_ref().expect("it runs")
}

fn by(user: &'static str, request: Request) -> Request {
    Request::ByClient { credential: Credential::Certificate(user.into()), request: request.into() }
}

/// A follower that has verified a snapshot, and then cannot read it.
fn stalled_follower() -> (Cluster, MemberId) {
    stalled_follower_after(Vec::new())
}

/// The same, for a snapshot that includes these requests.
fn stalled_follower_after(requests: Vec<Request>) -> (Cluster, MemberId) {
    let mut cluster = Cluster::started(3);
    let leader = cluster.leader().expect("it was started");
    let follower = *cluster.nodes.keys().rfind(|id| **id != leader).expect("three members");
    put_revision(&cluster.call(follower, put("k", b"old")));
    cluster.kill(follower);
    put_revision(&cluster.call(leader, put("k", b"new")));
    for request in requests {
        assert!(cluster.call(leader, request).outcome.is_ok());
    }
    cluster.is_checked = false;
    for n in 0..100 {
        put_revision(&cluster.call(leader, by("root", put(&format!("k{n}"), &[7; 10_000]))));
    }
    cluster.fails_loading = true;
    cluster.start(follower);
    cluster.wait(|it| replica(it, follower).is_fenced());
    replica(&cluster, follower).check();
    assert!(replica(&cluster, follower).is_installing());
    (cluster, follower)
}

#[test]
fn reads_wait_while_a_member_holds_neither_state() {
    let (mut cluster, follower) = stalled_follower();
    let reads = [true, false].map(|serializable| cluster.ask(follower, range("k", serializable)));
    let end = cluster.now.monotonic + Duration::from_secs(1);
    cluster.wait(|it| it.now.monotonic >= end);
    assert_eq!(replica(&cluster, follower).state().v3().live_keys(), 0);
    assert_eq!(replica(&cluster, follower).state_hash(), None);
    assert!(!reads.iter().any(|id| cluster.replies.contains_key(id)));
    cluster.fails_loading = false;
    for id in reads {
        cluster.wait(|it| it.replies.contains_key(&id));
        assert_eq!(value_of(&cluster.replies[&id][0]), Some(b"new".to_vec()));
    }
}

#[test]
fn a_lasting_read_error_stops_the_member_and_its_next_start_loads_the_snapshot() {
    let (mut cluster, follower) = stalled_follower();
    cluster.wait(|it| matches!(it.nodes[&follower].stopped, Some(StopReason::Disk(..))));
    cluster.fails_loading = false;
    cluster.loses_snapshots = true;
    cluster.start(follower);
    assert_eq!(value_of(&cluster.call(follower, range("k", true))), Some(b"new".to_vec()));
}

#[test]
fn a_renewal_does_not_wait_for_the_load() {
    let user = |name: &str| Change::AddUser { name: name.into(), hash: None };
    let grant = Change::GrantRole { user: "root".into(), role: "root".into() };
    let changes =
        [user("root"), user("app"), Change::AddRole("root".into()), grant, Change::Enable];
    let mut requests = vec![Request::LeaseGrant { lease: Some(LeaseId(7)), ttl: 600 }];
    requests.extend(changes.map(|change| Request::V3Auth { change, password: None }));
    let (mut cluster, follower) = stalled_follower_after(requests);
    let [root, app] = ["root", "app"].map(|user| {
        cluster
            .call(follower, by(user, Request::LeaseTime { lease: LeaseId(7), renews: true }))
            .outcome
    });
    assert!(matches!(root, Ok(Response::Lease(Some(time))) if time.ttl == 600), "{root:?}");
    assert!(matches!(app, Err(Failure::Timeout)), "{app:?}");
    assert!(replica(&cluster, follower).is_loading_snapshot());
}

#[test]
fn a_stopping_leader_hands_over_to_the_member_that_can_campaign() {
    let (mut cluster, follower) = stalled_follower();
    let old = cluster.leader().expect("it was started");
    let settled = cluster.now.monotonic + Duration::from_millis(300);
    cluster.wait(|it| it.now.monotonic >= settled);
    cluster.input(old, Input::Stop);
    cluster.wait(|it| it.leader().is_some_and(|new| new != old && new != follower));
    assert!(
        cluster.now.monotonic < settled + Duration::from_millis(300),
        "no election timeout has passed"
    );
}
