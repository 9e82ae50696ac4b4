//! The server's allocator releases the pages of deleted small records, even if live records were interleaved
//! with them.
//!
//! This binary has only one test, because the test measures the whole process.

#![cfg(all(feature = "jemalloc", target_os = "linux"))]

#[path = "../../core/tests/memory/data.rs"]
mod data;

use std::time::Duration;

use data::{Data, Deletion, compact};
use quorra::system::memory::Memory;
use quorra_core::time::Instant;
use tikv_jemallocator::Jemalloc;

#[global_allocator]
static ALLOCATOR: Jemalloc = Jemalloc;

fn resident_bytes() -> u64 {
    let measured = Memory::limited(Some(1)).and_then(|mut memory| memory.measure(Instant(1)));
    measured.expect("the process can be measured").0
}

#[test]
fn resident_memory_follows_the_live_data() {
    let empty = resident_bytes();
    for deletion in [Deletion::Prefix, Deletion::EachKey, Deletion::Lease, Deletion::V2Directory] {
        let data = Data { keys: 100_000, key_bytes: 20, value_bytes: 500, deletion };
        let mut state = data.fill();
        let full = resident_bytes() - empty;
        data.delete(&mut state);
        compact(&mut state);
        let left = || resident_bytes().saturating_sub(empty);
        let is_freed = (0..600).any(|_| {
            std::thread::sleep(Duration::from_millis(100));
            left() < full / 3
        });
        assert!(is_freed, "{data:?}: {} of {full} bytes are left", left());
    }
}
