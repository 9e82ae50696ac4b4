//! Simulated TCP connections, each with one byte stream per direction.
//!
//! A direction accepts what fits its window, splits it into parcels at arbitrary points, and delivers them
//! in order after a delay. Over a cut link, parcels are retransmitted until the sender times out. An end
//! can be closed (its process has closed the socket, so a sender gets a reset) or dark (its machine does
//! not respond). In the dark case the other end is half-open, which only a timeout reveals. A place is a
//! machine's index in the `Network`.
//!
//! # Invariants
//! - The bytes read are a prefix of the bytes written.
//! - A direction never holds more than its window.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::{Bytes, BytesMut};
use quorra_net::host::Listener;

use crate::chance::Chance;
use crate::network::Network;

/// Names a connection in the world. Never reused.
pub(crate) type WireId = u64;

/// How long a sender retransmits before the connection times out, in nanoseconds.
const PATIENCE: u64 = 8_000_000_000;
/// The payload of a full-sized TCP segment.
const SEGMENT_BYTES: usize = 1_460;
/// The most that arrives in one piece.
pub(crate) const BURST_BYTES: usize = 20 * SEGMENT_BYTES;

/// The owner of one end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    /// A member's process: the index of its machine, and the number of its start.
    Member(usize, u64),
    /// A client.
    Client(usize),
    /// A single request on a connection of its own (see `fleet::calls`).
    Call,
}

/// A scheduled event on a connection. The world passes it to `Wires::happen` when it is due.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Happening {
    /// The dialer's first packet arrives at a listener.
    Knock(WireId, Listener),
    /// The dialer learns that the connection was accepted.
    Open(WireId),
    /// The first parcel of what this side wrote is due.
    Arrive(WireId, usize),
    /// The other side has read data, so this side's window has room again.
    Room(WireId, usize),
    /// This side learns that the connection is broken.
    Reset(WireId, usize),
}

/// A readiness notification for the owner of a connection or a listener.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Wake {
    /// Its dialed connection is open.
    Open(WireId, Owner),
    /// Its connection can be read, written, or is broken.
    Ready(WireId, Owner),
    /// A connection is waiting to be accepted by this listener, at this place.
    Knock(WireId, Listener, usize),
}

/// The result of a read.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Read {
    Bytes(Bytes),
    Nothing,
    End,
    Broken,
}

/// The result of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Written {
    Taken(usize),
    Blocked,
    Broken,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Standing {
    Open,
    Closed,
    Dark,
}

#[derive(Clone, Copy, Debug)]
struct End {
    place: usize,
    owner: Owner,
    standing: Standing,
    broken: bool,
}

#[derive(Debug)]
enum Parcel {
    Bytes(Bytes),
    End,
}

/// One direction, named by the side that writes.
#[derive(Debug, Default)]
struct Direction {
    flight: VecDeque<(u64, Parcel)>,
    flying: usize,
    arrived: BytesMut,
    window: usize,
    newest: u64,
    /// The time by which all written bytes have left the sender.
    sent: u64,
    due: bool,
    finished: bool,
    ended: bool,
    blocked: bool,
    stalled: Option<u64>,
}

#[derive(Debug)]
struct Wire {
    ends: [End; 2],
    directions: [Direction; 2],
    open: bool,
    /// Bytes arrive as they are written.
    is_direct: bool,
}

/// All connections of a world.
#[derive(Debug)]
pub(crate) struct Wires {
    /// Which links are cut, and their latency.
    pub(crate) network: Network,
    /// Connections between members get a large window, whatever the others get.
    pub(crate) has_wide_peers: bool,
    /// The links that lose every packet above a size, as with a wrong MTU.
    pub(crate) packet_bytes_max: BTreeMap<(usize, usize), usize>,
    /// Places without power.
    off: BTreeSet<usize>,
    wires: BTreeMap<WireId, Wire>,
    made: WireId,
    windows: Vec<usize>,
    now: u64,
    agenda: Vec<(u64, Happening)>,
    wakes: Vec<Wake>,
    chance: Chance,
}

