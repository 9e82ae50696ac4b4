//! Clients of a member that is cut off, or whose disk hangs.

use std::time::Duration;

use prost::Message;
use quorra_net::grpc::Code;
use quorra_net::proto::*;
use quorra_sim::scenario::{Failure, GoCall, Scenario};

use crate::seconds;

const PUT: &str = "etcdserverpb.KV/Put";
const RANGE: &str = "etcdserverpb.KV/Range";
const WATCH: &str = "etcdserverpb.Watch/Watch";
const LOCK: &str = "v3lockpb.Lock/Lock";
const FAULTS: [fn(&mut Scenario, usize); 2] = [Scenario::isolate, Scenario::hang_disk];
const FOREVER: Duration = seconds(1_000);

/// Starts three members, and waits until they have exchanged status reports. Also returns their machine
/// numbers, with the leader's first.
fn three() -> (Scenario, [usize; 3]) {
    let mut s = Scenario::start(3);
    s.wait(seconds(4));
    let leader = s.leader();
    (s, [0, 1, 2].map(|it| (leader + it) % 3))
}

fn put(value: &str) -> PutRequest {
    PutRequest { key: "key".into(), value: value.to_owned().into(), ..Default::default() }
}

fn get(serializable: bool) -> RangeRequest {
    RangeRequest { key: "key".into(), serializable, ..Default::default() }
}

fn watch(start_revision: i64) -> WatchRequest {
    let create = WatchCreateRequest { key: "key".into(), start_revision, ..Default::default() };
    WatchRequest { request: Some(WatchRequestKind::Create(create)) }
}

fn responses(call: &GoCall) -> impl Iterator<Item = WatchResponse> {
    call.messages.iter().map(|it| WatchResponse::decode(it.clone()).expect("it is valid"))
}

fn has_succeeded(call: &GoCall) -> bool {
    matches!(call.end, Some((_, Ok(()))))
}

/// Grants a lease, and returns the request to lock with it.
fn session(s: &mut Scenario, at: usize, id: i64) -> LockRequest {
    s.call::<()>(at, "etcdserverpb.Lease/LeaseGrant", &LeaseGrantRequest { id, ttl: 500 })
        .expect("a lease");
    LockRequest { name: "lock".into(), lease: id }
}

fn unlock(s: &mut Scenario, at: usize, key: &'static str) {
    s.call::<()>(at, "v3lockpb.Lock/Unlock", &UnlockRequest { key: key.into() })
        .expect("it is healthy");
}

#[test]
fn a_client_with_all_endpoints_does_not_notice_an_impaired_member() {
    for (fault, victim) in FAULTS.into_iter().flat_map(|it| [(it, 0), (it, 1)]) {
        // The shorter durations test a fault that ends while writes forwarded to the leader are still in
        // flight.
        for lasts in [2, 4, 12] {
            let (mut s, all) = three();
            s.expect_unnoticed(&all, seconds(lasts), |s| fault(s, all[victim]));
        }
    }
}

#[test]
fn a_member_that_hears_the_leader_but_is_not_heard_sends_its_clients_away() {
    let (mut s, all @ [leader, mute, other]) = three();
    s.expect_unnoticed(&all, seconds(12), |s| {
        [leader, other].iter().for_each(|to| s.cut_one_way(mute, *to));
    });
}

#[test]
fn a_minority_sends_its_clients_away() {
    let mut s = Scenario::start(5);
    s.wait(seconds(4));
    s.expect_unnoticed(&[0, 1, 2, 3, 4], seconds(12), |s| {
        (2..5).for_each(|one| (0..2).for_each(|other| s.cut(one, other)));
    });
}

#[test]
fn an_election_or_slow_disks_send_nobody_away() {
    let slow = |s: &mut Scenario, _| (0..3).for_each(|at| s.slow_disk(at, seconds(5)));
    for fault in [Scenario::kill, Scenario::pause, Scenario::isolate, slow] {
        let (mut s, [leader, follower, _]) = three();
        let mut client = s.go_client(&[follower]);
        s.go_call(&mut client, WATCH, &watch(0), FOREVER);
        fault(&mut s, leader);
        for _ in 0..40 {
            s.go_call(&mut client, PUT, &put(""), FOREVER);
            s.drive(&mut client, seconds(1) / 3);
        }
        assert!(client.calls.iter().all(|it| it.attempts == 1), "{:?}", client.calls);
    }
}

