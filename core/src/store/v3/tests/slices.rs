//! Sliced work must not delay small writes, lose responses, or continue a canceled read.
//!
//! The store does long work in *slices*, each of which visits a limited number of keys.

use super::*;
use crate::raft::Index;
use alloc::format;

const KEYS: usize = 1_000;
const SLICE: usize = 10;

fn store() -> Store {
    let mut store = Store::new(SLICE);
    for number in 0..KEYS {
        let outcome = store.apply(Write::Put(put(&format!("{number:04}"), "v")), WorkId(0));
        assert!(outcome.is_some(), "a put is never long");
    }
    store
}

/// Runs all pending work. Returns the responses and the number of slices.
fn drain(store: &mut Store) -> (Vec<(WorkId, Finished)>, usize) {
    let mut finished = Vec::new();
    let mut slices = 0;
    while store.has_work() {
        finished.extend(store.work());
        slices += 1;
    }
    store.check();
    (finished, slices)
}

#[test]
fn small_writes_pass_a_long_removal() {
    let mut store = store();
    let long = store.apply(Write::DeleteRange(delete(everything())), WorkId(1));
    assert_eq!(long, None);
    assert!(!store.is_blocked(), "the first key shows that something is removed");
    assert_eq!(store.hash(), None);
    // The deletion takes effect at once, even for keys that its cursor has not reached.
    let last = put("0999", "new");
    let outcome = store.apply(Write::Put(Put { previous: true, ..last }), WorkId(2));
    let revision = KEYS as i64 + 3;
    assert_eq!(outcome, Some(Ok(Answer::Put { revision, previous: None })));
    assert_eq!(store.range(&range(everything()), WorkId(3)), None);
    let (finished, slices) = drain(&mut store);
    assert_eq!(finished.len(), 2);
    assert!(slices >= KEYS / SLICE, "{slices} slices cannot visit {KEYS} keys");
    let removed = Answer::DeleteRange {
        revision: KEYS as i64 + 2,
        deleted: KEYS as u64,
        previous: Records::default(),
    };
    assert!(finished.contains(&(WorkId(1), Ok(removed))));
    let read = finished.iter().find(|(work, _)| *work == WorkId(3)).map(|(_, answer)| answer);
    let Some(Ok(Answer::Range(answer))) = read else { panic!("the read is answered") };
    assert_eq!(texts(answer), ["0999=new"]);
    assert!(store.hash().is_some());
}

/// A compaction waits for the hash of the history that it removes. Compacting after every write must not
/// queue up hashes so that nothing is ever freed.
#[test]
fn the_past_goes_however_often_it_is_compacted() {
    let mut store = store();
    store.remember_hashes();
    for _ in 0..3_000 {
        store.apply(Write::Put(put("0000", "v")), WorkId(0));
        let revision = store.revision();
        store.apply(Write::Compact { revision, physical: false }, WorkId(0));
        store.work();
        assert!(store.tasks.len() <= 1);
    }
    let done = store.content.compaction.done();
    assert!(done > KEYS as i64 + 100, "{done}");
}

#[test]
fn a_long_read_is_of_its_moment() {
    let mut store = store();
    let txn = then(vec![Op::Range(range(everything())), Op::Put(put("x", "1"))]);
    assert_eq!(store.apply(Write::Txn(txn), WorkId(1)), None);
    assert!(!store.is_blocked());
    let write = Write::Put(put("0999", "later"));
    assert!(store.apply(write, WorkId(2)).is_some());
    let (finished, _) = drain(&mut store);
    let [(WorkId(1), Ok(Answer::Txn { answers, .. }))] = &finished[..] else {
        panic!("the transaction is answered: {finished:?}");
    };
    let Answer::Range(answer) = &answers[0] else { panic!("its first answer is a range's") };
    assert_eq!(answer.count, KEYS as u64, "the put behind it is not seen");
    assert!(answer.records.iter().all(|record| record.value() == b"v"));
}