impl Wires {
    /// Starts without connections. Each direction of a new connection gets a random window size from
    /// `windows`.
    pub(crate) fn new(network: Network, windows: Vec<usize>, chance: Chance) -> Self {
        Self {
            network,
            has_wide_peers: false,
            packet_bytes_max: BTreeMap::new(),
            off: BTreeSet::new(),
            wires: BTreeMap::new(),
            made: 0,
            windows,
            now: 0,
            agenda: Vec::new(),
            wakes: Vec::new(),
            chance,
        }
    }

    /// Whether a large request can take seconds to send.
    pub(crate) fn is_narrow(&self) -> bool {
        self.windows.iter().any(|window| *window < 10_000) || self.network.sending_time(1) > 0
    }

    pub(crate) fn now(&self) -> u64 {
        self.now
    }

    /// Sets the current virtual time.
    pub(crate) fn advance(&mut self, now: u64) {
        self.now = now;
    }

    /// Takes the newly scheduled events. The caller must pass each to `happen` at its time.
    pub(crate) fn take_agenda(&mut self) -> Vec<(u64, Happening)> {
        std::mem::take(&mut self.agenda)
    }

    /// Takes the pending readiness notifications.
    pub(crate) fn take_wakes(&mut self) -> Vec<Wake> {
        std::mem::take(&mut self.wakes)
    }

    /// Turns a machine off or on. Once it is on again, it responds to its old connections with resets.
    pub(crate) fn power(&mut self, place: usize, on: bool) {
        if on {
            self.off.remove(&place);
        } else {
            self.off.insert(place);
        }
        for wire in self.wires.values_mut() {
            for end in wire.ends.iter_mut().filter(|end| end.place == place) {
                end.standing = match (on, end.standing) {
                    (false, _) => Standing::Dark,
                    (true, Standing::Dark) => Standing::Closed,
                    (true, standing) => standing,
                };
            }
        }
    }

    /// Begins a connection; its dialer has side 0.
    pub(crate) fn dial(
        &mut self,
        from: (usize, Owner),
        to: (usize, Owner),
        listener: Listener,
    ) -> WireId {
        self.made += 1;
        let id = self.made;
        let end = |(place, owner)| End { place, owner, standing: Standing::Open, broken: false };
        let is_wide = self.has_wide_peers && listener == Listener::Peer;
        let mut direction = || Direction {
            window: if is_wide { 1 << 20 } else { self.chance.pick(&self.windows) },
            ..Direction::default()
        };
        let directions = [direction(), direction()];
        let ends = [end(from), End { standing: Standing::Closed, ..end(to) }];
        self.wires.insert(id, Wire { ends, directions, open: false, is_direct: false });
        let knock = self.now + self.network.latency(from.0, to.0);
        self.agenda.push((knock, Happening::Knock(id, listener)));
        id
    }

    /// Opens a connection within one place, without latency or a limit on its windows.
    pub(crate) fn open_direct(&mut self, place: usize, owners: [Owner; 2]) -> WireId {
        self.made += 1;
        let ends =
            owners.map(|owner| End { place, owner, standing: Standing::Open, broken: false });
        let directions = owners.map(|_| Direction { window: usize::MAX, ..Direction::default() });
        self.wires.insert(self.made, Wire { ends, directions, open: true, is_direct: true });
        self.made
    }

    /// Blocks or unblocks writes toward the dialer of a connection from `open_direct`, as if it had stopped
    /// reading.
    pub(crate) fn set_stalled(&mut self, id: WireId, is_stalled: bool) {
        let Some(Wire { directions: [_, back], .. }) = self.wires.get_mut(&id) else { return };
        back.window = if is_stalled { back.arrived.len() } else { usize::MAX };
        if !is_stalled && std::mem::take(&mut back.blocked) {
            self.wake(id, 1);
        }
    }

