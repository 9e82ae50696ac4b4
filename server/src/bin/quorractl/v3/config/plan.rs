//! Decides which keys an apply writes.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;

use aws_lc_rs::pbkdf2;
use bytes::Bytes;
use quorra_net::proto::KeyValue;
use sha2::{Digest, Sha256};

use super::listed;
use super::tree::Files;
use crate::go;

/// The PBKDF2 rounds of a plan's digest. It appears in CI logs, and is computed from values that may be
/// secret, so guessing them from it must be slow.
const DIGEST_ROUNDS: NonZeroU32 = NonZeroU32::new(100_000).expect("not zero");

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
    /// What it takes to make the `live` keys of `prefix` equal to `files`. `prunes` decides by its name
    /// whether a key without a file is deleted.
    pub(super) fn new(
        prefix: &str,
        files: &Files,
        live: &[KeyValue],
        prunes: impl Fn(&[u8]) -> bool,
    ) -> Result<Self, LeasedKeys> {
        let key = |name: &[u8]| Bytes::from([prefix.as_bytes(), name].concat());
        let mut wanted =
            BTreeMap::from_iter(files.iter().map(|(name, it)| (key(name), it.clone())));
        let (mut plan, mut leased) = (Self::default(), Vec::new());
        for KeyValue { key, value, lease, .. } in live.iter().cloned() {
            match wanted.remove(&key) {
                Some(new) if new == value => {}
                Some(_) if lease != 0 => leased.push(key),
                None if lease != 0 || !prunes(&key[prefix.len()..]) => plan.kept.push(key),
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

    /// Identifies the changes by their keys and their old and new values. It depends on no revision.
    pub(super) fn digest(&self) -> String {
        let (mut digest, algorithm) = ([0; 16], pbkdf2::PBKDF2_HMAC_SHA256);
        pbkdf2::derive(algorithm, DIGEST_ROUNDS, b"quorra config plan", &self.hash(), &mut digest);
        format!("{:032x}", u128::from_be_bytes(digest))
    }

    fn hash(&self) -> [u8; 32] {
        let mut hash = Sha256::new();
        for Change { key, old, new } in &self.changes {
            for field in [Some(&key[..]), old.as_deref(), new.as_deref()] {
                hash.update(field.map_or(u64::MAX, |it| it.len() as u64).to_be_bytes());
                hash.update(field.unwrap_or_default());
            }
        }
        hash.finalize().into()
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
        fn different_changes_have_different_hashes(
            plans in prop::collection::btree_set(
                btree_map("a{1,2}", (prop::option::of("a{0,2}"), prop::option::of("a{0,2}")), 0..3),
                0..20,
            ),
        ) {
            let hashes = BTreeSet::from_iter(plans.iter().cloned().map(|changes| {
                let changes = changes.into_iter().map(|(key, (old, new))| {
                    Change { key: key.into(), old: old.map(Bytes::from), new: new.map(Bytes::from) }
                });
                Plan { changes: changes.collect(), ..Plan::default() }.hash()
            }));
            prop_assert_eq!(hashes.len(), plans.len());
        }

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
            let plan = Plan::new("/", &files, &before, |_| prunes);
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
