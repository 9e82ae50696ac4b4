//! What clients see when the leader fails, is partitioned, or is badly placed.

use std::cell::Cell;
use std::rc::Rc;

use quorra_core::format::Level;
use quorra_core::replica::{Effect, LeaderReason, Obstacle, PlacementPolicy, Replica};
use quorra_core::store::v3::LeaseId;
use quorra_core::time::Duration;

use super::*;
use crate::members::pass;

const SECOND: Duration = Duration::from_secs(1);
const LEASE: LeaseId = LeaseId(7);

/// A cluster of three, and its members with the leader first.
fn three() -> (Cluster, [MemberId; 3]) {
    let mut cluster = Cluster::started(3);
    cluster.is_checked = false;
    pass(&mut cluster, 5 * SECOND);
    let mut ids = [1, 2, 3].map(MemberId);
    ids.sort_by_key(|id| Some(*id) != cluster.leader());
    (cluster, ids)
}

fn replica(cluster: &mut Cluster, id: MemberId) -> &mut Replica {
    cluster.nodes.get_mut(&id).and_then(|node| node.replica.as_mut()).expect("it runs")
}

fn hold(cluster: &mut Cluster, holds: impl Fn(MemberId, MemberId, &Message) -> bool + 'static) {
    cluster.holds = Box::new(holds);
}

fn has_entries(message: &Message) -> bool {
    matches!(message, Message::Raft(raft::Message::Append { .. }))
}

fn reply(cluster: &mut Cluster, request: RequestId) -> Reply {
    cluster.wait(|it| it.replies.contains_key(&request));
    cluster.replies[&request][0].clone()
}

fn move_leader(cluster: &mut Cluster, to: MemberId) {
    let from = cluster.leader().expect("a member leads");
    assert!(cluster.call(from, Request::TransferLeadership(to)).outcome.is_ok());
}

fn has_lease(cluster: &mut Cluster, at: MemberId) -> bool {
    replica(cluster, at).state().v3().lease(LEASE).is_some()
}

#[test]
fn lost_writes_are_applied_once_and_in_order_even_if_their_first_copies_arrive_later() {
    let (mut cluster, [leader, follower, _]) = three();
    hold(&mut cluster, move |from, to, _| from == leader || to == leader);
    let own = cluster.ask(leader, put("own", b""));
    let [first, canceled, second] = ["a", "b", "c"].map(|key| cluster.ask(follower, put(key, b"")));
    let v2 = cluster.ask(follower, set("/a", "v", None));
    cluster.input(follower, Input::Cancel(canceled));
    assert_eq!([first, second].map(|it| put_revision(&reply(&mut cluster, it))), [2, 3]);
    assert!(reply(&mut cluster, v2).outcome.is_ok());

    hold(&mut cluster, |_, _, _| false);
    assert_eq!(put_revision(&reply(&mut cluster, own)), 4);
    move_leader(&mut cluster, leader);
    cluster.release();
    assert_eq!(put_revision(&cluster.call(follower, put("d", b""))), 5);
}

#[test]
fn a_late_refusal_of_the_first_copy_does_not_repeat_the_second() {
    let (mut cluster, [leader, follower, other]) = three();
    hold(&mut cluster, |_, _, message| matches!(message, Message::ForwardInTerm(..)));
    let write = cluster.ask(follower, put("a", b""));
    move_leader(&mut cluster, other);
    pass(&mut cluster, SECOND);
    // The follower has forwarded the write twice, once to each leader. The old leader refuses its copy, and
    // the new leader commits the other.
    hold(&mut cluster, move |_, to, message| to == follower && has_entries(message));
    cluster.release();
    pass(&mut cluster, SECOND);
    hold(&mut cluster, |_, _, _| false);
    assert_eq!(put_revision(&reply(&mut cluster, write)), 2);
    assert_eq!(put_revision(&cluster.call(leader, put("b", b""))), 3);
}

#[test]
fn a_write_that_a_snapshot_hides_stays_unknown() {
    let (mut cluster, [leader, follower, other]) = three();
    hold(&mut cluster, move |_, to, message| to == follower && has_entries(message));
    let write = cluster.ask(follower, put("a", b"first"));
    for _ in 0..60 {
        cluster.call(leader, put("large", &[7; 10_000]));
    }
    cluster.call(leader, put("a", b"second"));
    move_leader(&mut cluster, other);
    hold(&mut cluster, |_, _, _| false);
    assert_eq!(reply(&mut cluster, write).outcome.err(), Some(Failure::TimeoutLeaderLost));
    assert_eq!(value_of(&cluster.call(follower, range("a", false))), Some(b"second".to_vec()));
}