#[test]
fn only_conditions_and_the_search_for_a_change_block() {
    let mut store = store();
    let holds = Compare {
        interval: everything(),
        target: CompareTarget::Version(1),
        result: CompareResult::Equal,
    };
    let txn = Txn { compares: vec![holds], ..then(vec![Op::Put(put("x", "1"))]) };
    assert_eq!(store.apply(Write::Txn(txn), WorkId(1)), None);
    assert!(store.is_blocked());
    // Local reads go on.
    assert!(store.range(&range(Interval::Key(bytes("0001"))), WorkId(2)).is_some());
    let (finished, _) = drain(&mut store);
    assert!(matches!(&finished[..], [(WorkId(1), Ok(Answer::Txn { succeeded: true, .. }))]));
    assert_eq!(store.apply(Write::DeleteRange(delete(everything())), WorkId(3)), None);
    assert!(!store.is_blocked());
    // All keys are logically deleted but not yet removed, so the second deletion has to scan for a live one.
    assert_eq!(store.apply(Write::DeleteRange(delete(everything())), WorkId(4)), None);
    assert!(store.is_blocked());
    let (finished, _) = drain(&mut store);
    let revision = KEYS as i64 + 3;
    let nothing = Answer::DeleteRange { revision, deleted: 0, previous: Records::default() };
    assert!(finished.contains(&(WorkId(4), Ok(nothing))));
}

#[test]
fn removals_that_go_on_are_bounded() {
    let mut store = store();
    let bound = crate::limits::REMOVALS_PENDING_MAX;
    let from = |number: usize| {
        let start = bytes(&format!("{:04}", number * 50));
        let end = bytes(&format!("{:04}", number * 50 + 50));
        Write::DeleteRange(delete(Interval::Between(start, end)))
    };
    for number in 0..bound {
        assert_eq!(store.apply(from(number), WorkId(1 + number as u64)), None);
        assert!(!store.is_blocked());
    }
    // The deletion must find its one live key, however often its scan is resumed.
    let last = Write::DeleteRange(delete(Interval::Between(bytes("0999"), bytes("1"))));
    assert_eq!(store.apply(last, WorkId(99)), None);
    assert!(store.is_blocked());
    let (finished, _) = drain(&mut store);
    assert_eq!(finished.len(), bound + 1);
    let revision = (KEYS + 2 + bound) as i64;
    let removed = Answer::DeleteRange { revision, deleted: 1, previous: Records::default() };
    assert!(finished.contains(&(WorkId(99), Ok(removed))));
}

#[test]
fn what_nobody_waits_for_is_dropped_but_not_a_change() {
    let mut store = store();
    assert_eq!(store.range(&range(everything()), WorkId(1)), None);
    store.cancel(WorkId(1));
    let (finished, slices) = drain(&mut store);
    assert_eq!((finished, slices), (Vec::new(), 1), "the keys that are left are not visited");
    assert_eq!(store.apply(Write::DeleteRange(delete(everything())), WorkId(2)), None);
    store.cancel(WorkId(2));
    assert!(store.has_work());
    let (finished, _) = drain(&mut store);
    assert_eq!(finished, []);
    let count = Range { count_only: true, ..range(Interval::Key(bytes("0999"))) };
    let Some(Ok(Answer::Range(answer))) = store.range(&count, WorkId(3)) else {
        panic!("one key is read at once");
    };
    assert_eq!(answer.count, 0);
}

/// The number of slices until the store has reclaimed the memory of all responses.
fn reclaim(store: &mut Store) -> usize {
    let slices = (0..KEYS).take_while(|_| store.has_lent() && store.work().is_empty());
    slices.count()
}

#[test]
fn long_answers_are_given_back_in_slices_by_whoever_lets_go_of_them() {
    let mut store = store();
    let long = Write::DeleteRange(DeleteRange { previous: true, ..delete(everything()) });
    assert_eq!(store.range(&range(everything()), WorkId(1)), None);
    assert_eq!(store.apply(long, WorkId(2)), None);
    let (answers, _) = drain(&mut store);
    assert_eq!(answers.len(), 2);
    assert_eq!(reclaim(&mut store), KEYS, "somebody is still reading them");
    drop(answers);
    let slices = reclaim(&mut store);
    assert!((100..KEYS).contains(&slices), "{slices} slices for two answers of {KEYS} records");
    // A read that is canceled halfway through.
    assert_eq!(store.range(&Range { revision: 900, ..range(everything()) }, WorkId(3)), None);
    (0..KEYS / SLICE / 2).for_each(|_| assert_eq!(store.work(), []));
    store.cancel(WorkId(3));
    assert_eq!(drain(&mut store).0, []);
    let slices = reclaim(&mut store);
    assert!((10..KEYS).contains(&slices), "{slices} slices for half an answer");
}

