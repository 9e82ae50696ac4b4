//! Peers whose URLs in the local member list are out of date.
//!
//! A member sends only on connections that it has dialed. So if it has missed the URL updates of its peers, it
//! could never catch up. But each *hello*, the first message of a dialing member, has that member's URLs and
//! its applied index. The URLs with the highest index count, whether they are from a hello or the local list.
//!
//! The peer's former host may start again with old data. It must not take the place of the real member, so
//! outdated URLs are not dialed.

use quorra_core::time::Instant;

use super::{Links, Peer};
use crate::machine::ConnectionId;
use crate::peer::handshake::Hello;

impl Peer {
    pub(super) fn urls_to_dial(&self) -> &[String] {
        if self.claimed_urls.is_empty() { &self.urls } else { &self.claimed_urls }
    }
}

impl Links {
    /// The applied index in this hello, if its URLs are the newest that are known of a listed peer. With a key, a
    /// hello is authenticated before it takes effect.
    fn newer_index(&self, connection: ConnectionId, hello: &Hello) -> Option<u64> {
        let peer = self.peers.get(&hello.from).filter(|it| !it.newcomer)?;
        let applied = self.standing_of(connection)?.applied;
        let is_newer = applied > self.standing.applied.max(peer.claimed_until);
        (is_newer && self.keys.are_known() && !hello.urls.is_empty()).then_some(applied)
    }

    /// Whether this hello shows that its sender has left a URL that is being dialed. What has responded there may
    /// then have been its former host.
    pub(super) fn has_moved(&self, connection: ConnectionId, hello: &Hello) -> bool {
        let has_left = |peer: &Peer| peer.urls_to_dial().iter().any(|it| !hello.urls.contains(it));
        self.newer_index(connection, hello).is_some()
            && self.peers.get(&hello.from).is_some_and(has_left)
    }

    /// Takes the URLs in the accepted hello of a listed peer, if they may be newer.
    pub(super) fn update_urls(&mut self, now: Instant, connection: ConnectionId, hello: &Hello) {
        let (index, has_moved) =
            (self.newer_index(connection, hello), self.has_moved(connection, hello));
        let is_late = !self.has_history() && (self.has_confirmed() || self.keys.are_known());
        let Some(peer) = self.peers.get_mut(&hello.from) else { return };
        if let Some(index) = index {
            (peer.claimed_urls, peer.claimed_until) = (hello.urls.clone(), index);
        } else if is_late && peer.claimed_until == 0 {
            // A member that starts late may have no key yet, and versions before 0.3.0 send no index. So it tries
            // these URLs besides the initial ones.
            let others = hello.urls.iter().filter(|url| !peer.urls.contains(url));
            peer.claimed_urls = peer.urls.iter().chain(others).cloned().collect();
        }
        if has_moved {
            (peer.seen, peer.copies) = (None, None);
            self.disconnect(now, hello.from, "the peer has moved to another URL");
        }
    }
}