#[test]
fn a_write_that_went_to_a_leader_of_the_previous_version_stays_unknown() {
    let (mut cluster, old, new) = (Cluster::new(3), MemberId(1), MemberId(2));
    cluster.nodes.get_mut(&old).expect("there are three").level = Level::Three;
    cluster.start_all();
    move_leader(&mut cluster, old);
    hold(&mut cluster, move |from, to, _| from == old || to == old);
    assert_eq!(cluster.call(new, put("a", b"")).outcome.err(), Some(Failure::TimeoutLeaderLost));
}

#[test]
fn an_exited_leader_is_replaced_at_once_whichever_follower_lags_or_notices_first() {
    for (lagging, first) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
        let (mut cluster, [leader, followers @ ..]) = three();
        hold(&mut cluster, move |from, to, _| (from, to) == (leader, followers[lagging]));
        let term = cluster.call(leader, put("a", b"")).header.term;
        cluster.kill(leader);
        for id in [followers[first], followers[1 - first]] {
            let now = cluster.now.monotonic;
            replica(&mut cluster, id).note_peer_exit(now, leader);
            pass(&mut cluster, SECOND / 20);
        }
        let winner = followers[1 - lagging];
        assert_eq!(cluster.leader(), Some(winner));
        assert_eq!(replica(&mut cluster, winner).raft().term(), term.next());
    }
}

#[test]
fn without_pre_vote_the_election_after_a_crash_waits_for_the_timeout() {
    let mut cluster = Cluster::new(3);
    cluster.pre_vote = false;
    cluster.start_all();
    pass(&mut cluster, 5 * SECOND);
    let leader = cluster.leader().expect("a member leads");
    let followers = Vec::from_iter((1..=3).map(MemberId).filter(|id| *id != leader));
    let term = cluster.call(leader, put("a", b"")).header.term;
    cluster.kill(leader);
    let now = cluster.now.monotonic;
    for id in &followers {
        replica(&mut cluster, *id).note_peer_exit(now, leader);
    }
    for (time, expected) in [(SECOND * 95 / 100, false), (SECOND * 110 / 100, true)] {
        pass(&mut cluster, time);
        let has_begun = followers.iter().any(|id| replica(&mut cluster, *id).raft().term() > term);
        assert_eq!(has_begun, expected);
    }
}

#[test]
fn a_member_with_the_newest_log_but_no_quorum_does_not_block_the_election() {
    let mut cluster = Cluster::started(5);
    pass(&mut cluster, SECOND);
    let mut ids = [1, 2, 3, 4, 5].map(MemberId);
    ids.sort_by_key(|id| Some(*id) != cluster.leader());
    let [leader, newest, bridge, ..] = ids;
    for reached in [[newest, bridge], [newest, newest]] {
        hold(&mut cluster, move |from, to, _| from == leader && !reached.contains(&to));
        cluster.ask(leader, put("a", b""));
        cluster.turn();
    }
    cluster.kill(leader);
    hold(&mut cluster, move |from, to, _| {
        [from, to].contains(&newest) && ![from, to].contains(&bridge)
    });
    assert!(cluster.call(bridge, put("b", b"")).outcome.is_ok());
}

#[test]
fn a_follower_of_three_reads_without_a_heartbeat_round() {
    let (mut cluster, [leader, follower, _]) = three();
    hold(&mut cluster, |_, _, it| matches!(it, Message::Raft(raft::Message::Heartbeat { .. })));
    let reads = [leader, follower].map(|id| cluster.ask(id, range("a", false)));
    cluster.turn();
    assert_eq!(reads.map(|read| cluster.replies.contains_key(&read)), [false, true]);
}

