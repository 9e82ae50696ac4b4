//! Checks whether the source's data will fit, and says what is not imported.

use quorra_core::store::import::Release;
use quorra_net::procedures::import::{Connection, Source};

use super::source::Client;
use crate::grpc::wait;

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
    check_room(bytes, room).map_err(refused)?;
    log::info!(version = status.version.as_str(), bytes; "the source of the import fits this member's limits");
    let warning = source.connection().left_behind();
    if !warning.is_empty() {
        log::warn!("{warning}");
    }
    Ok(())
}

fn check_room(bytes: u64, room: &Room) -> Result<(), String> {
    // The index and the allocator add about a quarter to the size of etcd's file.
    let needs = [
        ("--memory-limit", bytes + bytes / 4, room.memory),
        ("--quota-backend-bytes", bytes, room.quota),
    ];
    match needs.into_iter().find(|(_, needed, limit)| limit.is_some_and(|limit| limit < *needed)) {
        Some((flag, needed, limit)) => Err(format!(
            "the source's data needs about {needed} bytes, and {flag} is {}. Raise it, or compact the source",
            limit.unwrap_or_default()
        )),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_that_is_too_low_is_named() {
        let check = |memory, quota| check_room(1_000, &Room { memory, quota });
        assert_eq!(check(None, None), Ok(()));
        assert_eq!(check(Some(1_250), Some(1_000)), Ok(()));
        assert!(check(Some(1_249), None).is_err_and(|it| it.contains("--memory-limit is 1249")));
        assert!(
            check(None, Some(999)).is_err_and(|it| it.contains("--quota-backend-bytes is 999"))
        );
    }
}