/// Responses that clients have not consumed are limited in total size. Further long reads wait until that
/// memory is returned.
#[test]
fn long_reads_wait_for_readers_who_keep_their_answers() {
    let mut store = store();
    for number in 1..=20 {
        assert_eq!(store.range(&range(everything()), WorkId(number)), None);
    }
    store.cancel(WorkId(20));
    let (mut answers, _) = drain(&mut store);
    assert!((4..16).contains(&answers.len()), "{} answers of {KEYS} records", answers.len());
    assert!(store.is_starved());
    assert!(store.range(&range(Interval::Key(bytes("0001"))), WorkId(21)).is_some());
    while !answers.iter().any(|(work, _)| *work == WorkId(19)) {
        assert!(answers.pop().is_some(), "each is answered when its turn comes");
        (0..KEYS).for_each(|_| answers.extend(store.work()));
    }
    let last = answers.iter().find(|(work, _)| *work == WorkId(19));
    let Some((_, Ok(Answer::Range(answer)))) = last else { panic!("the last one is answered") };
    assert_eq!((answer.count, answer.records.len()), (KEYS as u64, KEYS));
}

/// The reads of one transaction share one response, so a later read must not wait for the memory of an
/// earlier one to be returned.
#[test]
fn one_request_never_waits_for_itself() {
    let mut store = store();
    let reads = (0..12).map(|_| Op::Range(range(everything()))).collect();
    assert_eq!(store.read_txn(&then(reads), WorkId(1)), None);
    let (answers, _) = drain(&mut store);
    assert_eq!(answers.len(), 1);
    assert!(!store.is_starved());
}

/// Revoking a lease with many keys works like a range deletion: it takes effect atomically and at once,
/// without delaying later writes.
#[test]
fn small_writes_pass_the_end_of_a_large_lease() {
    let mut store = Store::new(SLICE);
    let (lease, terms) = (LeaseId(7), Lease { ttl: 9, remaining: 0, granted_at: Index(1) });
    assert_eq!(store.grant(lease, terms), Ok(()));
    let leased = |key: &str| Put { lease: Some(Some(lease)), ..put(key, "v") };
    for number in 0..KEYS {
        let put = Write::Put(leased(&format!("{number:04}")));
        assert!(matches!(store.apply(put, WorkId(0)), Some(Ok(_))));
    }
    assert_eq!(
        store.apply(Write::Put(put("0500", "free")), WorkId(0)).map(|o| o.is_ok()),
        Some(true)
    );
    assert_eq!(store.revoke(lease, None, WorkId(1)), None);
    assert!(!store.is_blocked());
    let revision = store.revision();
    // The lease ID can be reused at once, and a key that is put again is unaffected by the old lease.
    assert_eq!(store.grant(lease, terms), Ok(()));
    let outcome = store.apply(Write::Put(Put { previous: true, ..leased("0999") }), WorkId(2));
    assert_eq!(outcome, Some(Ok(Answer::Put { revision: revision + 1, previous: None })));
    assert_eq!(store.range(&range(everything()), WorkId(3)), None);
    let (finished, slices) = drain(&mut store);
    assert!(slices >= KEYS / SLICE, "{slices} slices cannot visit {KEYS} keys");
    let (deleted, previous) = (KEYS as u64 - 1, Records::default());
    let revoked = Answer::DeleteRange { revision, deleted, previous };
    assert!(finished.contains(&(WorkId(1), Ok(revoked))));
    let read = finished.iter().find(|(work, _)| *work == WorkId(3)).map(|(_, answer)| answer);
    let Some(Ok(Answer::Range(answer))) = read else { panic!("the read is answered") };
    assert_eq!(texts(answer), ["0500=free", "0999=v"]);
    let Some(Ok(Answer::Range(attached))) = store.lease_keys(lease, WorkId(4)) else {
        panic!("one key is read at once");
    };
    assert_eq!(texts(&attached), ["0999=v"]);
}

