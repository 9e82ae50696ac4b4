//! Checks that derived state agrees with what it is derived from. Comparing state hashes is not enough,
//! because a hash covers only a part of the state.

use std::collections::BTreeMap;

use quorra_core::identity::ClusterId;
use quorra_core::plant::Bug;
use quorra_core::raft::{Entry, Index};
use quorra_core::replica::Replica;
use quorra_core::store::State;
use quorra_core::store::command::{Body, Command};

use super::models::decode;
use super::{Rule, Verdict, Violation};
use crate::world::World;

/// Checks that Raft's voters and learners match the member list from which they are derived.
pub(crate) fn check_configuration(replica: &Replica) -> Verdict {
    let (used, listed) = (replica.raft().configuration(), replica.state().configuration());
    Rule::Configuration.require(*used == listed, || {
        format!("the Raft of {} uses {used:?}, but its member list has {listed:?}", replica.id())
    })
}

/// Compares a member's state with one that has applied the committed log from its first entry on, and
/// has never been saved or loaded. Nothing is checked while the member is in the middle of an entry.
pub(crate) fn check_state(replica: &Replica, ledger: &BTreeMap<Index, Entry>) -> Verdict {
    let Some((applied, _)) = replica.state_hash() else { return Ok(()) };
    if !is_replayable(ledger, applied) || Bug::DivergentApply.is_planted() {
        Rule::Checkpoint.excuse();
        return Ok(());
    }
    check_lease_checkpoints(replica, ledger, applied)?;
    let source = replay(replica.membership().cluster, ledger, applied)?;
    Rule::Checkpoint.judge();
    replica.state().difference(&source).map_or(Ok(()), |part| {
        Err(Rule::Checkpoint.broken(&format!(
            "the state of {} at entry {applied} differs from a replay of the log in its {part}",
            replica.id()
        )))
    })
}

/// Whether `ledger`, the committed log, has every entry up to `applied`. It lacks the first ones after a
/// restore or `--force-new-cluster`.
pub(crate) fn is_replayable(ledger: &BTreeMap<Index, Entry>, applied: Index) -> bool {
    ledger.range(..=applied).count() as u64 == applied.0
}

/// Compares a member's state, field by field, with that of a peer that has applied the same entry of their
/// common leader. Returns false if there is no such peer now.
pub(crate) fn check_against_peer(world: &impl World, seat: usize) -> Result<bool, Violation> {
    let place = |replica: &Replica| {
        let (raft, state) = (replica.raft(), replica.state());
        let entry = raft.entry(replica.status().applied_index)?;
        let is_current = entry.term == raft.term() && !state.has_work() && !state.is_blocked();
        is_current.then_some((
            state.history()?.id,
            raft.leader()?,
            entry.index,
            entry.term,
            entry.checksum,
        ))
    };
    let Some((_, Some(own))) = world.replicas().nth(seat) else { return Ok(false) };
    let Some(at) = place(own).filter(|_| !Bug::DivergentApply.is_planted()) else {
        return Ok(false);
    };
    let mut running = world.replicas().filter_map(|(_, replica)| replica);
    let Some(peer) = running.find(|it| it.id() != own.id() && place(it) == Some(at)) else {
        return Ok(false);
    };
    let part = own.state().difference(peer.state());
    Rule::Checkpoint.require(part.is_none(), || {
        let (index, part) = (at.2, part.unwrap_or_default());
        format!("at entry {index}, the states of m{seat} and {} differ in their {part}", peer.id())
    })?;
    Ok(true)
}

/// The state that results from applying the committed log up to `applied`.
pub(crate) fn replay(
    cluster: ClusterId,
    ledger: &BTreeMap<Index, Entry>,
    applied: Index,
) -> Result<State, Violation> {
    let mut source = State::new(1_000);
    source.found_cluster(cluster);
    for (index, entry) in ledger.range(..=applied) {
        let is_applied = source.apply(entry).is_ok();
        Rule::SameEntries.require(is_applied, || format!("entry {index} is not a command"))?;
        while source.has_work() {
            source.work();
        }
    }
    Ok(source)
}

/// Each lease has the remaining time that its newest checkpoint in the log gives.
fn check_lease_checkpoints(
    replica: &Replica,
    ledger: &BTreeMap<Index, Entry>,
    applied: Index,
) -> Verdict {
    replica.state().v3().leases(None).try_for_each(|(id, lease)| {
        let entries = ledger.range(lease.granted_at..=applied).rev();
        let mut checkpoints = entries.flat_map(|(_, entry)| match decode(entry) {
            Ok(Some(Command { body: Body::LeaseCheckpoint(batch), .. })) => batch,
            _ => Vec::new(),
        });
        let newest = checkpoints.find(|it| (it.lease, it.granted_at) == (id, lease.granted_at));
        let logged = newest.map_or(0, |newest| newest.remaining.min(lease.ttl));
        Rule::SameState.require(lease.remaining == logged, || {
            format!("{} has {lease:?}, but the log leaves it {logged} s", replica.id())
        })
    })
}
