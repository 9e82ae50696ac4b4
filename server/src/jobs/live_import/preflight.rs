//! Before a live import, checks that the data of the source (the etcd cluster in `--import-from`) will fit,
//! and warns of what is not imported.

use quorra_core::store::import::Release;
use quorra_core::store::v3::Store;
use quorra_net::host::reserved_bytes;
use quorra_net::procedures::import::{Connection, Source};

use super::source::Client;
use crate::transport::grpc::wait;

/// The memory that an empty member and the buffers of an import take.
const BASE_BYTES: u64 = 16 << 20;
/// The memory that a key takes in the index and the MVCC history, beyond its share of etcd's database file.
const KEY_BYTES: u64 = 48;

/// This member's limits, in bytes.
pub(crate) struct Room {
    pub(crate) memory: Option<u64>,
    pub(crate) quota: Option<u64>,
}

/// Runs before a new member writes anything.
pub(crate) fn preflight(client: &Client, room: &Room) -> Result<(), String> {
    let refused = |reason| format!("the preflight check of --import-from has failed: {reason}");
    if let Some(proxy) = client.find_proxy() {
        return Err(refused(format!(
            "{proxy} is a gRPC proxy, which would hide it if the source were replaced. Give the \
             client URLs of the source's members"
        )));
    }
    let source = wait(Source::connect(client, None)).map_err(refused)?;
    let status = wait(source.status()).map_err(refused)?;
    if Release::parse(status.version.as_bytes()) < Release::parse(b"3.4") {
        return Err(refused(format!(
            "the source runs etcd {}. Upgrade it to 3.4 or later",
            status.version
        )));
    }
    let bytes = status.db_size_in_use.unsigned_abs();
    let keys = wait(source.key_sizes()).unwrap_or_else(|| {
        log::warn!(
            "cannot count the source's keys, so the import may need more memory than estimated"
        );
        (0, 0)
    });
    check_room(bytes, keys, room).map_err(refused)?;
    log::info!(version = status.version.as_str(), bytes; "the source of the import fits this member's limits");
    let warning = source.connection().left_behind();
    if !warning.is_empty() {
        log::warn!("{warning}");
    }
    Ok(())
}

fn check_room(bytes: u64, (keys, key_bytes): (usize, usize), room: &Room) -> Result<(), String> {
    // The allocator adds about a quarter to the size of etcd's file.
    let resident = BASE_BYTES + bytes + bytes / 4 + keys as u64 * KEY_BYTES;
    // The memory that is kept free for deleting and compacting keys. A higher `--memory-limit` never
    // increases it, so `resident + reserve` is still enough once the operator has raised the limit to that
    // sum.
    let reserve =
        reserved_bytes(Store::cleanup_bytes_of(keys, key_bytes), room.memory.unwrap_or(0));
    let needs = [
        ("--memory-limit", resident + reserve, room.memory),
        ("--quota-backend-bytes", bytes, room.quota),
    ];
    match needs.into_iter().find(|(_, needed, limit)| limit.is_some_and(|limit| limit < *needed)) {
        Some((flag, needed, limit)) => Err(format!(
            "the source's data needs about {needed} bytes, and {flag} is {}. Compact the source, or \
             leave it room to grow with {flag}={}",
            limit.unwrap_or_default(),
            (needed + needed / 4).next_multiple_of(1_000_000)
        )),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_that_is_too_low_is_named() {
        let check = |memory, quota| check_room(1_000, (0, 0), &Room { memory, quota });
        assert_eq!(check(None, None), Ok(()));
        assert_eq!(check(Some(BASE_BYTES + 1_250), Some(1_000)), Ok(()));
        assert!(check(Some(1_249), None).is_err_and(|it| it.contains("--memory-limit is 1249")));
        assert!(
            check(None, Some(999)).is_err_and(|it| it.contains("--quota-backend-bytes is 999"))
        );
    }

    #[test]
    fn many_small_keys_need_the_cleanup_reserve() {
        let check = |keys, limit| {
            check_room(25_000_000, (keys, 20 * keys), &Room { memory: Some(limit), quota: None })
        };
        assert_eq!(check(300, 100_000_000), Ok(()));
        let refusal = check(300_000, 100_000_000).expect_err("the reserve is 55.5 MB");
        let advised = refusal.split_once("--memory-limit=").and_then(|it| it.1.parse().ok());
        assert_eq!(check(300_000, advised.expect(&refusal)), Ok(()));
    }
}
