//! The peers' newest reports, and what their arrival says about this member's links.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;

use super::condition::{Condition, Link};
use crate::identity::MemberId;
use crate::time::{Duration, Instant};

/// The most links in a report. It exceeds any realistic cluster size.
const LINKS_MAX: usize = 64;
/// The round-trip time is the minimum of this many samples, which span 15 election timeouts.
const SAMPLES: usize = 30;
/// A link counts as steady once it has been up for this long. That gives a member that has just started time
/// to connect to all its peers.
const STEADY_AFTER: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
struct Peer {
    condition: Condition,
    heard_at: Instant,
    /// Since when reports have passed in both directions. None while they do not.
    up_since: Option<Instant>,
    round_trips: VecDeque<Duration>,
}

impl Peer {
    /// For how long reports have been missing, in the direction where that is longer.
    fn silence(&self, now: Instant) -> Duration {
        let theirs = self.condition.echo.map_or(Duration::MAX, |(_, held)| held);
        now.since(self.heard_at).max(theirs)
    }
}

/// The newest report of each connected peer.
#[derive(Debug, Default)]
pub(super) struct Survey {
    peers: BTreeMap<MemberId, Peer>,
}

impl Survey {
    pub(super) fn hear(&mut self, now: Instant, from: MemberId, mut condition: Condition) {
        let peer = self.peers.entry(from).or_default();
        if let Some((sent, held)) = condition.echo {
            peer.round_trips.truncate(SAMPLES - 1);
            peer.round_trips.push_front(now.since(Instant(sent)).saturating_sub(held));
        }
        condition.links.truncate(LINKS_MAX);
        (peer.condition, peer.heard_at) = (condition, now);
    }

    pub(super) fn forget(&mut self, peer: MemberId) {
        self.peers.remove(&peer);
    }

    pub(super) fn knows(&self, peer: MemberId) -> bool {
        self.peers.contains_key(&peer)
    }

    /// Decides which links are up. One is down once three reports are missing in either direction.
    pub(super) fn expire(&mut self, now: Instant, timeout: Duration) {
        for peer in self.peers.values_mut() {
            let is_up = peer.silence(now) < timeout * 3 / 2;
            peer.up_since = is_up.then(|| peer.up_since.unwrap_or(now));
        }
    }

    /// Whether a peer says that it has missed three of this member's reports.
    pub(super) fn is_unheard_by(&self, peer: MemberId, timeout: Duration) -> bool {
        let echo = self.peers.get(&peer).and_then(|it| it.condition.echo);
        echo.is_some_and(|(_, held)| held >= timeout * 3 / 2)
    }

    pub(super) fn echo(&self, now: Instant, peer: MemberId) -> Option<(u64, Duration)> {
        self.peers.get(&peer).map(|it| (it.condition.sent, now.since(it.heard_at)))
    }

    /// The reports of the peers whose links are up.
    pub(super) fn all(&self) -> impl Iterator<Item = (MemberId, &Condition)> {
        let up = self.peers.iter().filter(|(_, peer)| peer.up_since.is_some());
        up.map(|(id, peer)| (*id, &peer.condition))
    }

    pub(super) fn of(&self, peer: MemberId) -> Option<&Condition> {
        self.all().find(|(id, _)| *id == peer).map(|(_, condition)| condition)
    }

    /// The links that are up, plus one to each peer in `older`: the connected peers whose version sends no
    /// reports.
    pub(super) fn links(
        &self,
        now: Instant,
        timeout: Duration,
        older: &BTreeSet<MemberId>,
    ) -> Vec<Link> {
        let measured = self.peers.iter().filter_map(|(id, peer)| {
            let has_lasted = now.since(peer.up_since?) >= STEADY_AFTER;
            let is_steady = has_lasted && peer.silence(now) < timeout * 3 / 4;
            Some(Link { peer: *id, round_trip: peer.round_trips.iter().min().copied(), is_steady })
        });
        let assumed = older.iter().map(|id| Link { peer: *id, round_trip: None, is_steady: false });
        measured.chain(assumed).take(LINKS_MAX).collect()
    }
}
