//! During a live import, compares this cluster's data (the *copy*) with the etcd cluster that it comes from
//! (the *source*), at one revision.
//!
//! Equal hashes settle that. But etcd's HashKV also counts records that no client can read: the one that
//! `--bump-revision` leaves, and compacted versions while no key is alive. So if the hashes differ, all
//! keys are read and compared, with their values, revisions, versions and leases.

use std::pin::Pin;

use quorra_core::replica::ImportNext;
use quorra_core::store::v3::{Hashed, Pair};
use quorra_core::time::{Duration, Instant};

use super::concurrency::within;
use super::link::Link;
use super::source::{LOWEST_KEY, pair_of};
use super::{Environment, Member, Source, Stop};

/// The time from when the import starts or resumes following the source to the first comparison. `PAUSE`
/// separates the later ones.
const FIRST_PAUSE: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_secs(600);
/// After [`has_all_keys`] has answered no, it pauses this many times as long as it took.
const PAUSE_FACTOR: u32 = 20;
/// Pages grow from the first size to the second, as long as they stay below [`PAGE_BYTES`].
const PAGE_KEYS: (usize, usize) = (16, 10_000);
const PAGE_BYTES: usize = 16 << 20;

/// The hashes of the copy at one revision.
#[derive(Clone, Copy)]
pub(super) struct Fingerprint {
    pub(super) history: Hashed,
    keys: u64,
}

impl Fingerprint {
    pub(super) async fn of<E: Environment, M: Member>(
        link: &mut Link<'_, E, M>,
    ) -> Result<Self, Stop> {
        link.exchange(ImportNext::Hash).await?;
        let history = link.report().hash.ok_or(Stop::Interrupted)?;
        Ok(Self { history, keys: link.inspect().await?.keys_hash })
    }

    /// Fails if the source differs at this revision. The source may accept writes meanwhile. False if it has
    /// compacted further than the copy, so that the two cannot be compared.
    pub(super) async fn check<E: Environment>(self, source: &Source<'_, E>) -> Result<bool, Stop> {
        let Hashed { hash, revision, compact_revision } = self.history;
        match source.hash_at(revision).await? {
            Some(theirs) if theirs.hash == hash => Ok(true),
            Some(theirs) if theirs.compact_revision > compact_revision => Ok(false),
            _ => self.check_keys(source).await,
        }
    }

    /// Fails if the source has other keys. False if it no longer has the revision.
    pub(super) async fn check_keys<E: Environment>(
        self,
        source: &Source<'_, E>,
    ) -> Result<bool, Stop> {
        let revision = self.history.revision;
        let (mut from, mut limit, mut sum) = (LOWEST_KEY, PAGE_KEYS.0, 0_u64);
        loop {
            let Some(page) = source.page(from, revision, limit as i64).await? else {
                return Ok(false);
            };
            let pairs = Vec::from_iter(page.kvs.into_iter().map(pair_of));
            sum = pairs.iter().map(Pair::content_hash).fold(sum, u64::wrapping_add);
            let Some(last) = pairs.last().filter(|_| page.more) else { break };
            from = [&last.key[..], &[0]].concat().into();
            let average = pairs.iter().map(Pair::bytes).sum::<usize>() / pairs.len();
            limit = (PAGE_BYTES / average).min(4 * limit).clamp(PAGE_KEYS.0, PAGE_KEYS.1);
        }
        if sum != self.keys {
            let reason = format!("HashKV differs at revision {revision}, and so do the keys");
            return Err(Stop::Outdated(reason));
        }
        source
            .env()
            .log(false, "the import has read all keys of the source, and they equal the copy's");
        Ok(true)
    }
}

/// Whether a source that was restored from a backup has exactly the copy's keys at the copy's revision.
///
/// While it does not, the import retries every second. So that the source is not read all the time, this
/// returns false without a comparison until the last one's pause is over.
pub(super) async fn has_all_keys<E: Environment, M: Member>(
    source: &Source<'_, E>,
    link: &mut Link<'_, E, M>,
) -> Result<bool, Stop> {
    let (env, began) = (source.env(), source.env().now());
    if began < link.keys_comparison_due {
        return Ok(false);
    }
    let own = Fingerprint::of(link).await?;
    // Try the hash first, because a compaction of the source ends a read of all keys.
    let outcome = match own.check(source).await {
        Ok(false) => own.check_keys(source).await,
        outcome => outcome,
    };
    // A failed request starts no pause. It may have hung for long, and a source that is compacted during the
    // pause can no longer be compared.
    let has_all = if matches!(outcome, Err(Stop::Outdated(_))) { false } else { outcome? };
    if !has_all {
        link.keys_comparison_due = env.now() + env.now().since(began) * PAUSE_FACTOR;
    }
    Ok(has_all)
}

type Check<'a> = Pin<Box<dyn Future<Output = Result<bool, Stop>> + 'a>>;

/// Compares periodically while the import follows the source's changes. Copying continues while the source
/// computes its hash.
pub(super) struct Comparisons<'a, E: Environment> {
    source: &'a Source<'a, E>,
    due: Instant,
    running: Option<Check<'a>>,
    /// A comparison has shown that the source has the same data as the copy.
    pub(super) has_matched: bool,
}

impl<'a, E: Environment> Comparisons<'a, E> {
    pub(super) fn new(source: &'a Source<'a, E>) -> Self {
        Self { source, due: source.env().now() + FIRST_PAUSE, running: None, has_matched: false }
    }

    /// Returns the difference, if a comparison has just found one.
    pub(super) async fn advance<M: Member>(
        &mut self,
        link: &mut Link<'_, E, M>,
    ) -> Result<Option<String>, Stop> {
        let env = self.source.env();
        if self.running.is_none() && self.due <= env.now() {
            self.running = Some(Box::pin(Fingerprint::of(link).await?.check(self.source)));
        }
        let Some(check) = &mut self.running else { return Ok(None) };
        let Some(outcome) = within(env, Duration::ZERO, check).await else { return Ok(None) };
        (self.running, self.due) = (None, env.now() + PAUSE);
        match outcome {
            Err(Stop::Outdated(difference)) => return Ok(Some(difference)),
            // Only log the failure: `finish` compares again before it makes the source read-only.
            Err(stop) => env.log(true, &stop.into_reason()),
            Ok(is_same) => self.has_matched |= is_same,
        }
        Ok(None)
    }
}
