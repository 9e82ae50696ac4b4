//! The memory of the stores, in bytes that the allocator has counted.
//! `server/tests/resident_memory.rs` checks the pages that the server's allocator keeps.

mod data;

use bytes::Bytes;
use data::{Data, Deletion, compact};
use quorra_core::limits::SLICE_KEYS;
use quorra_core::raft::Position;
use quorra_core::store::State;
use quorra_core::store::checkpoint::{Loader, Verifier};
use quorra_core::store::v3::{Filter, Interval};

/// The memory that does not grow with the data: the buffers for one step of long work, and v2's event
/// history.
const FIXED_BYTES: i64 = 512 << 10;
/// The extra allowance for large records, which share blocks of memory: two blocks that are being filled, and
/// one that is being emptied.
const BLOCKS_BYTES: i64 = 6 << 20;

#[derive(Clone, Copy, Debug, Default)]
struct Counted {
    now: i64,
    peak: i64,
}

impl Counted {
    fn run<T>(&mut self, work: impl FnOnce() -> T) -> T {
        let mut result = None;
        let counted = allocation_counter::measure(|| result = Some(work()));
        self.peak = self.peak.max(self.now + counted.bytes_max.cast_signed());
        self.now += counted.bytes_current;
        result.expect("the work has run")
    }

    /// Verifies a checkpoint (a Raft snapshot) while the state is still in memory, and then loads it as a new
    /// process would.
    fn checkpoint_and_restart(&mut self, state: &mut State) {
        let writer = state.begin_checkpoint(Position::default()).expect("nothing is under way");
        let mut writer = writer.in_chunks_of(64 << 10);
        let file: Vec<Bytes> = std::iter::from_fn(|| writer.next_chunk(state)).collect();
        self.run(|| {
            let mut verifier = Verifier::new();
            file.iter().for_each(|chunk| verifier.feed(chunk.clone()).expect("it is intact"));
        });
        let mut restarted = Self::default();
        let (_, loaded) = restarted.run(|| {
            let mut loader = Loader::new(SLICE_KEYS);
            file.iter().for_each(|chunk| loader.feed(chunk.clone()).expect("it is intact"));
            loader.finish().expect("it is complete")
        });
        assert_eq!((loaded.hash(), loaded.cleanup_bytes()), (state.hash(), state.cleanup_bytes()));
        self.peak = self.peak.max(restarted.peak);
    }
}

/// The memory for so many keys by the sizing rule in `docs/clustering.md`.
fn sizing_rule(data: Data, keys: u32) -> i64 {
    i64::from(keys) * ((2 * data.key_bytes + data.value_bytes) * 5 / 4 + 350) as i64
}

#[test]
fn a_cleanup_stays_within_its_reserve_and_frees_what_was_deleted() {
    let sizes = [
        (20_000, 14, 0),
        (10_000, 47, 200),
        (4_000, 900, 1),
        (4_000, 14, 4_000),
        (800, 20_000, 0),
        (80, 14, 200_000),
    ];
    for (keys, key_bytes, value_bytes) in sizes {
        for deletion in
            [Deletion::Prefix, Deletion::EachKey, Deletion::Lease, Deletion::V2Directory]
        {
            let data = Data { keys, key_bytes, value_bytes, deletion };
            let fixed =
                FIXED_BYTES + if key_bytes + value_bytes > 1_000 { BLOCKS_BYTES } else { 0 };
            let mut counted = Counted::default();
            let mut state = counted.run(|| data.fill());
            let admitted = counted.now + state.cleanup_bytes().cast_signed();
            assert!(admitted <= sizing_rule(data, keys) + fixed, "{data:?}: {admitted}");

            counted.checkpoint_and_restart(&mut state);
            counted.run(|| data.delete(&mut state));
            counted.checkpoint_and_restart(&mut state);
            counted.run(|| compact(&mut state));
            counted.checkpoint_and_restart(&mut state);
            assert!(counted.peak <= admitted + fixed, "{data:?}: {counted:?} of {admitted}");

            // A member at its memory limit trims v2's event history, and accepts writes again once 5% of the
            // memory is freed. The deletion must free at least that much.
            counted.run(|| state.v2_mut().forget_events(0));
            let used = counted.now + state.cleanup_bytes().cast_signed();
            assert!(used < admitted / 100 * 95, "{data:?}: {used} of {admitted}");

            // A watch that starts at the compacted revision still needs the deleted keys.
            let deleted_keys = i64::from(keys) * (key_bytes + 8) as i64;
            assert!(
                counted.now <= sizing_rule(data, keys / 10) + deleted_keys + fixed,
                "{data:?}: {counted:?}"
            );
            state.check();
        }
    }
}

#[test]
fn compacted_deletions_stay_small_after_a_watch_and_during_a_restart() {
    let data = Data { keys: 100_000, key_bytes: 14, value_bytes: 0, deletion: Deletion::Prefix };
    let mut counted = Counted::default();
    let mut state = counted.run(|| data.fill());
    let full = counted.now;
    counted.run(|| {
        data.delete(&mut state);
        compact(&mut state);
    });
    let compacted = counted.now;
    assert!(compacted < full / 3, "{compacted} of {full}");

    counted.run(|| {
        let all = Interval::From("/".into());
        assert_eq!(state.v3().changes(&all, state.revision(), 0).count(), 90_000);
        let kept = state.v3().keep_revision(state.revision());
        assert_eq!(kept.changes(&all, Filter::default(), 0).count(), 90_000);
        state.v3_mut().clear_read_cache();
    });
    assert_eq!(counted.now, compacted);

    counted.peak = 0;
    counted.checkpoint_and_restart(&mut state);
    assert!(
        counted.peak <= compacted + state.cleanup_bytes().cast_signed() + FIXED_BYTES,
        "{counted:?}"
    );
}

#[test]
fn small_survivors_move_unless_a_reader_holds_them() {
    let data = Data { keys: 5_000, key_bytes: 14, value_bytes: 300, deletion: Deletion::Prefix };
    let mut state = data.fill();
    data.delete(&mut state);
    let addresses = |state: &State| {
        Vec::from_iter(state.v3().records_at(state.revision()).map(|it| it.value().as_ptr()))
    };
    let before = addresses(&state);
    let held = Vec::from_iter(state.v3().records_at(state.revision()).take(100).cloned());
    compact(&mut state);
    let stayed = before.iter().zip(addresses(&state)).map(|(before, after)| *before == after);
    assert!(stayed.eq((0..500).map(|number| number < held.len())));
}

#[test]
fn survivors_move_again_after_a_watcher_has_freed_a_compacted_deletion() {
    let data = Data { keys: 5_000, key_bytes: 14, value_bytes: 300, deletion: Deletion::Prefix };
    for is_compacted in [false, true] {
        let mut state = data.fill();
        data.delete(&mut state);
        let mut kept = state.v3().keep_revision(state.revision());
        if is_compacted {
            compact(&mut state);
        }
        assert!(kept.dismantle(&mut 10_000) && !state.v3().has_work());
        state.v3_mut().note_freed(kept.freed_bytes());
        assert_eq!(state.v3().has_work(), is_compacted);
    }
}
