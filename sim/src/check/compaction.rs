//! Checks that a compaction frees deleted values. Of the keys deleted at exactly the compaction revision,
//! only the tombstones may stay.

use bytes::Bytes;
use quorra_core::format::Level;
use quorra_core::store::State;
use quorra_core::store::v3::{Footprint, Interval};

/// Describes a deleted value that a member at rest still holds, if there is one.
#[must_use]
pub fn kept_value(state: &State) -> Option<String> {
    let (revision, all) = (state.v3().compact_revision(), Interval::From(Bytes::from_static(&[0])));
    if state.level() < Level::Two || revision < 2 {
        return None;
    }
    let deleted = state.v3().changes(&all, revision, 0).filter(|change| change.is_removal);
    // A value put at the compaction revision must stay, because a watch from that revision receives it.
    let mut older = deleted.map(|change| change.record).filter(|it| it.mod_revision() < revision);
    let key = String::from_utf8_lossy(older.find(|record| !record.value().is_empty())?.key());
    Some(format!("{key} was deleted and compacted at revision {revision}, and its value is kept"))
}

/// Describes the waste if an idle member's memory blocks exceed its live records by more than a tenth. Two
/// more blocks are allowed: those that were being filled at the last compaction.
pub(crate) fn kept_blocks(state: &State) -> Option<String> {
    // The caller polls, and measuring visits every version, so measure only once the store is idle.
    if state.v3().has_work() {
        return Some("the v3 store has unfinished work".into());
    }
    let Footprint { held_bytes, live_bytes, block_bytes, .. } = state.v3().footprint();
    (held_bytes > live_bytes + live_bytes / 10 + 2 * block_bytes)
        .then(|| format!("{held_bytes} bytes of blocks are kept for {live_bytes} bytes of records"))
}
