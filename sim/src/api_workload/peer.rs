//! The addresses, the cluster ID and the clock that responses and audit records must show.

use quorra_core::identity::ClusterId;
use quorra_core::time::Now;

use crate::clock::Clock;

pub(super) const CLUSTER: ClusterId = ClusterId(0xc1a5);

/// What the member's clocks show at a virtual time.
pub(super) fn clock(time: u64) -> Now {
    Clock::new(1_000).read(time)
}

/// The client's end of a connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Peer {
    /// A position in the server's list of connections.
    pub(super) connection: usize,
    /// The common name in its certificate.
    pub(super) certificate: Option<&'static str>,
}

impl Peer {
    /// The clients' IP addresses. Connections 1 and 3 come from the second, and all others from the first.
    pub(super) const ADDRESSES: [&str; 2] = ["10.0.0.9", "fd00::9"];

    fn host(self) -> &'static str {
        Self::ADDRESSES[usize::from(matches!(self.connection, 1 | 3))]
    }

    pub(super) fn address(self) -> String {
        let (host, port) = (self.host(), self.connection + 1);
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }

    /// The client's identity when it sends no token.
    pub(super) fn identity(self) -> &'static str {
        self.certificate.unwrap_or_else(|| self.host())
    }
}
