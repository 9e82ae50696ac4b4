//! Decides whether the *source* of a live import (the etcd cluster being copied) still has the history of the
//! *copy*, by reading a sample of the copy's keys there.
//!
//! Different keys do not prove that the source was replaced, because the copy itself can be wrong. Older
//! versions of etcd omit deletions from a watch that resumes at the compacted revision (etcd issues 18089 and
//! 19179). The copy then keeps those keys. If one of them is created again, the copy rejects that put, and is
//! left with only a part of its last revision.

use std::cmp::Reverse;

use quorra_core::store::live_import::{Lineage, Witness};
use quorra_core::time::Duration;

use super::concurrency::all;
use super::{Environment, Source, Stop};

/// Reads the current keys instead of those at a past revision.
const CURRENT: i64 = 0;

/// Some keys as the copy had them at `revision`.
pub(super) struct Sample {
    revision: i64,
    keys: Vec<Witness>,
    has_values: bool,
}

impl Sample {
    pub(super) fn new(revision: i64, keys: &[Witness]) -> Self {
        Self { revision, keys: keys.to_vec(), has_values: true }
    }

    /// A quicker comparison for slow links: whether the source has the revisions of all keys, and as many of
    /// their values as arrive within `budget`.
    pub(super) async fn matches_within<E: Environment>(
        &self,
        source: &Source<'_, E>,
        budget: Duration,
    ) -> Result<bool, Stop> {
        let keys = self.keys.iter().cloned().map(Witness::without_value).collect();
        let revisions = Self { revision: self.revision, keys, has_values: false };
        if revisions.compare(source).await?.0 != Lineage::Same {
            return Ok(false);
        }
        // A clone of the source shares its older values, so the newest ones go first.
        let mut keys = self.keys.clone();
        keys.sort_by_key(|key| Reverse(key.mod_revision()));
        let until = source.env().now() + budget;
        // Read one at a time, or the next request would wait behind the unread values.
        for key in keys.chunks(1).take_while(|_| source.env().now() < until) {
            if Self::new(self.revision, key).compare(source).await?.0 == Lineage::Different {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Compares the sample with the source. The flag is false if the source has compacted the sample's
    /// revision, so that its current keys were compared.
    pub(super) async fn compare<E: Environment>(
        &self,
        source: &Source<'_, E>,
    ) -> Result<(Lineage, bool), Stop> {
        Ok(match self.read(source, self.revision).await? {
            Some(found) => (Lineage::at_same_revision(&self.keys, &found), true),
            None => (self.compare_current(source, self.revision).await?, false),
        })
    }

    /// Whether omitted deletions explain every difference between the sample and the source.
    /// `may_be_partial` is true if the copy may have only a part of its last revision.
    pub(super) async fn has_only_missed_changes<E: Environment>(
        &self,
        source: &Source<'_, E>,
        may_be_partial: bool,
    ) -> Result<bool, Stop> {
        let complete = self.revision - i64::from(may_be_partial);
        let (Some(before), Some(after)) =
            (self.read(source, complete).await?, self.read(source, self.revision).await?)
        else {
            return Ok(self.compare_current(source, complete).await? == Lineage::Same);
        };
        // A wiped source lacks all keys, so at least one must be the same.
        let mut shares_a_key = false;
        for ((ours, before), after) in self.keys.iter().zip(&before).zip(&after) {
            if ours == before || ours == after {
                shares_a_key |= ours.exists();
                continue;
            }
            // A deletion is omitted only if its revision is compacted, and then so is the deleted version.
            let is_omitted = ours.exists()
                && !before.exists()
                && source.witness(&ours.key, ours.mod_revision(), true).await?.is_none();
            if !is_omitted {
                return Ok(false);
            }
        }
        Ok(shares_a_key)
    }

    /// Compares the sample with the source's current keys, which may have changed after `revision`.
    async fn compare_current<E: Environment>(
        &self,
        source: &Source<'_, E>,
        revision: i64,
    ) -> Result<Lineage, Stop> {
        let found = self.read(source, CURRENT).await?;
        Ok(found
            .map_or(Lineage::Unknown, |it| Lineage::at_later_revision(revision, &self.keys, &it)))
    }

    /// The sample's keys as the source had them at `revision`. None if that revision is compacted.
    async fn read<E: Environment>(
        &self,
        source: &Source<'_, E>,
        revision: i64,
    ) -> Result<Option<Vec<Witness>>, Stop> {
        let found =
            all(self.keys.iter().map(|ours| source.witness(&ours.key, revision, self.has_values)))
                .await?;
        Ok(found.into_iter().collect())
    }
}
