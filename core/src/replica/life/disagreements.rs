//! Differences between state hashes that no quorum resolves, as when the third of three members is down.
//!
//! Neither of the two differing members knows that it is the wrong one, so neither repairs itself (see
//! `reports`), and both show the `CORRUPT` alarm. That alarm is not replicated, rejects no request, and ends
//! with the difference.

use alloc::collections::BTreeMap;

use crate::identity::MemberId;
use crate::raft::Index;
use crate::time::{Duration, Instant};

/// How long a mismatch must last to be reported. A connected quorum would have resolved it well before.
const PATIENCE: Duration = Duration::from_secs(10);

/// For each peer whose state hash differs: the index of the latest mismatch, and the time of the first.
#[derive(Default)]
pub(super) struct Disagreements(BTreeMap<MemberId, (Index, Instant)>);

impl Disagreements {
    /// Compares the hashes at the newest index that both members know.
    pub(super) fn compare(
        &mut self,
        now: Instant,
        peer: MemberId,
        own: &[(Index, u64)],
        theirs: &[(Index, u64)],
    ) {
        let mut common =
            own.iter().rev().filter(|(index, _)| theirs.iter().any(|it| it.0 == *index));
        let Some(&(index, hash)) = common.next() else { return };
        if theirs.contains(&(index, hash)) {
            self.0.retain(|id, (differed, _)| *id != peer || index < *differed);
        } else {
            self.0.entry(peer).or_insert((index, now)).0 = index;
        }
    }

    /// Forgets the peers for which `counts` is false.
    pub(super) fn retain(&mut self, counts: impl Fn(MemberId) -> bool) {
        self.0.retain(|peer, _| counts(*peer));
    }

    /// A quorum has agreed on the state at this index.
    pub(super) fn resolve(&mut self, index: Index) {
        self.0.retain(|_, (differed, _)| index < *differed);
    }

    /// The peers whose hash has differed for at least `PATIENCE`, each with the index of the latest mismatch.
    pub(super) fn lasting(&self, now: Instant) -> impl Iterator<Item = (MemberId, Index)> {
        let lasting = self.0.iter().filter(move |(_, (_, since))| now >= *since + PATIENCE);
        lasting.map(|(peer, (index, _))| (*peer, *index))
    }
}
