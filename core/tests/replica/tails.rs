//! A start drops a torn write at the end of the WAL, but not a record that was damaged after it was written.

use std::ops::Range;

use quorra_core::disk::File;
use quorra_core::identity::{ClusterId, MemberId};
use quorra_core::replica::{Bootstrap, RecoveryError, Request};
use quorra_core::time::Duration;
use quorra_core::wal;

use crate::cluster::Cluster;
use crate::members::pass;
use crate::{put, put_revision, range, value_of};

const ME: MemberId = MemberId(1);
const WAL: File = File::Segment(1);
const SECTOR_BYTES: usize = 512;
const HEADER_BYTES: usize = 112;
const COMMIT_INDEX_AT: usize = 96;
const TABLE_BYTES: usize = 2 * 17;
const VALUE: [u8; 1_100] = [b'v'; 1_100];

fn content(cluster: &mut Cluster) -> &mut Vec<u8> {
    cluster.nodes.get_mut(&ME).and_then(|node| node.files.get_mut(&WAL)).expect("it has a WAL")
}

/// A member that has crashed right after it acknowledged a write, so that neither a later record nor the
/// `mark` file shows that the write was synced. Also returns its record, up to the end of the value.
///
/// The record has a second entry, whose value is all zeros. `shift` moves it within its sector.
fn crashed_after_a_write(size: u64, shift: usize) -> (Cluster, Range<usize>) {
    crashed_after_writing(size, shift, &VALUE)
}

fn crashed_after_writing(size: u64, shift: usize, written: &[u8]) -> (Cluster, Range<usize>) {
    let mut cluster = Cluster::started(size);
    let leader = cluster.leader().expect("one was elected");
    cluster.ask(leader, Request::TransferLeadership(ME));
    cluster.wait(|cluster| cluster.leader() == Some(ME));
    put_revision(&cluster.call(ME, put("earlier", &vec![b'e'; shift])));
    pass(&mut cluster, Duration::from_secs(3));
    let mark = cluster.nodes[&ME].files[&File::Mark].clone();
    cluster.queue(ME, put("zeros", &[0; 1_100]));
    put_revision(&cluster.call(ME, put("key", written)));
    cluster.kill(ME);
    cluster.nodes.get_mut(&ME).expect("it is a member").files.insert(File::Mark, mark);
    let bytes = content(&mut cluster);
    let value = bytes.windows(written.len()).position(|it| it == written).expect("it is logged");
    let start = bytes.windows(4).rposition(|it| it == b"QREC").expect("it has records");
    assert!((start + 1_100..start + 2_000).contains(&value), "the newest record has both writes");
    (cluster, start..value + written.len())
}

/// Where the record's padding ends.
fn end_of(cluster: &mut Cluster, record: &Range<usize>) -> usize {
    let length = content(cluster)[record.start + 8..].first_chunk().expect("it has a header");
    record.start + u32::from_le_bytes(*length) as usize
}

/// Starts the member, and returns whether it has the last write.
fn start(cluster: &mut Cluster) -> bool {
    cluster.start(ME);
    cluster.wait(|cluster| cluster.leader().is_some());
    assert!(value_of(&cluster.call(ME, range("earlier", false))).is_some());
    value_of(&cluster.call(ME, range("key", false))).is_some()
}

fn assert_refused(cluster: &mut Cluster, record: &Range<usize>, damage: &str) {
    let files = cluster.nodes[&ME].files.clone();
    let error = cluster.try_start(ME).expect_err(damage);
    let RecoveryError::Log(wal::RecoveryError::Corrupt { file, offset, .. }) = error else {
        panic!("{damage}: {error}");
    };
    assert_eq!((file, offset), (WAL, record.start as u64), "{damage}");
    assert!(error.to_string().contains("--force-new-cluster"), "{error}");
    assert!(cluster.nodes[&ME].files == files, "{damage}");
}

#[test]
fn a_flipped_bit_in_the_newest_record_stops_the_start_and_changes_no_file() {
    for shift in (0..SECTOR_BYTES).step_by(8) {
        let (mut cluster, record) = crashed_after_a_write(1, shift);
        let header_and_table = record.start..record.start + HEADER_BYTES + TABLE_BYTES;
        for at in header_and_table.chain(record.end - VALUE.len()..record.end).step_by(11) {
            content(&mut cluster)[at] ^= 1 << (at % 8);
            assert_refused(&mut cluster, &record, &format!("byte {at} of {record:?}"));
            content(&mut cluster)[at] ^= 1 << (at % 8);
        }
        assert!(start(&mut cluster));
    }
}

#[test]
fn zeros_that_a_client_has_written_do_not_pass_for_a_torn_write() {
    for (shift, zeros) in (0..SECTOR_BYTES).step_by(8).flat_map(|it| [(it, 20), (it, 1_100)]) {
        let value = [&VALUE[..], &vec![0; zeros]].concat();
        let (mut cluster, record) = crashed_after_writing(1, shift, &value);
        for at in [record.end - value.len(), record.end - zeros / 2] {
            content(&mut cluster)[at] ^= 1;
            assert_refused(&mut cluster, &record, &format!("byte {at} of {record:?}"));
            content(&mut cluster)[at] ^= 1;
        }
    }
}

#[test]
fn a_zeroed_magic_number_does_not_pass_for_unused_space() {
    let (mut cluster, record) = crashed_after_a_write(1, 0);
    assert!(record.start % SECTOR_BYTES < SECTOR_BYTES - 8, "the sector has more of the header");
    content(&mut cluster)[record.start..][..8].fill(0);
    assert_refused(&mut cluster, &record, "its start is zeroed");
}