    /// Whether the dialer has learned that it was accepted.
    pub(crate) fn has_opened(&self, id: WireId) -> bool {
        self.wires.get(&id).is_some_and(|wire| wire.open)
    }

    fn carries(&self, from: usize, to: usize) -> bool {
        self.network.carries(from, to) && !self.off.contains(&from) && !self.off.contains(&to)
    }

    fn later(&mut self, wire: WireId, toward: usize, happening: Happening) {
        let Some(found) = self.wires.get(&wire) else { return };
        let (from, to) = (found.ends[1 - toward].place, found.ends[toward].place);
        let time = self.now + self.network.latency(from, to);
        self.agenda.push((time, happening));
    }

    /// Handles an event that is due.
    pub(crate) fn happen(&mut self, happening: Happening) {
        match happening {
            Happening::Knock(wire, listener) => self.on_knock(wire, listener),
            Happening::Open(id) => {
                let Some(wire) = self.wires.get_mut(&id) else { return };
                wire.open = true;
                self.wakes.push(Wake::Open(id, wire.ends[0].owner));
            }
            Happening::Arrive(wire, side) => self.on_arrival(wire, side),
            Happening::Room(id, side) => self.wake(id, side),
            Happening::Reset(id, side) => self.break_end(id, side),
        }
    }

    fn on_knock(&mut self, id: WireId, listener: Listener) {
        let Some(wire) = self.wires.get(&id) else { return };
        let [from, to] = [wire.ends[0].place, wire.ends[1].place];
        if self.carries(from, to) && self.carries(to, from) {
            self.wakes.push(Wake::Knock(id, listener, to));
        } else {
            let give_up = self.now + self.chance.between(500_000_000, 3_000_000_000);
            self.agenda.push((give_up, Happening::Reset(id, 0)));
        }
    }

    /// Accepts a pending connection for `taken_by`, or refuses it if that is `None`.
    pub(crate) fn answer_knock(&mut self, id: WireId, taken_by: Option<Owner>) {
        let Some(wire) = self.wires.get_mut(&id) else { return };
        if let Some(owner) = taken_by {
            wire.ends[1].owner = owner;
            wire.ends[1].standing = Standing::Open;
            self.later(id, 0, Happening::Open(id));
        } else {
            self.later(id, 0, Happening::Reset(id, 0));
        }
    }

    fn wake(&mut self, id: WireId, side: usize) {
        if let Some(wire) = self.wires.get(&id)
            && wire.ends[side].standing == Standing::Open
        {
            self.wakes.push(Wake::Ready(id, wire.ends[side].owner));
        }
    }

    fn break_end(&mut self, id: WireId, side: usize) {
        let Some(wire) = self.wires.get_mut(&id) else { return };
        wire.ends[side].broken = true;
        wire.directions[side].flight.clear();
        self.wake(id, side);
    }

    fn on_arrival(&mut self, id: WireId, side: usize) {
        let Some(wire) = self.wires.get_mut(&id) else { return };
        wire.directions[side].due = false;
        let [from, to] = [wire.ends[side], wire.ends[1 - side]];
        if wire.directions[side].flight.is_empty() {
            return;
        }
        let most = self.packet_bytes_max.get(&(from.place, to.place)).unwrap_or(&usize::MAX);
        let first = wire.directions[side].flight.front();
        let is_too_large = matches!(first, Some((_, Parcel::Bytes(it))) if it.len() > *most);
        let wire_is_cut =
            is_too_large || !self.carries(from.place, to.place) || to.standing == Standing::Dark;
        let Some(wire) = self.wires.get_mut(&id) else { return };
        let direction = &mut wire.directions[side];
        if wire_is_cut {
            let since = *direction.stalled.get_or_insert(self.now);
            if since + PATIENCE < self.now {
                return self.break_end(id, side);
            }
            direction.due = true;
            let again = self.now + self.chance.between(20_000_000, 200_000_000);
            return self.agenda.push((again, Happening::Arrive(id, side)));
        }
        direction.stalled = None;
        if to.standing == Standing::Closed || to.broken {
            direction.flight.clear();
            return self.later(id, side, Happening::Reset(id, side));
        }
        match direction.flight.pop_front() {
            Some((_, Parcel::Bytes(bytes))) => {
                direction.flying -= bytes.len();
                direction.arrived.extend_from_slice(&bytes);
            }
            Some((_, Parcel::End)) => direction.ended = true,
            None => {}
        }
        self.expect(id, side);
        self.wake(id, 1 - side);
    }

