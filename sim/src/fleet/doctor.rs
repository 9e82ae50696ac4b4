//! Checks the verdict and the findings that `quorractl doctor` gets from a member, and follows its advice.

use quorra_core::limits::SET_ASIDE_STATES_MAX;
use quorra_net::host::Input;
use quorra_net::proto::PutRequest;
use quorra_net::proto::insight::{FindingsRequest, FindingsResponse};
use quorra_net::statistics::SetAsideState;

use super::machine::address_of;
use super::waiting::Waiting;
use super::{Fleet, SECOND};
use crate::check::{Rule, Verdict, Violation};
use crate::disturbances::{self, Cause, DELAYS, Need, Scope};

/// How long a verdict may lag behind the cluster.
const PATIENCE: u64 = 30 * SECOND;

/// The findings of a member whose verdict is "Healthy".
async fn if_healthy(
    workload: &mut impl Waiting,
    seat: usize,
) -> Result<Option<FindingsResponse>, Violation> {
    let response = workload
        .ask::<FindingsResponse>(seat, "quorra.Insight/Findings", &FindingsRequest {})
        .await?;
    Ok(response.ok().filter(|it| it.level == "good"))
}

/// The machines of the voters that a member lists. The member itself maps to `seat`: if it runs on a copied
/// disk, its listed address is that of the original machine.
fn voters(workload: &mut impl Waiting, seat: usize) -> Vec<usize> {
    let replica = workload.fleet().machines[seat].replica();
    let members = replica.into_iter().flat_map(|it| it.membership().members.values());
    members
        .filter(|it| !it.is_learner)
        .filter_map(|it| match replica?.id() == it.id {
            true => Some(seat),
            false => Some(address_of(it.peer_urls.first()?)?.0),
        })
        .collect()
}

/// For as long as this member says "Healthy", every voter must be able to commit a write.
pub(crate) async fn check_verdict(workload: &mut impl Waiting, seat: usize) -> Verdict {
    for voter in voters(workload, seat) {
        let end = workload.fleet().now + PATIENCE;
        while if_healthy(workload, seat).await?.is_some() && voters(workload, seat).contains(&voter)
        {
            let now = workload.fleet().now;
            let request = PutRequest { key: now.to_string().into(), ..PutRequest::default() };
            let result = workload.ask::<()>(voter, "etcdserverpb.KV/Put", &request).await?;
            Rule::Diagnosis.require(result.is_ok() || now < end, || {
                format!(
                    "m{seat} reports a healthy cluster, but a write at m{voter} gets {result:?}"
                )
            })?;
            if result.is_ok() {
                break;
            }
            workload.wait(SECOND).await?;
        }
    }
    Ok(())
}

/// The disturbances, such as injected faults, that can explain this finding in a healthy cluster.
fn need_of(finding: &str) -> Need<'static> {
    use Cause::{Backup, Damage, Down, Election, Fork, Link, Membership, Pause, SlowDisk, Weather};
    use Scope::{Any, Listed};
    /// Some findings report past events. This delay is longer than a run, so any earlier cause counts.
    const PAST: u64 = 15 * 60 * SECOND;
    let (delay, causes): (_, &[(Scope, &[Cause])]) = match finding {
        "elections" => (PAST, &[(Listed, &[Election, Fork, Down, Weather])]),
        "self-repair" => (PAST, &[(Listed, &[Damage, Fork])]),
        "restored-without-backup" | "cluster-replaced" | "backup-other-history" => {
            (PAST, &[(Any, &[Fork, Damage])])
        }
        "backup-old" | "backup-damaged" | "backup-unpruned" | "backup-takeover" => {
            (PAST, &[(Any, &[Backup, Fork, Cause::WrongClock])])
        }
        "clock-skew" => (PATIENCE, &[(Listed, &[Cause::WrongClock, Link, Pause, Weather])]),
        "slow-disk" => (4 * PATIENCE, &[(Listed, &[SlowDisk, Pause, Cause::Latency])]),
        "slow-link" => (PATIENCE, &[(Listed, &[Link, Weather, Pause, Cause::Latency])]),
        "memory-limit" => (PATIENCE, &[(Listed, &[Cause::MemoryLimit])]),
        "learner-stuck" => (0, &[(Listed, &[Cause::Learner])]),
        "mixed-versions" | "upgrade-pending" => {
            (PATIENCE, &[(Listed, &[Cause::OldVersion, Cause::OldFormat])])
        }
        _ => (PATIENCE, &[(Listed, DELAYS), (Any, &[Membership, Fork])]),
    };
    Need { rule: Rule::Diagnosis, causes, delay }
}

/// Waits until this member reports "Healthy", as it must when all members run. Each finding above the level
/// info must be explained by a disturbance.
pub(crate) async fn await_health(workload: &mut impl Waiting, seat: usize) -> Verdict {
    let end = workload.fleet().now + 3 * PATIENCE;
    while workload.fleet().now < end {
        if let Some(FindingsResponse { mut findings, .. }) = if_healthy(workload, seat).await? {
            let is_pair = voters(workload, seat).len() == 2;
            findings.retain(|it| it.level != "note" && !(is_pair && it.id == "no-margin"));
            Rule::Diagnosis.judge();
            let fleet = workload.fleet();
            return findings.iter().try_for_each(|finding| {
                disturbances::explain(fleet, (seat, fleet.now), &need_of(&finding.id), || {
                    format!("m{seat} reports {finding:?}")
                })
            });
        }
        workload.wait(SECOND / 2).await?;
    }
    Err(Rule::Diagnosis
        .broken(&format!("all members run, and m{seat} never reports a healthy cluster")))
}

/// Finds a member that cannot repair itself because it keeps the maximum number of old states from earlier
/// repairs, and deletes the oldest. Returns false if there is no such member.
pub(crate) fn unblock_repair(fleet: &mut Fleet) -> bool {
    let blocked = fleet.machines.iter().position(|it| {
        it.replica().is_some_and(|replica| replica.repair_obstacle().is_some())
            && it.disk.all_set_aside_numbers().len() >= SET_ASIDE_STATES_MAX
    });
    let Some(seat) = blocked else { return false };
    let disk = &mut fleet.machines[seat].disk;
    disk.make_room_for_repair();
    let states = disk.all_set_aside_numbers().into_iter().map(|number| {
        let mut state = SetAsideState::default();
        state.number = number;
        state
    });
    fleet.tell(seat, fleet.machines[seat].incarnation, Input::SetAside(states.collect()));
    true
}
