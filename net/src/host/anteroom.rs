//! Who has come to the peer listener and has not shown who it is.
//!
//! There are so many places. Who comes when all are taken gets one: the oldest caller leaves, of the
//! address that has the most. A member is through with its greeting in a moment, so that it gets in
//! beside any number of callers that say nothing, or say it slowly.

use std::collections::BTreeMap;

use quorra_core::time::Now;

use super::{ConnectionId, Host, Listener, PEER_CONNECTIONS_RESERVED};
use crate::clients::Server;

/// Connections above which no client is let in while the process has no memory to spare. Below it
/// they are: somebody has to delete something.
const CONNECTIONS_WHEN_SHORT: usize = 1_000;
/// Half of what is reserved for peers: the rest is for members that are through.
const PLACES: usize = PEER_CONNECTIONS_RESERVED / 2;

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Anteroom(BTreeMap<ConnectionId, Box<str>>);

impl Anteroom {
    /// Somebody came. Who must leave for it.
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
        self.anteroom.0.retain(|id, _| {
            connections.contains_key(id) || links.contains(*id) && links.peer_of(*id).is_none()
        });
        match self.anteroom.enter(id, remote) {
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

    /// 70 connections that said nothing, or one byte every other second, held every place for
    /// callers: members that had restarted were turned away for as long as that went on.
    #[test]
    fn who_comes_gets_a_place_from_the_address_that_has_the_most() {
        let mut anteroom = Anteroom::default();
        assert_eq!(anteroom.enter(ConnectionId(0), "10.0.0.1:1"), None);
        for id in 1..PLACES as u64 {
            assert_eq!(anteroom.enter(ConnectionId(id), &format!("10.0.0.9:{id}")), None);
        }
        for id in 0..500 {
            let leaves = anteroom.enter(ConnectionId(1_000 + id), "10.0.0.9:7");
            assert!(leaves.is_some_and(|leaves| leaves != ConnectionId(0)), "{leaves:?}");
        }
        assert!(anteroom.enter(ConnectionId(2_000), "10.0.0.2:1").is_some());
        let mut stay = anteroom.0.keys();
        assert_eq!(stay.next(), Some(&ConnectionId(0)), "nobody pushes another address out");
        assert_eq!(anteroom.0.len(), PLACES);
    }
}