    /// Schedules the arrival of the next parcel, unless it is already scheduled.
    fn expect(&mut self, id: WireId, side: usize) {
        let Some(wire) = self.wires.get_mut(&id) else { return };
        let direction = &mut wire.directions[side];
        if let (false, Some((time, _))) = (direction.due, direction.flight.front()) {
            direction.due = true;
            self.agenda.push(((*time).max(self.now + 1), Happening::Arrive(id, side)));
        }
    }

    fn send(&mut self, id: WireId, side: usize, parcel: Parcel) {
        let Some(wire) = self.wires.get_mut(&id) else { return };
        let (from, to) = (wire.ends[side].place, wire.ends[1 - side].place);
        let direction = &mut wire.directions[side];
        let length = if let Parcel::Bytes(bytes) = &parcel { bytes.len() } else { 0 };
        direction.sent = direction.sent.max(self.now) + self.network.sending_time(length);
        let time = (direction.sent + self.network.latency(from, to)).max(direction.newest);
        direction.newest = time;
        direction.flight.push_back((time, parcel));
    }

    /// Accepts as many bytes as the window has room for, or sometimes fewer, to simulate short writes.
    pub(crate) fn write(&mut self, id: WireId, side: usize, bytes: &[u8]) -> Written {
        let Some(wire) = self.wires.get_mut(&id) else { return Written::Broken };
        if wire.ends[side].broken {
            return Written::Broken;
        }
        let direction = &mut wire.directions[side];
        let held = direction.flying + direction.arrived.len();
        assert!(held <= direction.window, "a direction holds no more than its window");
        let mut room = (direction.window - held).min(bytes.len());
        if room == 0 || !wire.open && side == 0 {
            direction.blocked = true;
            return Written::Blocked;
        }
        if wire.is_direct {
            direction.arrived.extend_from_slice(&bytes[..room]);
            self.wake(id, 1 - side);
            return Written::Taken(room);
        }
        if self.chance.per_mille(50) {
            room = 1 + self.chance.index(room);
        }
        direction.blocked |= room < bytes.len();
        direction.flying += room;
        let mut rest = Bytes::copy_from_slice(&bytes[..room]);
        while !rest.is_empty() {
            let cut = match self.chance.between(0, 9) {
                0 => 1 + self.chance.index(rest.len()),
                1..4 => SEGMENT_BYTES,
                _ => BURST_BYTES,
            };
            let piece = rest.split_to(cut.min(rest.len()));
            self.send(id, side, Parcel::Bytes(piece));
        }
        self.expect(id, side);
        Written::Taken(room)
    }

    /// Whether this side has learned that the connection is broken.
    pub(crate) fn is_broken(&self, id: WireId, side: usize) -> bool {
        self.wires.get(&id).is_none_or(|wire| wire.ends[side].broken)
    }

    /// Whether a read would return data, the end of the stream or an error.
    pub(crate) fn is_readable(&self, id: WireId, side: usize) -> bool {
        self.wires.get(&id).is_none_or(|wire| {
            let direction = &wire.directions[1 - side];
            wire.ends[side].broken || direction.ended || !direction.arrived.is_empty()
        })
    }

