//! Detects a dead connection with HTTP/2 pings.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use h2::{Ping, PingPong};
use tokio::time::{sleep, timeout};

/// What the calls of one connection have received. Each open call holds a strong reference.
#[derive(Debug, Default)]
pub(super) struct Activity {
    all_bytes: AtomicU64,
    unary_bytes: AtomicU64,
}

/// How much response data the calls of a connection have read.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Received {
    pub(super) all_bytes: u64,
    /// The part that belongs to unary calls, not to streams.
    pub(super) unary_bytes: u64,
}

impl Activity {
    /// Records that a call has read response data.
    pub(super) fn on_data(&self, bytes: u64, is_unary: bool) {
        self.all_bytes.fetch_add(bytes, Ordering::Relaxed);
        if is_unary {
            self.unary_bytes.fetch_add(bytes, Ordering::Relaxed);
        }
    }

    pub(super) fn received(&self) -> Received {
        Received {
            all_bytes: self.all_bytes.load(Ordering::Relaxed),
            unary_bytes: self.unary_bytes.load(Ordering::Relaxed),
        }
    }
}

/// Sends a ping after each `interval` while calls are open. Returns if neither its acknowledgment nor response
/// data arrives within `limit`.
pub(super) async fn until_dead(
    mut pings: PingPong,
    activity: Arc<Activity>,
    interval: Duration,
    limit: Duration,
) {
    loop {
        sleep(interval).await;
        // This task holds one reference itself. Servers treat pings without open calls as abuse.
        if Arc::strong_count(&activity) == 1 {
            continue;
        }
        let mut acknowledgment = pin!(pings.ping(Ping::opaque()));
        loop {
            let before = activity.received().all_bytes;
            match timeout(limit, &mut acknowledgment).await {
                Ok(Ok(_)) => break,
                // On a slow link, the acknowledgment waits behind a whole flow-control window of data.
                Err(_) if activity.received().all_bytes > before => {}
                Ok(Err(_)) | Err(_) => return,
            }
        }
    }
}
