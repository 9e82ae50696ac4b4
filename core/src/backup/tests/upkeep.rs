//! Tests of backup maintenance: lost files, false alarms and protected files.

use super::*;

#[test]
fn a_lost_daily_backup_is_reported_until_retention_has_passed_it() {
    let mut target = Target::labelled(1, 1);
    (0..30).for_each(|_| drop(target.live(keeping(2, 2, 0))));
    target.files.retain(|name, _| !name.contains("-full-000000000024-"));
    assert_eq!((target.losses().len(), target.live(keeping(2, 2, 0)).losses.len()), (1, 1));
    (0..50).for_each(|_| drop(target.live(keeping(2, 2, 0))));
    assert!(target.losses().is_empty());
}

#[test]
fn protected_files_cost_few_requests_and_hold_up_no_others() {
    for free in [0..500, 9_500..10_000, 20..500] {
        let (mut requests, mut deleted) = (0, 0);
        deletion::try_each(&Vec::from_iter(0..10_000), |item| {
            requests += 1;
            deleted += usize::from(free.contains(item));
            free.contains(item)
        });
        assert_eq!(deleted, free.len());
        assert!(requests < deleted + 40, "{requests}");
    }
}

#[test]
fn a_full_backup_after_a_gap_shows_that_a_clock_was_ahead() {
    let mut target = Target::labelled(1, 1);
    target.skew = 100;
    let gap = target.log(1);
    target.files.remove(&gap);
    target.skew = 0;
    target.begin_series(1);
    assert!(matches!(target.request(Goal::Time(hours(3))), Err(Refusal::ClockJump(_))));
}

#[test]
fn a_deposed_leader_does_not_take_its_successor_s_deletions_for_a_loss() {
    let mut target = Target::labelled(1, 1);
    let Target { series, label, term, last_full: latest, .. } = target;
    target.term = Term(2);
    target.live(Retention::default());
    let (failed, expected) = ([].into(), latest.into_iter().collect());
    let late = Audit {
        in_term_from: None,
        series,
        label,
        term,
        tip: Index(1),
        latest,
        retention: None,
        has_new_loss: false,
        failed,
        expected,
        stall: None,
    };
    assert_eq!(late.run(&mut target).map(|found| found.vanished), Ok(None));
    assert!(target.audit(keeping(1, 0, 0)).losses.is_empty());
}

#[test]
fn heartbeats_that_are_copied_from_a_former_target_do_not_contest_a_takeover() {
    let mut target = Target::labelled(1, 1);
    target.note(Fact::Takeover(Term(2), target.catalog().extent(target.series)));
    target.heartbeat(10);
    target.heartbeat(20);
    target.term = Term(2);
    target.log(1);
    let Point { index, term, time } = target.point;
    let first = Heartbeat { term, uptime: 5, index, stamp: time, time, key: None, applied: index };
    target.note(Fact::Heartbeat(first));
    assert_eq!(target.request(Goal::Latest), Ok(2));
}

#[test]
fn a_copy_of_the_cluster_deletes_nothing_that_the_original_has_stored_in_its_branch() {
    let (mut original, mut copy) = (Target::labelled(1, 1), Target::labelled(1, 1));
    original.log(4);
    copy.term = Term(2);
    copy.begin_series(1);
    copy.log(9);
    copy.files.extend(original.files.clone());
    assert!(copy.live(Retention::default()).is_contested);
    assert!(original.files.keys().all(|name| copy.files.contains_key(name)));
}

#[test]
fn a_copy_that_leads_in_the_same_term_is_recognized_by_its_heartbeats() {
    let (mut original, mut copy) = (Target::labelled(1, 1), Target::labelled(1, 1));
    original.log(4);
    original.heartbeat(24 * 3_600);
    copy.begin_series(1);
    copy.log(9);
    copy.files.extend(original.files.clone());
    assert!(copy.live(Retention::default()).is_contested);
    assert!(original.files.keys().all(|name| copy.files.contains_key(name)));
}