#[test]
fn a_list_of_a_leases_keys_has_those_that_leave_it_meanwhile() {
    const LEASE: LeaseId = LeaseId(7);
    let changes: [fn(&mut Store); 3] = [
        |store| drop(store.apply(Write::Put(put("0999", "free")), WorkId(2))),
        |store| drop(store.revoke(LEASE, None, WorkId(2))),
        |store| {
            store.revoke(LEASE, None, WorkId(2));
            let successor = Lease { ttl: 9, remaining: 0, granted_at: Index(2) };
            assert_eq!(store.grant(LEASE, successor), Ok(()));
        },
    ];
    for change in changes {
        let mut store = store();
        assert_eq!(
            store.grant(LEASE, Lease { ttl: 9, remaining: 0, granted_at: Index(1) }),
            Ok(())
        );
        let keys = Vec::from_iter((1..KEYS).step_by(2).map(|number| format!("{number:04}")));
        for key in &keys {
            store.apply(Write::Put(Put { lease: Some(Some(LEASE)), ..put(key, "v") }), WorkId(0));
        }
        assert_eq!(store.lease_keys(LEASE, WorkId(1)), None);
        change(&mut store);
        let list = drain(&mut store).0.into_iter().find(|(work, _)| *work == WorkId(1));
        let Some((_, Ok(Answer::Range(list)))) = list else { panic!("{list:?}") };
        assert_eq!(texts(&list), Vec::from_iter(keys.iter().map(|key| format!("{key}=v"))));
    }
}

#[test]
fn deleted_keys_are_skipped_by_whole_pages() {
    let mut store = store();
    store.apply(Write::DeleteRange(delete(everything())), WorkId(1));
    let (_, to_delete) = drain(&mut store);
    assert_eq!(store.apply(Write::DeleteRange(delete(everything())), WorkId(2)), None);
    let (finished, to_skip) = drain(&mut store);
    assert!(matches!(finished[..], [(_, Ok(Answer::DeleteRange { deleted: 0, .. }))]));
    assert!(to_skip * 6 < to_delete, "{to_skip} slices after {to_delete}");
}

#[test]
fn overlapping_removals_do_not_each_visit_every_key() {
    let mut store = store();
    let removals = vec![Op::DeleteRange(delete(everything())); 30];
    assert_eq!(store.apply(Write::Txn(then(removals)), WorkId(1)), None);
    let (finished, slices) = drain(&mut store);
    let [(_, Ok(Answer::Txn { answers, .. }))] = &finished[..] else { panic!("{finished:?}") };
    let deleted = answers.iter().map(|answer| match answer {
        Answer::DeleteRange { deleted, .. } => *deleted,
        other => panic!("{other:?}"),
    });
    assert!(deleted.eq([KEYS as u64].into_iter().chain([0; 29])));
    assert!(slices < 10 * KEYS / SLICE, "{slices} slices");
}

#[test]
fn a_compaction_keeps_only_the_keys_that_its_revision_deleted() {
    // The cluster's format level, which makes compaction drop deleted values, can be raised before, while or
    // after the compaction frees old versions.
    for slices_before in [0, 5, 1_000] {
        let mut store = store();
        store.apply(Write::DeleteRange(delete(everything())), WorkId(1));
        drain(&mut store);
        let revision = store.revision();
        store.apply(Write::Compact { revision, physical: false }, WorkId(2));
        (0..slices_before).for_each(|_| drop(store.work()));
        assert!(store.bytes() > 100 * KEYS as u64);
        store.drop_deleted_values();
        drain(&mut store);
        assert_eq!(store.bytes(), (4 + 32) * KEYS as u64, "a key and a tombstone each");
        let all = everything();
        let changes = Vec::from_iter(store.changes(&all, revision, 0));
        assert_eq!((changes.len(), changes[7].record.key()), (KEYS, &b"0007"[..]));
        assert!(changes.iter().all(|it| it.is_removal && it.record.value().is_empty()));

        store.apply(Write::Put(put("0007", "new")), WorkId(3));
        store.apply(Write::Compact { revision: revision + 1, physical: false }, WorkId(4));
        drain(&mut store);
        assert_eq!(store.bytes(), store_of(&[("0007", "new")]).bytes());
    }
}

