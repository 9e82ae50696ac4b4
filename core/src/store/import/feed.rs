//! Converts etcd's snapshot file into the steps of a [live import](crate::store::live_import): the replicated
//! commands that copy a running etcd cluster into this one.
//!
//! The file is read twice. The first pass finds the versions that were alive at the compacted
//! revision, because etcd may not have removed the others yet. Only their keys are held in memory.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;

use bytes::Bytes;

use super::record::read_revision;
use super::{Message, each, read_metadata};
use crate::limits::IMPORT_STEP_BYTES;
use crate::store::bolt::{Bolt, Damage, File, Items};
use crate::store::live_import::{Step, Users};
use crate::store::v3::Pair;

/// The steps that load a snapshot, between `Reset` and `Loaded`.
pub struct Feed<'a, F> {
    /// The revision for `Reset`. It is the compacted revision, or the one before if the compacted revision
    /// deleted keys, so that a watch which starts there still gets the delete events.
    pub base_revision: i64,
    /// The newest revision of the snapshot.
    pub revision: i64,
    compact_revision: i64,
    /// The revision and sub-revision of each version that is live at `base_revision`.
    base: BTreeSet<(i64, i64)>,
    /// Dummy versions of keys that the compacted revision deletes, where etcd has already removed the real
    /// ones. A deletion can only be applied to a key that exists.
    placeholders: VecDeque<Pair>,
    items: Items<'a, F>,
    /// A pair that was read ahead and belongs to the next step.
    next: Option<Pair>,
    is_compacted: bool,
}

/// The `Auth` step of a snapshot.
///
/// # Errors
/// If the file is damaged or cannot be read.
pub fn auth_step<F: File>(bolt: &Bolt<'_, F>) -> Result<Step, F::Error> {
    Users::of_snapshot(bolt).map(|users| users.step())
}

fn keys<'a, F: File>(bolt: &'a Bolt<'a, F>) -> Result<Items<'a, F>, F::Error> {
    let found = bolt.buckets()?.into_iter().find(|(name, _)| name == "key");
    Ok(found.ok_or(Damage { rule: "the database has no key bucket", offset: 0 })?.1)
}

impl<'a, F: File> Feed<'a, F> {
    /// Makes the first pass.
    ///
    /// # Errors
    /// If the file is damaged or cannot be read.
    pub fn new(bolt: &'a Bolt<'a, F>) -> Result<Self, F::Error> {
        let compact_revision = read_metadata(bolt)?.compact_revision;
        let (mut alive, mut last) = (BTreeMap::<Box<[u8]>, (i64, i64)>::new(), Vec::new());
        let (mut revision, mut free_sub) = (compact_revision.max(1), 0);
        each(keys(bolt)?, |place, value| {
            let pair = read_pair(&place, value)?;
            let (main, sub) = (pair.mod_revision, pair.sub);
            revision = revision.max(main);
            free_sub = if main.saturating_add(1) == compact_revision {
                sub.saturating_add(1)
            } else {
                free_sub
            };
            match (main.cmp(&compact_revision), pair.version) {
                _ if pair.key.is_empty() => {}
                (core::cmp::Ordering::Less, 0) => _ = alive.remove(&pair.key[..]),
                (core::cmp::Ordering::Less, _) => {
                    alive.insert(pair.key[..].into(), (main, sub.into()));
                }
                (core::cmp::Ordering::Equal, version) => {
                    last.push((Box::from(&pair.key[..]), sub, version == 0));
                }
                (core::cmp::Ordering::Greater, _) => {}
            }
            Ok(true)
        })?;
        let has_deletions = last.iter().any(|(.., is_deleted)| *is_deleted);
        let base_revision = compact_revision.saturating_sub(has_deletions.into()).max(1);
        let (mut placeholders, mut seen) = (VecDeque::new(), BTreeSet::new());
        for (key, sub, is_deleted) in last {
            if !has_deletions {
                alive.insert(key, (compact_revision, sub.into()));
            } else if seen.insert(key.clone()) && is_deleted && !alive.contains_key(&key) {
                placeholders.push_back(Pair::placeholder(key.into(), base_revision, free_sub));
                free_sub = free_sub.saturating_add(1);
            }
        }
        let (base, items) = (alive.into_values().collect(), keys(bolt)?);
        let is_compacted = compact_revision < 0;
        Ok(Self {
            base_revision,
            revision,
            compact_revision,
            base,
            placeholders,
            items,
            next: None,
            is_compacted,
        })
    }

    /// The next step, or None after the last one.
    ///
    /// # Errors
    /// If the file is damaged or cannot be read.
    pub fn next_step(&mut self) -> Result<Option<Step>, F::Error> {
        let (mut pairs, mut bytes) = (Vec::<Pair>::new(), 0_usize);
        let base_revision = self.base_revision;
        let is_base = |pair: &Pair| pair.mod_revision <= base_revision;
        while let Some(pair) = self.next_pair()? {
            if let Some(last) = pairs.last() {
                let may_end = is_base(last) || last.mod_revision != pair.mod_revision;
                if is_base(last) != is_base(&pair) || may_end && bytes >= IMPORT_STEP_BYTES {
                    self.next = Some(pair);
                    break;
                }
            }
            bytes = bytes.saturating_add(pair.bytes());
            pairs.push(pair);
        }
        Ok(match pairs.first() {
            Some(first) if is_base(first) => Some(Step::Base(pairs)),
            Some(_) => Some(Step::Changes(pairs, self.revision)),
            None if core::mem::replace(&mut self.is_compacted, true) => None,
            None => Some(Step::Compact(self.compact_revision)),
        })
    }

    fn next_pair(&mut self) -> Result<Option<Pair>, F::Error> {
        if let Some(pair) = self.next.take() {
            return Ok(Some(pair));
        }
        if self.base.is_empty() && !self.placeholders.is_empty() {
            return Ok(self.placeholders.pop_front());
        }
        while let Some((place, value)) = self.items.next_pair()? {
            let damaged = |rule| Damage { rule, offset: self.items.offset() };
            let pair = read_pair(&place, value).map_err(damaged)?;
            if pair.mod_revision > self.base_revision && !pair.key.is_empty() {
                return Ok(Some(Pair { sub: 0, ..pair }));
            }
            if self.base.remove(&(pair.mod_revision, pair.sub.into())) {
                return Ok(Some(pair));
            }
        }
        Ok(None)
    }
}

fn read_pair(place: &[u8], value: Bytes) -> Result<Pair, &'static str> {
    let (mod_revision, sub, is_deleted) = read_revision(place)?;
    let sub = u32::try_from(sub).map_err(|_| "a revision with too many changes")?;
    let fields = Message::read(value)?;
    let number = |field| fields.number(field).cast_signed();
    let deletion = Pair { key: fields.text(1), mod_revision, sub, ..Pair::default() };
    if is_deleted {
        return Ok(deletion);
    }
    Ok(Pair {
        value: fields.text(5),
        create_revision: number(2),
        version: number(4),
        lease: number(6),
        ..deletion
    })
}
