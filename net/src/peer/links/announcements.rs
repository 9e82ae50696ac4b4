//! Carries the announcements of module [`arbitration`](crate::arbitration), and finds out how far each
//! can be trusted.
//!
//! A *history* is one line of committed log entries, begun by a bootstrap, a restore or
//! `--force-new-cluster`. An *announcement* describes its sender's history, so that a split brain can be
//! resolved. When two histories meet, a stored *verdict* can decide between them. The loser has *yielded*,
//! and serves no clients. A *standing* is the shorter description that version 0.3.0 already sends. A *proof*
//! is a message authentication code that shows cluster membership.
//!
//! The dialing member (the *caller*) appends its announcement to its hello, where versions before 0.4.0
//! ignore it. Only a caller that has sent one gets one back, in a control frame before the welcome or the
//! refusal.

use std::collections::{BTreeMap, VecDeque};

use bytes::BytesMut;
use quorra_core::codec::DecodeError;
use quorra_core::history::{Conflict, HistoryId, Stage, Standing};
use quorra_core::identity::{ClusterId, MemberId};
use quorra_core::peer_key::Proof;
use quorra_core::raft;
use quorra_core::replica::{Message, Replica};
use quorra_core::time::{Duration, Instant};
use serde::{Deserialize, Serialize};

use super::Links;
use super::attempt::Attempt;
use super::channel::Role;
use super::moves::Contact;
use crate::arbitration::{
    Address, Announcement, Arbiter, Contacts, Dispute, Encounter, Profile, Route, Service,
};
use crate::machine::ConnectionId;
use crate::peer::codes::message::ANNOUNCEMENT;
use crate::peer::control::{self, Fields};
use crate::peer::frame::{self, Frame, Kind};
use crate::peer::handshake::{Hello, Lane, Rejection};

/// How soon a peer of another history is dialed again. It is short, because deciding between two histories
/// takes up to three handshakes.
const REDIAL_TIME: Duration = Duration::from_millis(400);
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(2);
/// A proof covers one of these labels, so that a response's proof cannot be replayed in a hello.
const CALL: &[u8] = b"announcement of a caller";
const RESPONSE: &[u8] = b"announcement";

/// An encoded announcement. It is empty while its sender does not know its history.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Sealed {
    content: Vec<u8>,
    proof: Option<Proof>,
}

impl Sealed {
    /// Also returns the sender's `Links::contacts`, which version 0.4.0 does not send.
    fn decode(&self) -> Option<(Announcement, Vec<Contact>)> {
        let mut fields = Fields(&self.content);
        let mut it = fields.take::<Announcement>().ok()?;
        let evidence = fields.take();
        it.is_from_0_4_0 = evidence.is_err();
        it.evidence = evidence.unwrap_or_else(|_| Announcement::from(it.profile.clone()).evidence);
        Some((it, fields.take().unwrap_or_default()))
    }
}

#[derive(Debug, Default)]
pub(super) struct Announcements {
    own: Vec<u8>,
    history: Option<HistoryId>,
    has_yielded: bool,
    /// It has yielded, and has a proof that another history was forced from its own.
    has_proof: bool,
    /// The parts of the last announcement whose change the peers must learn at once.
    decisions: Option<(Service, Vec<Dispute>, Vec<Dispute>)>,
    next: Instant,
    /// While this is set, the member neither votes nor acknowledges entries, and cannot stay the leader.
    abstains: bool,
    received: VecDeque<Encounter>,
    /// The ID to which the hellos at a listed address are sent. See [`Links::note_occupant`].
    occupants: BTreeMap<Address, MemberId>,
}

/// What the other side of a connection has announced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Announced {
    /// Nothing, as versions before 0.4.0 do.
    Nothing,
    /// The same history as this member's, or one of the two members does not know its history yet.
    Same,
    Other,
}