#[test]
fn a_client_with_one_endpoint_waits_as_long_as_the_member_would() {
    let (mut s, [leader, lonely, _]) = three();
    let revision = s.put(lonely, "key", "old");
    let mut client = s.go_client(&[lonely]);
    s.isolate(lonely);
    s.wait(seconds(4));
    let read = s.go_call(&mut client, RANGE, &get(false), FOREVER);
    let local = s.go_call(&mut client, RANGE, &get(true), seconds(1));
    let history = s.go_call(&mut client, WATCH, &watch(revision), seconds(2));
    let refused = s.go_call(&mut client, PUT, &put("refused"), FOREVER);
    s.drive(&mut client, seconds(7));
    assert!(client.calls[refused].end.is_none());
    assert!(responses(&client.calls[history]).any(|it| !it.events.is_empty()));
    assert!(client.calls[history].attempts <= 4);
    let sent = s.send(lonely, PUT, &put("other"));
    s.drive(&mut client, seconds(120));
    let other_client = s.receive::<()>(sent);
    assert!(matches!(other_client, Err(Failure::Refused(it)) if it.message.contains("timed out")));
    let write = s.go_call(&mut client, PUT, &put("new"), FOREVER);
    s.heal();
    s.drive(&mut client, seconds(10));
    assert_eq!(
        [read, local, write, refused].map(|it| has_succeeded(&client.calls[it])),
        [true, true, true, false]
    );
    assert_eq!(s.put(leader, "key", "last"), revision + 2);
}

#[test]
fn a_watch_moves_and_first_learns_a_revision_that_is_not_compacted() {
    for fault in FAULTS {
        let (mut s, [leader, sick, _]) = three();
        let mut client = s.go_client(&[sick, leader]);
        s.go_call(&mut client, WATCH, &watch(0), FOREVER);
        s.drive(&mut client, seconds(1));
        let [_, revision] = ["a", "b"].map(|value| s.put(sick, "other", value));
        s.call::<()>(
            sick,
            "etcdserverpb.KV/Compact",
            &CompactionRequest { revision, physical: true },
        )
        .expect("it is healthy");
        fault(&mut s, sick);
        s.put(leader, "other", "");
        s.drive(&mut client, seconds(5));
        s.put(leader, "key", "");
        s.drive(&mut client, seconds(1));
        let heard = responses(&client.calls[0]).filter(|it| !it.created);
        let heard = heard.map(|it| (it.header.unwrap_or_default().revision, it.events.len()));
        assert_eq!(Vec::from_iter(heard), [(revision, 0), (revision + 2, 1)]);
    }
}

#[test]
fn a_keep_alive_leaves_a_member_that_is_cut_off_but_not_a_hung_one() {
    for (fault, attempts) in FAULTS.into_iter().zip([2, 1]) {
        let (mut s, [leader, sick, _]) = three();
        let renewal = LeaseKeepAliveRequest { id: session(&mut s, leader, 1).lease };
        fault(&mut s, sick);
        s.put(leader, "key", "");
        for timeout in [4, 1] {
            let mut client = s.go_client(&[sick, leader]);
            s.go_call(&mut client, "etcdserverpb.Lease/LeaseKeepAlive", &renewal, seconds(timeout));
            s.drive(&mut client, seconds(5));
            assert_eq!(
                (has_succeeded(&client.calls[0]), client.calls[0].attempts),
                (true, attempts)
            );
        }
    }
}

#[test]
fn a_login_leaves_a_stalled_member() {
    // The login arrives either before (1 s) or after (5 s) the member notices that its disk hangs.
    for delay in [1, 5] {
        let (mut s, [leader, sick, _]) = three();
        let mut client = s.go_client(&[sick, leader]);
        s.hang_disk(sick);
        s.put(leader, "key", "");
        s.drive(&mut client, seconds(delay));
        let login = AuthenticateRequest { name: "user".into(), password: "secret".into() };
        s.go_call(&mut client, "etcdserverpb.Auth/Authenticate", &login, FOREVER);
        s.drive(&mut client, seconds(6));
        // Even the error "authentication is not enabled" needs an up-to-date state. The stalled member cannot
        // return it, so the client must have retried at the leader.
        let call = &client.calls[0];
        let Some((_, Err(Failure::Refused(status)))) = &call.end else { panic!("{call:?}") };
        assert!(status.message.ends_with("authentication is not enabled"), "{call:?}");
        assert_eq!(call.attempts, 2);
    }
}

#[test]
fn a_waiting_lock_ends_or_is_given_up_and_its_repetition_keeps_the_key() {
    for (fault, gives_up) in FAULTS.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let (mut s, [leader, sick, _]) = three();
        let [holder, waiter] = [1, 2].map(|id| session(&mut s, leader, id));
        s.call::<()>(leader, LOCK, &holder).expect("it is free");
        let first = s.send(sick, LOCK, &waiter);
        s.wait(seconds(1));
        fault(&mut s, sick);
        unlock(&mut s, leader, "lock/1");
        if gives_up {
            s.wait(seconds(5));
            drop(first);
        } else {
            let Err(Failure::Refused(status)) = s.receive::<()>(first) else {
                panic!("it must end")
            };
            assert!(
                status.code == Code::Unavailable && status.message.starts_with("this member is")
            );
        }
        s.call::<()>(leader, LOCK, &waiter).expect("it is first in the queue");
        s.heal();
        s.heal_disk(sick);
        s.wait(seconds(25));
        s.expect(sick, "lock/2", "");
    }
}

