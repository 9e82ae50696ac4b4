//! Decides which keys an apply writes.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorra_net::proto::KeyValue;

use super::listed;
use super::tree::Files;
use crate::go;

/// A key with its value before and after. None means that it does not exist.
#[derive(Debug)]
pub(super) struct Change {
    pub(super) key: Bytes,
    pub(super) old: Option<Bytes>,
    pub(super) new: Option<Bytes>,
}

impl Change {
    pub(super) fn action(&self) -> &'static str {
        match (&self.old, &self.new) {
            (None, _) => "create",
            (_, None) => "delete",
            _ => "update",
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Plan {
    /// Sorted by key.
    pub(super) changes: Vec<Change>,
    /// The keys that have no file, and stay.
    pub(super) kept: Vec<Bytes>,
}

#[derive(Debug, thiserror::Error)]
#[error(
    "these keys have a lease, so they belong to a running program. Remove their files, or delete the keys:{}",
    listed(.0.iter().map(|key| go::quote(key)))
)]
pub(super) struct LeasedKeys(Vec<Bytes>);

impl Plan {
    /// What it takes to make the `live` keys of `prefix` equal to `files`.
    pub(super) fn new(
        prefix: &str,
        files: &Files,
        live: &[KeyValue],
        prunes: bool,
    ) -> Result<Self, LeasedKeys> {
        let key = |name: &[u8]| Bytes::from([prefix.as_bytes(), name].concat());
        let mut wanted =
            BTreeMap::from_iter(files.iter().map(|(name, it)| (key(name), it.clone())));
        let (mut plan, mut leased) = (Self::default(), Vec::new());
        for KeyValue { key, value, lease, .. } in live.iter().cloned() {
            match wanted.remove(&key) {
                Some(new) if new == value => {}
                Some(_) if lease != 0 => leased.push(key),
                None if lease != 0 || !prunes => plan.kept.push(key),
                new => plan.changes.push(Change { key, old: Some(value), new }),
            }
        }
        let created = wanted.into_iter().map(|(key, it)| Change { key, old: None, new: Some(it) });
        plan.changes.extend(created);
        plan.changes.sort_by(|one, other| one.key.cmp(&other.key));
        if leased.is_empty() { Ok(plan) } else { Err(LeasedKeys(leased)) }
    }

    /// How many keys are created, updated and deleted.
    pub(super) fn counts(&self) -> [usize; 3] {
        ["create", "update", "delete"]
            .map(|action| self.changes.iter().filter(|it| it.action() == action).count())
    }

    /// Whether `live` shows the result of every change.
    pub(super) fn is_applied(&self, live: &[KeyValue]) -> bool {
        let live = BTreeMap::from_iter(live.iter().map(|it| (&it.key, &it.value)));
        self.changes.iter().all(|it| live.get(&it.key).copied() == it.new.as_ref())
    }
}

/// The keys that were put or deleted between two reads, apart from those with a lease.
pub(super) fn modified(before: &[KeyValue], after: &[KeyValue]) -> BTreeSet<Bytes> {
    let [before, after] = [before, after].map(|pairs| {
        let unleased = pairs.iter().filter(|it| it.lease == 0);
        BTreeSet::from_iter(unleased.map(|it| (it.key.clone(), it.mod_revision)))
    });
    before.symmetric_difference(&after).map(|(key, _)| key.clone()).collect()
}

#[cfg(test)]
mod tests {
    use proptest::collection::btree_map;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_plan_gives_the_files_with_the_fewest_writes_and_spares_leases(
            files in btree_map("[a-f]", "[xy]?", 0..5),
            live in btree_map("[a-f]", ("[xy]?", prop::bool::weighted(0.2)), 0..5),
            prunes: bool,
        ) {
            let files = Files::from_iter(files.into_iter().map(|(name, it)| (name.into(), it.into())));
            let before = Vec::from_iter(live.into_iter().map(|(name, (value, is_leased))| KeyValue {
                key: format!("/{name}").into(),
                value: value.into(),
                lease: is_leased.into(),
                ..Default::default()
            }));
            let differs = |it: &KeyValue| files.get(&it.key[1..]).is_some_and(|new| *new != it.value);
            let plan = Plan::new("/", &files, &before, prunes);
            prop_assert_eq!(plan.is_err(), before.iter().any(|it| it.lease != 0 && differs(it)));
            let Ok(plan) = plan else { return Ok(()) };

            let mut after = before.clone();
            for Change { key, new, .. } in &plan.changes {
                let old = after.extract_if(.., |it| it.key == *key).next();
                prop_assert!(old.as_ref().is_none_or(|it| it.lease == 0));
                prop_assert_ne!(&old.map(|it| it.value), new);
                let put = |value| KeyValue { key: key.clone(), value, mod_revision: 1, ..Default::default() };
                after.extend(new.clone().map(put));
            }
            let file = |it: &KeyValue| (it.key.slice(1..), it.value.clone());
            let spared = before.iter().filter(|it| !prunes || it.lease != 0);
            let expected = Files::from_iter(spared.map(file).chain(files));
            prop_assert_eq!(Files::from_iter(after.iter().map(file)), expected);
            prop_assert!(plan.is_applied(&after));
            prop_assert_eq!(plan.is_applied(&before), plan.changes.is_empty());
            prop_assert!(modified(&before, &after).iter().eq(plan.changes.iter().map(|it| &it.key)));
        }
    }
}
