//! Where a rejoining member may send the password of `root`.
//!
//! A member that has lost its data (`--rejoin-wiped`) may need that password to change the membership. It
//! finds client URLs in its peers' member lists, but any process that listens at a peer's address can forge
//! such a list.

use quorra_core::peer_key::PeerKey;
use quorra_core::store::membership::Member;

use super::peers::{Answer, HttpAnswer, PROOF, members_proof};
use super::{host_of, is_secure};

/// How a member can verify the other members.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Trust {
    /// From `--peer-secret-file`.
    pub peer_key: Option<PeerKey>,
    /// Random for each start, so that a recorded proof of the peer secret is useless.
    pub nonce: u64,
    /// Peers at TLS URLs are verified: `--peer-auto-tls` is not in effect.
    pub verifies_peers: bool,
    /// This member presents a certificate to peers at TLS URLs.
    pub has_peer_certificate: bool,
    /// Client ports with TLS are verified against `--trusted-ca-file`.
    pub has_client_ca: bool,
    /// This member advertises only client URLs with TLS.
    pub requires_client_tls: bool,
    /// `--rejoin-password-file` is given.
    pub has_password: bool,
}

impl Trust {
    /// The query of `GET /members`, which asks for a proof of the peer secret.
    pub(super) fn query(&self) -> Option<String> {
        self.peer_key.as_ref().map(|_| format!("challenge={:x}", self.nonce))
    }

    /// The client URLs of the member at `peer_url`, if the response is authenticated as its own. Other
    /// members' URLs are not trusted, because an attacker may have taken over their addresses.
    pub(super) fn proved_urls(&self, peer_url: &str, answer: &HttpAnswer) -> Vec<String> {
        let Answer::Member(running) = Answer::read(&Ok(answer.clone())) else { return Vec::new() };
        let is_proved = |sender: &Member| {
            let expected =
                self.peer_key.as_ref().zip(self.query()).map(|(key, query)| {
                    members_proof(key, sender.id, query.as_bytes(), &answer.body)
                });
            self.verifies_peers && is_secure(peer_url)
                || expected.is_some_and(|it| answer.header(PROOF) == Some(&it))
        };
        let mut members = running.members.into_iter();
        let sender = members.find(|it| it.peer_urls.iter().any(|url| url == peer_url));
        sender.filter(is_proved).map(|sender| sender.client_urls).unwrap_or_default()
    }

    /// Whether this member has no means to verify the identity of these peers.
    pub(super) fn is_blind(&self, peers: &[String]) -> bool {
        let has_means = self.peer_key.is_some()
            || self.verifies_peers && peers.iter().any(|url| is_secure(url))
            || self.has_client_ca && self.requires_client_tls;
        !has_means
    }

    /// Whether the password may go to this client URL. Without any means to verify, only the hosts in
    /// the member's own flags get it.
    pub(super) fn allows(&self, url: &str, proved: &[String], peers: &[String]) -> bool {
        if self.requires_client_tls && !is_secure(url) {
            return false;
        }
        self.has_client_ca && is_secure(url)
            || proved.iter().any(|it| it == url)
            || self.is_blind(peers) && peers.iter().any(|peer| host_of(peer) == host_of(url))
    }
}