#[test]
fn a_leader_whose_entries_are_dropped_resigns_and_then_sends_its_clients_away() {
    let (mut cluster, [leader, follower, _]) = three();
    replica(&mut cluster, leader).set_placement(PlacementPolicy::new(true, 9));
    hold(&mut cluster, move |from, to, it| (from == leader || to == leader) && has_entries(it));
    assert_eq!(put_revision(&cluster.call(follower, put("a", b""))), 2);
    pass(&mut cluster, 7 * SECOND);
    assert_eq!(cluster.call(leader, put("b", b"")).outcome.err(), Some(Failure::NoLeader));
    let obstacles = Vec::from_iter(replica(&mut cluster, follower).obstacles());
    assert_eq!(obstacles, [Obstacle::Stalled(leader)]);

    hold(&mut cluster, |_, _, _| false);
    pass(&mut cluster, 30 * SECOND);
    assert_eq!(put_revision(&cluster.call(leader, put("b", b""))), 3);
    assert_eq!(replica(&mut cluster, leader).leader_reason(), LeaderReason::NoCommits);
}

#[test]
fn one_cut_link_moves_the_leader_to_the_third_member_unless_placement_is_off() {
    for is_automatic in [true, false] {
        let (mut cluster, [leader, follower, third]) = three();
        replica(&mut cluster, leader).set_placement(PlacementPolicy::new(is_automatic, 9));
        hold(&mut cluster, move |from, to, _| from != third && to != third);
        for seconds in [4, 30] {
            pass(&mut cluster, seconds * SECOND);
            assert_eq!(cluster.leader(), Some(if is_automatic { third } else { leader }));
        }
        let obstacles = Vec::from_iter(replica(&mut cluster, third).obstacles());
        assert!(
            obstacles.contains(&Obstacle::LinkDown(leader.min(follower), leader.max(follower)))
        );
        assert_eq!(obstacles.contains(&Obstacle::NoLeader(follower)), !is_automatic);
    }
}

#[test]
fn a_frozen_follower_moves_nothing() {
    let (mut cluster, [leader, follower, _]) = three();
    hold(&mut cluster, move |from, to, _| from == follower || to == follower);
    pass(&mut cluster, 30 * SECOND);
    assert_eq!(cluster.leader(), Some(leader));
    assert_eq!(replica(&mut cluster, leader).obstacles().next(), None);
}

#[test]
fn priority_moves_the_leader_and_an_operator_outranks_it() {
    let (mut cluster, [leader, preferred, _]) = three();
    replica(&mut cluster, preferred).set_placement(PlacementPolicy::new(true, 1));
    cluster.wait(|it| it.leader() == Some(preferred));
    move_leader(&mut cluster, leader);
    pass(&mut cluster, 40 * SECOND);
    assert_eq!(cluster.leader(), Some(leader));
    assert_eq!(replica(&mut cluster, preferred).leader_reason(), LeaderReason::Operator);
}

#[test]
fn a_lease_keeps_its_time_across_transfers() {
    let (mut cluster, ids) = three();
    cluster.call(ids[0], Request::LeaseGrant { lease: Some(LEASE), ttl: 6 });
    for turn in 1..=7 {
        pass(&mut cluster, SECOND * 95 / 100);
        assert_eq!(has_lease(&mut cluster, ids[0]), turn <= 6, "in turn {turn}");
        move_leader(&mut cluster, ids[turn % 3]);
    }
}

#[test]
fn a_lease_gets_its_full_ttl_if_its_time_is_lost_in_a_transfer() {
    let (mut cluster, [first, second, _]) = three();
    cluster.call(first, Request::LeaseGrant { lease: Some(LEASE), ttl: 6 });
    pass(&mut cluster, 4 * SECOND);
    hold(&mut cluster, |_, _, it| matches!(it, Message::LeaseTimes(_)));
    move_leader(&mut cluster, second);
    pass(&mut cluster, SECOND * 58 / 10);
    assert!(has_lease(&mut cluster, second));
    pass(&mut cluster, 3 * SECOND);
    assert!(!has_lease(&mut cluster, second));
}

#[test]
fn late_times_do_not_shorten_a_lease_that_was_renewed_since() {
    for renews_in_later_term in [false, true] {
        let (mut cluster, [first, second, third]) = three();
        cluster.call(first, Request::LeaseGrant { lease: Some(LEASE), ttl: 6 });
        pass(&mut cluster, 4 * SECOND);
        hold(&mut cluster, move |from, _, it| {
            from == first && matches!(it, Message::LeaseTimes(_))
        });
        move_leader(&mut cluster, second);
        move_leader(&mut cluster, if renews_in_later_term { third } else { second });
        cluster.call(first, Request::LeaseTime { lease: LEASE, renews: true });
        move_leader(&mut cluster, second);
        cluster.release();
        pass(&mut cluster, SECOND * 58 / 10);
        assert!(has_lease(&mut cluster, second));
    }
}

