//! The layout of records in memory: no client can see it, and it stays close to the live data.
//!
//! Small records have their own allocation (they are *inline*). Large ones share *blocks* of memory, and are
//! moved out of sparsely used blocks after a compaction.

use alloc::rc::Rc;

use proptest::prelude::*;

use super::*;
use crate::limits::{HELD_BLOCKS_BYTES_MAX, SLICE_KEYS};
use crate::random::Random;
use crate::store::checkpoint::{self, tests as states};
use crate::store::command::Body;
use crate::store::{State, hash};

fn sized(key: u64, length: usize) -> Put {
    Put { value: Some(vec![key as u8; length].into()), ..put(&format!("{key:05}"), "") }
}

fn write(state: &mut State, write: Write) {
    states::apply(state, Body::V3(write));
}

fn compact(state: &mut State) {
    write(state, Write::Compact { revision: state.revision(), physical: false });
}

fn filled(keys: u64, length: impl Fn(u64) -> usize) -> State {
    let mut state = State::new(SLICE_KEYS);
    (0..keys).for_each(|key| write(&mut state, Write::Put(sized(key, length(key)))));
    state
}

fn records(state: &State) -> Vec<Record> {
    state.v3().records_at(state.revision()).cloned().collect()
}

fn is_dense(state: &State) -> bool {
    let Footprint { held_bytes, live_bytes, block_bytes } = state.v3().footprint();
    held_bytes <= live_bytes + live_bytes / 10 + 2 * block_bytes
}

/// Loads a checkpoint from read buffers of 256 KiB. Also returns how many values the new state refers to in
/// those buffers, instead of copying them.
fn restart(state: &mut State) -> (State, usize) {
    let file = states::write(state, &mut core::iter::empty());
    let buffers = Vec::from_iter(file.chunks(256 << 10).map(Bytes::copy_from_slice));
    let mut loader = checkpoint::Loader::new(SLICE_KEYS).adopting();
    buffers.iter().for_each(|buffer| loader.feed(buffer.clone()).expect("it is intact"));
    let (_, loaded) = loader.finish().expect("it is complete");
    assert!(records(&loaded) == records(state));
    let is_adopted = |record: &&Record| {
        buffers.iter().any(|buffer| buffer.as_ptr_range().contains(&record.value().as_ptr()))
    };
    let adopted = records(&loaded).iter().filter(is_adopted).count();
    (loaded, adopted)
}

/// A state whose only value, of revision 2, has a flipped bit.
fn damaged() -> State {
    let mut state = filled(1, |_| 4_096);
    let old = records(&state).remove(0);
    let large = old.large().expect("it is large");
    let mut encoded = large.fields().encoded().to_vec();
    encoded[2_000] ^= 1;
    let new = Record::of_large(Rc::new(large.moved_to(encoded.into())));
    state.v3_mut().content.replace(&old, &new);
    state
}

fn any_number() -> impl Strategy<Value = i64> {
    prop_oneof![3 => 0..3_i64, 1 => (1_i64 << 48) - 1..=1 << 48, 1 => any::<i64>()]
}

proptest! {
    #[test]
    fn every_layout_has_the_same_fields_encoding_and_hash(
        numbers in prop::array::uniform4(any_number()),
        key in prop::collection::vec(any::<u8>(), 0..20),
        length in prop_oneof![0..20_usize, 950..1_000_usize],
    ) {
        let ([create, modified, version, lease], value) = (numbers, vec![7; length]);
        let by = Authorship { time: WallTime(5_000_000), author: Author(9) };
        let it = Record::new(create, modified, version, lease, &key, &value).by(by);
        prop_assert_eq!([it.create_revision(), it.mod_revision(), it.version(), it.lease()], numbers);
        prop_assert_eq!((it.key(), it.value(), it.authorship()), (&key[..], &value[..], by));
        let key_bytes = (key.len() as u32).to_le_bytes().to_vec();
        let content = [numbers.map(i64::to_le_bytes).concat(), key_bytes, key, value].concat();
        prop_assert_eq!(it.hash(), hash::of_block(&content));
        let mut out = Vec::new();
        it.write(&mut out);
        let written = crate::codec::Reader::new(out.into()).block();
        prop_assert_eq!(written, Ok([&[5, 0, 0, 0, 0, 0, 9, 0], &content[..]].concat().into()));
    }
}