/// Versions before 0.5.0 store a vote in just one such record.
#[test]
fn a_flipped_bit_in_a_newest_record_without_entries_stops_the_start() {
    let mut cluster = Cluster::started(1);
    pass(&mut cluster, Duration::from_secs(3));
    let mark = cluster.nodes[&ME].files[&File::Mark].clone();
    put_revision(&cluster.call(ME, put("key", b"value")));
    pass(&mut cluster, Duration::from_secs(1));
    cluster.kill(ME);
    cluster.nodes.get_mut(&ME).expect("it is a member").files.insert(File::Mark, mark);
    let bytes = content(&mut cluster);
    let start = bytes.windows(4).rposition(|it| it == b"QREC").expect("it has records");
    let record = start..start + HEADER_BYTES;
    assert_eq!(end_of(&mut cluster, &record), record.end);
    for at in record.clone() {
        content(&mut cluster)[at] ^= 0x40;
        assert_refused(&mut cluster, &record, &format!("byte {at} of {record:?}"));
        content(&mut cluster)[at] ^= 0x40;
    }
}

#[test]
fn a_flipped_bit_in_the_padding_loses_nothing() {
    let mut padded = 0;
    for length in VALUE.len() - 8..VALUE.len() {
        let (mut cluster, record) = crashed_after_writing(1, 0, &VALUE[..length]);
        let bytes = &content(&mut cluster)[record.start + HEADER_BYTES..];
        let payloads = [0, 17]
            .map(|row| u32::from_le_bytes(*bytes[row..].first_chunk().expect("it has a table")));
        let used = HEADER_BYTES + TABLE_BYTES + payloads.iter().sum::<u32>() as usize;
        let padding = record.start + used..end_of(&mut cluster, &record);
        padded += padding.len();
        content(&mut cluster)[padding].fill(4);
        assert!(start(&mut cluster), "{record:?}");
    }
    assert_eq!(padded, (0..8).sum::<usize>());
}

#[test]
fn a_zeroed_commit_index_does_not_pass_for_a_short_write() {
    for shift in (0..SECTOR_BYTES).step_by(8) {
        let (mut cluster, record) = crashed_after_a_write(1, shift);
        content(&mut cluster)[record.start + COMMIT_INDEX_AT..][..8].fill(0);
        assert_refused(&mut cluster, &record, &format!("{record:?}"));
    }
}

#[test]
fn damage_after_the_newest_record_does_not_stop_the_start() {
    let (mut cluster, record) = crashed_after_a_write(1, 0);
    let intact = cluster.nodes[&ME].files.clone();
    let end = end_of(&mut cluster, &record);
    for (at, length) in
        (end..end + 2 * SECTOR_BYTES).step_by(5).map(|at| (at, 1)).chain([(end + 8, 2_000)])
    {
        cluster.nodes.get_mut(&ME).expect("it is a member").files = intact.clone();
        content(&mut cluster)[at..at + length].fill(0xab);
        assert!(start(&mut cluster), "byte {at} after {record:?}");
        cluster.kill(ME);
    }
}

#[test]
fn an_overwritten_newest_record_stops_the_start() {
    let (mut cluster, record) = crashed_after_a_write(1, 0);
    content(&mut cluster)[record.clone()].fill(0xab);
    assert_refused(&mut cluster, &record, "it is overwritten");
}

#[test]
fn a_write_that_lacks_any_sector_is_dropped() {
    for shift in (0..SECTOR_BYTES).step_by(8) {
        let (mut cluster, record) = crashed_after_a_write(1, shift);
        let intact = cluster.nodes[&ME].files.clone();
        for sector in record.start / SECTOR_BYTES..record.end.div_ceil(SECTOR_BYTES) {
            cluster.nodes.get_mut(&ME).expect("it is a member").files = intact.clone();
            let part = record.start.max(sector * SECTOR_BYTES)..(sector + 1) * SECTOR_BYTES;
            let was_zero = intact[&WAL][part.clone()].iter().all(|byte| *byte == 0);
            content(&mut cluster)[part].fill(0);
            assert_eq!(start(&mut cluster), was_zero, "sector {sector} of {record:?}");
            cluster.kill(ME);
        }
    }
}

#[test]
fn a_short_write_that_ends_before_its_last_sector_is_dropped() {
    let (mut cluster, record) = crashed_after_a_write(1, 0);
    let intact = cluster.nodes[&ME].files.clone();
    for end in (record.start..record.end - SECTOR_BYTES).step_by(7) {
        cluster.nodes.get_mut(&ME).expect("it is a member").files = intact.clone();
        content(&mut cluster)[end..].fill(0);
        assert!(!start(&mut cluster), "byte {end} of {record:?}");
        cluster.kill(ME);
    }
}

#[test]
fn a_forced_start_drops_the_damaged_record_for_good() {
    let (mut cluster, record) = crashed_after_a_write(1, 0);
    content(&mut cluster)[record.end - 1] ^= 1;
    for is_forced in [true, false] {
        cluster.alone = is_forced;
        assert!(!start(&mut cluster));
        cluster.kill(ME);
    }
}

#[test]
fn a_member_whose_newest_value_is_damaged_repairs_itself() {
    let (mut cluster, record) = crashed_after_a_write(3, 0);
    content(&mut cluster)[record.end - 1] ^= 1;
    let bootstrap = Bootstrap { cluster: ClusterId(0), member: ME, members: Vec::new() };
    cluster.repairs = true;
    assert!(cluster.recover(ME, bootstrap).expect("its vote is known").is_repairing());
}
