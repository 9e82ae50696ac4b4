//! The key by which the members of a cluster know each other: the first leader that finds none has
//! one drawn, and shares it through the log.

use quorra_core::history::Standing;
use quorra_core::identity::MemberId;
use quorra_core::peer_key::{KEY_BYTES, PeerKey};
use quorra_core::replica::{Reply, Request, Response};
use quorra_core::store::command::Body;
use quorra_core::time::Now;

use super::{Host, Level, Owner};

impl Host {
    /// Every member of the cluster was given this key, and nobody else: strangers are not heard at
    /// all, not even while the cluster is young.
    #[must_use]
    pub fn with_peer_key(mut self, key: PeerKey) -> Self {
        self.service.set_peer_key(key.clone());
        self.links.give_key(key);
        self
    }

    /// Takes the key from the log as soon as it is there; a leader sees to it that it comes.
    /// The key also identifies the history, so it is drawn even if the operator has given a secret.
    pub(super) fn look_for_key(&mut self, now: Now) {
        self.update_standing(now);
        if let Some(key) = self.replica.state().cluster_key() {
            self.links.set_key(now.monotonic, key.clone());
        } else if !self.key_is_asked && self.replica.lacks_key() {
            self.key_is_asked = true;
            self.ask(now, Owner::Key, Request::Secret(KEY_BYTES));
        }
    }

    /// Tells the links what this member holds, and logs its history once that is known.
    pub(super) fn update_standing(&mut self, now: Now) {
        let was_known = self.links.has_history();
        self.links.set_standing(now.monotonic, self.replica.standing());
        let history = self.replica.state().history();
        if let Some(history) = history.filter(|_| !was_known && self.links.has_history()) {
            self.log(Level::Info, format!("this member belongs to history {history}"));
        }
    }

    /// Logs, once, that a peer has another history. A peer of 0.2.0 does not say what it holds.
    pub(super) fn report_split(
        &mut self,
        peer: MemberId,
        ours: Standing,
        theirs: Option<Standing>,
    ) {
        if self.statistics.split.add(peer, ours, theirs)
            && let Some(split) = self.statistics.split.describe(&self.replica)
        {
            let level = if split.is_waiting { Level::Warn } else { Level::Error };
            self.log(level, format!("{}. {} {}", split.summary, split.holdings, split.advice));
        }
    }

    /// The key was drawn, or shared; if either failed, the next flush begins anew.
    pub(super) fn on_key_reply(&mut self, now: Now, reply: Reply) {
        let drawn = match reply.outcome {
            Ok(Response::Secret(bytes)) => {
                PeerKey::new(&bytes).map(|it| self.replica.first_key(it))
            }
            _ => None,
        };
        match drawn {
            Some(key) => drop(self.ask(now, Owner::Key, Request::Write(Body::ClusterKey(key)))),
            None => self.key_is_asked = false,
        }
    }
}
