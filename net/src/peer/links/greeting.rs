//! The handshake: a caller is accepted, or refused with a reason that both members log. The authentication
//! rules are in `belonging`.
//!
//! The *caller* is the member that dials and sends a *hello*. A *proof* is a message authentication code that
//! shows cluster membership. An *incarnation* is the number of one start of a member. A *history* is one line
//! of committed log entries, begun by a bootstrap, a restore or `--force-new-cluster`.

use bytes::Bytes;
use quorra_core::codec::DecodeError;
use quorra_core::history::Conflict;
use quorra_core::identity::MemberId;
use quorra_core::raft::Position;
use quorra_core::time::Instant;

use super::announcements::Announced;
use super::attempt::{Attempt, Outgoing};
use super::channel::Role;
use super::{Links, Marks, Order};
use crate::machine::{ConnectionId, Level, LogEvent};
use crate::peer::codes::Coded;
use crate::peer::frame::Kind;
use crate::peer::handshake::{self, Hello, Lane, Rejection, Signed, Welcome};

const MAY_BE_MISSED: &str = "the member runs a version before 0.3.0, which cannot show whether its \
    data is from before this cluster was bootstrapped, restored or forced. Start it with this \
    version";
/// The log text for a hello from an outdated incarnation. This member cannot know whether that process still
/// runs. If it does, it reports the duplicate itself and exits.
const EARLIER_START: &str = "the handshake is from an earlier start of that member. This is harmless \
    if the member has just restarted. Otherwise a second process has its member ID";

impl Links {
    pub(super) fn refuse(&mut self, now: Instant, connection: ConnectionId, refusal: Rejection) {
        self.answer(now, connection, Kind::Refused, &refusal);
        if let Some(found) = self.connections.get_mut(&connection) {
            found.role = Role::Ending;
            found.input.clear();
            found.shows_by = None;
        }
        self.orders.push_back(Order::Close { connection, at_once: false });
    }

    fn answer<T: Coded>(&mut self, now: Instant, to: ConnectionId, kind: Kind, answer: &T) {
        let Some(found) = self.connections.get(&to) else { return };
        let (hello, key) = (found.hello.clone(), self.keys.of(self.me));
        self.put(now, to, |out| {
            handshake::put_answer(out, kind, answer, &hello, key.as_ref());
        });
    }

    /// Closes a connection that has timed out. A caller that has sent a hello but no proof gets a rejection.
    pub(super) fn give_up(&mut self, now: Instant, connection: ConnectionId, reason: &str) {
        let role = self.connections.get(&connection).map(|found| found.role);
        if role != Some(Role::Claimant) {
            return self.abandon(now, connection, reason);
        }
        let text =
            format!("refused a peer connection: {}", self.keys.describe(Rejection::Stranger));
        self.orders.push_back(Order::Complain("refused peers", text));
        self.refuse(now, connection, Rejection::Stranger);
    }

    /// Handles a hello. If this member has a key, the caller is accepted only after its proof.
    pub(super) fn greet(
        &mut self,
        now: Instant,
        connection: ConnectionId,
        content: Bytes,
        mark: Marks<'_>,
    ) -> Result<(), DecodeError> {
        let hello = Hello::get(&content)?;
        let Some(found) = self.connections.get_mut(&connection) else { return Ok(()) };
        (found.standing, found.hello) = (Hello::standing(&content), content);
        let refusal = self.judge(now, connection, &hello, false).err();
        let may_belong = match refusal {
            // Members of different histories have different cluster keys. So the caller's proof can be
            // verified only if both use `--peer-secret-file`.
            Some(Rejection::History(_)) => self.keys.is_given(),
            refusal => matches!(refusal, None | Some(Rejection::Unknown)),
        };
        if may_belong && self.keys.are_known() {
            if let Some(found) = self.connections.get_mut(&connection) {
                found.role = Role::Claimant;
            }
            return Ok(());
        }
        self.let_in(now, connection, hello, refusal, mark);
        Ok(())
    }

    /// Handles the proof that authenticates a caller's hello.
    pub(super) fn on_proof(
        &mut self,
        now: Instant,
        connection: ConnectionId,
        content: &Bytes,
        mark: Marks<'_>,
    ) -> Result<(), DecodeError> {
        let proof = handshake::read_proof(content)?;
        let Some(found) = self.connections.get_mut(&connection) else { return Ok(()) };
        found.proof = Some(proof);
        if found.role != Role::Claimant {
            self.examine(now, connection);
            return Ok(());
        }
        let hello = Hello::get(&found.hello)?;
        found.proven = self.keys.accept(hello.from, &found.hello, &proof);
        let refusal = match found.proven {
            true => self.judge(now, connection, &hello, true).err(),
            false => Some(Rejection::Stranger),
        };
        self.let_in(now, connection, hello, refusal, mark);
        Ok(())
    }

