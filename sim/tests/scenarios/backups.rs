//! Tests of continuous backup, including a backup target that fills up, damaged full backups, and restores to
//! the points that a refused restore suggests.

use quorra_net::proto::admin::BackupRequest;
use quorra_net::proto::{AuthUserAddRequest, LeaseGrantRequest};
use quorra_sim::scenario::Scenario;

use crate::seconds;

#[test]
fn an_advised_restore_has_the_changes_after_the_last_revision() {
    let mut s = Scenario::new(3);
    s.set_backup_schedule(seconds(3_600), seconds(3_600));
    s.start_all();
    s.put(0, "key", "value");
    s.wait(seconds(2));
    let user = AuthUserAddRequest { name: "a".into(), password: "b".into(), ..Default::default() };
    s.call::<()>(0, "etcdserverpb.Auth/UserAdd", &user).expect("it is added");
    let grant = LeaseGrantRequest { id: 7, ttl: 600 };
    s.call::<()>(0, "etcdserverpb.Lease/LeaseGrant", &grant).expect("it is granted");
    s.set_v2(0, "key", "value");
    s.expect_backup();
}

#[test]
fn retention_frees_a_full_target_that_refuses_a_deletion() {
    let mut s = Scenario::new(3);
    s.set_backup_schedule(seconds(2), seconds(10));
    s.start_all();
    for _ in 0..8 {
        s.put(0, "key", &"x".repeat(1_000));
        s.wait(seconds(1));
    }
    s.fill_backup_target();
    s.put(0, "key", "new");
    s.expect_backup();
}

#[test]
fn the_next_leader_takes_the_full_backup_for_a_new_key() {
    let mut s = Scenario::new(3);
    s.set_backup_schedule(seconds(3_600), seconds(3_600));
    s.rotate_backup_key();
    s.start_all();
    s.put(0, "key", "value");
    s.expect_backup();
    s.reject_full_backups(true);
    s.rotate_backup_key();
    s.wait(seconds(15));
    let leader = s.leader();
    s.kill(leader);
    s.wait(seconds(1) / 10);
    s.reject_full_backups(false);
    s.until("a full backup has the new key", |s| s.has_full_backup_with_newest_key());
}

/// Damages the newest full backup, and checks that the cluster uploads exactly one replacement.
fn expect_one_replacement(s: &mut Scenario) {
    let damaged = s.full_backup_time();
    s.damage_full_backup();
    s.until("it is replaced", |s| s.full_backup_time() > damaged);
    let replaced = s.full_backup_time();
    s.wait(seconds(20));
    assert_eq!(s.full_backup_time(), replaced);
}

#[test]
fn a_damaged_full_backup_is_replaced_once_while_the_clock_stands_still() {
    let mut s = Scenario::new(1);
    s.set_backup_schedule(seconds(3_600), seconds(3_600));
    s.freeze_clock(0);
    s.start_all();
    s.wait(seconds(10));
    // With a frozen clock and no writes, the second replacement has the same index and time as the first, and
    // so the same file name.
    expect_one_replacement(&mut s);
    expect_one_replacement(&mut s);
}

#[test]
fn a_new_series_gets_its_own_name_while_the_clock_stands_still() {
    let mut s = Scenario::new(1);
    s.set_backup_schedule(seconds(3_600), seconds(3_600));
    s.freeze_clock(0);
    s.start_all();
    s.wait(seconds(10));
    s.put(0, "key", "value");
    s.wait(seconds(10));
    assert_eq!(s.backup_series_count(), 1);
    // Without its only full backup, the series cannot be continued.
    s.damage_full_backup();
    s.until("a second series begins", |s| s.backup_series_count() == 2);
}

#[test]
fn a_series_that_ends_before_1970_is_continued() {
    let mut s = Scenario::new(1);
    s.set_backup_schedule(seconds(3_600), seconds(3_600));
    for years in [0, -60, 0] {
        s.shift_clock(0, years * 365 * 86_400);
        s.start_all();
        s.put(0, "key", "value");
        s.wait(seconds(10));
        s.kill(0);
    }
    assert_eq!(s.backup_series_count(), 1);
}

#[test]
fn a_damaged_full_backup_after_the_end_of_the_log_is_replaced() {
    let mut s = Scenario::new(3);
    s.set_backup_schedule(seconds(3_600), seconds(3_600));
    s.start_all();
    s.put(0, "key", "value");
    s.expect_backup();
    // Force an election. The new leader's empty entry does not trigger an upload of the log, so the next full
    // backup has a higher index than the end of the backed-up log.
    let old = s.leader();
    s.kill(old);
    s.wait(seconds(5));
    let new = s.leader();
    let first = s.full_backup_time();
    let request = BackupRequest { start: true, ..Default::default() };
    s.call::<()>(new, "quorra.Admin/Backup", &request).expect("it begins");
    s.until("it is stored", |s| s.full_backup_time() > first);
    expect_one_replacement(&mut s);
}
