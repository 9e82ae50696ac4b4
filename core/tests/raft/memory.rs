//! Which applied entries stay in memory.

use bytes::Bytes;
use quorra_core::identity::MemberId;
use quorra_core::raft::EntryKind;
use quorra_core::time::Duration;

use crate::cluster::{Cluster, parse_configuration};

const LEADER: MemberId = MemberId(1);

/// Commits `entries` entries, each of which counts as 100 bytes of memory, including its overhead.
fn write(cluster: &mut Cluster, entries: usize) {
    for _ in 0..entries {
        cluster.give(LEADER, |raft, _, _| {
            raft.propose(EntryKind::Command, Bytes::from_static(&[0; 36])).expect("it leads");
        });
        cluster.stabilize();
    }
}

fn entries_in_memory(cluster: &Cluster, member: u64) -> u64 {
    let raft = cluster.nodes[&MemberId(member)].raft.as_ref().expect("it is up");
    raft.last().index.0 - raft.tail_base().expect("its term is known").index.0
}

#[test]
fn only_a_leader_with_a_lagging_follower_fills_its_tail() {
    let voters = parse_configuration(b"1,2,3/");
    let mut cluster = Cluster::new(&voters, 1, |options| options.tail_bytes_max = 16_000);
    cluster.now = cluster.now + Duration::from_secs(3);
    cluster.give(LEADER, |raft, now, out| raft.tick(now, out));
    cluster.stabilize();
    write(&mut cluster, 200);
    for member in 1..=3 {
        let count = entries_in_memory(&cluster, member);
        assert!((1..=11).contains(&count), "{member} holds {count}");
    }
    cluster.crash(MemberId(3));
    write(&mut cluster, 100);
    assert_eq!(entries_in_memory(&cluster, 1), 100);
    assert!(entries_in_memory(&cluster, 2) <= 11);
    write(&mut cluster, 100);
    assert_eq!(entries_in_memory(&cluster, 1), 160);
}
