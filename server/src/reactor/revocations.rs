//! Which CRL applies to which open connection.

use std::io;
use std::path::Path;

use quorra_net::host::Listener;
use quorra_net::tls::Filter;

use super::{Network, Waiter};
use crate::transport::tls::RevocationList;

/// `--client-crl-file` and `--peer-crl-file`.
#[derive(Debug)]
pub(super) struct Revocations {
    clients: Option<RevocationList>,
    /// For incoming and outgoing connections.
    peers: Option<RevocationList>,
}

impl Revocations {
    pub(super) fn watch(network: &Network, waiter: &Waiter) -> io::Result<Self> {
        let of_listeners = |is_peer: bool| {
            let all = network.listeners.iter();
            let mut side = all.filter(|it| (it.kind() == Listener::Peer) == is_peer);
            side.find_map(|it| it.secure()?.tls.crl_file.as_deref())
        };
        let of_dialer = || network.dial_tls.as_ref()?.crl_file.as_deref();
        let watch = |path: &Path| RevocationList::watch(path, waiter.wake());
        Ok(Self {
            clients: of_listeners(false).map(watch).transpose()?,
            peers: of_listeners(true).or_else(of_dialer).map(watch).transpose()?,
        })
    }

    /// Returns whether a list has changed.
    pub(super) fn refresh(&mut self) -> bool {
        let lists = [&mut self.clients, &mut self.peers];
        lists.map(|list| list.as_mut().is_some_and(RevocationList::refresh)).contains(&true)
    }

    pub(super) fn revokes(&self, is_peer: bool, tls: Option<&Filter>) -> bool {
        let list = if is_peer { &self.peers } else { &self.clients };
        list.as_ref().zip(tls).is_some_and(|(list, tls)| list.revokes(tls))
    }
}
