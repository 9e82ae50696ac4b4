//! What members must agree on besides their logs: the cluster time and the applied state.
//!
//! The *cluster time* is the timestamp that leaders put in log entries, by which v2 keys expire.

use std::cell::Cell;
use std::rc::Rc;

use quorra_core::disk::File;
use quorra_core::identity::MemberId;
use quorra_core::limits::SET_ASIDE_STATES_MAX;
use quorra_core::raft::{self, Notice};
use quorra_core::replica::{Message, Reply, Request, Response};
use quorra_core::time::Duration;

use crate::cluster::Cluster;
use crate::{get, put, put_revision, range, set, value_of};

const SECOND: i64 = 1_000_000_000;
const YEAR: i64 = 31_557_600 * SECOND;

fn is_there(reply: &Reply) -> bool {
    match &reply.outcome {
        Ok(Response::V2(found)) => found.is_ok(),
        other => panic!("not an answer of the v2 store: {other:?}"),
    }
}

fn wait_seconds(cluster: &mut Cluster, seconds: u64) {
    let end = cluster.now.monotonic.0 + seconds * 1_000_000_000;
    cluster.wait(|cluster| cluster.now.monotonic.0 >= end);
}

/// Cluster time advances at a steady rate, even across leader changes. If it followed the wall clock, a jump
/// ahead would expire every lock at once, and then none until real time caught up.
#[test]
fn a_lock_ends_in_time_whatever_wall_clocks_say() {
    let mut cluster = Cluster::started(3);
    let first = cluster.leader().expect("it was started");
    cluster.call(first, set("/lock", "v", Some(20)));
    cluster.now.wall.0 += 10 * YEAR;
    wait_seconds(&mut cluster, 5);
    cluster.call(first, set("/other", "v", Some(20)));
    cluster.kill(first);
    cluster.wait(|cluster| cluster.leader().is_some());
    let second = cluster.leader().expect("it was waited for");
    wait_seconds(&mut cluster, 5);
    assert!(is_there(&cluster.call(second, get("/lock"))), "a leap ends no lock");
    cluster.now.wall.0 -= 20 * YEAR;
    wait_seconds(&mut cluster, 12);
    assert!(!is_there(&cluster.call(second, get("/lock"))), "and keeps none");
    assert!(is_there(&cluster.call(second, get("/other"))));
    wait_seconds(&mut cluster, 6);
    assert!(!is_there(&cluster.call(second, get("/other"))));
}

#[test]
fn a_lock_keeps_its_ttl_if_all_members_restart_while_the_cluster_time_lags() {
    for size in [1, 3] {
        let mut cluster = Cluster::started(size);
        cluster.call(MemberId(1), set("/other", "v", Some(100)));
        cluster.now.wall.0 += 9 * SECOND / 10;
        let expires = cluster.now.monotonic + Duration::from_secs(20);
        cluster.call(MemberId(1), set("/lock", "v", Some(20)));
        for _ in 0..2 {
            wait_seconds(&mut cluster, 2);
            (1..=size).for_each(|id| cluster.kill(MemberId(id)));
            wait_seconds(&mut cluster, 3);
            cluster.start_all();
        }
        cluster.wait(|cluster| cluster.now.monotonic + Duration::from_millis(100) >= expires);
        assert!(is_there(&cluster.call(MemberId(1), get("/lock"))));
        wait_seconds(&mut cluster, 1);
        assert!(!is_there(&cluster.call(MemberId(1), get("/lock"))), "the downtime counts");
    }
}

#[test]
fn a_delayed_entry_does_not_set_back_the_time_that_the_leader_has_reported() {
    let mut cluster = Cluster::started(3);
    let leader = cluster.leader().expect("it was started");
    let follower = MemberId(leader.0 % 3 + 1);
    cluster.holds = Box::new(move |_, to, message| {
        to == follower && matches!(message, Message::Raft(raft::Message::Append { .. }))
    });
    cluster.call(leader, set("/lock", "v", Some(20)));
    wait_seconds(&mut cluster, 2);

    let reported = Rc::new(Cell::new(None));
    let recorder = Rc::clone(&reported);
    cluster.holds = Box::new(move |from, _, message| {
        let Message::Report(report) = message else { return false };
        if from == follower {
            recorder.set(report.time);
        }
        // Another report of the leader would correct a wrong time.
        from == leader
    });
    cluster.release();
    cluster.wait(|_| reported.get().is_some());
    assert_eq!(reported.get(), Some(cluster.now.wall));
}