    /// Reads up to so many bytes.
    pub(crate) fn read(&mut self, id: WireId, side: usize, most: usize) -> Read {
        let Some(wire) = self.wires.get_mut(&id) else { return Read::Broken };
        if wire.ends[side].broken {
            return Read::Broken;
        }
        let direction = &mut wire.directions[1 - side];
        if direction.arrived.is_empty() {
            return if direction.ended { Read::End } else { Read::Nothing };
        }
        let count = direction.arrived.len().min(most);
        let bytes = direction.arrived.split_to(count).freeze();
        if !wire.is_direct && std::mem::take(&mut direction.blocked) {
            self.later(id, 1 - side, Happening::Room(id, 1 - side));
        }
        Read::Bytes(bytes)
    }

    /// This side will write no more.
    pub(crate) fn finish(&mut self, id: WireId, side: usize) {
        let Some(wire) = self.wires.get_mut(&id) else { return };
        if !std::mem::replace(&mut wire.directions[side].finished, true) {
            self.send(id, side, Parcel::End);
            self.expect(id, side);
        }
    }

    /// Closes this end. As in TCP, unread data causes a reset.
    pub(crate) fn close(&mut self, id: WireId, side: usize) {
        let Some(wire) = self.wires.get(&id) else { return };
        if wire.open && wire.directions[1 - side].arrived.is_empty() {
            self.finish(id, side);
            self.let_go(id, side, Standing::Closed);
        } else {
            self.reset(id, side);
        }
    }

    /// Closes this end with a reset. The reset is lost if the link is cut.
    pub(crate) fn reset(&mut self, id: WireId, side: usize) {
        let Some(wire) = self.wires.get_mut(&id) else { return };
        wire.directions[side].flight.clear();
        let (from, to) = (wire.ends[side].place, wire.ends[1 - side].place);
        if self.carries(from, to) {
            self.later(id, 1 - side, Happening::Reset(id, 1 - side));
        }
        self.let_go(id, side, Standing::Closed);
    }

    /// Makes this end stop responding, without a FIN or a reset.
    pub(crate) fn vanish(&mut self, id: WireId, side: usize) {
        self.let_go(id, side, Standing::Dark);
    }

    fn let_go(&mut self, id: WireId, side: usize, standing: Standing) {
        let Some(wire) = self.wires.get_mut(&id) else { return };
        wire.ends[side].standing = standing;
        if wire.ends[1 - side].standing != Standing::Open && (wire.open || side == 1) {
            self.wires.remove(&id);
        }
    }

    /// Resets both ends, as a middlebox might.
    pub(crate) fn cut(&mut self, id: WireId) {
        for side in [0, 1] {
            self.later(id, side, Happening::Reset(id, side));
        }
    }

    /// All open ends of an owner, with their sides.
    pub(crate) fn of(&self, owner: Owner) -> Vec<(WireId, usize)> {
        let ends = self.wires.iter().flat_map(|(id, wire)| {
            let sides = wire.ends.iter().enumerate();
            sides.map(|(side, end)| (*id, side, end.owner, end.standing))
        });
        ends.filter(|(_, _, of, standing)| *of == owner && *standing == Standing::Open)
            .map(|(id, side, ..)| (id, side))
            .collect()
    }

    /// Breaks all half-open connections, as TCP keepalive eventually does: those whose other end is dark,
    /// or has closed without its FIN or reset getting through.
    pub(crate) fn probe_all(&mut self) {
        let half_open: Vec<(WireId, usize)> = self
            .wires
            .iter()
            .filter_map(|(id, wire)| {
                let gone = |side: &usize| match wire.ends[*side].standing {
                    Standing::Open => false,
                    // An end that has timed out behind a cut link never delivers its FIN.
                    Standing::Closed => {
                        (!wire.directions[*side].finished || wire.ends[*side].broken) && wire.open
                    }
                    Standing::Dark => true,
                };
                [0, 1].iter().find(|side| gone(side)).map(|side| (*id, 1 - side))
            })
            .collect();
        half_open.into_iter().for_each(|(id, side)| self.break_end(id, side));
    }
}

#[cfg(test)]
mod tests;
