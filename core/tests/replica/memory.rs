//! Small requests that stand for much memory.

use quorra_core::limits;
use quorra_core::time::Duration;

use super::*;

const ONE: MemberId = MemberId(1);
const MEBIBYTE: usize = 1 << 20;

/// A thousand events of one key with a name of a megabyte took a gigabyte that no deletion gave back.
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