/// Returns the leader and a follower whose cluster time lags by nine seconds, because it has just received an
/// old entry. Reports to it are held back. The key `/old` expires 91 seconds later.
fn set_back_a_follower(cluster: &mut Cluster) -> (MemberId, MemberId) {
    let leader = cluster.leader().expect("it was started");
    let follower = MemberId(leader.0 % 3 + 1);
    wait_seconds(cluster, 2);
    cluster.holds = Box::new(move |_, to, _| to == follower);
    cluster.call(leader, set("/old", "v", Some(100)));
    wait_seconds(cluster, 9);
    cluster.holds = Box::new(move |_, to, it| to == follower && matches!(it, Message::Report(_)));
    cluster.wait(|it| lag(it, follower) >= 9 * SECOND);
    (leader, follower)
}

fn lag(cluster: &Cluster, id: MemberId) -> i64 {
    let replica = cluster.nodes[&id].replica.as_ref().expect("it runs");
    cluster.now.wall.0 - replica.time(cluster.now).0
}

#[test]
fn a_lock_keeps_its_ttl_if_all_members_restart_after_an_old_entry_has_set_the_time_back() {
    let mut cluster = Cluster::started(3);
    let (leader, follower) = set_back_a_follower(&mut cluster);
    assert!(cluster.call(leader, Request::TransferLeadership(follower)).outcome.is_ok());
    cluster.holds = Box::new(|_, _, _| false);
    let expires = cluster.now.monotonic + Duration::from_secs(20);
    cluster.call(follower, set("/lock", "v", Some(20)));
    (1..=3).for_each(|id| cluster.kill(MemberId(id)));
    cluster.start_all();
    cluster.wait(|cluster| cluster.now.monotonic + Duration::from_millis(100) >= expires);
    assert!(is_there(&cluster.call(follower, get("/lock"))));
    wait_seconds(&mut cluster, 1);
    assert!(!is_there(&cluster.call(follower, get("/lock"))));
}

/// Otherwise a member whose clock is ahead would expire the first lock at once, if it became the leader after all
/// members had crashed right after that write.
#[test]
fn the_lag_is_stored_before_any_ttl_is_pending() {
    let mut cluster = Cluster::started(3);
    let ahead = MemberId(cluster.leader().expect("it was started").0 % 3 + 1);
    cluster.kill(ahead);
    cluster.nodes.get_mut(&ahead).expect("it is a member").clock_ahead = Duration::from_secs(300);
    cluster.start(ahead);
    wait_seconds(&mut cluster, 3);
    (1..=3).for_each(|id| cluster.kill(MemberId(id)));
    cluster.start(ahead);
    let replica = cluster.nodes[&ahead].replica.as_ref().expect("it runs");
    let error = replica.time(cluster.now_of(ahead)).0 - cluster.now.wall.0;
    assert!((-SECOND..=0).contains(&error), "its cluster time is off by {error} ns");
}

#[test]
fn a_restart_does_not_bring_back_a_lag_that_the_leader_has_corrected() {
    let mut cluster = Cluster::started(3);
    let (_, follower) = set_back_a_follower(&mut cluster);
    wait_seconds(&mut cluster, 2);
    cluster.holds = Box::new(|_, _, _| false);
    wait_seconds(&mut cluster, 2);
    (1..=3).for_each(|id| cluster.kill(MemberId(id)));
    cluster.start(follower);
    assert!(lag(&cluster, follower) < SECOND);
}

/// Otherwise the timestamps of a cluster that always has a pending TTL would stay wrong for a very long time.
#[test]
fn a_restart_of_all_members_completes_a_correction_of_their_wall_clocks() {
    let mut cluster = Cluster::started(1);
    cluster.call(MemberId(1), set("/lock", "v", Some(20)));
    cluster.now.wall.0 += YEAR;
    cluster.call(MemberId(1), put("k", b"v"));
    wait_seconds(&mut cluster, 2);
    cluster.kill(MemberId(1));
    cluster.start_all();
    assert!(lag(&cluster, MemberId(1)) < SECOND);
}

