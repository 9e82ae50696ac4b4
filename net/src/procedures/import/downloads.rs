//! Cancels a snapshot download if the member that sends it has stopped serving.
//!
//! A member of the source (the etcd cluster being imported) still sends its snapshot while it is cut off from
//! its cluster. The import would miss changes of users until the download ends. And a defragmentation of etcd
//! waits for the download, while it blocks that member's requests.

use quorra_core::time::Duration;

use super::concurrency::race;
use super::{CallError, Environment, Source, Stop};

/// The pause between two reads that probe the member.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// How long the probes may keep failing after the first has failed. It outlasts an election or a stalled link.
const FAILURE_TIME_MAX: Duration = Duration::from_secs(30);

/// Waits for a download from `source`, as long as that member serves linearizable reads.
pub(super) async fn while_serving<E: Environment, T>(
    source: &Source<'_, E>,
    download: impl Future<Output = Result<T, CallError>>,
) -> Result<T, Stop> {
    let downloading =
        async { download.await.map_err(|error| error.describe("download the source's snapshot")) };
    let probing = async {
        let (env, mut failing_since) = (source.env(), None);
        loop {
            env.sleep(PROBE_INTERVAL).await;
            match source.header().await {
                Ok(_) => failing_since = None,
                Err(stop) => {
                    let since = *failing_since.get_or_insert_with(|| env.now());
                    if env.now() >= since + FAILURE_TIME_MAX {
                        return Err(stop);
                    }
                }
            }
        }
    };
    race(downloading, probing).await
}