#[test]
fn a_piece_of_an_earlier_term_must_end_before_the_leaders_term() {
    for (distance, is_contested) in [(0, true), (1, false)] {
        let mut target = Target::labelled(1, 1);
        target.log(4);
        target.term = Term(2);
        target.in_term_from = Some(Index(target.point.index.0 + distance));
        assert_eq!(target.audit(Retention::default()).is_contested, is_contested);
    }
}

#[test]
fn the_time_in_which_a_copy_has_led_beside_the_original_counts_once() {
    let mut target = Target::labelled(1, 1);
    (0..8).for_each(|_| _ = target.live(keeping(5, 0, 0)));
    assert_eq!(target.audit(keeping(5, 0, 0)).restorable_from, Some(hours(4)));
    // The copy reaches the target only after it has led for ten hours, and its clock is ahead.
    (target.term, target.skew) = (Term(2), 20);
    let uptime = 10 * 3_600_000;
    target.stall = Some(Stall { uptime, uptime_at_contact: uptime, proven: target.last_full });
    assert_eq!(target.audit(keeping(5, 0, 0)).restorable_from, Some(hours(4)));
    target.stall = None;
    target.note(Fact::Takeover(Term(2), target.catalog().extent(target.series)));
    assert_eq!(target.live(keeping(5, 0, 0)).restorable_from, Some(hours(4)));
    assert_eq!(target.live(keeping(5, 0, 0)).restorable_from, Some(hours(5)));
}

#[test]
fn a_late_heartbeat_of_the_original_does_not_shorten_the_window_of_a_copy() {
    let mut target = Target::labelled(1, 1);
    (0..8).for_each(|_| _ = target.live(keeping(5, 0, 0)));
    let original = target.point;
    target.note(Fact::Takeover(Term(2), target.catalog().extent(target.series)));
    (target.term, target.skew) = (Term(2), 20);
    (0..2).for_each(|_| _ = target.live(keeping(5, 0, 0)));
    let copy = core::mem::replace(&mut target.point, original);
    target.heartbeat(2 * 3_600);
    target.point = copy;
    // Later takeovers do not displace the note that exposes the heartbeat.
    let extent = target.catalog().extent(target.series);
    (3..6).for_each(|term| target.note(Fact::Takeover(Term(term), extent)));
    target.audit(keeping(5, 0, 0));
    let found = target.audit(keeping(5, 0, 0));
    assert!(!found.is_contested);
    assert_eq!(found.restorable_from, Some(hours(6)));
}

#[test]
fn a_copy_with_a_clock_that_is_ahead_expires_nothing_early_without_its_takeover_note() {
    let mut target = Target::labelled(1, 1);
    (0..8).for_each(|_| _ = target.live(keeping(5, 0, 0)));
    // The original may have led for its last two hours while the copy already wrote.
    target.heartbeat(2 * 3_600);
    (target.term, target.skew) = (Term(2), 20);
    (0..3).for_each(|_| _ = target.live(keeping(5, 0, 0)));
    assert_eq!(target.audit(keeping(5, 0, 0)).restorable_from, Some(hours(6)));
    // The earlier term expires once the new one covers the window.
    (0..3).for_each(|_| _ = target.live(keeping(5, 0, 0)));
    assert_eq!(target.spans(), [(10, 15)]);
}

#[test]
fn a_long_term_ages_although_the_next_takeover_note_is_missing() {
    let mut target = Target::labelled(1, 100);
    (0..8).for_each(|_| _ = target.live(keeping(5, 0, 0)));
    target.term = Term(2);
    target.log(1);
    target.heartbeat(0);
    target.heartbeat(5 * 3_600);
    assert_eq!(target.audit(keeping(5, 0, 0)).restorable_from, Some(hours(108)));
}

