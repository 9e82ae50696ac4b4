//! A member's process: its host, its sockets, and the turns that it takes.
//!
//! The host is the whole server without I/O, and a turn is one event-loop iteration. Production code
//! ([`quorra_net::turn`]) gives the host its inputs. The actions that the host requests are then performed
//! one by one.

use std::collections::{BTreeMap, VecDeque};

use quorra_core::time::{Instant, Now};
use quorra_net::host::{Action, ConnectionId, Host, Input, Listener, Machine, Security};
use quorra_net::turn::{self, Driver, Ready};

use super::step::Traffic;
use crate::chance::Chance;
use crate::check::{Rule, Verdict, Violation};
use crate::trace::Trace;
use crate::wires::{Read, WireId, Wires, Written};
use crate::world::Handicap;

/// What one connection may read in a turn.
const RECEIVED_BYTES_MAX: usize = 64 << 10;
/// How long a closed connection is kept for the other side to finish reading.
const LINGER: u64 = 500_000_000;
/// The limit on buffered output for one connection. It allows for a few responses and the HTTP/2 windows.
const OUTPUT_BYTES_MAX: usize = 40 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Open,
    /// The host has closed the connection, and its remaining output is still being written.
    Closing,
    /// All output is written. Further input is read and discarded.
    Lingering,
}

#[derive(Debug)]
struct Socket {
    wire: WireId,
    side: usize,
    peer: bool,
    paused: bool,
    queued: bool,
    ended: bool,
    phase: Phase,
}

/// A running member.
pub(crate) struct Process {
    pub(crate) host: Host,
    /// Inputs that the host gets in its next turn, before any data from clients.
    pub(crate) inputs: Vec<Input<'static>>,
    /// When its next turn is due.
    pub(crate) turn: Option<u64>,
    pub(crate) handicap: Handicap,
    sockets: BTreeMap<ConnectionId, Socket>,
    named: BTreeMap<WireId, ConnectionId>,
    dialing: BTreeMap<WireId, ConnectionId>,
    backlog: VecDeque<(WireId, Listener, String, Security)>,
    ready: Ready,
    lingering: VecDeque<(u64, ConnectionId)>,
    accepted: u64,
}

impl Process {
    pub(crate) fn new(host: Host) -> Self {
        Self {
            host,
            inputs: Vec::new(),
            turn: None,
            handicap: Handicap::default(),
            sockets: BTreeMap::new(),
            named: BTreeMap::new(),
            dialing: BTreeMap::new(),
            backlog: VecDeque::new(),
            ready: Ready::default(),
            lingering: VecDeque::new(),
            accepted: 0,
        }
    }

    /// A connection waits to be accepted.
    pub(crate) fn knock(
        &mut self,
        wire: WireId,
        listener: Listener,
        remote: String,
        security: Security,
    ) {
        self.backlog.push_back((wire, listener, remote, security));
    }

    /// A connection is being opened.
    pub(crate) fn dials(&mut self, wire: WireId, connection: ConnectionId) {
        self.dialing.insert(wire, connection);
    }

    /// A connection that was dialed is open.
    pub(crate) fn opened(&mut self, wire: WireId, wires: &mut Wires) {
        let Some(connection) = self.dialing.remove(&wire) else { return wires.reset(wire, 0) };
        self.add(connection, wire, 0, true);
        self.inputs.push(Input::Connected(connection));
    }

    fn add(&mut self, connection: ConnectionId, wire: WireId, side: usize, peer: bool) {
        let phase = Phase::Open;
        let (paused, queued, ended) = (false, false, false);
        let socket = Socket { wire, side, peer, paused, queued, ended, phase };
        self.sockets.insert(connection, socket);
        self.named.insert(wire, connection);
    }

