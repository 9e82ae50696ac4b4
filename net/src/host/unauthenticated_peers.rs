//! Limits the connections to the peer listener that have not authenticated yet.
//!
//! When all slots are taken, a new connection evicts the oldest one of the address that has the
//! most. A member completes its handshake quickly, so it gets in despite any number of idle or slow
//! connections.

use std::collections::BTreeMap;

use quorra_core::time::Now;

use super::{ConnectionId, Host, Listener, PEER_CONNECTIONS_RESERVED};
use crate::clients::Server;

/// The limit on client connections while `--memory-limit` is reached. It is not zero, because a client must
/// be able to connect and delete keys.
const CONNECTIONS_WHEN_SHORT: usize = 1_000;
/// Half of the connections reserved for peers. The rest is for authenticated members.
const PLACES: usize = PEER_CONNECTIONS_RESERVED / 2;

/// The unauthenticated connections, each with its remote IP address.
#[derive(Debug, Default)]
pub(super) struct UnauthenticatedPeers(BTreeMap<ConnectionId, Box<str>>);

impl UnauthenticatedPeers {
    /// Adds a connection, and returns the one to evict, if any.
    fn enter(&mut self, connection: ConnectionId, remote: &str) -> Option<ConnectionId> {
        let address = remote.rsplit_once(':').map_or(remote, |(address, _)| address);
        self.0.insert(connection, address.into());
        if self.0.len() <= PLACES {
            return None;
        }
        let mut crowds: BTreeMap<&str, usize> = BTreeMap::new();
        self.0.values().for_each(|address| *crowds.entry(address).or_default() += 1);
        let most = crowds.values().copied().max();
        let leaves = self.0.iter().find(|(_, address)| crowds.get(&***address).copied() == most);
        let leaves = leaves.map(|(leaves, _)| *leaves)?;
        self.0.remove(&leaves);
        Some(leaves)
    }
}

impl Host {
    /// Whether one more connection may be taken; it is closed if not.
    pub(super) fn has_room(
        &mut self,
        now: Now,
        id: ConnectionId,
        listener: Listener,
        remote: &str,
    ) -> bool {
        let most = match listener {
            Listener::Peer => {
                self.give_place(now, id, remote);
                self.options.connections_max + PEER_CONNECTIONS_RESERVED
            }
            _ if self.is_ending() => {
                self.close_at_once(now, id);
                return false;
            }
            Listener::Metrics => self.options.connections_max,
            _ if self.clients.budget.is_short => {
                self.options.connections_max.min(CONNECTIONS_WHEN_SHORT)
            }
            _ => self.options.connections_max,
        };
        if self.clients.connections.len() < most {
            return true;
        }
        let line = format!(
            "refused {remote}: too many connections. Close idle clients, and check the open file \
             limit and --memory-limit"
        );
        self.complain(now, "refused connections", line);
        self.close_at_once(now, id);
        false
    }

    fn give_place(&mut self, now: Now, id: ConnectionId, remote: &str) {
        let (connections, links) = (&self.clients.connections, &self.links);
        self.unauthenticated_peers.0.retain(|id, _| {
            connections.contains_key(id) || links.contains(*id) && links.peer_of(*id).is_none()
        });
        match self.unauthenticated_peers.enter(id, remote) {
            Some(leaves) if self.links.contains(leaves) => {
                self.links.give_way(now.monotonic, leaves);
            }
            Some(leaves) => self.close_at_once(now, leaves),
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Idle or slow connections must not occupy every slot and lock out a restarted member.
    #[test]
    fn who_comes_gets_a_place_from_the_address_that_has_the_most() {
        let mut unauthenticated_peers = UnauthenticatedPeers::default();
        assert_eq!(unauthenticated_peers.enter(ConnectionId(0), "10.0.0.1:1"), None);
        for id in 1..PLACES as u64 {
            assert_eq!(
                unauthenticated_peers.enter(ConnectionId(id), &format!("10.0.0.9:{id}")),
                None
            );
        }
        for id in 0..500 {
            let leaves = unauthenticated_peers.enter(ConnectionId(1_000 + id), "10.0.0.9:7");
            assert!(leaves.is_some_and(|leaves| leaves != ConnectionId(0)), "{leaves:?}");
        }
        assert!(unauthenticated_peers.enter(ConnectionId(2_000), "10.0.0.2:1").is_some());
        let mut stay = unauthenticated_peers.0.keys();
        assert_eq!(stay.next(), Some(&ConnectionId(0)), "nobody pushes another address out");
        assert_eq!(unauthenticated_peers.0.len(), PLACES);
    }
}
