//! How many files and sockets this process may hold.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::system::os;

/// Descriptors that are reserved for the WAL, snapshots, listeners and peers. The number is etcd's.
const RESERVED: u64 = 150;

/// Raises the limit as far as the system allows, as Go programs do, and returns it.
#[must_use]
pub fn raise_limit() -> u64 {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: os::open_files_max(limit), maximum: limit.maximum };
    let current = match setrlimit(Resource::Nofile, raised) {
        Ok(()) => raised.current,
        Err(error) => {
            log::warn!(error:% = error; "cannot raise the open file limit");
            limit.current
        }
    };
    // None is no limit at all.
    current.unwrap_or(u64::MAX)
}

/// The current limit.
pub(crate) fn limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// The connection limit for a given file descriptor limit.
#[must_use]
pub fn connections_max(limit: u64) -> usize {
    usize::try_from(limit.saturating_sub(RESERVED).max(limit / 2)).unwrap_or(usize::MAX)
}

/// The limit on concurrent TLS handshakes per kind of listener, for a given file descriptor limit.
#[must_use]
pub fn handshakes_max(limit: u64) -> usize {
    usize::try_from(limit / 16).unwrap_or(usize::MAX).clamp(4, 512)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_leaves_room_for_files() {
        assert_eq!(connections_max(1024), 874);
        assert_eq!(connections_max(64), 32);
        assert!(raise_limit() > 0);
    }
}
