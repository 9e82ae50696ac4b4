//! The key by which the members of a cluster know each other: the first leader that finds none has
//! one drawn, and shares it through the log.

use quorra_core::peer_key::{KEY_BYTES, PeerKey};
use quorra_core::replica::{Reply, Request, Response};
use quorra_core::store::command::Body;
use quorra_core::time::Now;

use super::{Host, Owner};

impl Host {
    /// Every member of the cluster was given this key, and nobody else: strangers are not heard at
    /// all, not even while the cluster is young.
    #[must_use]
    pub fn with_peer_key(mut self, key: PeerKey) -> Self {
        self.links.give_key(key);
        self
    }

    /// Takes the key from the log as soon as it is there; a leader sees to it that it comes.
    pub(super) fn look_for_key(&mut self, now: Now) {
        if let Some(key) = self.replica.state().cluster_key() {
            self.links.set_key(now.monotonic, key.clone());
        } else if !self.key_is_asked && self.replica.lacks_key() {
            self.key_is_asked = true;
            self.ask(now, Owner::Key, Request::Secret(KEY_BYTES));
        }
    }

    /// The key was drawn, or shared; if either failed, the next flush begins anew.
    pub(super) fn on_key_reply(&mut self, now: Now, reply: Reply) {
        let drawn = match reply.outcome {
            Ok(Response::Secret(bytes)) => PeerKey::new(&bytes),
            _ => None,
        };
        match drawn {
            Some(key) => drop(self.ask(now, Owner::Key, Request::Write(Body::ClusterKey(key)))),
            None => self.key_is_asked = false,
        }
    }
}