/// A stopped cluster of `size` members in which the key `k` has this value.
fn cluster_with(size: u64, value: &[u8]) -> Cluster {
    let mut cluster = Cluster::started(size);
    for n in 0..150 {
        put_revision(&cluster.call(MemberId(1), put(&format!("k{}", n % 9), b"same")));
    }
    put_revision(&cluster.call(MemberId(1), put("k", value)));
    (1..=size).for_each(|id| cluster.kill(MemberId(id)));
    cluster
}

/// A stopped cluster in which the victim's disk has a different value for `k`, with valid checksums.
fn cluster_with_wrong(size: u64, victim: MemberId) -> Cluster {
    let (mut cluster, mut other) = (cluster_with(size, b"right"), cluster_with(size, b"wrong"));
    let spoilt = other.nodes.remove(&victim).expect("it is a member").files;
    let files = &mut cluster.nodes.get_mut(&victim).expect("it is a member").files;
    assert_ne!(*files, spoilt, "they hold another value");
    *files = spoilt;
    cluster
}

fn wait_for_proof(cluster: &mut Cluster, victim: MemberId) {
    let tells =
        |notice: &Notice| matches!(notice, Notice::Diverged { member, .. } if *member == victim);
    cluster.wait(|cluster| cluster.notices.iter().any(tells));
}

/// A leader or follower whose state has diverged detects that by itself, and adopts the state of the others.
#[test]
fn a_member_whose_state_went_wrong_heals() {
    for victim in [1, 2, 3].map(MemberId) {
        let mut cluster = cluster_with_wrong(3, victim);
        cluster.start_all();
        let hash = |cluster: &Cluster, id| {
            cluster.nodes[&MemberId(id)].replica.as_ref().and_then(|replica| replica.state_hash())
        };
        cluster.wait(|c| {
            let hashes = [1, 2, 3].map(|id| hash(c, id));
            hashes[0].is_some() && hashes.iter().all(|found| *found == hashes[0])
        });
        for id in [1, 2, 3].map(MemberId) {
            let found = value_of(&cluster.call(id, range("k", true)));
            assert_eq!(found, Some(b"right".to_vec()), "{victim} was wrong, {id} is asked");
        }
        put_revision(&cluster.call(victim, put("k", b"later")));
    }
}

/// A member whose state differs from the quorum's may be the only one that is right. So its state is *set
/// aside* (saved on disk) before a snapshot replaces it.
///
/// A member that already has the maximum number of saved states waits for the operator.
#[test]
fn an_outvoted_state_is_set_aside_before_it_is_replaced() {
    let victim = MemberId(3);
    let mut cluster = cluster_with_wrong(3, victim);
    let note = |cluster: &mut Cluster, numbers| {
        let replica = cluster.nodes.get_mut(&victim).and_then(|node| node.replica.as_mut());
        replica.expect("it runs").note_set_aside(numbers);
    };
    cluster.loses_snapshots = true;
    cluster.start_all();
    let limit = SET_ASIDE_STATES_MAX as u64;
    note(&mut cluster, 1..=limit);
    cluster.loses_snapshots = false;
    let is_blocked = |notice: &&Notice| matches!(notice, Notice::RepairBlocked { .. });
    cluster.wait(|cluster| cluster.notices.iter().any(|notice| is_blocked(&notice)));
    wait_seconds(&mut cluster, 30);
    assert!(cluster.nodes[&victim].replica.as_ref().is_some_and(|replica| replica.is_fenced()));
    assert_eq!(cluster.notices.iter().filter(is_blocked).count(), 1);

    note(&mut cluster, 1..=limit - 1);
    cluster.wait(|it| it.nodes[&victim].replica.as_ref().is_some_and(|it| !it.is_fenced()));
    assert_eq!(value_of(&cluster.call(victim, range("k", false))), Some(b"right".to_vec()));
    let salvaged = cluster.nodes[&victim].salvage(|file| file == File::Outvoted(limit + 1));
    let mut replaced = cluster_with(3, b"wrong");
    replaced.start_all();
    let replaced = replaced.nodes[&victim].replica.as_ref().expect("it runs");
    assert_eq!(salvaged.state.v3().hash(), replaced.state().v3().hash());
}

