//! A member's peer connections: dialing, handshakes, timeouts and reconnection.
//!
//! A *lane* is one of the three connections that a member dials to each peer: control, entries or bulk
//! (snapshots). Each begins with a *hello* message. An *incarnation* is the number of one start of a member.
//!
//! A *history* is one line of committed log entries, begun by a bootstrap, a restore or
//! `--force-new-cluster`. A member's *standing* tells its peers which history its data belongs to, as far as
//! it knows.
//!
//! # Invariants
//! - For each peer there is at most one outgoing and one incoming connection per lane. A newer incoming one
//!   replaces an older one.
//! - A peer is *up* exactly while the control lane is established in both directions and the outgoing entries
//!   lane is established. If the latter breaks, entries in flight are lost, and Raft must be notified. Every
//!   [`Order::Up`] is followed by an [`Order::Down`] before the next one.
//! - An unauthenticated connection has a deadline. The host limits the number of such connections.
//! - Messages from unauthenticated peers have no effect: see `belonging`.

mod announcements;
mod attempt;
mod backlog;
mod belonging;
mod blocked;
mod channel;
mod duplicates;
mod exits;
mod greeting;
mod histories;
mod moves;
mod newcomer;
mod order;
mod versions;

use std::collections::{BTreeMap, VecDeque};

use bytes::{Buf, Bytes, BytesMut};
use quorra_core::codec::DecodeError;
use quorra_core::format;
use quorra_core::history::{HistoryId, Standing};
use quorra_core::identity::{Incarnation, MemberId};
use quorra_core::limits;
use quorra_core::peer_key::PeerKey;
use quorra_core::plant::Bug;
use quorra_core::raft::{self, Position};
use quorra_core::random::Random;
use quorra_core::replica::Message;
use quorra_core::store::membership::Membership;
use quorra_core::time::{Duration, Instant};

use self::announcements::Announcements;
use self::attempt::{Attempt, Outgoing, RETRY_MAX};
use self::backlog::Span;
use self::belonging::Keys;
use self::channel::{Connection, Due, Role};
use self::duplicates::Refusals;
use self::exits::ExitProbe;
use self::moves::Contact;
pub use self::order::Order;
use self::versions::Versions;
use super::frame::{self, Kind};
use super::handshake::{self, Hello, Lane, Signed};
use super::{TopMessage, message};
use crate::arbitration::Address;
use crate::machine::{ConnectionId, Level};
use crate::statistics::{DiskHang, Vitals};

/// The timeout for connecting, and separately for the handshake.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// Messages are dropped once this much output is queued, and Raft retransmits them. A message of any size is
/// accepted below the limit.
const OUTPUT_BYTES_MAX: usize = 2 * limits::INFLIGHT_BYTES_MAX;

/// All connections between this member and the others.
#[derive(Debug)]
pub struct Links {
    me: MemberId,
    incarnation: Incarnation,
    membership: Membership,
    random: Random,
    opened: u64,
    peers: BTreeMap<MemberId, Peer>,
    connections: BTreeMap<ConnectionId, Connection>,
    orders: VecDeque<Order>,
    tops: VecDeque<(MemberId, TopMessage)>,
    exited: Vec<MemberId>,
    blocked: Vec<MemberId>,
    /// See [`Self::take_acknowledged`].
    acknowledged: Option<Position>,
    disk_hangs: BTreeMap<MemberId, DiskHang>,
    /// Connections whose output was empty and is not any more.
    writable: Vec<ConnectionId>,
    keys: Keys,
    versions: Versions,
    standing: Standing,
    /// The standing of the peer from which this member has received its first entries or snapshot.
    log_source: Option<Standing>,
    /// The peer that has last sent entries or a snapshot.
    last_leader: Option<MemberId>,
    /// The history in which this member ran before it was restored.
    earlier_history: Option<HistoryId>,
    announcements: Announcements,
    refusals: Refusals,
    /// When the member list was first set.
    began: Option<Instant>,
}

