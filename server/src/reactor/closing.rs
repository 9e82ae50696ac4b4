//! Closes connections, either at the host's request or after an error.
//!
//! The *host* is the protocol logic that the event loop drives, and does no I/O itself. A *turn* is one
//! iteration of that loop.

use quorra_core::time::Now;
use quorra_net::host::{ConnectionId, Machine};

use super::connection::Phase;
use super::{CLOSING_STALL, LINGER, Pending, Reactor};
use crate::transport::tls;

impl<M: Machine> Reactor<M> {
    /// Closes a connection for the host. Unless `at_once` is set, the remaining output is written first.
    pub(super) fn close(&mut self, now: Now, id: ConnectionId, at_once: bool) {
        if at_once {
            self.dialer.forget(id);
            self.connections.swap_remove(&id);
        } else if let Some(connection) = self.connections.get_mut(&id) {
            connection.phase = Phase::Closing;
            connection.has_output = true;
            self.send(now, id);
            if self.connections.get(&id).is_some_and(|it| it.phase == Phase::Closing) {
                self.closing.push_back((now.monotonic + CLOSING_STALL, id));
            }
        }
    }

    /// Keeps a connection open for `LINGER` after its last write, so that the other side can finish reading.
    pub(super) fn linger(&mut self, now: Now, id: ConnectionId) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        if connection.linger() {
            self.lingering.push_back((now.monotonic + LINGER, id));
            self.enqueue(id);
        } else {
            self.connections.swap_remove(&id);
        }
    }

    /// Drops closing connections that could write nothing for `CLOSING_STALL`.
    pub(super) fn end_closing(&mut self, now: Now) {
        while let Some((_, id)) = self.closing.pop_front_if(|(at, _)| *at <= now.monotonic) {
            let connection = self.connections.get_mut(&id);
            let Some(connection) = connection.filter(|it| it.phase == Phase::Closing) else {
                continue;
            };
            if std::mem::take(&mut connection.has_moved) {
                self.closing.push_back((now.monotonic + CLOSING_STALL, id));
            } else {
                self.drop_broken(id);
            }
        }
    }

    /// Drops connections whose linger time has elapsed.
    pub(super) fn end_lingering(&mut self, now: Now) {
        while self.lingering.front().is_some_and(|(until, _)| *until <= now.monotonic) {
            if let Some((_, id)) = self.lingering.pop_front() {
                self.connections.swap_remove(&id);
            }
        }
    }

    /// Logs a TLS error and drops the connection. This is how a member learns that a peer has refused its
    /// certificate.
    pub(super) fn drop_refused(&mut self, now: Now, id: ConnectionId, error: &rustls::Error) {
        if let Some(connection) = self.connections.get(&id) {
            let (remote, reason) = (connection.remote(), tls::reason(error));
            if self.log_throttle.is_news(remote, &reason, now.monotonic) {
                log::warn!(
                    "remote-addr" = remote, error = reason.as_str();
                    "a TLS connection failed"
                );
            }
        }
        self.drop_broken(id);
    }

    /// Closes the connections whose certificates a new CRL revokes.
    pub(super) fn drop_revoked(&mut self) {
        let all = self.connections.iter();
        let revoked = all.filter(|(_, it)| self.revocations.revokes(it.peer, it.tls()));
        let revoked: Vec<_> = revoked.map(|(id, _)| *id).collect();
        if let Some(first) = revoked.first().and_then(|id| self.connections.get(id)) {
            log::warn!(
                connections = revoked.len(), "first-remote-addr" = first.remote();
                "closed connections whose certificate is revoked"
            );
        }
        revoked.into_iter().for_each(|id| self.drop_broken(id));
    }

    /// Drops a connection. The host is notified in the next turn, unless the connection was lingering.
    pub(super) fn drop_broken(&mut self, id: ConnectionId) {
        if self.connections.swap_remove(&id).is_some_and(|known| known.phase != Phase::Lingering) {
            self.pending.push(Pending::Broken(id));
        }
    }
}