    /// Checks a caller's IDs, incarnation and history.
    fn judge(
        &self,
        now: Instant,
        connection: ConnectionId,
        hello: &Hello,
        is_proven: bool,
    ) -> Result<(), Rejection> {
        let (seen, copies) = self.known_incarnations(connection, hello);
        let original =
            seen.filter(|it| *it < hello.incarnation && Some(hello.incarnation) <= copies);
        let checked = match hello.check(self.me, &self.membership, seen) {
            Ok(()) => original.map_or(Ok(()), |it| Err(Rejection::Incarnation(it))),
            Err(Rejection::Unknown) if is_proven || self.hears_anybody(now) => {
                self.check_newcomer(hello, seen)
            }
            checked => checked,
        };
        match (checked, self.conflict(connection)) {
            (Err(Rejection::Cluster(_) | Rejection::Member(_)), _) | (_, None) => checked,
            // The members that `--force-new-cluster` has removed must learn of that.
            (Err(Rejection::Removed), Some(Conflict::Forked)) => checked,
            // A removal or a newer process in one history says nothing about another.
            _ => Err(Rejection::History(self.standing)),
        }
    }

    fn let_in(
        &mut self,
        now: Instant,
        connection: ConnectionId,
        hello: Hello,
        refusal: Option<Rejection>,
        mark: Marks<'_>,
    ) {
        let id = hello.from;
        self.exchange_announcements(now, connection, &hello);
        // The version is checked last: a removed member of an old version must learn of its removal.
        let version = self.connections.get(&connection).map(|found| found.version);
        let refusal = refusal.or_else(|| self.versions.refuse(version?));
        let demand = self.demand_standing(connection, id).filter(|_| refusal.is_none());
        if let Some(refusal) = refusal.or(demand) {
            let reason = match refusal {
                _ if demand.is_some() => MAY_BE_MISSED.into(),
                Rejection::Incarnation(seen) if seen > hello.incarnation => EARLIER_START.into(),
                _ => self.keys.describe(refusal),
            };
            let text = format!(
                "refused a connection from member {} of cluster {}: {reason}",
                self.label(id),
                hello.cluster,
            );
            // A history mismatch is not logged here, but once when this member dials that peer.
            if !matches!(refusal, Rejection::History(_)) {
                self.orders.push_back(Order::Complain("refused peers", text));
            }
            self.send_duplicate_notice(now, connection, &hello, refusal);
            return self.refuse(now, connection, refusal);
        }
        let heard = self.peers.get(&id).and_then(|peer| peer.heard);
        if heard.is_some_and(|heard| heard != hello.incarnation) {
            self.disconnect(now, id, "the peer has restarted");
        }
        self.take_in(now, connection, &hello);
        let acknowledged = mark(id);
        let welcome = Welcome {
            incarnation: self.incarnation,
            mark_term: acknowledged.term,
            mark_index: acknowledged.index,
        };
        self.answer(now, connection, Kind::Welcome, &welcome);
        self.admit(now, connection, &hello);
    }

    /// Closes all connections to and from a peer.
    pub(super) fn disconnect(&mut self, now: Instant, id: MemberId, reason: &str) {
        let Some(peer) = self.peers.get(&id) else { return };
        let outgoing = peer.outgoing.values().filter_map(Outgoing::connection);
        let dead: Vec<_> = outgoing.chain(peer.incoming.values().copied()).collect();
        for connection in dead {
            self.abandon(now, connection, reason);
        }
    }

    fn admit(&mut self, now: Instant, connection: ConnectionId, hello: &Hello) {
        let id = hello.from;
        let Some(peer) = self.peers.get_mut(&id) else { return };
        peer.heard = Some(hello.incarnation);
        // The peer is evidently running, so skip the backoff.
        for outgoing in peer.outgoing.values_mut() {
            if matches!(outgoing.state, Attempt::Waiting(_)) {
                outgoing.state = Attempt::Waiting(now);
            }
        }
        if let Some(older) = peer.incoming.remove(&hello.lane) {
            self.review(id);
            self.abandon(now, older, "a newer connection replaces it");
        }
        let (Some(found), Some(peer)) =
            (self.connections.get_mut(&connection), self.peers.get_mut(&id))
        else {
            return;
        };
        found.role = Role::Incoming(id, hello.lane);
        found.shows_by = None;
        peer.version = found.version;
        if found.proven {
            peer.newest = peer.newest.max(Some(hello.incarnation));
            // The hello names the highest entry that this member ever acknowledged to the peer. Believe only
            // an authenticated peer: a forged position would make this member conclude that it has lost
            // entries.
            peer.acknowledged = peer.acknowledged.max(hello.mark());
        }
        peer.incoming.insert(hello.lane, connection);
        self.review(id);
        self.tick(now);
    }

