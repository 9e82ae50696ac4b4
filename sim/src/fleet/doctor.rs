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

/// The machines of the voters that a member lists. A copy of a disk lists its original's address as its own.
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

/// A complete cluster becomes "Healthy". If nothing has disturbed it, no finding is above info.
pub(crate) async fn await_health(workload: &mut impl Waiting, seat: usize) -> Verdict {
    let end = workload.fleet().now + 3 * PATIENCE;
    while workload.fleet().now < end {
        if let Some(FindingsResponse { mut findings, .. }) = if_healthy(workload, seat).await? {
            let is_pair = voters(workload, seat).len() == 2;
            findings.retain(|it| it.level != "note" && !(is_pair && it.id == "no-margin"));
            return Rule::Diagnosis.require_unless(
                workload.fleet().is_disturbed,
                findings.is_empty(),
                || format!("without any fault, m{seat} reports {findings:?}"),
            );
        }
        workload.wait(SECOND / 2).await?;
    }
    Err(Rule::Diagnosis
        .broken(&format!("all members run, and m{seat} never reports a healthy cluster")))
}

/// Deletes the oldest set-aside state of a member that their limit blocks. False if there is no such member.
pub(crate) fn unblock_repair(fleet: &mut Fleet) -> bool {
    let blocked = fleet.machines.iter().position(|it| {
        it.replica().is_some_and(|replica| replica.repair_obstacle().is_some())
            && it.disk.all_set_aside_numbers().len() == SET_ASIDE_STATES_MAX
    });
    let Some(seat) = blocked else { return false };
    let disk = &mut fleet.machines[seat].disk;
    disk.delete_oldest_set_aside();
    let states = disk.all_set_aside_numbers().into_iter().map(|number| {
        let mut state = SetAsideState::default();
        state.number = number;
        state
    });
    fleet.tell(seat, fleet.machines[seat].incarnation, Input::SetAside(states.collect()));
    true
}
