//! Tests snapshots: restores one as `quorractl snapshot restore` does, and starts a member on the result,
//! after a power cut and an interrupted start.

use std::time::Duration;

use bytes::Bytes;
use quorra_core::disk::{DiskOp, File};
use quorra_core::identity::ClusterId;
use quorra_core::raft::{Index, Position};
use quorra_core::replica::Bootstrap;
use quorra_core::store::State;
use quorra_core::store::bolt::{Bolt, Damage};
use quorra_core::store::export::CHECKSUM_BYTES;
use quorra_core::store::import::{import, import_v2, read_metadata};
use quorra_core::store::membership::Membership;
use quorra_core::time::Now;
use sha2::{Digest, Sha256};

use crate::chance::Chance;
use crate::check::{Verdict, Violation, require};
use crate::disk::{Condition, Crash, Disk};
use crate::faults::Knobs;
use crate::member::identity;
use crate::member::{StartError, bootstrap, options, recover};
use crate::restored::{Restored, SLICE_KEYS};

/// Restores what `Snapshot` has streamed.
///
/// # Errors
/// When the snapshot is rejected, or the restored member does not start with the snapshot's state.
pub(crate) fn restore(
    file: Bytes,
    knobs: &Knobs,
    now: Now,
    chance: Chance,
) -> Result<Restored, Violation> {
    let founder = identity(0);
    let bootstrap = bootstrap(ClusterId::of(&[founder.id]), founder.id, vec![founder]);
    let mut disk = Disk::new(Condition::good((Duration::ZERO, Duration::ZERO)), chance);
    let (index, mut state) = onto(&mut disk, file, &bootstrap, Bootstrap::FOUNDED_BEHIND)?;
    start_on(disk, &state, &bootstrap, knobs, now)?;
    Ok(Restored::of(index, &mut state))
}

/// Makes an empty disk the data directory of an initial member that starts from a snapshot. Returns the
/// snapshot's applied index and its state.
pub(crate) fn onto(
    disk: &mut Disk,
    mut file: Bytes,
    bootstrap: &Bootstrap,
    at: Position,
) -> Result<(Index, State), Violation> {
    let checksum = file.split_off(file.len().saturating_sub(CHECKSUM_BYTES));
    require(Sha256::digest(&file)[..] == checksum, || "a snapshot has a wrong checksum".into())?;
    let members = bootstrap.members.iter().map(|member| (member.id, member.clone())).collect();
    let membership = Membership { cluster: bootstrap.cluster, members, removed: [].into() };
    let refused = |damage: Damage| Violation(format!("a snapshot is refused: {damage:?}"));
    let bolt = Bolt::open(&file).map_err(refused)?;
    let index = Index(read_metadata(&bolt).map_err(refused)?.applied_index);
    let v2 = import_v2(&bolt).map_err(refused)?.unwrap_or_default();
    let (mut state, _) = import(&bolt, membership, v2, -1, SLICE_KEYS).map_err(refused)?;
    state.check();
    install_at(disk, &mut state, bootstrap, at);
    Ok((index, state))
}

/// Makes an empty disk the data directory of an initial member that starts with this state.
pub(crate) fn install(disk: &mut Disk, state: &mut State, bootstrap: &Bootstrap) {
    install_at(disk, state, bootstrap, Bootstrap::FOUNDED_BEHIND);
}

fn install_at(disk: &mut Disk, state: &mut State, bootstrap: &Bootstrap, at: Position) {
    disk.establish(true);
    let file = File::Checkpoint(at.index.0);
    let mut checkpoint = state.begin_checkpoint(at).expect("nothing is done to a new state");
    let chunks: Vec<_> = std::iter::from_fn(|| checkpoint.next_chunk(state)).collect();
    let write = DiskOp::Write { file, offset: 0, bytes: chunks.concat().into() };
    disk.write_at_start(vec![DiskOp::Create(file), write, DiskOp::Publish(file)]);
    disk.write_at_start(bootstrap.operations());
}

fn start_on(
    mut disk: Disk,
    state: &State,
    bootstrap: &Bootstrap,
    knobs: &Knobs,
    now: Now,
) -> Verdict {
    let mut incomplete = disk.platter();
    let checkpoint = File::Checkpoint(Bootstrap::FOUNDED_BEHIND.index.0);
    incomplete.write_at_start(vec![DiskOp::Remove(checkpoint)]);
    let started =
        recover(&mut incomplete, options(knobs, bootstrap.member, 1, 0), (None, false), now);
    require(started.is_err(), || "a restored member starts without its checkpoint".into())?;
    disk.condition.interrupts = true;
    let replica = loop {
        disk.crash(Crash::Power);
        match recover(&mut disk, options(knobs, bootstrap.member, 1, 0), (None, false), now) {
            Ok(replica) => break replica,
            Err(StartError::Disk) => {}
            Err(error) => {
                return Err(Violation(format!("a restored member does not start: {error}")));
            }
        }
    };
    let is_same = state.hash().is_some() && replica.state().hash() == state.hash();
    require(is_same, || "a restored member holds another state than its snapshot".into())
}
