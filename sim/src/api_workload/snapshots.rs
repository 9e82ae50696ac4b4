//! Restores a downloaded snapshot, and compares it with the models at the entry that it names.

use bytes::BytesMut;
use quorra_core::store::v2::{Get, Path};
use quorra_core::store::v3::auth::Refusal;
use quorra_net::proto::{EventType, KeyValue, SnapshotResponse};

use super::ledger::{Ledger, Sent, State};
use super::peer::clock;
use super::response::{Response, one_of, owned};
use super::validation::failure;
use crate::chance::Chance;
use crate::check::{Rule, Under, Verdict, require};
use crate::faults::Knobs;
use crate::restore::restore;
use crate::restored::Restored;

/// Checks a snapshot download. `has_v2` is false if v2 authentication is enabled and the client is not
/// v2's root, in which case the snapshot must lack the v2 keys.
pub(super) fn check(
    response: &Response,
    (ledger, sent): (&Ledger, Sent),
    knobs: &Knobs,
    has_v2: bool,
) -> Verdict {
    let parts = response.clone().messages::<SnapshotResponse>()?;
    if let Some(error) = response.error() {
        // If users or roles change while a download waits to begin, it may fail as outdated.
        let is_outdated = parts.is_empty() && ledger.have_rules_changed(sent);
        return one_of(&Some(error), [is_outdated.then(|| owned(failure(Refusal::OldRevision)))]);
    }
    let mut file = BytesMut::new();
    let length: usize = parts.iter().rev().skip(1).map(|part| part.blob.len()).sum();
    for part in &parts {
        file.extend_from_slice(&part.blob);
        one_of(&part.remaining_bytes, [length.saturating_sub(file.len()) as u64])?;
    }
    let restored = restore(file.freeze(), knobs, clock(ledger.now), Chance::new(ledger.now))?;
    let state = ledger.since(sent).iter().rfind(|state| state.index <= restored.index.0);
    let state = state.ok_or_else(|| Rule::Linearizable.broken("the snapshot is outdated"))?;
    compare(&restored, state, has_v2).under(Rule::Checkpoint)
}

fn compare(restored: &Restored, state: &State, has_v2: bool) -> Verdict {
    let store = &state.v3;
    let (oldest, newest) = (store.compacted().max(1), store.revision());
    one_of(&[restored.compact_revision.max(1), restored.revision], [[oldest, newest]])?;
    for (records, revision) in restored.keys.iter().zip([oldest, newest]) {
        let keys = store.at(revision).keys.values().map(|kv| KeyValue::clone(kv));
        one_of(&Vec::from_iter(records.iter().map(KeyValue::from)), [keys.collect()])?;
    }
    let history = (oldest + 1..=newest).map(|revision| store.at(revision));
    let events = history.clone().flat_map(|revision| &revision.events);
    let events = events.map(|it| (it.kind == EventType::DELETE, it.kv.clone().unwrap_or_default()));
    let changes = restored.changes.iter().map(|it| (it.is_removal, KeyValue::from(&it.record)));
    one_of(&Vec::from_iter(changes), [events.collect()])?;
    let origins =
        history.map(|it| (it.origin.milliseconds, it.origin.user.as_deref().map(String::from)));
    one_of(&restored.authorships, [origins.collect()])?;
    let leases = restored.leases.iter().map(|lease| lease.0);
    one_of(&Vec::from_iter(leases), [store.leases.keys().copied().collect()])?;
    one_of(&&restored.rules, [&state.admin.v3_auth.rules])?;

    let all = Get { path: Path::root(), recursive: true, sorted: true };
    if !has_v2 {
        let is_empty = restored.v2.1.as_ref().is_none_or(|root| root.nodes.is_empty());
        return require(is_empty, || "it has v2 keys that the client may not read".into());
    }
    one_of(&restored.v2, [(state.v2.index(), state.v2.get(&all).ok().map(|event| event.node))])
}