#[derive(Debug)]
struct Peer {
    urls: Vec<String>,
    /// The URLs that are newer than `urls`, while this member catches up: see `moves`.
    claimed_urls: Vec<String>,
    /// The peer's applied index when it sent those URLs. From this index on, the local member list is as new as the peer's.
    claimed_until: u64,
    /// What `urls` was when the peer reported a move.
    fallback_urls: Vec<String>,
    /// The peer is not in the local member list yet.
    newcomer: bool,
    outgoing: BTreeMap<Lane, Outgoing>,
    incoming: BTreeMap<Lane, ConnectionId>,
    acknowledged: Position,
    /// A key that the peer has sent, with which this member authenticates itself until it has the cluster
    /// key.
    introduction: Option<PeerKey>,
    /// The peer's incarnation in its last accepted hello.
    heard: Option<Incarnation>,
    /// The incarnation that has last accepted a connection from this member.
    reached: Option<Incarnation>,
    /// The newest incarnation that has sent an authenticated response from the peer's URL.
    seen: Option<Incarnation>,
    /// The URL of that response.
    seen_at: Option<Address>,
    /// The last response from the peer's newest URL. It is forgotten when that URL changes.
    contact: Option<Contact>,
    /// The newest incarnation that has dialed this member and authenticated.
    newest: Option<Incarnation>,
    /// The peer's incarnations after `seen`, up to this one, are refused.
    ///
    /// They had dialed this member, yet an older one still responded at the peer's URL, so they run elsewhere
    /// on copies of its data directory.
    copies: Option<Incarnation>,
    /// The protocol version that it last used or asked for.
    version: format::Level,
    /// The peer has refused a connection and demanded a protocol version.
    has_named_version: bool,
    /// The peer's standing, while it refuses this member for having another history.
    foreign: Option<Standing>,
    up: bool,
    exit_probe: ExitProbe,
}

impl Links {
    /// No connections yet: [`Self::set_members`] and [`Self::tick`] open them. `seed` spreads the
    /// attempts of members that start together.
    #[must_use]
    pub fn new(me: MemberId, incarnation: Incarnation, seed: u64) -> Self {
        Self {
            me,
            incarnation,
            membership: Membership::default(),
            random: Random::new(seed),
            opened: 0,
            peers: BTreeMap::new(),
            connections: BTreeMap::new(),
            orders: VecDeque::new(),
            tops: VecDeque::new(),
            exited: Vec::new(),
            blocked: Vec::new(),
            acknowledged: None,
            disk_hangs: BTreeMap::new(),
            writable: Vec::new(),
            keys: Keys::default(),
            versions: Versions::default(),
            standing: Standing::default(),
            log_source: None,
            last_leader: None,
            earlier_history: None,
            announcements: Announcements::default(),
            refusals: Refusals::default(),
            began: None,
        }
    }

    /// Sets the format level (the version of the data and wire formats) that the cluster uses, and the
    /// highest that this member supports.
    pub fn set_levels(&mut self, in_use: format::Level, supported: format::Level) {
        self.versions = Versions { in_use, supported };
    }

    /// The next thing to do, in order.
    pub fn next_order(&mut self) -> Option<Order> {
        self.orders.pop_front()
    }

    /// The next connection whose output has become non-empty.
    pub fn next_writable(&mut self) -> Option<ConnectionId> {
        self.writable.pop()
    }

    /// Whether a connection is one of the links.
    #[must_use]
    pub fn contains(&self, connection: ConnectionId) -> bool {
        self.connections.contains_key(&connection)
    }

    /// The peer at the other end of a connection, once it is known.
    #[must_use]
    pub fn peer_of(&self, connection: ConnectionId) -> Option<MemberId> {
        match self.connections.get(&connection)?.role {
            Role::Incoming(id, _) | Role::Outgoing(id, _) => Some(id),
            Role::Stranger | Role::Caller | Role::Claimant | Role::Ending => None,
        }
    }

