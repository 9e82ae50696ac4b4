//! Detects a dead connection with HTTP/2 pings.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use h2::{Ping, PingPong};
use tokio::time::{sleep, timeout};

use super::activity::Activity;

/// Sends a ping after each `interval` while calls are open. Returns if neither its acknowledgment nor anything
/// else arrives within `limit`.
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