impl Links {
    /// Passes the received announcements to the arbiter, and acts on its decision.
    pub(crate) fn consult(&mut self, now: Instant, arbiter: &mut Arbiter, replica: &Replica) {
        while let Some(encounter) = self.announcements.received.pop_front() {
            self.review_restore(now, &encounter, replica, now.since(arbiter.started));
            arbiter.remember(now, encounter);
        }
        let connected = self.peers.iter().filter(|(_, peer)| peer.up).map(|(id, _)| *id);
        let contacts = Contacts {
            running: connected.chain([self.me]).collect(),
            quorum_heard: self.quorum_heard(now),
            has_peer_secret: self.keys.is_given(),
        };
        let announcement = arbiter.advance(now, replica, &contacts);
        self.announcements.abstains = arbiter.abstains();
        if announcement.profile.standing.is_final() {
            self.announce(now, announcement);
        }
    }

    /// Sets what the next handshakes say, and sends it to the connected peers if that is due.
    fn announce(&mut self, now: Instant, announcement: Announcement) {
        let mut content = BytesMut::new();
        control::put(&mut content, &(&announcement, &announcement.evidence, self.contacts()));
        let Announcement { profile, disputes, evidence, .. } = announcement;
        self.announcements.own = content.into();
        self.announcements.has_yielded = profile.service == Service::Yielded;
        self.announcements.has_proof =
            self.announcements.has_yielded && !evidence.successors.is_empty();
        if self.announcements.history.replace(profile.id).is_none() {
            // These connections were opened before this member knew its history. The peers must learn it
            // before they get any further message on them.
            self.announce_on(now, &[Lane::Entries, Lane::Bulk]);
        }
        let decisions = Some((profile.service, disputes, evidence.unconfirmed));
        if decisions != self.announcements.decisions || now >= self.announcements.next {
            self.announcements.decisions = decisions;
            self.announcements.next = now.next_period(ANNOUNCE_INTERVAL);
            self.announce_on(now, &[Lane::Control]);
        }
    }

    fn announce_on(&mut self, now: Instant, lanes: &[Lane]) {
        let open = self.connections.iter().filter(|(_, it)| {
            let is_chosen = matches!(it.role, Role::Outgoing(_, lane) if lanes.contains(&lane));
            is_chosen && it.open && it.announced == Announced::Same
        });
        for connection in Vec::from_iter(open.map(|(id, _)| *id)) {
            self.put_announcement(now, connection);
        }
    }

    pub(crate) fn has_encounter(&self) -> bool {
        !self.announcements.received.is_empty()
    }

    /// The caller on this connection has shown a valid peer certificate.
    pub(crate) fn certify(&mut self, connection: ConnectionId) {
        self.connections.entry(connection).and_modify(|it| it.is_certified = true);
    }

    /// Notes, on the announcement just received from `by`, that the sender's history has removed this member.
    /// Version 0.4.0 reports a removal only in its refusal, not in the announcement.
    pub(super) fn note_removal(&mut self, by: MemberId) {
        let last = self.announcements.received.back_mut();
        if let Some(encounter) =
            last.filter(|it| matches!(it.route, Route::Address(at) if at.0 == by))
        {
            encounter.announcement.evidence.removed.insert(0, self.me);
        }
    }

    /// Notes that a member of a forced history with this cluster key responds at another member's address.
    ///
    /// Version 0.4.0 announces no removed members, and reports a removal only in response to a hello with its
    /// own ID. So further hellos there have that ID, and only ask whether this member was removed.
    fn note_occupant(&mut self, at: Address, theirs: &Announcement) {
        let Stage::Member { root, id: own } = self.standing.stage else { return };
        let Profile { id, member, .. } = theirs.profile;
        let is_forced = theirs.profile.root() == root.id() && id != root.id() && Some(id) != own;
        let is_new = member != at.0 && !self.membership.removed.contains(&member);
        let occupants = &mut self.announcements.occupants;
        let is_listed = |at: &Address| {
            let peer = self.peers.get(&at.0);
            peer.is_some_and(|it| it.urls.iter().any(|url| Address::new(at.0, url) == *at))
        };
        occupants.retain(|it, _| *it != at && is_listed(it));
        if is_forced && is_new && theirs.is_from_0_4_0 {
            occupants.insert(at, member);
        }
    }