/// Compares two states. The first has tiny blocks, so these values count as large and are moved. The second
/// has full-size blocks, so the same values are inline and never move.
#[test]
fn moves_change_nothing_and_free_the_blocks() {
    for seed in 0..12 {
        let mut random = Random::new(seed);
        let mut both = [2 + seed as usize % 4, SLICE_KEYS].map(State::new);
        both.iter_mut().for_each(|state| state.v3_mut().remember_hashes());
        for _ in 0..600 {
            let hot_keys = 1 + random.below(100);
            let (key, lease) = (random.below(hot_keys), LeaseId(1 + random.below(3) as i64));
            let put = sized(key, random.below(200) as usize);
            let revision = both[1].revision() - random.below(30) as i64;
            let neighbours = Interval::Between(put.key.clone(), sized(key + 5, 0).key);
            let body = match random.below(50) {
                0 | 1 => Body::V3(Write::Compact { revision, physical: false }),
                2 | 3 => Body::V3(Write::DeleteRange(delete(neighbours))),
                4..8 => Body::LeaseGrant { lease, ttl: 9 },
                8 => Body::LeaseRevoke { lease, expired: None },
                9..20 => Body::V3(Write::Put(Put { lease: Some(Some(lease)), ..put })),
                _ => Body::V3(Write::Put(put)),
            };
            for state in &mut both {
                states::apply(state, body.clone());
                (0..random.below(20)).for_each(|_| drop(state.work()));
            }
        }
        let [moved, unmoved] = both.map(|mut state| {
            states::settle(&mut state);
            assert!(is_dense(&state), "seed {seed}: {:?}", state.v3().footprint());
            write(&mut state, Write::Put(sized(0, 1)));
            compact(&mut state);
            states::settle(&mut state);
            let hashed = state.v3().content.remembered.of(state.v3().compact_revision());
            (hashed.expect("it was compacted"), states::write(&mut state, &mut core::iter::empty()))
        });
        assert!(moved == unmoved, "seed {seed}");
    }
}

#[test]
fn a_slice_moves_a_bounded_number_of_bytes() {
    let mut state = filled(1_000, |_| 16_000);
    (0..500).for_each(|key| write(&mut state, Write::Put(sized(2 * key, 0))));
    compact(&mut state);
    let mut most = 0;
    while state.has_work() {
        let before = records(&state);
        state.work();
        let pairs = before.into_iter().zip(records(&state)).filter(|it| it.0.large().is_some());
        most = most.max(pairs.filter(|(old, new)| !core::ptr::eq(old.key(), new.key())).count());
    }
    assert!((1..=20).contains(&most), "{most} records moved at once");
    assert!(is_dense(&state));
}

#[test]
fn while_readers_hold_too_many_old_blocks_only_sparse_ones_are_emptied() {
    let keys = (HELD_BLOCKS_BYTES_MAX * 2 / 100_000) as u64;
    for (dead_of_three, pauses) in [(1, true), (2, false)] {
        let mut state = filled(keys, |_| 100_000);
        (0..keys)
            .filter(|key| key % 3 < dead_of_three)
            .for_each(|key| write(&mut state, Write::Put(sized(key, 0))));
        let response = records(&state);
        compact(&mut state);
        states::settle(&mut state);
        assert!(is_dense(&state) != pauses && state.has_lent() && response == records(&state));
        drop(response);
        state.work();
        states::settle(&mut state);
        assert!(is_dense(&state) && !state.has_lent());
    }
}