    pub(super) fn welcomed(
        &mut self,
        now: Instant,
        id: MemberId,
        lane: Lane,
        connection: ConnectionId,
        welcome: &Signed<Welcome>,
    ) {
        if self.close_if_occupied(now, id, connection, None) {
            return;
        }
        let Some(found) = self.connections.get_mut(&connection) else { return };
        if self.keys.is_of_other_cluster(id, &found.hello, welcome) {
            self.orders.push_back(Order::OtherCluster(id));
        }
        let is_proven = match self.keys.examine(id, &found.hello, welcome) {
            Ok(is_proven) => is_proven,
            Err(error) => return self.close_unauthenticated(now, id, connection, error),
        };
        found.open = true;
        found.responder = Some(welcome.value.incarnation);
        found.proven = welcome.has_proof();
        let (dialed, newest_caller) = (found.dialed, found.newest_caller);
        let has_same_history = found.announced == Announced::Same && self.standing.is_final();
        // If the cluster was restored but this peer was left out, the position in its welcome refers to the
        // old history's log.
        let may_be_missed = self.may_be_missed(id);
        let Some(peer) = self.peers.get_mut(&id) else { return };
        (peer.foreign, peer.reached) = (None, Some(welcome.value.incarnation));
        if is_proven {
            peer.note_response(dialed, welcome.value.incarnation, newest_caller);
        }
        if !may_be_missed && (is_proven || (!self.keys.are_known() && !peer.newcomer)) {
            peer.acknowledged = peer.acknowledged.max(welcome.value.mark());
            if is_proven && has_same_history {
                self.acknowledged = self.acknowledged.max(Some(welcome.value.mark()));
            }
        }
        if let Some(outgoing) = peer.outgoing.get_mut(&lane) {
            *outgoing = Outgoing { state: Attempt::Open(connection), failures: 0, refusal: None };
        }
        if lane == Lane::Control {
            self.forget_refusal(id, None);
        }
        self.introduce(now, connection);
        self.review(id);
        self.disconnect_foreign(now);
    }

    /// The highest entry that this member has acknowledged, according to the welcomes since the last call. Unlike
    /// [`Order::Up`], this includes peers that do not dial back.
    pub(crate) fn take_acknowledged(&mut self) -> Option<Position> {
        self.acknowledged.take()
    }

    /// Handles a rejection. One that would stop this member must be authenticated or, if this member has no
    /// key, come from a listed peer.
    pub(super) fn refused(
        &mut self,
        now: Instant,
        id: MemberId,
        lane: Lane,
        connection: ConnectionId,
        answer: &Signed<Rejection>,
    ) {
        if self.close_if_occupied(now, id, connection, Some(answer.value)) {
            return;
        }
        let hello = self.connections.get(&connection).map(|found| found.hello.clone());
        let hello = hello.unwrap_or_default();
        let (announced, accepts_removal) =
            (self.announced(connection), self.accepts_removal(connection));
        let Some(peer) = self.peers.get_mut(&id) else { return };
        if answer.value == Rejection::Stranger && self.keys.is_of_other_cluster(id, &hello, answer)
        {
            self.orders.push_back(Order::OtherCluster(id));
        }
        let is_believed = match self.keys.are_known() {
            true => self.keys.examine(id, &hello, answer) == Ok(true),
            false => !peer.newcomer,
        };
        let refusal = answer.value;
        if let Rejection::History(theirs) = refusal {
            // Without `--peer-secret-file`, two histories share no key that could authenticate the rejection.
            // It is then trusted if the peer is in the member list.
            if is_believed || !(peer.newcomer || self.keys.is_given()) {
                self.on_other_history(now, id, theirs);
                if announced == Announced::Nothing {
                    self.report_standing(connection, id, theirs);
                }
            }
            self.keep_url(id, lane);
            return self.leave_other_history(now, id, connection);
        }
        peer.foreign = None;
        if refusal == Rejection::Removed && !accepts_removal {
            self.note_removal(id);
            return self.leave_other_history(now, id, connection);
        }
        match refusal {
            Rejection::Removed if is_believed => self.orders.push_back(Order::Removed(id)),
            Rejection::Incarnation(later) if is_believed && later > self.incarnation => {
                self.orders.push_back(Order::Superseded);
            }
            Rejection::Incarnation(_) if is_believed && lane == Lane::Control => {
                self.note_refusal(id, connection);
            }
            Rejection::Version(demanded) => {
                peer.version = self.versions.readable(demanded).unwrap_or(peer.version);
                peer.has_named_version = true;
            }
            _ => {}
        }
        let reason = match refusal {
            Rejection::Version(demanded) => self.versions.explain(demanded),
            _ => Some(self.keys.describe(refusal)),
        };
        let Some(outgoing) = self.outgoing(id, lane) else { return };
        if outgoing.refusal.replace(refusal) != Some(refusal)
            && let Some(reason) = reason
        {
            let text = format!("peer {} refused the connection: {reason}", self.label(id));
            let mut event = LogEvent::new(Level::Warn, text).with("remote-peer-id", id.to_string());
            // Start scripts wait for exactly this field, which etcd logs.
            if let Rejection::Cluster(theirs) = refusal {
                event = event
                    .with("remote-peer-cluster-id", theirs.to_string())
                    .with("local-member-cluster-id", self.membership.cluster.to_string())
                    .with("error", "cluster ID mismatch");
            }
            self.orders.push_back(Order::Event(event));
        }
        match announced {
            Announced::Other => self.leave_other_history(now, id, connection),
            Announced::Nothing | Announced::Same => self.abandon(now, connection, "refused"),
        }
    }
}