    /// The ID for the hello on a new connection to peer `id`.
    pub(super) fn addressee(&self, id: MemberId, connection: ConnectionId) -> MemberId {
        let dialed = self.connections.get(&connection).and_then(|it| it.dialed);
        dialed.and_then(|at| self.announcements.occupants.get(&at).copied()).unwrap_or(id)
    }

    /// Closes a connection whose hello was meant for another member than peer `id`, and returns whether it was.
    /// `refusal` is None for a welcome.
    pub(super) fn close_if_occupied(
        &mut self,
        now: Instant,
        id: MemberId,
        connection: ConnectionId,
        refusal: Option<Rejection>,
    ) -> bool {
        let found = self.connections.get(&connection);
        let Some(found) = found.filter(|it| Hello::get(&it.hello).is_ok_and(|it| it.to != id))
        else {
            return false;
        };
        match refusal {
            Some(Rejection::Removed) => self.note_removal(id),
            Some(Rejection::History(_)) => {}
            _ => self.announcements.occupants.retain(|at, _| Some(*at) != found.dialed),
        }
        self.leave_other_history(now, id, connection);
        true
    }

    /// When this member last had contact with a quorum: each voter of some quorum has been heard from at that
    /// time or since. None if no quorum is connected.
    ///
    /// A peer that does not know its history yet does not count, because it may end up in another one.
    fn quorum_heard(&self, now: Instant) -> Option<Instant> {
        let voters = self.membership.members.values().filter(|it| !it.is_learner);
        let heard = |id: MemberId| {
            let peer = self.peers.get(&id).filter(|peer| peer.up)?;
            let control = self.connections.get(peer.incoming.get(&Lane::Control)?)?;
            let has_history = control.announced == Announced::Nothing
                || control.standing.is_some_and(|it| it.is_final());
            has_history.then_some(control.heard)
        };
        let mut times = Vec::from_iter(
            voters.map(|it| if it.id == self.me { Some(now) } else { heard(it.id) }),
        );
        times.sort_unstable_by(|one, other| other.cmp(one));
        times.get(times.len() / 2).copied().flatten()
    }

    /// Whether the messages on a connection are dropped, because this member's history has yielded and the
    /// peer sends no announcements.
    ///
    /// Such a peer runs a version before 0.4.0 and cannot learn of the verdict. It would keep serving clients
    /// if this member helped it to a quorum.
    pub(super) fn is_muted(&self, connection: ConnectionId) -> bool {
        self.announcements.has_yielded && self.announced(connection) == Announced::Nothing
    }

    /// The part of a peer's message that this member acts on. A member that serves no clients must not help
    /// a peer to commit its clients' writes.
    ///
    /// A peer of version 0.4.0 learns of a proof only after this member has caught up, because the proof may
    /// rest on an outdated member list. So the entries that are already committed are accepted.
    pub(super) fn restrict(&self, from: MemberId, mut message: Message) -> Option<Message> {
        match &mut message {
            Message::Raft(_) if self.announcements.abstains => None,
            _ if !(self.announcements.has_proof && self.may_serve(from)) => Some(message),
            Message::Forward(_)
            | Message::ForwardInTerm(..)
            | Message::Raft(raft::Message::ReadIndex { .. }) => None,
            Message::Raft(raft::Message::Append { entries, commit_index, .. }) => {
                // Even if nothing remains, the leader needs the response to find where the logs agree.
                entries.retain(|it| it.index <= *commit_index);
                Some(message)
            }
            _ => Some(message),
        }
    }

    /// The connected peers that have paused or yielded.
    pub(crate) fn withdrawn_peers(&self) -> Vec<MemberId> {
        self.peers.keys().copied().filter(|id| !self.may_serve(*id)).collect()
    }

    fn may_serve(&self, id: MemberId) -> bool {
        let control = self.peers.get(&id).and_then(|peer| peer.incoming.get(&Lane::Control));
        control.and_then(|it| self.connections.get(it)).is_none_or(|it| !it.is_withdrawn)
    }