#[test]
fn a_restart_adopts_its_buffers_and_a_compaction_frees_them() {
    let (mut state, adopted) = restart(&mut filled(2_000, |_| 4_096));
    assert!(adopted > 1_950 && !state.has_work(), "{adopted} were adopted");
    (0..2_000)
        .filter(|key| key % 9 > 0)
        .for_each(|key| write(&mut state, Write::Put(sized(key, 0))));
    compact(&mut state);
    states::settle(&mut state);
    let Footprint { held_bytes, live_bytes, .. } = state.v3().footprint();
    let record_bytes = 44 + 5 + 4_096;
    assert_eq!(live_bytes, 223 * record_bytes);
    // Allow for the records that were copied during loading. Their block is still being filled, so it is not
    // freed.
    assert!(held_bytes <= live_bytes + (2_000 - adopted) * record_bytes, "{held_bytes}");
}

#[test]
fn a_restart_does_not_keep_buffers_for_a_few_large_records() {
    let (state, _) = restart(&mut filled(4_000, |key| if key % 50 == 0 { 4_096 } else { 900 }));
    let Footprint { held_bytes, live_bytes, .. } = state.v3().footprint();
    assert!(held_bytes <= live_bytes + (256 << 10), "{held_bytes} for {live_bytes}");
}

#[test]
#[should_panic = "revision 2 was damaged in memory"]
fn a_checkpoint_notices_damage_even_to_an_overwritten_value() {
    let mut state = damaged();
    write(&mut state, Write::Put(sized(0, 1)));
    states::write(&mut state, &mut core::iter::empty());
}

#[test]
#[should_panic = "revision 2 was damaged in memory"]
fn a_put_that_keeps_the_value_does_not_copy_damage() {
    write(&mut damaged(), Write::Put(Put { value: None, ..sized(0, 0) }));
}

/// A slow watch must not retain a whole block for each of its values, nor be aborted when one is relocated.
#[test]
fn a_kept_revision_keeps_no_block_that_the_store_has_left() {
    let mut state = State::new(SLICE_KEYS);
    for key in 0..1_000 {
        write(&mut state, Write::Put(sized(if key % 100 == 0 { key } else { 1 }, 10_000)));
    }
    let ops = vec![Op::Put(sized(100, 10_000)), Op::DeleteRange(delete(everything()))];
    write(&mut state, Write::Txn(then(ops)));
    let (all, revision) = (everything(), state.revision());
    let handles = |kept: &KeptRevision| {
        let changes = kept.changes(&all, Default::default(), 0);
        Vec::from_iter(
            changes.flat_map(|it| [it.record.clone(), kept.previous(it).expect("it existed")]),
        )
    };
    let has_moved = |kept: &KeptRevision| {
        handles(kept).iter().filter_map(Record::large).any(|large| large.is_released())
    };
    let mut kept = state.v3().keep_revision(revision);
    let expected = handles(&kept);

    write(&mut state, Write::Compact { revision: revision - 1, physical: false });
    states::settle(&mut state);
    assert!(has_moved(&kept) && !kept.is_detached(state.v3()));
    assert!(kept.refresh(state.v3()).is_some() && kept.refresh(state.v3()).is_none());
    assert!(!has_moved(&kept) && handles(&kept) == expected);

    compact(&mut state);
    states::settle(&mut state);
    assert!(kept.is_detached(state.v3()) && kept.refresh(state.v3()).is_none());
    assert_eq!(kept.measure(&mut 12), None);
    assert_eq!(kept.measure(&mut 2).map(|bytes| bytes / 10_000), Some(13));
    (0..13).for_each(|_| kept.copy_out(&mut 1));
    assert!(
        handles(&kept).iter().all(|record| record.large().is_some_and(|it| it.block().is_none()))
    );
    assert!(handles(&kept) == expected);
}