#[test]
fn a_late_cleanup_deletes_an_abandoned_key_but_not_an_adopted_one() {
    // The client cancels its call either before (0.2 s) or after (3.5 s) the member notices that it is cut
    // off.
    for (tenths, repeats) in [(2, true), (2, false), (35, true), (35, false)] {
        let (mut s, [leader, lonely, _]) = three();
        let [holder, waiter, last] = [1, 2, 3].map(|id| session(&mut s, leader, id));
        s.call::<()>(leader, LOCK, &holder).expect("it is free");
        let first = s.send(lonely, LOCK, &waiter);
        s.wait(seconds(1));
        s.isolate(lonely);
        s.wait(seconds(tenths) / 10);
        drop(first);
        s.wait(seconds(1) / 5);
        unlock(&mut s, leader, "lock/1");
        if repeats {
            s.call::<()>(leader, LOCK, &waiter).expect("it is first in the queue");
        }
        s.heal();
        s.wait(seconds(15));
        if repeats {
            s.expect(lonely, "lock/2", "");
        } else {
            s.call::<()>(leader, LOCK, &last).expect("the waiter has left the queue");
        }
    }
}

#[test]
fn a_stalled_member_revokes_the_lease_that_it_granted_for_a_lock() {
    let (mut s, [leader, sick, _]) = three();
    let [holder, last] = [1, 2].map(|id| session(&mut s, leader, id));
    s.call::<()>(leader, LOCK, &holder).expect("it is free");
    let _waiter = s.send(sick, LOCK, &LockRequest { lease: 0, ..holder });
    s.wait(seconds(1));
    s.hang_disk(sick);
    unlock(&mut s, leader, "lock/1");
    s.call::<()>(leader, LOCK, &last).expect("the waiter has left the queue");
}

#[test]
fn an_abandoned_write_is_not_sent_later() {
    let (mut s, [leader, lonely, _]) = three();
    let mut client = s.go_client(&[lonely]);
    s.isolate(lonely);
    s.until("it has no leader", |s| {
        s.replica(lonely).is_some_and(|it| it.raft().leader().is_none())
    });
    let closed = s.send(lonely, PUT, &put("closed"));
    s.go_call(&mut client, PUT, &put("canceled"), seconds(1) / 10);
    s.drive(&mut client, seconds(1) / 5);
    drop(closed);
    s.wait(seconds(1) / 10);
    s.put(leader, "key", "new");
    s.heal();
    s.put(lonely, "other", "");
    s.expect(leader, "key", "new");
}

#[test]
fn large_writes_do_not_hide_a_hung_disk() {
    let (mut s, [leader, sick, _]) = three();
    s.hang_disk(sick);
    for second in 1..=8 {
        let _sent = [(); 4].map(|()| s.send(leader, PUT, &put(&"x".repeat(60_000))));
        s.wait(seconds(1));
        let is_stalled = s.replica(sick).is_some_and(|it| it.is_stalled());
        assert!(is_stalled == (second > 3) || second == 3, "after {second} s");
    }
}

#[test]
fn writes_beyond_the_window_all_outlive_their_leader() {
    let (mut s, [leader, follower, _]) = three();
    let (before, large) = (s.put(leader, "key", ""), put(&"x".repeat(60_000)));
    s.pause(leader);
    for sent in [(); 160].map(|()| s.send(follower, PUT, &large)) {
        s.receive::<()>(sent).expect("it is sent again");
    }
    assert_eq!(s.put(follower, "key", ""), before + 161);
}

#[test]
fn removing_the_leader_costs_no_election_timeout() {
    let (mut s, [leader, follower, _]) = three();
    s.wait(seconds(2));
    let (id, began) = (s.replica(leader).expect("it runs").id().0, s.now());
    s.call::<()>(follower, "etcdserverpb.Cluster/MemberRemove", &MemberRemoveRequest { id })
        .expect("all are healthy");
    s.put(follower, "key", "");
    assert!(s.now() - began < seconds(1) / 2);
}

#[test]
fn the_first_election_after_a_full_restart_is_early() {
    let (mut s, all) = three();
    s.knobs().election_timeout = seconds(10);
    all.iter().for_each(|at| s.kill(*at));
    let began = s.now();
    all.iter().for_each(|at| s.restart(*at));
    s.leader();
    assert!(s.now() - began < seconds(10));
}
