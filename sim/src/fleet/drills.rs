//! Failover drills: one member of a healthy cluster stops or crashes, and writes at the others must
//! succeed.

use quorra_core::raft::Term;
use quorra_net::proto::PutRequest;

use super::calls::grpc;
use super::waiting::Waiting;
use super::{Fleet, MILLISECOND, SECOND};
use crate::chance::nanos;
use crate::check::{Rule, Verdict};
use crate::disk::Crash;
use crate::world::{World, processes};

/// The number of writes in one drill. The member goes down after half of them.
const WRITES: usize = 6;

/// The leader and its term, if all machines run and follow it.
fn agreed_leader(fleet: &Fleet) -> Option<(usize, Term)> {
    let seat = fleet.leader()?;
    let leader = fleet.machines[seat].replica()?;
    let agree = (0..fleet.machines.len()).all(|other| {
        !fleet.shared.is_stopping(other)
            && fleet.machines[other].replica().is_some_and(|it| {
                it.is_published()
                    && it.raft().leader() == Some(leader.id())
                    && it.status().applied_index == leader.raft().last().index
            })
    });
    agree.then(|| (seat, leader.raft().term()))
}

/// Takes down a follower, and later the leader. The machines must be the voters of one cluster, without
/// faults.
pub(crate) async fn run(workload: &mut impl Waiting) -> Verdict {
    let fleet = workload.fleet();
    if fleet.machines.len() < 3 || !fleet.swarm.knobs.pre_vote || fleet.lacks_a_disk() {
        return Ok(());
    }
    let timeout = nanos(fleet.swarm.knobs.election_timeout);
    for ends_leader in [false, true] {
        let Some((leader, term)) = agreed_leader(workload.fleet()) else { return Ok(()) };
        let fleet = workload.fleet();
        let seats = fleet.machines.len();
        let victim =
            if ends_leader { leader } else { (leader + 1 + fleet.chance.index(seats - 1)) % seats };
        write_across_end(workload, victim).await?;
        workload.wait(timeout).await?;
        if !ends_leader {
            let now = workload.fleet().machines[leader].replica().map(|it| it.raft().term());
            Rule::StableLeader.require(now == Some(term), || {
                format!("the follower m{victim} has ended, and that has deposed m{leader}")
            })?;
        }
        workload.fleet().start(victim)?;
        // The peers reconnect to the restarted member within this time.
        workload.wait(2 * SECOND).await?;
    }
    Ok(())
}

async fn write_across_end(workload: &mut impl Waiting, victim: usize) -> Verdict {
    let mut writes = Vec::new();
    for step in 0..WRITES {
        let fleet = workload.fleet();
        if step == WRITES / 2 {
            match fleet.chance.pick(&[None, Some(Crash::Process), Some(Crash::Power)]) {
                Some(how) => fleet.crash(victim, how),
                None => processes::ask_to_stop(fleet, victim),
            }
        }
        let seats = fleet.machines.len();
        let seat = (victim + 1 + fleet.chance.index(seats - 1)) % seats;
        let put = PutRequest { key: fleet.now.to_string().into(), ..PutRequest::default() };
        let call = grpc("etcdserverpb.KV/Put", &prost::Message::encode_to_vec(&put));
        writes.push((seat, fleet.shared.installations(seat), fleet.call(seat, &call)));
        let pause = fleet.chance.between(1, 4 * MILLISECOND);
        workload.wait(pause).await?;
    }
    workload.wait_until(10 * SECOND, |_| writes.iter().all(|it| it.2.is_ready())).await?;
    writes.into_iter().try_for_each(|(seat, installations, reply)| {
        // A member that has installed a snapshot cannot know whether that includes the write, so the call may
        // fail.
        let lacks_proof = workload.fleet().shared.installations(seat) != installations;
        let result = reply.message::<()>();
        Rule::Failover.require_unless(lacks_proof, result.is_ok(), || {
            format!("m{victim} has ended, and a write at m{seat} gets {result:?}")
        })
    })
}
