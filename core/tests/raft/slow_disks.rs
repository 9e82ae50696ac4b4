//! Disks whose every fsync takes longer than the election timeout.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorra_core::disk::Ticket;
use quorra_core::identity::MemberId;
use quorra_core::raft::{EntryKind, Raft, RoleName, Term};
use quorra_core::time::{Duration, Instant};

use crate::cluster::{Cluster, parse_configuration};

const STEP: Duration = Duration::from_millis(20);
const HUNG_MILLIS: u64 = 3_600_000;

/// A cluster in which time passes. Each disk syncs what it has been given so far, like the WAL thread.
struct Timed {
    cluster: Cluster,
    sync_millis: BTreeMap<MemberId, u64>,
    syncing: BTreeMap<MemberId, (Ticket, Instant)>,
}

impl Timed {
    fn new(sync_millis: &[u64], seed: u64, pre_vote: bool) -> Self {
        let ids = Vec::from_iter((1..=sync_millis.len()).map(|id| id.to_string()));
        let configuration = parse_configuration(format!("{}/", ids.join(",")).as_bytes());
        Self {
            cluster: Cluster::new(&configuration, seed * 10, |it| it.pre_vote = pre_vote),
            sync_millis: (1..).map(MemberId).zip(sync_millis.iter().copied()).collect(),
            syncing: BTreeMap::new(),
        }
    }

    fn step(&mut self) {
        let cluster = &mut self.cluster;
        cluster.now = cluster.now + STEP;
        for (&member, &millis) in &self.sync_millis {
            cluster.give(member, |raft, now, out| raft.tick(now, out));
            if let Some(&(ticket, _)) = self.syncing.get(&member).filter(|it| it.1 <= cluster.now) {
                self.syncing.remove(&member);
                cluster.durable(member, Some(ticket));
            }
            if let Some(ticket) = cluster.nodes[&member].newest_pending() {
                let done = cluster.now + Duration::from_millis(millis);
                self.syncing.entry(member).or_insert((ticket, done));
            }
        }
        cluster.deliver(|_, _, _| true);
        cluster.trace.clear();
    }

    fn leader(&self) -> Option<(Term, MemberId)> {
        let nodes = self.cluster.nodes.iter();
        let running = nodes.filter_map(|(id, node)| Some((*id, node.raft.as_ref()?)));
        let leaders = running.filter(|(_, raft)| raft.role() == RoleName::Leader);
        leaders.map(|(id, raft)| (raft.term(), id)).max()
    }

    fn raft(&self, member: MemberId) -> &Raft {
        self.cluster.nodes[&member].raft.as_ref().expect("it runs")
    }

    fn wait(&mut self, seconds: u64, what: &str, condition: impl Fn(&Self) -> bool) {
        let end = self.cluster.now + Duration::from_secs(seconds);
        while !condition(self) {
            assert!(self.cluster.now < end, "{what}, with disks of {:?}", self.sync_millis);
            self.step();
        }
    }

    fn elect(&mut self, seconds: u64) -> (Term, MemberId) {
        self.wait(seconds, "a leader is elected", |it| it.leader().is_some());
        self.leader().expect("it was waited for")
    }

    fn propose(&mut self, leader: MemberId) {
        self.cluster.give(leader, |raft, _, _| {
            raft.propose(EntryKind::Command, Bytes::from_static(b"x")).expect("it still leads");
        });
    }

    /// Proposes for a while, and requires that this leader commits all of it.
    fn write(&mut self, (term, leader): (Term, MemberId)) {
        for _ in 0..12 {
            self.propose(leader);
            (0..35).for_each(|_| self.step());
        }
        let last = self.raft(leader).last().index;
        self.wait(10, "the writes commit", |it| it.raft(leader).commit_index() >= last);
        assert_eq!(self.leader(), Some((term, leader)));
    }
}

#[test]
fn equally_slow_disks_elect_a_leader_keep_it_and_replace_it() {
    for (millis, size) in [(1_300, 3), (3_000, 3), (3_000, 5)] {
        for seed in 0..6 {
            let mut timed = Timed::new(&vec![millis; size], seed, true);
            let first = timed.elect(20);
            timed.write(first);
            timed.cluster.crash(first.1);
            let second = timed.elect(20);
            timed.write(second);
        }
    }
}

#[test]
fn larger_clusters_with_slow_disks_do_not_split_their_votes_forever() {
    for size in [4, 6, 7] {
        for seed in 0..20 {
            Timed::new(&[3_000, 3_040, 3_080, 3_120, 3_160, 3_200, 3_240][..size], seed, true)
                .elect(120);
        }
    }
}

#[test]
fn slow_disks_elect_a_leader_without_pre_vote() {
    for seed in 0..6 {
        let mut timed = Timed::new(&[3_000; 3], seed, false);
        let first = timed.elect(120);
        timed.cluster.crash(first.1);
        timed.elect(120);
    }
}

#[test]
fn a_fast_member_wins_the_votes_of_slow_ones() {
    for seed in 0..6 {
        let mut timed = Timed::new(&[1, 3_000, 3_000], seed, true);
        timed.elect(20);
        (0..1_500).for_each(|_| timed.step());
        let leader = timed.elect(20);
        timed.write(leader);
    }
}

#[test]
fn a_leader_with_the_only_slow_disk_is_replaced() {
    for millis in [1_300, HUNG_MILLIS] {
        let mut timed = Timed::new(&[1; 3], 0, true);
        let first = timed.elect(5);
        timed.write(first);
        timed.sync_millis.insert(first.1, millis);
        timed.propose(first.1);
        timed.wait(2, "another member leads", |it| it.leader().is_some_and(|it| it.1 != first.1));
    }
}

#[test]
fn a_slow_leader_stays_if_no_election_can_do_without_it() {
    let mut timed = Timed::new(&[1; 3], 0, true);
    let first = timed.elect(5);
    timed.cluster.crash(MemberId(first.1.0 % 3 + 1));
    timed.sync_millis.insert(first.1, 3_000);
    timed.write(first);
}