    /// Whether to act on a removal that is reported on this connection. A removal by another history
    /// (`--force-new-cluster`) applies only if this member's history has yielded.
    pub(super) fn accepts_removal(&self, connection: ConnectionId) -> bool {
        // A member that still catches up knows no history of its own, but it knows that of its leader.
        let is_other = self.announced(connection) == Announced::Other
            || self.conflict(connection) == Some(Conflict::Forked);
        self.announcements.has_yielded || !is_other
    }

    pub(super) fn announced(&self, connection: ConnectionId) -> Announced {
        self.connections.get(&connection).map_or(Announced::Nothing, |it| it.announced)
    }

    /// Closes a connection that a peer of another history has refused, and calls it again soon.
    pub(super) fn leave_other_history(
        &mut self,
        now: Instant,
        id: MemberId,
        connection: ConnectionId,
    ) {
        self.abandon(now, connection, "the peer has another history");
        if let Some(outgoing) = self.outgoing(id, Lane::Control)
            && let Attempt::Waiting(until) = &mut outgoing.state
        {
            *until = (now + REDIAL_TIME).min(*until);
        }
    }

    /// Keeps dialing the URL at which a member with the peer's ID has refused for its history. A timeout at
    /// another of its URLs would outlast the pause that these handshakes sustain. The other lanes still try
    /// each URL, in case the real peer runs at another one.
    pub(super) fn keep_url(&mut self, id: MemberId, lane: Lane) {
        if lane == Lane::Control
            && let Some(peer) = self.peers.get_mut(&id).filter(|it| it.incoming.is_empty())
            && let others = peer.urls_to_dial(peer.outgoing[&lane].failures).len().saturating_sub(1)
            && let Some(outgoing) = peer.outgoing.get_mut(&lane)
        {
            // The count of failures selects the URL.
            outgoing.failures = outgoing.failures.saturating_add(others as u32);
        }
    }

    /// The announcement that ends a hello to member `to`.
    pub(super) fn seal_call(&self, to: MemberId) -> Sealed {
        self.seal(CALL, &to.0.to_le_bytes())
    }

    fn seal(&self, direction: &[u8], context: &[u8]) -> Sealed {
        let content = self.announcements.own.clone();
        let proof = self.keys.shared().map(|key| key.prove(&[direction, context, &content]));
        Sealed { content, proof }
    }

    fn is_proven(&self, sealed: &Sealed, direction: &[u8], context: &[u8]) -> bool {
        let given = self.keys.shared().zip(sealed.proof.as_ref());
        given.is_some_and(|(key, proof)| key.accepts(&[direction, context, &sealed.content], proof))
    }

    fn put_announcement(&mut self, now: Instant, connection: ConnectionId) {
        let Some(found) = self.connections.get(&connection) else { return };
        let message = (ANNOUNCEMENT, self.seal(RESPONSE, &found.hello));
        self.put(now, connection, |out| {
            frame::put(out, Kind::Control, |out| control::put(out, &message));
        });
    }

    /// Takes the announcement in a caller's hello, and responds with this member's.
    pub(super) fn exchange_announcements(
        &mut self,
        now: Instant,
        connection: ConnectionId,
        hello: &Hello,
    ) {
        let Some(found) = self.connections.get(&connection) else { return };
        let is_trusted = found.proven || found.is_certified && !self.keys.is_given();
        let mut fields = Fields(&found.hello);
        let Ok((_, standing)) = fields.take::<(Hello, Standing)>() else { return };
        let Ok(sealed) = fields.take::<Sealed>() else {
            let implied = implied_by(standing, hello.cluster, hello.from, &hello.urls);
            return self.report(implied, Route::Call(hello.to), is_trusted);
        };
        let is_trusted = is_trusted || self.is_proven(&sealed, CALL, &hello.to.0.to_le_bytes());
        self.open_sealed(connection, &sealed, Route::Call(hello.to), is_trusted);
        self.put_announcement(now, connection);
    }