#[test]
fn a_leader_that_fails_before_its_first_heartbeat_does_not_delay_retention() {
    let mut target = Target::labelled(1, 100);
    (0..8).for_each(|_| _ = target.live(keeping(5, 0, 0)));
    for term in [Term(2), Term(3)] {
        target.note(Fact::Takeover(term, target.catalog().extent(target.series)));
        target.term = term;
        target.log(1);
    }
    target.heartbeat(0);
    target.heartbeat(3 * 3_600);
    assert_eq!(target.audit(keeping(5, 0, 0)).restorable_from, Some(hours(106)));
}

#[test]
fn overlapping_pieces_with_equal_terms_and_timestamps_must_have_equal_entries() {
    let (mut original, mut copy) = (Target::labelled(1, 1), Target::labelled(1, 1));
    original.log(1);
    let name = copy.log(2);
    let piece = Piece::parse(&name).expect("it is a piece");
    original.files.insert(name.clone(), copy.files[&name].clone());
    assert_eq!(original.request(Goal::Latest), Ok(3));

    let (start, mut entries) = log_piece::decode(&piece, &copy.files[&name]).expect("it is intact");
    let put = v3::Put {
        key: "other".into(),
        value: Some(Bytes::new()),
        lease: Some(None),
        previous: false,
    };
    let (stamp, body) = (hours(2), Body::V3(v3::Write::Put(put)));
    let command = Command { identity: Identity::default(), stamp, user: Bytes::new(), body };
    entries[0] = Entry::new(Term(1), Index(2), EntryKind::Command, command.encode());
    original.files.insert(name, log_piece::encode(piece.series, start, &entries).1);
    assert_eq!(original.request(Goal::Latest), Err(Refusal::Mixed(piece)));
}

#[test]
fn a_new_leader_continues_the_log_from_the_first_full_backup_if_the_floor_was_never_stored() {
    let mut target = Target::labelled(1, 8);
    let unsent = target.log(3);
    target.full();
    target.files.retain(|name, _| *name != unsent && !name.contains("-floor-"));
    let tip = target.catalog().tip_of(target.series);
    assert_eq!(tip.map(|piece| piece.end.index), Some(Index(8)));
}

#[test]
fn an_audit_stores_a_missing_floor_unless_that_would_hide_a_loss() {
    for (loses_first_full, floor) in [(false, Some(Index(8))), (true, None)] {
        let mut target = Target::labelled(1, 8);
        target.log(3);
        target.log(2);
        target.full();
        let is_lost = |name: &str| loses_first_full && name.contains("-full-000000000008-");
        target.files.retain(|name, _| !name.contains("-floor-") && !is_lost(name));
        let found = target.audit(keeping(100, 0, 0));
        assert_eq!(target.catalog().floor(target.series), floor);
        assert_eq!(found.losses.is_empty(), !loses_first_full, "{:?}", found.losses);
    }
}

#[test]
fn an_audit_stores_no_floor_beyond_log_that_is_still_to_be_uploaded() {
    let mut target = Target::labelled(1, 8);
    let unsent = target.log(3);
    target.full();
    target.files.retain(|name, _| *name != unsent && !name.contains("-floor-"));
    target.audit(keeping(100, 0, 0));
    assert_eq!(target.catalog().floor(target.series), None);
}

#[test]
fn a_follower_must_find_the_leaders_series_and_not_only_its_branch() {
    let mut target = Target::labelled(1, 8);
    let (branch, stored) = (target.label.branch, target.series);
    let expected = Some((branch, target.catalog().extent(stored)));
    let elsewhere = Series { begun: hours(100), ..stored };
    for (series, is_ready) in [(Some(stored), true), (None, true), (Some(elsewhere), false)] {
        let verdict = survey::probe(&mut target, crate::identity::MemberId(1), expected, series);
        assert_eq!(verdict.is_ok(), is_ready, "{series:?}: {verdict:?}");
    }
}