    /// Handles a connection that has become readable, writable or broken.
    pub(crate) fn ready(&mut self, wire: WireId, wires: &mut Wires) {
        if let Some(connection) = self.dialing.remove(&wire) {
            wires.close(wire, 0);
            self.inputs.push(Input::Closed(connection));
        } else if let Some(connection) = self.named.get(&wire).copied() {
            self.enqueue(connection);
        }
    }

    fn enqueue(&mut self, id: ConnectionId) {
        let Some(socket) = self.sockets.get_mut(&id) else { return };
        if !std::mem::replace(&mut socket.queued, true) {
            self.ready.add(id, socket.peer);
        }
    }

    /// Whether the next turn should come at once.
    pub(crate) fn has_more(&self) -> bool {
        !self.ready.is_empty() || !self.inputs.is_empty()
    }

    /// The connection of any one client, if there is one.
    pub(crate) fn client(&self) -> Option<WireId> {
        self.sockets.values().find(|socket| !socket.peer).map(|socket| socket.wire)
    }

    /// Whether the host has this connection open.
    pub(crate) fn serves(&self, wire: WireId) -> bool {
        let socket = self.named.get(&wire).and_then(|id| self.sockets.get(id));
        socket.is_some_and(|socket| socket.phase == Phase::Open)
    }

    /// When the first lingering connection is closed for good.
    pub(crate) fn linger_ends(&self) -> Option<u64> {
        self.lingering.front().map(|(until, _)| *until)
    }
}

/// A process, together with the parts of the simulation that it needs during one turn.
pub(crate) struct Turn<'a> {
    pub(crate) seat: usize,
    pub(crate) time: u64,
    pub(crate) now: Now,
    pub(crate) process: &'a mut Process,
    pub(crate) wires: &'a mut Wires,
    pub(crate) chance: &'a mut Chance,
    pub(crate) trace: &'a mut Trace,
}

