//! The check before `import end-watch`. Without the watch, a lease that is renewed only at the source
//! expires here, and its lock gets a second holder.

use std::time::{Duration, Instant};

use quorra_net::proto::{
    LeaseLeasesRequest, LeaseLeasesResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};

use super::{CallError, Client, ERROR, Kind, ask, failed};
use crate::failure::{Failure, Outcome};
use crate::go;
use crate::restore_point::show;

const POLL: Duration = Duration::from_millis(200);
/// How long the leader may need to notice a renewal, or that the source has stopped.
const DETECTION: Duration = Duration::from_secs(4);
/// Renewals that are further apart are not waited for.
const PERIOD_MAX: Duration = Duration::from_secs(20);
/// The TTLs of so many leases decide how long to wait.
const SAMPLED_LEASES: usize = 100;

/// Fails if a lease is renewed at the source. One status is not enough: a leader that has just begun to
/// watch has seen no renewal yet, and it reports those of a stopped source for a moment longer.
pub(super) fn check(client: &Client) -> Outcome {
    // Leases that cannot be read count as having the longest period.
    let Some(period) = longest_period(client).unwrap_or(Some(PERIOD_MAX)) else { return Ok(()) };
    show("Checking whether leases are renewed at the source");
    let outcome = observe(client, period);
    show("");
    outcome
}

fn observe(client: &Client, period: Duration) -> Outcome {
    let [mut unreachable, mut quiet, mut renewed] = [Duration::ZERO; 3];
    while unreachable < DETECTION {
        let began = Instant::now();
        std::thread::sleep(POLL);
        let status = ask(client, "status").map_err(Failure::of_admin_call)?;
        match (status.unverified.is_empty(), status.renewed_leases.is_empty()) {
            (false, _) => unreachable += began.elapsed(),
            (true, true) => quiet += began.elapsed(),
            (true, false) => renewed += began.elapsed(),
        }
        if renewed >= DETECTION {
            let leases = go::visible(&status.renewed_leases.join(", "));
            let reason = format!(
                "clients still renew leases at the source: {leases}. Without the watch they would expire \
                 here, and their locks could get a second holder. Move those clients and stop the source \
                 first. To end the watch anyway, add --force"
            );
            return Err(failed(ERROR, reason));
        }
        if quiet >= period + DETECTION {
            show("");
            eprintln!(
                "Warning: the source is still running. Stop it, so that no client renews a lease there."
            );
            break;
        }
    }
    Ok(())
}

/// How long to wait for a renewal. etcd's clients renew after a third of the TTL. None without leases.
fn longest_period(client: &Client) -> Result<Option<Duration>, CallError> {
    let listed: LeaseLeasesResponse =
        client.call("etcdserverpb.Lease/LeaseLeases", &LeaseLeasesRequest {}, Kind::Read)?;
    let mut longest = None;
    for lease in listed.leases.iter().take(SAMPLED_LEASES) {
        let request = LeaseTimeToLiveRequest { id: lease.id, keys: false };
        let found: LeaseTimeToLiveResponse =
            client.call("etcdserverpb.Lease/LeaseTimeToLive", &request, Kind::Read)?;
        let period = Duration::from_secs(found.granted_ttl.unsigned_abs()) / 3;
        longest = longest.max(Some(if period <= PERIOD_MAX { period } else { Duration::ZERO }));
    }
    Ok(longest)
}