#[test]
fn a_hung_disk_stalls_its_member_unless_the_others_are_very_slow_too() {
    for (others, is_stalled) in [(SECOND * 3 / 10, true), (2 * SECOND, false)] {
        let (mut cluster, [leader, hung, _]) = three();
        for (id, node) in &mut cluster.nodes {
            node.disk_latency = if *id == hung { 60 * SECOND } else { others };
        }
        assert!(cluster.call(leader, put("a", b"")).outcome.is_ok());
        pass(&mut cluster, 6 * SECOND);
        assert_eq!(replica(&mut cluster, hung).is_stalled(), is_stalled);
    }
}

#[test]
fn blocked_commits_are_still_reported_after_a_reconnection() {
    let (mut cluster, [leader, follower, other]) = three();
    cluster.kill(other);
    hold(&mut cluster, |_, _, it| has_entries(it));
    cluster.ask(leader, put("a", b""));
    pass(&mut cluster, 7 * SECOND);
    for (at, peer) in [(leader, follower), (follower, leader)] {
        cluster.input(at, Input::Disconnected(peer));
        cluster.input(at, Input::Connected { peer, acknowledged: Position::default() });
        cluster.input(at, Input::Level(peer, Level::CURRENT));
    }
    for _ in 0..8 {
        pass(&mut cluster, SECOND / 2);
        let first = replica(&mut cluster, follower).obstacles().next();
        assert_eq!(first, Some(Obstacle::NoCommits(leader)));
    }
}

#[test]
fn a_blocked_link_is_reported_for_a_while() {
    let (mut cluster, [leader, follower, _]) = three();
    replica(&mut cluster, leader).note_blocked_link(follower);
    for expected in [Some(Obstacle::LinkBlocked(follower, leader)), None] {
        pass(&mut cluster, 10 * SECOND);
        assert_eq!(replica(&mut cluster, leader).obstacles().next(), expected);
    }
}

#[test]
fn a_withdrawn_write_is_refused_only_with_proof_that_it_is_in_no_log() {
    let (mut cluster, [leader, follower, other]) = three();
    hold(&mut cluster, move |_, to, _| to == follower);
    let logged = cluster.ask(follower, put("logged", b""));
    cluster.turn();
    hold(&mut cluster, move |from, to, _| from == follower || to == follower);
    let lost = cluster.ask(follower, put("lost", b""));
    pass(&mut cluster, 2 * SECOND);
    let writes = [logged, lost, cluster.ask(follower, put("parked", b""))];
    writes.iter().for_each(|id| replica(&mut cluster, follower).withdraw(*id));
    move_leader(&mut cluster, other);
    assert_eq!(writes.map(|id| cluster.replies.contains_key(&id)), [false, false, true]);

    hold(&mut cluster, |_, _, _| false);
    cluster.release();
    let failures = writes.map(|id| reply(&mut cluster, id).outcome.err());
    assert_eq!(failures, [None, Some(Failure::NoLeader), Some(Failure::NoLeader)]);
    assert_eq!(put_revision(&cluster.call(leader, put("a", b""))), 3);
}

#[test]
fn large_writes_are_forwarded_within_a_window_and_hold_up_no_small_one() {
    let (mut cluster, [_, follower, _]) = three();
    let forwarded = Rc::new(Cell::new(0));
    let count = Rc::clone(&forwarded);
    hold(&mut cluster, move |_, _, message| {
        let is_large = matches!(message, Message::ForwardInTerm(_, it) if it.len() > 1 << 20);
        count.update(|it| it + usize::from(is_large));
        is_large
    });
    let writes = [(); 10].map(|()| cluster.ask(follower, put("large", &vec![7; 1 << 20])));
    assert_eq!(put_revision(&cluster.call(follower, put("small", b""))), 2);
    assert_eq!(forwarded.get(), 8);
    hold(&mut cluster, |_, _, _| false);
    cluster.release();
    assert!(writes.map(|id| put_revision(&reply(&mut cluster, id))).into_iter().eq(3..13));
}

