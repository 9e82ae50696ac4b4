//! What is recovered from damaged files.

use bytes::Bytes;
use quorra_core::disk::File;
use quorra_core::identity::{ClusterId, Incarnation, MemberId};
use quorra_core::raft::{Entry, EntryKind, HardState, Index, LogBatch, Term};
use quorra_core::salvage::Salvaged;
use quorra_core::wal::{Identity, Wal};

use crate::cluster::Cluster;
use crate::{put, put_revision};

const MEMBER: MemberId = MemberId(1);

/// A stopped cluster in which the put of `value-N` has made revision N, up to 100.
fn written(size: u64, padding: usize) -> Cluster {
    let mut cluster = Cluster::started(size);
    for revision in 2..=100 {
        let value = format!("value-{revision:03}{}", " ".repeat(padding));
        put_revision(&cluster.call(MEMBER, put("key", value.as_bytes())));
    }
    let end = cluster.now.monotonic.0 + 3_000_000_000;
    cluster.wait(|cluster| cluster.now.monotonic.0 >= end);
    (1..=size).for_each(|id| cluster.kill(MemberId(id)));
    cluster
}

/// Salvages after a bit has flipped in the first WAL segment that has this text.
fn salvage_without(cluster: &mut Cluster, member: MemberId, text: &str) -> Salvaged {
    let node = cluster.nodes.get_mut(&member).expect("it is a member");
    let mut segments = node.files.iter_mut().filter(|(file, _)| matches!(file, File::Segment(_)));
    let byte = segments.find_map(|(_, bytes)| {
        let at = bytes.windows(text.len()).position(|found| found == text.as_bytes())?;
        bytes.get_mut(at)
    });
    *byte.expect("the WAL has the text") ^= 1;
    let mut salvaged = node.salvage(|_| true);
    salvaged.apply_unconfirmed().expect("the entries are known");
    salvaged
}

#[test]
fn every_entry_before_the_damage_is_recovered_and_the_rest_is_counted() {
    for size in [1, 3] {
        let mut cluster = written(size, 0);
        let intact = cluster.nodes[&MEMBER].salvage(|_| true);
        assert_eq!((intact.state.revision(), intact.at.index), (100, intact.last));
        for revision in [100, 60, 2] {
            let salvaged = salvage_without(&mut cluster, MEMBER, &format!("value-{revision:03}"));
            assert_eq!(salvaged.state.revision(), revision - 1, "of {size} members");
            assert_eq!((salvaged.last, salvaged.is_end_lost), (intact.last, false));
            assert_eq!(salvaged.damage.len(), 1);
        }
    }
}

#[test]
fn a_torn_last_record_does_not_cost_the_uncommitted_entries_before_it() {
    let mut cluster = Cluster::started(3);
    let leader = cluster.leader().expect("one was elected");
    put_revision(&cluster.call(leader, put("key", b"committed")));
    cluster.ask(leader, put("key", b"intact"));
    cluster.ask(leader, put("key", b"torn"));
    let salvaged = salvage_without(&mut cluster, leader, "torn");
    assert_eq!((salvaged.state.revision(), salvaged.last), (3, salvaged.at.index.next()));
}

#[test]
fn a_lost_record_of_a_later_term_costs_uncommitted_entries_only_if_it_was_synced() {
    for (is_synced, expected) in [(false, 1), (true, 0)] {
        let mut cluster = Cluster::new(1);
        let node = cluster.nodes.get_mut(&MEMBER).expect("it is a member");
        let identity =
            Identity { cluster: ClusterId(1), member: MEMBER, incarnation: Incarnation(1) };
        let mut wal = Wal::create(identity, 1 << 16);
        node.write(wal.prepare(0));
        wal.prepared();
        let in_term = |term| LogBatch {
            hard_state: Some(HardState { term: Term(term), vote: None }),
            ..LogBatch::default()
        };
        let entries = vec![Entry::new(Term(1), Index(1), EntryKind::Empty, Bytes::new())];
        node.write(wal.append(&LogBatch { entries, ..in_term(1) }));
        let entries = vec![Entry::new(Term(2), Index(1), EntryKind::Empty, Bytes::new())];
        let _lost = wal.append(&LogBatch { entries, ..in_term(2) });
        wal.durable(1 + u64::from(is_synced));
        node.write(wal.append(&in_term(3)));
        let mut salvaged = node.salvage(|_| true);
        assert_eq!(salvaged.apply_unconfirmed().ok(), Some(expected));
        assert!(is_synced || salvaged.is_end_lost, "the operator learns of the torn tail");
    }
}

/// Such a record cannot have overwritten the uncommitted entries of the term before.
#[test]
fn a_damaged_record_without_entries_costs_nothing() {
    let mut cluster = Cluster::started(1);
    for _ in 0..2 {
        put_revision(&cluster.call(MEMBER, put("key", b"value")));
        cluster.kill(MEMBER);
        cluster.start_all();
    }
    put_revision(&cluster.call(MEMBER, put("key", b"value")));
    cluster.kill(MEMBER);
    let node = cluster.nodes.get_mut(&MEMBER).expect("it is a member");
    let mut tried = 0;
    for (file, intact) in node.files.clone() {
        let is_empty_record = |at: &usize| {
            intact[*at..].starts_with(b"QREC") && intact[at + 8..at + 12] == 112_u32.to_le_bytes()
        };
        for at in (0..intact.len()).step_by(8).filter(is_empty_record) {
            node.files.get_mut(&file).expect("it was listed")[at + 60] ^= 1;
            let mut salvaged = node.salvage(|_| true);
            salvaged.apply_unconfirmed().expect("the entries are known");
            assert_eq!(salvaged.state.revision(), 4, "{file:?} at {at}");
            node.files.insert(file, intact.clone());
            tried += 1;
        }
    }
    assert!(tried > 0);
}

#[test]
fn damage_that_the_checkpoint_covers_costs_nothing() {
    let salvaged = salvage_without(&mut written(3, 2_000), MEMBER, "QREC");
    assert_eq!((salvaged.state.revision(), salvaged.last), (100, salvaged.at.index));
    assert_eq!(salvaged.damage.len(), 1);
}

#[test]
fn a_damaged_checkpoint_is_passed_over() {
    let mut cluster = written(1, 0);
    let node = cluster.nodes.get_mut(&MEMBER).expect("it is a member");
    node.files.insert(File::Checkpoint(50), vec![7; 100]);
    let salvaged = node.salvage(|_| true);
    assert_eq!((salvaged.state.revision(), salvaged.damage[0].file), (100, File::Checkpoint(50)));
    let without_wal = node.salvage(|file| !matches!(file, File::Segment(_)));
    assert_eq!((without_wal.at.index, without_wal.last), (Index(0), salvaged.last));
    assert!(without_wal.is_end_lost);
}