#[test]
fn a_kept_revision_outlives_compactions_and_belongs_to_one_store() {
    let [mut store, mut twin] = [store(), store()];
    for store in [&mut store, &mut twin] {
        let ops = vec![Op::Put(put("0007", "new")), Op::DeleteRange(delete(everything()))];
        store.apply(Write::Txn(then(ops)), WorkId(1));
        drain(store);
    }
    let (all, revision) = (everything(), store.revision());
    let changes = store.changes(&all, revision, 0);
    let expected = Vec::from_iter(changes.map(|it| (it.record.clone(), store.previous(it))));
    assert!(expected.len() == KEYS + 1 && expected.iter().all(|it| it.1.is_some()));
    let mut kept = store.keep_revision(revision);
    assert!(kept.is_in(&store) && !kept.is_in(&twin));

    store.drop_deleted_values();
    store.apply(Write::Put(put("later", "v")), WorkId(2));
    for (work, revision) in [(3, revision), (4, revision + 1)] {
        store.apply(Write::Compact { revision, physical: false }, WorkId(work));
        drain(&mut store);
        let changes = kept.changes(&all, Default::default(), 0);
        assert_eq!(
            Vec::from_iter(changes.map(|it| (it.record.clone(), kept.previous(it)))),
            expected
        );
        assert!(!kept.is_in(&store));
    }
    assert!(!kept.dismantle(&mut (KEYS / 2)) && kept.dismantle(&mut { KEYS }));
}

fn compare_all() -> Txn {
    let (target, result) = (CompareTarget::Version(0), CompareResult::Greater);
    Txn { compares: vec![Compare { interval: everything(), target, result }], ..Txn::default() }
}

/// How many other requests finish before this one.
fn finished_before(store: &mut Store, work: WorkId) -> Option<usize> {
    drain(store).0.iter().position(|(finished, _)| *finished == work)
}

#[test]
fn lists_and_compactions_advance_beside_range_compares() {
    let mut store = store();
    let compact = Write::Compact { revision: store.revision(), physical: true };
    assert_eq!(store.apply(compact, WorkId(1)), None);
    assert_eq!(store.range(&range(everything()), WorkId(2)), None);
    let mut finished = Vec::new();
    for slice in 0..10 * KEYS / SLICE {
        if !store.is_blocked() {
            assert_eq!(store.apply(Write::Txn(compare_all()), WorkId(3 + slice as u64)), None);
        }
        finished.extend(store.work().into_iter().map(|(work, _)| work.0));
    }
    assert!([1, 2, 3].iter().all(|work| finished.contains(work)), "{finished:?}");
}

#[test]
fn a_short_list_passes_long_ones() {
    let mut store = store();
    (1..60).for_each(|work| assert_eq!(store.range(&range(everything()), WorkId(work)), None));
    assert_eq!(store.range(&range(Interval::From(bytes("0950"))), WorkId(60)), None);
    assert_eq!(finished_before(&mut store, WorkId(60)), Some(0));
}

#[test]
fn a_client_passes_the_queued_lists_and_compares_of_another() {
    for (is_list, ahead) in [(true, 8), (false, 0)] {
        let mut store = store();
        for work in (1..=60).map(WorkId) {
            match is_list {
                true => store.range(&range(everything()), work),
                false => store.read_txn(&compare_all(), work),
            };
            store.assign(work, if work.0 == 60 { 2 } else { 1 });
        }
        assert_eq!(finished_before(&mut store, WorkId(60)), Some(ahead));
    }
}
