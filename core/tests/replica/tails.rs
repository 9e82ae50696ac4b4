//! A start drops a torn write at the end of the WAL, but not a record that was damaged after it was written.

use std::ops::Range;

use quorra_core::disk::File;
use quorra_core::identity::MemberId;
use quorra_core::replica::RecoveryError;
use quorra_core::time::Duration;
use quorra_core::wal;

use crate::cluster::Cluster;
use crate::members::pass;
use crate::{put, put_revision, range, value_of};

const ME: MemberId = MemberId(1);
const WAL: File = File::Segment(1);
const SECTOR_BYTES: usize = 512;
const VALUE: [u8; 1_100] = [b'v'; 1_100];

fn content(cluster: &mut Cluster) -> &mut Vec<u8> {
    cluster.nodes.get_mut(&ME).and_then(|node| node.files.get_mut(&WAL)).expect("it has a WAL")
}

/// A member that has crashed right after it acknowledged a write, so that neither a later record nor the
/// `mark` file shows that the write was synced. Also returns its record, up to the end of the value.
fn crashed_after_a_write() -> (Cluster, Range<usize>) {
    let mut cluster = Cluster::started(1);
    put_revision(&cluster.call(ME, put("earlier", b"kept")));
    pass(&mut cluster, Duration::from_secs(3));
    let mark = cluster.nodes[&ME].files[&File::Mark].clone();
    put_revision(&cluster.call(ME, put("key", &VALUE)));
    cluster.kill(ME);
    cluster.nodes.get_mut(&ME).expect("it is a member").files.insert(File::Mark, mark);
    let bytes = content(&mut cluster);
    let value = bytes.windows(VALUE.len()).position(|it| it == VALUE).expect("it is logged");
    let start = bytes.windows(4).rposition(|it| it == b"QREC").expect("it has records");
    assert!(start < value, "no record follows the write");
    (cluster, start..value + VALUE.len())
}

/// Starts the member, and returns whether it has the last write.
fn start(cluster: &mut Cluster) -> bool {
    cluster.start(ME);
    cluster.wait(|cluster| cluster.leader().is_some());
    assert!(value_of(&cluster.call(ME, range("earlier", false))).is_some());
    value_of(&cluster.call(ME, range("key", false))).is_some()
}

#[test]
fn a_flipped_bit_in_the_newest_record_stops_the_start_and_changes_no_file() {
    let (mut cluster, record) = crashed_after_a_write();
    for at in record.clone() {
        content(&mut cluster)[at] ^= 1 << (at % 8);
        let files = cluster.nodes[&ME].files.clone();
        match cluster.try_start(ME) {
            Err(RecoveryError::Log(wal::RecoveryError::Corrupt { file, offset, .. })) => {
                assert_eq!((file, offset), (WAL, record.start as u64), "byte {at}");
            }
            other => panic!("byte {at}: {other:?}"),
        }
        assert!(cluster.nodes[&ME].files == files);
        content(&mut cluster)[at] ^= 1 << (at % 8);
    }
    assert!(start(&mut cluster));
}

#[test]
fn a_write_of_which_any_sectors_are_missing_is_dropped() {
    for missing in 1..8 {
        let (mut cluster, record) = crashed_after_a_write();
        let is_missing =
            |at: &usize| missing >> (at / SECTOR_BYTES - record.start / SECTOR_BYTES) & 1 == 1;
        let bytes = content(&mut cluster);
        (record.start..record.end + SECTOR_BYTES).filter(is_missing).for_each(|at| bytes[at] = 0);
        assert!(!start(&mut cluster), "{missing:b}");
    }
}

#[test]
fn bytes_that_never_were_a_record_are_dropped() {
    let (mut cluster, record) = crashed_after_a_write();
    content(&mut cluster)[record].fill(0xab);
    assert!(!start(&mut cluster));
}

#[test]
fn a_forced_start_drops_the_damaged_record_for_good() {
    let (mut cluster, record) = crashed_after_a_write();
    content(&mut cluster)[record.end - 1] ^= 1;
    for is_forced in [true, false] {
        cluster.alone = is_forced;
        assert!(!start(&mut cluster));
        cluster.kill(ME);
    }
}
