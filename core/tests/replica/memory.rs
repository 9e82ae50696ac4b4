//! Small requests that can use a lot of memory.

use quorra_core::limits;
use quorra_core::store::v3::{Op, Txn};
use quorra_core::time::Duration;

use super::*;

const ONE: MemberId = MemberId(1);
const MEBIBYTE: usize = 1 << 20;

/// The v2 event history keeps a thousand events. With a 1 MiB key they would retain a gigabyte that no
/// deletion frees.
#[test]
fn past_events_count_with_their_keys_and_go_when_memory_is_short() {
    let mut cluster = Cluster::started(1);
    let key = "k".repeat(MEBIBYTE);
    let first = cluster.call(ONE, set(&key, "", None)).header.v2_index;
    for _ in 0..limits::V2_SHORT_HISTORY_BYTES_MAX / MEBIBYTE {
        cluster.call(ONE, set(&key, "", None));
    }
    for was_short in [false, true] {
        cluster.input(ONE, Input::Memory { is_short: was_short });
        let end = cluster.now.monotonic + Duration::from_secs(2);
        cluster.wait(|cluster| cluster.now.monotonic >= end);
        cluster.input(ONE, Input::Memory { is_short: false });
        let watch = v2::Watch {
            path: v2::Path::root(),
            recursive: true,
            stream: false,
            wait_index: Some(first),
        };
        let told = cluster.call(ONE, Request::Read(Read::V2Watch(watch))).outcome;
        assert_eq!(matches!(told, Ok(Response::V2(Err(_)))), was_short);
    }
}

fn kept(key: &str) -> Put {
    Put { key: key.to_owned().into(), value: None, lease: Some(None), previous: false }
}

/// A put with `ignore_value` is small, but copies the existing value. Unless pending copies are counted, a
/// few such requests could exceed the quota and the memory limit in one step.
#[test]
fn values_that_are_kept_count_while_their_puts_wait() {
    let fitting = limits::COPIED_BYTES_MAX / MEBIBYTE;
    for is_applied in [true, false] {
        let mut cluster = Cluster::started(1);
        let first = cluster.queue(ONE, put("k", &vec![7; MEBIBYTE - 1_000]));
        cluster.wait(|cluster| !is_applied || cluster.replies.contains_key(&first));
        let again = || Request::Write(Body::V3(Write::Put(kept("k"))));
        let asked = Vec::from_iter((0..2 * fitting).map(|_| cluster.queue(ONE, again())));
        let other = cluster.call(ONE, Request::Write(Body::V3(Write::Put(kept("other")))));
        assert!(other.outcome.is_ok(), "each key counts for its own value");
        cluster.wait(|cluster| asked.iter().all(|id| cluster.replies.contains_key(id)));
        let done = asked.iter().filter(|id| cluster.replies[id][0].outcome.is_ok());
        assert_eq!(done.count(), fitting);
        assert!(cluster.call(ONE, again()).outcome.is_ok(), "there is room again");

        let success = vec![Op::Put(kept("k")); fitting + 1];
        let txn = Write::Txn(Txn { compares: Vec::new(), success, failure: Vec::new() });
        let told = cluster.call(ONE, Request::Write(Body::V3(txn))).outcome;
        assert!(matches!(told, Err(Failure::TooLarge)));
    }
}
