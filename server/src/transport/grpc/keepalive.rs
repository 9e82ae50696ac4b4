//! Detects a dead connection with HTTP/2 pings.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use h2::{Ping, PingPong};
use tokio::time::{sleep, timeout};

/// What the calls of one connection tell its keepalive task. Each open call holds a strong reference.
#[derive(Debug, Default)]
pub(super) struct Activity {
    has_received: AtomicBool,
}

impl Activity {
    /// Records that response data has arrived.
    pub(super) fn on_data(&self) {
        self.has_received.store(true, Ordering::Relaxed);
    }

    /// Whether data has arrived since this was last called.
    fn take_received(&self) -> bool {
        self.has_received.swap(false, Ordering::Relaxed)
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
        activity.take_received();
        let mut acknowledgment = pin!(pings.ping(Ping::opaque()));
        loop {
            match timeout(limit, &mut acknowledgment).await {
                Ok(Ok(_)) => break,
                // On a slow link, the acknowledgment waits behind a whole flow-control window of data.
                Err(_) if activity.take_received() => {}
                Ok(Err(_)) | Err(_) => return,
            }
        }
    }
}
