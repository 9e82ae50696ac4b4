use super::*;

const FILE: File = File::Segment(1);

fn disk(seed: u64) -> Disk {
    let latency = (Duration::ZERO, Duration::from_millis(1));
    Disk::new(Condition::good(latency), Chance::new(seed))
}

fn write(offset: u64, bytes: &'static [u8]) -> DiskOp {
    DiskOp::Write { file: FILE, offset, bytes: Bytes::from_static(bytes) }
}

fn run(disk: &mut Disk, ticket: u64, ops: Vec<DiskOp>) -> Completion {
    disk.submit(Lane::Log, Ticket(ticket), ops);
    disk.begin(Lane::Log).expect("the lane was idle");
    disk.finish(Lane::Log)
}

fn content(disk: &Disk) -> Bytes {
    disk.read(DiskRead { file: FILE, offset: 0, length: 4_096 }).expect("published")
}

#[test]
fn what_was_answered_durable_survives_every_crash() {
    for seed in 0..200 {
        let mut disk = disk(seed);
        let ops = vec![DiskOp::Create(FILE), write(0, b"old"), DiskOp::Publish(FILE)];
        assert_eq!(run(&mut disk, 1, ops), Completion { ticket: 1, failure: None });
        assert_eq!(run(&mut disk, 2, vec![write(3, b"new")]).failure, None);
        disk.crash(Crash::Power);
        assert_eq!(content(&disk), "oldnew");
    }
}

#[test]
fn a_power_cut_loses_what_was_not_synced_and_a_kill_does_not() {
    let (mut lost, mut kept) = (0, 0);
    for seed in 0..200 {
        let mut disk = disk(seed);
        run(&mut disk, 1, vec![DiskOp::Create(FILE), DiskOp::Publish(FILE)]);
        disk.submit(Lane::Log, Ticket(2), vec![write(0, b"a"), write(600, b"b")]);
        disk.begin(Lane::Log).expect("the lane was idle");
        let mut killed = disk.clone();
        disk.crash(Crash::Power);
        killed.crash(Crash::Process);
        killed.open();
        let before = content(&killed);
        killed.crash(Crash::Power);
        assert_eq!(content(&killed), before, "a start syncs what it reads");
        lost += u64::from(content(&disk).is_empty());
        kept += u64::from(content(&disk).len() == 601);
    }
    assert!(lost > 20 && kept > 20, "both ends are met: {lost} lost, {kept} kept");
}

#[test]
fn the_log_lane_gathers_and_the_bulk_lane_does_not() {
    for (lane, newest) in [(Lane::Log, 3), (Lane::Bulk, 2)] {
        let mut disk = disk(1);
        disk.submit(lane, Ticket(1), vec![DiskOp::Create(FILE)]);
        assert!(disk.begin(lane).is_some());
        disk.submit(lane, Ticket(2), vec![write(0, b"a")]);
        disk.submit(lane, Ticket(3), vec![write(1, b"b")]);
        assert_eq!(disk.begin(lane), None, "it is busy");
        assert_eq!(disk.finish(lane).ticket, 1);
        assert!(disk.begin(lane).is_some());
        assert_eq!(disk.finish(lane).ticket, newest);
    }
}

#[test]
fn a_full_disk_refuses_growth_only() {
    let mut disk = disk(1);
    let zero = DiskOp::Zero { file: FILE, offset: 0, length: 8 };
    run(&mut disk, 1, vec![DiskOp::Create(FILE), zero, DiskOp::Publish(FILE)]);
    disk.condition.full = true;
    assert_eq!(run(&mut disk, 2, vec![write(0, b"12345678")]).failure, None);
    assert_eq!(run(&mut disk, 3, vec![write(1, b"12345678")]).failure, Some(Failure::Full));
    disk.condition.full = false;
    disk.condition.failing = true;
    assert_eq!(run(&mut disk, 4, vec![write(0, b"x")]).failure, Some(Failure::Io));
    disk.submit(Lane::Log, Ticket(5), vec![write(0, b"x")]);
    assert_eq!(disk.begin(Lane::Log), None, "an I/O error ends the lane");
    disk.crash(Crash::Process);
    assert_eq!(run(&mut disk, 1, vec![write(0, b"x")]).failure, None);
}

#[test]
fn writes_use_free_space_and_a_deletion_returns_it() {
    let mut disk = disk(1);
    disk.space.size = 8;
    run(&mut disk, 1, vec![DiskOp::Create(FILE), write(0, b"12345"), DiskOp::Publish(FILE)]);
    assert_eq!(run(&mut disk, 2, vec![DiskOp::Room(3)]).failure, None);
    assert_eq!(run(&mut disk, 3, vec![DiskOp::Room(4)]).failure, Some(Failure::Full));
    assert_eq!(run(&mut disk, 4, vec![write(5, b"6789")]).failure, Some(Failure::Full));
    assert_eq!(content(&disk), "12345678");
    run(&mut disk, 5, vec![DiskOp::Remove(FILE)]);
    assert_eq!(disk.free_bytes(), 8);
}

/// A crash between a rename, or a removal, and the sync of its directory.
#[test]
fn a_name_is_in_doubt_until_its_directory_is_synced() {
    let (mut old, mut new) = (0, 0);
    for seed in 0..200 {
        let mut disk = disk(seed);
        let ops = vec![DiskOp::Create(FILE), write(0, b"old"), DiskOp::Publish(FILE)];
        run(&mut disk, 1, ops);
        disk.change_name(&DiskOp::Remove(FILE));
        assert!(disk.read(DiskRead { file: FILE, offset: 0, length: 1 }).is_err());
        let mut synced = disk.clone();
        disk.crash(Crash::Power);
        match disk.open()[..] {
            [] => new += 1,
            _ => old += u64::from(content(&disk) == "old"),
        }
        synced.sync_directory(File::Segment(2));
        synced.crash(Crash::Power);
        assert_eq!(synced.open(), []);
    }
    assert!(old > 50 && new > 50, "both ends are met: {old} old, {new} new");
}

#[test]
fn the_platter_is_what_was_synced() {
    let mut disk = disk(3);
    run(&mut disk, 1, vec![DiskOp::Create(FILE), write(0, b"a"), DiskOp::Publish(FILE)]);
    disk.perform(write(0, b"b"));
    assert_eq!(content(&disk), "b");
    assert_eq!(content(&disk.platter()), "a");
}
