//! Checks salvage, which recovers what is intact from damaged files. It must yield a state that the cluster
//! has had, even after a self-repair has set the files aside (moved them elsewhere).

use std::collections::BTreeMap;

use quorra_core::plant::Bug;
use quorra_core::raft::{Entry, Index};
use quorra_core::replica::{RecoveryError, Replica};
use quorra_core::salvage::Salvaged;

use super::{Rule, Verdict, Violation, derived};
use crate::disk::Disk;

type Ledger = BTreeMap<Index, Entry>;

/// Checks the salvage of a damaged disk before a start. Returns the index up to which the member's current
/// files can be salvaged.
pub(crate) fn before_start(seat: usize, disk: &Disk, ledger: &Ledger) -> Result<Index, Violation> {
    check(seat, disk.with_more_damage().salvage_own(), ledger)?;
    check(seat, disk.salvage_own(), ledger)
}

/// Checks that after a start, even an interrupted one, the current or the set-aside files can still be
/// salvaged up to `before`.
pub(crate) fn after_start(seat: usize, disk: &Disk, before: Index, ledger: &Ledger) -> Verdict {
    let mut after = check(seat, disk.salvage_own(), ledger)?;
    if let Some(salvaged) = disk.salvage_set_aside() {
        after = after.max(check(seat, salvaged, ledger)?);
    }
    Rule::SetAside.require(after >= before, || {
        format!("m{seat} could export entry {before} before its start, and now only entry {after}")
    })
}

/// Checks that salvaging an undamaged disk yields as many entries as a normal start recovers from it.
pub(crate) fn check_complete(
    seat: usize,
    disk: &Disk,
    recovered: &Replica,
    ledger: &Ledger,
) -> Verdict {
    let (applied, last) = (recovered.status().applied_index.0, recovered.raft().last().index.0);
    let salvaged = disk.salvage_own();
    let is_torn = salvaged.as_ref().is_ok_and(|it| !it.damage.is_empty());
    // A start ignores a torn record. Salvage reads its intact header, and omits the entries that it overwrites.
    let is_overwritten = |index: Index| {
        let both = recovered.raft().entry(index).zip(ledger.get(&index));
        is_torn && both.is_some_and(|(own, committed)| own.term != committed.term)
    };
    let salvaged = salvaged.and_then(|mut it| Ok((it.at.index.0, it.apply_unconfirmed()?)));
    let is_complete = matches!(salvaged, Ok((at, more))
        if at >= applied && (at + more >= last || is_overwritten(Index(at + more + 1))));
    Rule::Salvage.require(is_complete, || {
        format!(
            "m{seat} would start with {applied} of {last} entries applied, but the committed and \
             the unconfirmed entries of its salvage are {salvaged:?}"
        )
    })
}

/// Checks a member that has replaced its state because it differed from the quorum's. A copy of the old
/// state, at `index`, must survive a power cut.
pub(crate) fn check_outvoted(seat: usize, disk: &Disk, index: Index, ledger: &Ledger) -> Verdict {
    let kept = disk.salvage_outvoted().map(|it| check(seat, it, ledger)).transpose()?;
    Rule::SetAside.require(kept == Some(index), || {
        format!("m{seat} replaces its state at entry {index}, and has a copy of {kept:?}")
    })
}

/// Compares a salvaged state with a replay of the committed log, and returns its index.
fn check(
    seat: usize,
    salvaged: Result<Salvaged, RecoveryError>,
    ledger: &Ledger,
) -> Result<Index, Violation> {
    let Salvaged { state, at, .. } = salvaged
        .map_err(|error| Rule::Salvage.broken(&format!("the salvage of m{seat} fails: {error}")))?;
    // `ledger` has only applied entries, so it may end before the salvaged state: a member can record that an
    // entry is committed, and crash before any member applies it.
    let is_known = ledger.range(..=at.index).count() as u64 == at.index.0;
    if is_known && !Bug::DivergentApply.is_planted() {
        let source = derived::replay(state.membership().cluster, ledger, at.index)?;
        if let Some(part) = state.difference(&source) {
            return Err(Rule::Salvage.broken(&format!(
                "the salvage of m{seat} at entry {} differs from a replay of the log in its {part}",
                at.index
            )));
        }
    }
    Ok(at.index)
}
