//! The cluster key, with which members authenticate each other.
//!
//! The first leader that finds no key generates one and replicates it through the log. In a new cluster
//! it is the first command. The key also identifies the member's history. A *history* is one line of committed
//! log entries, begun by a bootstrap, a restore or `--force-new-cluster`.
//!
//! When two histories meet (a split brain), the [`Arbiter`] decides whether this member may serve clients,
//! and this module acts on that. A *verdict* is a stored decision between two histories, and the loser has
//! *yielded*. The *links* are the connections to the peers.

use quorra_core::history::Standing;
use quorra_core::identity::MemberId;
use quorra_core::peer_key::{KEY_BYTES, PeerKey};
use quorra_core::replica::{Reply, Request, Response};
use quorra_core::time::Now;

use super::{Action, Host, Level, Listener, Owner};
use crate::arbitration::{Arbiter, RecordStore, Settings};
use crate::clients::Server;

impl Host {
    /// Sets a key that the operator has given to every member. Peers without it are rejected, even
    /// during bootstrap.
    #[must_use]
    pub fn with_peer_key(mut self, key: PeerKey) -> Self {
        self.service.set_peer_key(key.clone());
        self.links.give_key(key);
        self
    }

    /// Gives the arbiter what earlier starts have learned about other histories, and a store for what it
    /// learns from now on. Without this call, a member forgets at a restart that its history has yielded.
    #[must_use]
    pub fn with_arbitration(
        mut self,
        settings: Settings,
        store: Box<dyn RecordStore>,
        now: Now,
    ) -> Self {
        self.update_standing(now);
        self.links.set_received_foundation(self.replica.received_foundation());
        match settings.join {
            Some(history) if settings.record.awaits_confirmation => {
                self.links.confirm_history(now.monotonic, history);
            }
            Some(_) if self.replica.standing().is_restored() && !self.links.has_history() => {
                let line = "--join-history is ignored, because it was already set at the first start after \
                            the restore. Restart this member without it";
                self.log(Level::Warn, line.into());
            }
            _ => {}
        }
        // If `--force-new-cluster` on a peer removed this member, the removal holds only while this member's
        // history has yielded. An operator can overrule that.
        self.statistics.split.was_removed = settings.was_removed && !settings.record.has_yielded();
        self.arbiter = Arbiter::new(settings, Some(store), &self.replica, now.monotonic);
        self.arbitrate(now);
        self
    }

    /// Whether this member serves no clients because of another history.
    #[must_use]
    pub fn is_withdrawn(&self) -> bool {
        self.arbiter.is_withdrawn()
    }

    /// Lets the arbiter decide, logs its news, and stops or resumes serving clients.
    pub(super) fn arbitrate(&mut self, now: Now) {
        self.update_standing(now);
        self.links.consult(now.monotonic, &mut self.arbiter, &self.replica);
        let (split, is_withdrawn) = (&mut self.statistics.split, self.arbiter.is_withdrawn());
        let explanations = self.arbiter.explanations(now.monotonic);
        for (id, it) in &explanations {
            let is_known = split
                .explanations
                .iter()
                .any(|(known, old)| known == id && old.summary == it.summary);
            if !is_known && self.complaints.tells(now.monotonic, "other histories") {
                let line = format!("{}. {} {}", it.summary, it.evidence, it.advice);
                self.actions.push_back(Action::Log(Level::Error, line));
            }
        }
        split.withdrawn_peers = self.links.withdrawn_peers();
        split.earlier_history = self.links.earlier_history();
        (split.explanations, split.refusal) = (explanations, self.arbiter.refusal());
        self.replica.freeze(self.arbiter.is_frozen());
        match (std::mem::replace(&mut split.is_withdrawn, is_withdrawn), is_withdrawn) {
            // Closing the client connections ends their watches, keep-alives and requests in flight.
            (false, true) => {
                let clients = self.clients.connections.iter();
                let clients = clients
                    .filter(|(_, it)| !matches!(it.listener, Listener::Peer | Listener::Metrics));
                for id in Vec::from_iter(clients.map(|(id, _)| *id)) {
                    self.close_at_once(now, id);
                }
            }
            (true, false) => self.log(Level::Warn, "this member serves clients again".into()),
            _ => {}
        }
        self.report_ready();
    }

    /// Whether the member may publish its name and client URLs, which marks it as started.
    ///
    /// Its disk must first hold what it needs to restart under its ID: a log and, after a restore, the
    /// cluster key. Without the key, its next start would look like a second restore.
    pub(super) fn may_publish(&self) -> bool {
        let replica = &self.replica;
        replica.has_log()
            && (replica.state().cluster_key().is_some() || !replica.standing().is_restored())
    }

    /// Reports that the member is ready, once it is published and serves clients.
    pub(super) fn report_ready(&mut self) {
        if self.arbiter.refusal().is_none() && std::mem::take(&mut self.is_ready_due) {
            self.actions.push_back(Action::Ready);
        }
    }

    /// Passes the cluster key to the links once it is applied. Until then it keeps the replica
    /// supplied with random bytes for one, even if the operator has given a secret, because the key also
    /// identifies the history.
    pub(super) fn look_for_key(&mut self, now: Now) {
        self.update_standing(now);
        if let Some(key) = self.replica.state().cluster_key() {
            self.links.set_key(now.monotonic, key.clone());
        } else if !self.key_is_asked && self.replica.needs_key_material() {
            self.key_is_asked = true;
            self.ask(now, Owner::Key, Request::Secret(KEY_BYTES));
        }
    }

    /// Gives the links this member's history and position for their handshakes. Logs the history once it is
    /// known.
    fn update_standing(&mut self, now: Now) {
        let was_known = self.links.has_history();
        self.links.set_standing(now.monotonic, self.replica.standing());
        let history = self.replica.state().history();
        if let Some(history) = history.filter(|_| !was_known && self.links.has_history()) {
            self.log(Level::Info, format!("this member belongs to history {history}"));
        }
    }

    /// Logs, once, that a peer has another history. `theirs` is None if the peer has not described its data,
    /// as in version 0.2.0.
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

    /// Passes the random bytes to the replica. After a failure, the next event-loop iteration asks again.
    pub(super) fn on_key_reply(&mut self, reply: Reply) {
        self.key_is_asked = false;
        if let Ok(Response::Secret(bytes)) = reply.outcome
            && let Some(random) = PeerKey::new(&bytes)
        {
            self.replica.supply_key_material(random);
        }
    }
}