impl Turn<'_> {
    /// Gives the host its pending inputs and flushes it, then closes connections whose linger time is over.
    pub(crate) fn gather(&mut self) -> Verdict {
        turn::gather(self, self.now)?;
        self.end_lingering();
        Ok(())
    }

    /// Writes what the host has for a connection, as far as there is room.
    fn send(&mut self, id: ConnectionId) -> Verdict {
        while let Some(socket) = self.process.sockets.get(&id) {
            if socket.phase == Phase::Lingering {
                return Ok(());
            }
            let output = self.process.host.output(id);
            Rule::Bounded.require(output.len() <= OUTPUT_BYTES_MAX, || {
                format!("m{} keeps {} bytes for one reader", self.seat, output.len())
            })?;
            if output.is_empty() {
                if socket.phase == Phase::Closing {
                    self.linger(id);
                }
                return Ok(());
            }
            match self.wires.write(socket.wire, socket.side, output) {
                Written::Taken(count) => {
                    let bytes = &output[..count];
                    let step = Traffic::Wrote { seat: self.seat, wire: socket.wire, bytes };
                    self.trace.record(self.time, &step);
                    self.process.host.written(self.now, id, count);
                }
                Written::Blocked => return Ok(()),
                Written::Broken => {
                    self.broken(id);
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    fn linger(&mut self, id: ConnectionId) {
        let Some(socket) = self.process.sockets.get_mut(&id) else { return };
        socket.phase = Phase::Lingering;
        socket.paused = false;
        self.wires.finish(socket.wire, socket.side);
        if socket.ended {
            self.forget(id, false);
        } else {
            self.process.lingering.push_back((self.time + LINGER, id));
            self.process.enqueue(id);
        }
    }

    fn end_lingering(&mut self) {
        while self.process.linger_ends().is_some_and(|until| until <= self.time) {
            if let Some((_, id)) = self.process.lingering.pop_front() {
                self.forget(id, false);
            }
        }
    }

    fn broken(&mut self, id: ConnectionId) {
        let lingered = self.process.sockets.get(&id).map(|socket| socket.phase);
        self.forget(id, true);
        if lingered.is_some_and(|phase| phase != Phase::Lingering) {
            self.process.inputs.push(Input::Closed(id));
        }
    }

    /// Closes a socket.
    fn forget(&mut self, id: ConnectionId, reset: bool) {
        let Some(socket) = self.process.sockets.remove(&id) else { return };
        self.process.named.remove(&socket.wire);
        match reset {
            true => self.wires.reset(socket.wire, socket.side),
            false => self.wires.close(socket.wire, socket.side),
        }
    }

    /// Performs a write, pause or close on an existing connection, and ignores other actions.
    pub(crate) fn perform(&mut self, action: &Action) -> Verdict {
        match action {
            Action::Write(id) => self.send(*id)?,
            Action::Pause(id, paused) => {
                if let Some(socket) = self.process.sockets.get_mut(id) {
                    socket.paused = *paused;
                }
                self.process.enqueue(*id);
            }
            Action::Close { connection, at_once: true } => {
                self.process.dialing.retain(|_, dialed| dialed != connection);
                self.forget(*connection, true);
            }
            Action::Close { connection, at_once: false } => {
                if let Some(socket) = self.process.sockets.get_mut(connection) {
                    socket.phase = Phase::Closing;
                }
                self.send(*connection)?;
            }
            _ => {}
        }
        Ok(())
    }
}

impl Driver for Turn<'_> {
    type Error = Violation;

    fn machine(&mut self) -> &mut impl Machine {
        &mut self.process.host
    }

    fn ready(&mut self) -> &mut Ready {
        &mut self.process.ready
    }

    fn serve(&mut self, _now: Now, id: ConnectionId) -> Result<usize, Violation> {
        let Some(socket) = self.process.sockets.get_mut(&id) else { return Ok(0) };
        socket.queued = false;
        if self.wires.is_broken(socket.wire, socket.side) {
            self.broken(id);
            return Ok(0);
        }
        self.send(id)?;
        let Some(socket) = self.process.sockets.get_mut(&id) else { return Ok(0) };
        let open = socket.phase == Phase::Open;
        if socket.paused || socket.ended || socket.phase == Phase::Closing {
            return Ok(0);
        }
        let (wire, side) = (socket.wire, socket.side);
        let mut count = 0;
        match self.wires.read(wire, side, RECEIVED_BYTES_MAX) {
            Read::Bytes(bytes) => {
                count = bytes.len();
                let step = Traffic::Received { seat: self.seat, wire, bytes: &bytes };
                self.trace.record(self.time, &step);
                if open {
                    self.process.host.input(self.now, Input::Received(id, &bytes));
                }
                if self.wires.is_readable(wire, side) {
                    self.process.enqueue(id);
                }
            }
            Read::End => {
                socket.ended = true;
                if open {
                    self.process.host.input(self.now, Input::HalfClosed(id));
                } else {
                    self.forget(id, false);
                }
            }
            Read::Broken => self.broken(id),
            Read::Nothing => {}
        }
        Ok(count)
    }

    fn tell_answers(&mut self, now: Now) {
        for input in std::mem::take(&mut self.process.inputs) {
            self.process.host.input(now, input);
        }
    }

    fn accept(&mut self, _now: Now) {
        while let Some((wire, listener, remote, security)) = self.process.backlog.pop_front() {
            let connection = ConnectionId(self.process.accepted * 2);
            self.process.accepted += 1;
            let peer = listener == Listener::Peer;
            self.process.add(connection, wire, 1, peer);
            self.trace.record(self.time, &Traffic::Accepted { seat: self.seat, wire, peer });
            let input = Input::Accepted { connection, listener, remote: &remote, security };
            self.process.host.input(self.now, input);
            self.process.enqueue(connection);
        }
    }

    /// Virtual time stands still during a turn, so the turn's deadline is reported as passed at random.
    fn is_before(&mut self, _time: Instant) -> bool {
        !self.chance.per_mille(20)
    }
}