#[test]
fn a_forward_that_the_driver_could_not_send_is_sent_again() {
    let (mut cluster, [leader, follower, _]) = three();
    let (now, id, mut effects) = (cluster.now, RequestId(1 << 40), Effects::new());
    replica(&mut cluster, follower).step(now, Input::Request(id, put("a", b"")), &mut effects);
    let Some(Effect::Send(_, forward)) = effects.pop() else { panic!("a follower forwards") };
    replica(&mut cluster, follower).note_unsent(leader, forward, &mut effects);
    assert_eq!(put_revision(&reply(&mut cluster, id)), 2);
}

#[test]
fn probes_of_a_hung_member_back_off_and_its_recovery_does_not_wait_for_them() {
    let (mut cluster, [leader, hung, other]) = three();
    cluster.nodes.get_mut(&hung).expect("there are three").disk_latency = 20 * SECOND;
    cluster.call(leader, put("a", b""));
    let probes = Rc::new(Cell::new(0));
    let count = Rc::clone(&probes);
    hold(&mut cluster, move |_, to, message| {
        if let Message::Raft(raft::Message::Append { entries, .. }) = message {
            count.update(|it| it + usize::from(to == hung && !entries.is_empty()));
        }
        false
    });
    move_leader(&mut cluster, other);
    pass(&mut cluster, 19 * SECOND);
    assert!((1..=10).contains(&probes.get()), "{} probes", probes.get());
    cluster.nodes.get_mut(&hung).expect("there are three").disk_latency = Duration::ZERO;
    cluster.call(leader, put("a", b""));
    pass(&mut cluster, 3 * SECOND);
    assert_eq!(replica(&mut cluster, hung).state().revision(), 3);
}

/// Leaves a member too little disk space, and writes until it has noticed that.
fn fill_disk(cluster: &mut Cluster, id: MemberId) {
    cluster.nodes.get_mut(&id).expect("it is a member").is_full = true;
    let failure = (0..500).find_map(|_| cluster.call(id, put("a", &[7; 20_000])).outcome.err());
    assert_eq!(failure, Some(Failure::NoSpace));
}

#[test]
fn the_leadership_is_not_transferred_to_a_member_that_would_refuse_writes() {
    let fill_memory =
        |cluster: &mut Cluster, id| cluster.input(id, Input::Memory { is_short: true });
    for fill in [fill_disk, fill_memory] {
        let (mut cluster, [leader, short, other]) = three();
        fill(&mut cluster, short);
        replica(&mut cluster, short).set_placement(PlacementPolicy::new(true, 9));
        hold(&mut cluster, move |from, to, _| from != short && to != short);
        pass(&mut cluster, 15 * SECOND);
        let transfer = cluster.call(leader, Request::TransferLeadership(short));
        assert_eq!(transfer.outcome.err(), Some(Failure::BadTransferee));
        assert!(replica(&mut cluster, other).is_cut_off());

        hold(&mut cluster, |_, _, _| false);
        pass(&mut cluster, 3 * SECOND);
        cluster.input(leader, Input::Stop);
        pass(&mut cluster, SECOND / 2);
        assert_eq!(cluster.leader(), Some(other));
    }
}

#[test]
fn a_leader_without_disk_space_hands_over_if_a_voter_has_some() {
    let (mut cluster, [leader, follower, other]) = three();
    for id in [follower, other, leader] {
        fill_disk(&mut cluster, id);
    }
    pass(&mut cluster, 10 * SECOND);
    assert_eq!(cluster.leader(), Some(leader));
    cluster.nodes.get_mut(&other).expect("there are three").is_full = false;
    cluster.wait(|it| it.leader() == Some(other));
    assert_eq!(replica(&mut cluster, other).leader_reason(), LeaderReason::DiskSpace);

    cluster.kill(other);
    cluster.wait(|it| it.leader().is_some());
}

#[test]
fn a_voter_that_is_short_of_memory_can_win_an_election() {
    let (mut cluster, [leader, followers @ ..]) = three();
    for id in followers {
        cluster.input(id, Input::Memory { is_short: true });
    }
    pass(&mut cluster, 2 * SECOND);
    cluster.kill(leader);
    cluster.wait(|it| it.leader().is_some());
}