    /// Copies the names and client URLs that members have published into the local member list.
    pub fn set_names(&mut self, membership: &Membership) {
        for (id, member) in &mut self.membership.members {
            if let Some(published) = membership.members.get(id) {
                member.name.clone_from(&published.name);
                member.client_urls.clone_from(&published.client_urls);
            }
        }
    }

    /// Applies a new member list: disconnects removed members and dials new ones.
    pub fn set_members(&mut self, now: Instant, membership: &Membership) {
        self.began.get_or_insert(now);
        self.membership = membership.clone();
        let stays = |id: &MemberId, peer: &Peer| {
            let waits = peer.newcomer && !membership.removed.contains(id);
            waits || membership.members.contains_key(id)
        };
        let gone = self.peers.iter().filter(|(id, peer)| !stays(id, peer));
        for id in gone.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.forget(id);
        }
        for member in membership.members.values().filter(|member| member.id != self.me) {
            let peer = self.peers.entry(member.id).or_insert_with(|| Peer::new(now));
            peer.newcomer = false;
            peer.urls.clone_from(&member.peer_urls);
        }
        self.tick(now);
    }

    fn forget(&mut self, id: MemberId) {
        let Some(peer) = self.peers.remove(&id) else { return };
        self.forget_refusal(id, None);
        if peer.up {
            self.orders.push_back(Order::Down(id));
        }
        let outgoing = peer.outgoing.values().filter_map(Outgoing::connection);
        for connection in outgoing.chain(peer.incoming.into_values()) {
            self.connections.remove(&connection);
            self.orders.push_back(Order::Close { connection, at_once: true });
        }
    }

    /// Registers an accepted connection whose first bytes, as far as they have arrived, are those of the peer
    /// protocol.
    pub fn accept(&mut self, now: Instant, connection: ConnectionId) {
        self.connections.insert(connection, Connection::new(Role::Stranger, now));
    }

    /// Closes an unauthenticated connection to make room for another one.
    pub fn give_way(&mut self, now: Instant, connection: ConnectionId) {
        self.abandon(now, connection, "too many unauthenticated peer connections");
    }

    /// Starts the handshake on a connection that the driver has opened.
    pub fn connected(&mut self, now: Instant, connection: ConnectionId, mark: Marks<'_>) {
        let Some(&Connection { role: Role::Outgoing(id, lane), .. }) =
            self.connections.get(&connection)
        else {
            return;
        };
        let to = self.addressee(id, connection);
        let acknowledged = mark(to);
        let hello = Hello {
            cluster: self.membership.cluster,
            from: self.me,
            to,
            incarnation: self.incarnation,
            lane,
            mark_term: acknowledged.term,
            mark_index: acknowledged.index,
            urls: self.own_urls(),
        };
        let mut said = Bytes::new();
        let version = self.versions.for_peer(self.version_for(id));
        let trailer = (self.standing, self.seal_call(to));
        self.put(now, connection, |out| said = hello.put(version, &trailer, out));
        if let Some(found) = self.connections.get_mut(&connection) {
            found.hello = said;
            found.newest_caller = self.peers.get(&id).and_then(|peer| peer.newest);
        }
        self.prove(now, connection);
        if let Some(outgoing) = self.outgoing(id, lane) {
            outgoing.state = Attempt::Greeting(connection, now + OPEN_TIMEOUT);
        }
    }

    /// A connection is gone, or could not be opened.
    pub fn closed(&mut self, now: Instant, connection: ConnectionId) {
        if let Some(gone) = self.connections.remove(&connection) {
            if let Role::Outgoing(id, _) = gone.role
                && let Some(peer) = self.peers.get_mut(&id)
            {
                peer.foreign = None;
            }
            self.lost(now, connection, gone.role, "the connection was closed");
            self.probe_exit(now, &gone);
        }
    }

    /// Closes a connection at once, discarding its output.
    fn abandon(&mut self, now: Instant, connection: ConnectionId, reason: &str) {
        let Some(gone) = self.connections.remove(&connection) else { return };
        self.orders.push_back(Order::Close { connection, at_once: true });
        self.lost(now, connection, gone.role, reason);
    }

    fn lost(&mut self, now: Instant, connection: ConnectionId, role: Role, reason: &str) {
        match role {
            Role::Outgoing(id, lane) => {
                if lane == Lane::Control {
                    self.forget_refusal(id, Some(connection));
                }
                let jitter = self.random.below(1_000);
                let Some(outgoing) = self.outgoing(id, lane) else { return };
                let first = outgoing.failures == 0;
                outgoing.fail(now, jitter);
                if first {
                    let peer = self.label(id);
                    let text = format!("lost the connection to peer {peer} ({lane:?}): {reason}");
                    self.orders.push_back(Order::Log(Level::Warn, text));
                }
                self.review(id);
            }
            Role::Incoming(id, lane) => {
                let Some(peer) = self.peers.get_mut(&id) else { return };
                if peer.incoming.get(&lane) == Some(&connection) {
                    peer.incoming.remove(&lane);
                    let is_gone = peer.newcomer && peer.incoming.is_empty();
                    self.review(id);
                    if is_gone {
                        self.forget(id);
                    }
                }
            }
            Role::Stranger | Role::Caller | Role::Claimant => {
                let text = format!("closed an unauthenticated peer connection: {reason}");
                self.orders.push_back(Order::Log(Level::Debug, text));
            }
            Role::Ending => {}
        }
    }

    fn outgoing(&mut self, id: MemberId, lane: Lane) -> Option<&mut Outgoing> {
        self.peers.get_mut(&id)?.outgoing.get_mut(&lane)
    }

    /// A member in a log line: its ID, and its name once that is known.
    fn label(&self, id: MemberId) -> String {
        match self.membership.members.get(&id).filter(|member| !member.name.is_empty()) {
            Some(member) => format!("{id} ({})", member.name),
            None => id.to_string(),
        }
    }

    /// The incarnation that a peer has named in its last handshake.
    pub(crate) fn incarnation_of(&self, id: MemberId) -> Option<Incarnation> {
        self.peers.get(&id)?.heard
    }

    /// Recomputes whether a peer is up, and reports a change to the host.
    fn review(&mut self, id: MemberId) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        let speaks = [Lane::Control, Lane::Entries]
            .iter()
            .all(|lane| matches!(peer.outgoing[lane].state, Attempt::Open(_)));
        let up = speaks && peer.incoming.contains_key(&Lane::Control);
        if up == peer.up {
            return;
        }
        peer.up = up;
        self.orders.push_back(if up {
            Order::Up { peer: id, acknowledged: peer.acknowledged }
        } else {
            Order::Down(id)
        });
        // The "established" line has etcd's wording, because scripts wait for it.
        let peer = self.label(id);
        let text = match up {
            true => format!("established TCP streaming connection with remote peer {peer}"),
            false => format!("peer {peer} is disconnected"),
        };
        self.orders.push_back(Order::Log(Level::Info, text));
    }

    /// Processes received bytes. `mark` returns the highest entry that a peer ever acknowledged to this
    /// member.
    pub fn receive(
        &mut self,
        now: Instant,
        connection: ConnectionId,
        bytes: &[u8],
        mark: Marks<'_>,
    ) {
        let Some(found) = self.connections.get_mut(&connection) else { return };
        found.heard = now;
        if found.role == Role::Ending {
            return;
        }
        found.input.extend_from_slice(bytes);
        if let Err(error) = self.read(now, connection, mark) {
            let text = match self.peer_of(connection) {
                Some(peer) if bytes.starts_with(b"HTTP/1.") => {
                    self.orders.push_back(Order::Unreadable(peer));
                    format!(
                        "the URL of peer {} responds with HTTP, so it leads to an HTTP proxy, a \
                         client port or etcd. Quorra's peer protocol is not HTTP: use the \
                         member's own peer URL, or a proxy in TCP mode",
                        self.label(peer)
                    )
                }
                Some(peer) => {
                    self.orders.push_back(Order::Unreadable(peer));
                    let peer = self.label(peer);
                    format!(
                        "cannot read a message from peer {peer}: {error}. Check that it runs a \
                         compatible version of Quorra"
                    )
                }
                None => format!("closed a peer connection: {error}"),
            };
            self.orders.push_back(Order::Complain("broken peer connections", text));
            self.abandon(now, connection, error.rule);
        }
    }

    fn read(
        &mut self,
        now: Instant,
        connection: ConnectionId,
        mark: Marks<'_>,
    ) -> Result<(), DecodeError> {
        while let Some(found) = self.connections.get_mut(&connection) {
            if found.role == Role::Stranger {
                let Some(theirs) = handshake::take_preface(&mut found.input)? else {
                    return Ok(());
                };
                match self.versions.readable(theirs) {
                    Ok(version) => (found.role, found.version) = (Role::Caller, version),
                    Err(rejection) => {
                        let text = format!(
                            "refused a peer that uses the unsupported protocol version {theirs}. \
                             Check that all members run compatible versions of Quorra"
                        );
                        self.orders.push_back(Order::Complain("refused peers", text));
                        self.refuse(now, connection, rejection);
                    }
                }
                continue;
            }
            let (role, is_open) = (found.role, found.open);
            let allowed = |kind| match role {
                Role::Caller => kind == Kind::Hello,
                Role::Claimant => kind == Kind::Proof,
                Role::Outgoing(..) if kind == Kind::Control => !is_open,
                Role::Outgoing(..) => matches!(kind, Kind::Welcome | Kind::Refused),
                _ => !matches!(kind, Kind::Hello | Kind::Welcome | Kind::Refused),
            };
            let Some(frame) = frame::next(&mut found.input, allowed)? else { return Ok(()) };
            match (role, frame.kind) {
                (Role::Incoming(..) | Role::Claimant, Kind::Proof) => {
                    self.on_proof(now, connection, &frame.content, mark)?;
                }
                (Role::Incoming(id, _), Kind::Introduction) => {
                    self.introduced(now, id, &frame.content)?;
                }
                (Role::Incoming(id, _), Kind::Vitals) => {
                    let (vitals, hang) = message::read_vitals(&frame.content)?;
                    if vitals.is_sane() {
                        self.disk_hangs.remove(&id);
                        self.disk_hangs.extend(hang.map(|hang| (id, hang)));
                        self.orders.push_back(Order::Vitals(id, Box::new(vitals)));
                    }
                }
                (Role::Incoming(..), _) if self.is_muted(connection) => {}
                (Role::Incoming(id, _), _) => {
                    self.read_announcement(now, connection, &frame)?;
                    self.tops.extend(TopMessage::decode(&frame)?.map(|top| (id, top)));
                    if matches!(frame.kind, Kind::Append | Kind::Chunk) {
                        self.last_leader = Some(id);
                        self.follow(now, connection);
                    }
                    let message = message::decode(frame)?
                        .filter(|it| !self.is_from_other_process(id, it))
                        .and_then(|it| self.restrict(id, it));
                    self.orders.extend(message.map(|message| Order::Message(id, message)));
                }
                (Role::Caller, _) => {
                    self.greet(now, connection, frame.content, mark)?;
                }
                (Role::Outgoing(..), Kind::Control) => {
                    self.read_duplicate_notice(connection, &frame);
                    self.read_announcement(now, connection, &frame)?;
                }
                (Role::Outgoing(id, lane), Kind::Welcome) => {
                    self.welcomed(now, id, lane, connection, &Signed::get(&frame)?);
                }
                (Role::Outgoing(id, lane), _) => {
                    self.refused(now, id, lane, connection, &Signed::get(&frame)?);
                }
                (Role::Stranger | Role::Claimant | Role::Ending, _) => return Ok(()),
            }
        }
        Ok(())
    }

    /// Sends a message, or drops it if there is no connection or its output is full.
    pub fn send(&mut self, now: Instant, to: MemberId, message: Message) {
        self.try_send(now, to, message);
    }

    /// Like `send`, but returns the message if it was not queued.
    pub(crate) fn try_send(
        &mut self,
        now: Instant,
        to: MemberId,
        message: Message,
    ) -> Option<Message> {
        if self.refusals.forbid_sending() || self.is_unchecked(to) {
            return Some(message);
        }
        let wanted = match &message {
            Message::Raft(raft::Message::Chunk { .. }) | Message::LeaseTimes(_) => Lane::Bulk,
            _ if Bug::SharedLane.is_planted() => Lane::Control,
            Message::Raft(raft::Message::Append { .. }) => Lane::Entries,
            Message::Forward(command) | Message::ForwardInTerm(_, command)
                if command.len() > limits::SMALL_COMMAND_BYTES_MAX =>
            {
                Lane::Entries
            }
            _ => Lane::Control,
        };
        let Some(&Outgoing { state: Attempt::Open(connection), .. }) =
            self.outgoing(to, wanted).as_deref()
        else {
            return Some(message);
        };
        let Some(found) = self.connections.get(&connection) else { return Some(message) };
        let span = Span::of(&message);
        let repeats = span.as_ref().is_some_and(|span| found.backlog.holds(span));
        if repeats || found.output.len() >= OUTPUT_BYTES_MAX {
            return Some(message);
        }
        self.put(now, connection, |out| message::encode(message, out));
        if let (Some(span), Some(found)) = (span, self.connections.get_mut(&connection)) {
            found.backlog.add(span, found.output.len());
        }
        None
    }

    /// Sends this member's statistics to a peer, unless the output is full.
    pub fn tell_vitals(&mut self, now: Instant, to: MemberId, vitals: &Vitals) {
        self.tell_health(now, to, vitals, None);
    }

    /// The peers whose newest statistics say that their disk hangs.
    pub(crate) fn disk_hangs(&self) -> &BTreeMap<MemberId, DiskHang> {
        &self.disk_hangs
    }

    /// Like [`Self::tell_vitals`], but also reports whether this member's disk hangs.
    pub(crate) fn tell_health(
        &mut self,
        now: Instant,
        to: MemberId,
        vitals: &Vitals,
        hang: Option<DiskHang>,
    ) {
        let Some(&Outgoing { state: Attempt::Open(connection), .. }) =
            self.outgoing(to, Lane::Control).as_deref()
        else {
            return;
        };
        if self.output(connection).len() < OUTPUT_BYTES_MAX {
            self.put(now, connection, |out| message::put_vitals(out, vitals, hang));
        }
    }

    /// Sends a diagnostics message, and returns whether it was queued. It uses the bulk lane, because a long
    /// response would delay heartbeats.
    pub(crate) fn send_top(&mut self, now: Instant, to: MemberId, message: &TopMessage) -> bool {
        let Some(&Outgoing { state: Attempt::Open(connection), .. }) =
            self.outgoing(to, Lane::Bulk).as_deref()
        else {
            return false;
        };
        let may_send = !self.is_unchecked(to) && self.output(connection).len() < OUTPUT_BYTES_MAX;
        if may_send {
            self.put(now, connection, |out| message.encode(out));
        }
        may_send
    }

    /// The next `TopMessage` received from a peer.
    pub(crate) fn next_top(&mut self) -> Option<(MemberId, TopMessage)> {
        self.tops.pop_front()
    }

    fn put(&mut self, now: Instant, connection: ConnectionId, put: impl FnOnce(&mut BytesMut)) {
        let Some(found) = self.connections.get_mut(&connection) else { return };
        if found.output.is_empty() {
            found.taken = now;
            self.writable.push(connection);
        }
        found.spoke = now;
        put(&mut found.output);
    }

    /// What waits to be written to a connection.
    #[must_use]
    pub fn output(&self, connection: ConnectionId) -> &[u8] {
        self.connections.get(&connection).map_or(&[], |found| &found.output)
    }

    /// Consumes the output that the driver has written.
    pub fn written(&mut self, now: Instant, connection: ConnectionId, bytes: usize) {
        let Some(found) = self.connections.get_mut(&connection) else { return };
        let bytes = bytes.min(found.output.len());
        found.output.advance(bytes);
        found.backlog.take(bytes);
        found.taken = now;
        if found.output.is_empty() && found.role == Role::Ending {
            self.connections.remove(&connection);
        }
    }

    /// Runs the timers: dials peers, sends pings and closes connections that have timed out.
    pub fn tick(&mut self, now: Instant) {
        let due: Vec<_> = self
            .connections
            .iter()
            .filter_map(|(id, found)| Some((*id, found.due(now)?)))
            .collect();
        for (connection, due) in due {
            match due {
                Due::Ping => self.put(now, connection, frame::put_ping),
                Due::GiveUp(reason) => {
                    self.blocked.extend(self.blocked_peer(now, connection));
                    self.give_up(now, connection, reason);
                }
            }
        }
        let ids: Vec<_> = self.peers.keys().copied().collect();
        for id in ids {
            for lane in Lane::ALL {
                match self.outgoing(id, lane).map(|outgoing| outgoing.state) {
                    Some(Attempt::Waiting(until)) if until <= now => self.open(now, id, lane),
                    Some(
                        Attempt::Opening(connection, end) | Attempt::Greeting(connection, end),
                    ) if end <= now => {
                        self.abandon(now, connection, "timed out while connecting");
                    }
                    _ => {}
                }
            }
        }
    }

    fn open(&mut self, now: Instant, id: MemberId, lane: Lane) {
        let connection = ConnectionId(self.opened * 2 + 1);
        let Some(peer) = self.peers.get_mut(&id) else { return };
        let failures = peer.outgoing[&lane].failures;
        let (attempt, urls) = (usize::try_from(failures).unwrap_or(0), peer.urls_to_dial(failures));
        let url = attempt.checked_rem(urls.len()).map(|i| urls[i].clone());
        let Some(outgoing) = peer.outgoing.get_mut(&lane) else { return };
        let Some(url) = url else {
            outgoing.state = Attempt::Waiting(now + RETRY_MAX);
            return;
        };
        let dialed = Some(Address::new(id, &url));
        self.opened += 1;
        outgoing.state = Attempt::Opening(connection, now + OPEN_TIMEOUT);
        self.orders.push_back(Order::Connect(connection, url));
        let opened = Connection { dialed, ..Connection::new(Role::Outgoing(id, lane), now) };
        self.connections.insert(connection, opened);
    }

    /// When [`Self::tick`] has something to do next.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        let attempts =
            self.peers.values().flat_map(|peer| peer.outgoing.values()).filter_map(|outgoing| {
                match outgoing.state {
                    Attempt::Waiting(until) => Some(until),
                    Attempt::Opening(_, end) | Attempt::Greeting(_, end) => Some(end),
                    Attempt::Open(_) => None,
                }
            });
        attempts.chain(self.connections.values().filter_map(Connection::deadline)).min()
    }
}

/// Returns the highest entry that a peer ever acknowledged to this member.
pub type Marks<'a> = &'a dyn Fn(MemberId) -> Position;

#[cfg(test)]
mod tests;