    /// Takes an announcement, if that is what the frame carries.
    pub(super) fn read_announcement(
        &mut self,
        now: Instant,
        connection: ConnectionId,
        frame: &Frame,
    ) -> Result<(), DecodeError> {
        let mut fields = Fields(&frame.content);
        if frame.kind != Kind::Control || fields.take::<u32>()? != ANNOUNCEMENT {
            return Ok(());
        }
        let Some(found) = self.connections.get(&connection) else { return Ok(()) };
        let sealed: Sealed = fields.take()?;
        let (route, is_trusted) = match found.role {
            Role::Outgoing(id, _) => {
                let is_listed = self.is_at_listed_address(id) && !self.keys.is_given();
                (
                    self.route_of(connection),
                    is_listed || self.is_proven(&sealed, RESPONSE, &found.hello),
                )
            }
            // Distrust a caller that is not the process that responded at the peer's URL. It may run on a
            // copy of the peer's data, and carry verdicts from a test of disaster recovery.
            Role::Incoming(id, _) => {
                let peer = self.peers.get(&id).filter(|peer| peer.up);
                (
                    Route::Link,
                    peer.is_some_and(|peer| peer.seen.is_none() || peer.seen == peer.heard),
                )
            }
            _ => return Ok(()),
        };
        self.open_sealed(connection, &sealed, route, is_trusted);
        self.disconnect_foreign(now);
        Ok(())
    }

    /// A peer of version 0.3.0 has refused a connection, because it has this standing.
    pub(super) fn report_standing(
        &mut self,
        connection: ConnectionId,
        id: MemberId,
        theirs: Standing,
    ) {
        let Some(peer) = self.peers.get(&id) else { return };
        let implied = implied_by(theirs, self.membership.cluster, id, &peer.urls);
        self.report(implied, self.route_of(connection), true);
    }

    fn is_at_listed_address(&self, id: MemberId) -> bool {
        self.peers.get(&id).is_some_and(|peer| !peer.newcomer && peer.dials_only_listed_urls())
    }

    /// Classifies a response on an outgoing connection. `Route::Address` suggests that the responder has
    /// replaced the member that was dialed. If that member still dials this one, its listed URL is merely wrong.
    fn route_of(&self, connection: ConnectionId) -> Route {
        let is_absent = |id| self.peers.get(&id).is_some_and(|peer| peer.incoming.is_empty());
        let dialed = self.connections.get(&connection).and_then(|it| it.dialed);
        dialed
            .filter(|at| is_absent(at.0) && self.is_at_listed_address(at.0))
            .map_or(Route::Link, Route::Address)
    }

    fn open_sealed(
        &mut self,
        connection: ConnectionId,
        sealed: &Sealed,
        route: Route,
        is_trusted: bool,
    ) {
        let (announcement, contacts) = sealed.decode().unzip();
        let histories =
            announcement.as_ref().map(|it| it.profile.id).zip(self.announcements.history);
        let is_other = histories.is_some_and(|(theirs, ours)| theirs != ours);
        let announced = if is_other { Announced::Other } else { Announced::Same };
        self.connections.entry(connection).and_modify(|it| {
            it.announced = announced;
            it.is_withdrawn =
                announcement.as_ref().is_some_and(|it| it.profile.service != Service::Serving);
            it.contacts = contacts.unwrap_or_default();
            it.standing = announcement.as_ref().map(|it| it.profile.standing).or(it.standing);
        });
        if let (Route::Address(at), Some(theirs), true) = (route, &announcement, is_trusted) {
            self.note_occupant(at, theirs);
        }
        self.report(announcement, route, is_trusted);
    }

    fn report(&mut self, announcement: Option<Announcement>, route: Route, is_trusted: bool) {
        let encounter =
            announcement.map(|announcement| Encounter { announcement, route, is_trusted });
        self.announcements.received.extend(encounter);
    }
}

/// Builds an announcement from a peer's standing. None if the standing names no history yet.
fn implied_by(
    standing: Standing,
    cluster: ClusterId,
    member: MemberId,
    urls: &[String],
) -> Option<Announcement> {
    standing.is_final().then(|| Profile::of_standing(standing, cluster, member, urls).into())
}
