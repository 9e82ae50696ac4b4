//! The check before `import end-watch`.
//!
//! After an import, the leader keeps observing the old etcd cluster (the *source*), where clients may still
//! renew their leases. Once this *watch* ends, such a lease expires in the new cluster, and a lock that
//! depends on it can get a second holder.

use std::time::{Duration, Instant};

use quorra_net::proto::admin::ImportResponse;

use super::{Client, ERROR, ask, failed};
use crate::failure::{Failure, Outcome};
use crate::go;
use crate::restore_point::show;

const POLL: Duration = Duration::from_millis(200);
/// How long the leader may need to notice a renewal, or that the source has stopped.
const DETECTION: Duration = Duration::from_secs(4);
/// A lease with a longer TTL is not waited for.
const TTL_MAX: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    Stopped,
    Unreachable,
    Renewing,
    Quiet,
}

impl Source {
    fn of(status: &ImportResponse) -> Self {
        match () {
            () if status.source_stopped => Self::Stopped,
            () if !status.unverified.is_empty() => Self::Unreachable,
            () if status.renewed_leases.is_empty() => Self::Quiet,
            () => Self::Renewing,
        }
    }
}

/// Passes if no imported lease has keys, if the source has stopped, or if it has renewed no lease for a
/// whole TTL. One status is not enough, because the leader notices each change late.
pub(super) fn check(client: &Client) -> Outcome {
    show("Checking whether leases are renewed at the source");
    let obstacle = observe(client);
    show("");
    let Some(obstacle) = obstacle? else { return Ok(()) };
    let reason = format!(
        "{}. Without the watch, leases that are renewed there would expire here, and their locks could \
         get a second holder. Move the clients and stop the source first. If it is stopped, or to end \
         the watch anyway, add --force",
        go::visible(&obstacle)
    );
    Err(failed(ERROR, reason))
}

/// Returns why the watch is still needed, if it is.
fn observe(client: &Client) -> Result<Option<String>, Failure> {
    let began = Instant::now();
    let (mut last, mut since) = (None, began);
    while began.elapsed() < 2 * TTL_MAX {
        let status = ask(client, "status").map_err(Failure::of_admin_call)?;
        let source = Source::of(&status);
        if last.replace(source) != Some(source) {
            since = Instant::now();
        }
        let ttl = status.longest_lease_ttl.map_or(Duration::MAX, Duration::from_secs);
        let obstacle = match source {
            _ if !status.watching || ttl.is_zero() && source != Source::Renewing => {
                return Ok(None);
            }
            _ if since.elapsed() < DETECTION => None,
            Source::Stopped => return Ok(None),
            // A request to a source that is shutting down may first have to time out.
            Source::Unreachable if since.elapsed() < 2 * DETECTION => None,
            Source::Unreachable => {
                Some(format!("the source may still be running: {}", status.unverified))
            }
            Source::Renewing => {
                let leases = status.renewed_leases.join(", ");
                Some(format!("clients still renew leases at the source: {leases}"))
            }
            Source::Quiet if ttl > TTL_MAX => Some(
                "the source is running, and it would take too long to rule out renewals".into(),
            ),
            Source::Quiet if since.elapsed() < ttl + DETECTION => None,
            Source::Quiet => {
                show("");
                eprintln!(
                    "Warning: the source is still running. Stop it, so that no client renews a lease there."
                );
                return Ok(None);
            }
        };
        if obstacle.is_some() {
            return Ok(obstacle);
        }
        std::thread::sleep(POLL);
    }
    Ok(Some("the source answers only some of the time".into()))
}