/// A diverged member must not serve its state until the replacement is installed, however long the snapshot
/// takes. Operators are notified once.
#[test]
fn a_wrong_state_is_not_shown_until_another_is_in_its_place() {
    for victim in [1, 2, 3].map(MemberId) {
        let mut cluster = cluster_with_wrong(3, victim);
        cluster.loses_snapshots = true;
        cluster.start_all();
        wait_for_proof(&mut cluster, victim);
        wait_seconds(&mut cluster, 2);
        let other = MemberId(victim.0 % 3 + 1);
        let mut asked = Vec::new();
        for n in 0..40 {
            asked.push(cluster.ask(victim, range("k", n % 2 == 0)));
            put_revision(&cluster.call(other, put("busy", b"1")));
            wait_seconds(&mut cluster, 1);
        }
        let answers = asked.iter().filter_map(|id| cluster.replies.get(id)).flatten();
        assert!(answers.clone().count() > 20, "whoever waits is told that it takes too long");
        assert!(answers.clone().all(|reply| reply.outcome.is_err()), "{victim} shows nothing");
        let tells = |notice: &&Notice| matches!(notice, Notice::Diverged { .. });
        assert!(cluster.notices.iter().filter(tells).count() <= 3, "each member tells it once");
        cluster.loses_snapshots = false;
        let found = value_of(&cluster.call(victim, range("k", false)));
        assert_eq!(found, Some(b"right".to_vec()));
    }
}

/// A diverged member's log is still correct, and may be the only one with an acknowledged write. It then
/// becomes the leader, but only until another member has caught up.
#[test]
fn a_member_with_a_wrong_state_leads_only_to_hand_over() {
    let [victim, lost, behind] = [1, 2, 3].map(MemberId);
    let mut cluster = cluster_with_wrong(3, victim);
    cluster.loses_snapshots = true;
    cluster.start_all();
    wait_for_proof(&mut cluster, victim);
    wait_seconds(&mut cluster, 2);
    cluster.kill(behind);
    cluster.wait(|cluster| cluster.leader() == Some(lost));
    put_revision(&cluster.call(lost, put("late", b"1")));
    cluster.kill(lost);
    cluster.start(behind);
    cluster.wait(|cluster| cluster.leader() == Some(behind));
    assert_eq!(value_of(&cluster.call(behind, range("late", false))), Some(b"1".to_vec()));
    cluster.loses_snapshots = false;
    let found = value_of(&cluster.call(victim, range("k", false)));
    assert_eq!(found, Some(b"right".to_vec()));
}

/// Two members cannot decide which of them is right. Each reports that once, not at every comparison.
#[test]
fn two_members_that_disagree_say_so_once() {
    let mut cluster = cluster_with_wrong(2, MemberId(2));
    cluster.start_all();
    for _ in 0..20 {
        put_revision(&cluster.call(MemberId(1), put("busy", b"1")));
        wait_seconds(&mut cluster, 1);
    }
    let tells = |notice: &&Notice| matches!(notice, Notice::Undecided { .. });
    assert_eq!(cluster.notices.iter().filter(tells).count(), 2, "each of them");
}

#[test]
fn two_of_three_that_disagree_show_an_alarm_until_the_third_decides() {
    let mut cluster = cluster_with_wrong(3, MemberId(2));
    let alarms = |cluster: &Cluster| {
        [1, 2].map(|id| {
            cluster.nodes[&MemberId(id)].replica.as_ref().expect("it runs").alarms().len()
        })
    };
    (1..=2).for_each(|id| cluster.start(MemberId(id)));
    wait_seconds(&mut cluster, 20);
    assert_eq!(alarms(&cluster), [1, 1]);
    cluster.start(MemberId(3));
    wait_for_proof(&mut cluster, MemberId(2));
    wait_seconds(&mut cluster, 20);
    assert_eq!(alarms(&cluster), [0, 0]);
}
