//! The life of a client's connection, from its first byte to its end: the same on a member and on a
//! proxy.
//!
//! A *machine* (the I/O-free logic of a member or a proxy) owns its [`Clients`] and handles their events
//! ([`Server`]). Its *driver* does the I/O, and a *turn* is one event-loop iteration. This module decides
//! when a connection is read, paused, reported as writable, timed out and closed.
//!
//! # Invariants
//! - A connection is in each queue at most once, and has at most one timer.
//! - One that is closing has no calls, and is forgotten when its output is written.

mod budget;
mod connection;

use std::collections::{BTreeSet, VecDeque};

use quorra_core::limits::CONNECTIONS_BYTES_MAX;
use quorra_core::time::{Instant, Now};

pub(crate) use self::budget::Budget;
use self::budget::LITTLE_BYTES;
pub(crate) use self::connection::{Connection, Sniffed};
use crate::http::{Event, Limits, StreamId};
use crate::id_map::IdMap;
use crate::machine::{Action, ConnectionId, Level};

/// How many events of one connection a turn takes.
const EVENTS_PER_TURN: usize = 64;
/// How much work one connection may cause in a turn, in request bytes. Counting events is not
/// enough, because one transaction may have a hundred operations.
const WORK_PER_TURN: usize = 64 << 10;
/// The fixed cost of an event, added to its length.
const EVENT_WORK: usize = 256;
/// How much work left over from earlier turns one turn does. This spreads a burst from many
/// connections over several turns.
const LEFT_OVER_WORK_MAX: usize = 256 << 10;
/// The fixed cost of resuming one connection that has work left over.
const LEFT_OVER_WORK_MIN: usize = 2 << 10;

/// All connections of clients; `C` is what the machine keeps of a call.
#[derive(Debug)]
pub(crate) struct Clients<C> {
    pub(crate) connections: IdMap<ConnectionId, Connection<C>>,
    pub(crate) limits: Limits,
    pub(crate) budget: Budget,
    /// Connections with unprocessed events or input.
    ready: VecDeque<ConnectionId>,
    /// Connections with room for more of a response that is produced on demand (pulled).
    pub(crate) pullable: VecDeque<ConnectionId>,
    /// Connections with output that has not been reported to the driver.
    writable: Vec<ConnectionId>,
    /// The connection whose events `advance` is processing. `settle` runs for it once at the end, instead of
    /// after each event.
    pub(crate) advancing: Option<ConnectionId>,
    pub(crate) timers: BTreeSet<(Instant, ConnectionId)>,
}

impl<C> Clients<C> {
    pub(crate) fn new(limits: Limits) -> Self {
        Self {
            connections: IdMap::default(),
            limits,
            budget: Budget::new(CONNECTIONS_BYTES_MAX),
            ready: VecDeque::new(),
            pullable: VecDeque::new(),
            writable: Vec::new(),
            advancing: None,
            timers: BTreeSet::new(),
        }
    }

    pub(crate) fn accept(&mut self, id: ConnectionId, mut connection: Connection<C>) {
        set_timer(&mut self.timers, id, &mut connection);
        self.connections.insert(id, connection);
    }

    /// Streamed data may be added to a connection while it buffers no more than this. The value is below the
    /// output limit, because the last addition may overshoot it.
    pub(crate) fn pushed_bytes_max(&self) -> usize {
        if self.budget.is_exceeded() { LITTLE_BYTES } else { self.limits.output_bytes / 4 * 3 }
    }

    /// Takes received bytes; [`Server::advance`] must follow. None if this is not a client connection.
    pub(crate) fn receive(&mut self, now: Now, id: ConnectionId, bytes: &[u8]) -> Option<Sniffed> {
        let connection = self.connections.get_mut(&id)?;
        if connection.closing {
            return Some(Sniffed::Stays);
        }
        if connection.held_bytes > LITTLE_BYTES {
            self.budget.moved(now, id, bytes.len());
        }
        Some(connection.receive(now, &self.limits, self.budget.room(id), bytes))
    }

    /// Queues a connection that has more events, for this turn's flush or the next turn.
    pub(crate) fn enqueue(&mut self, id: ConnectionId) {
        if let Some(connection) = self.connections.get_mut(&id)
            && !connection.queued
            && !connection.closing
            && connection.protocol().is_some_and(|protocol| protocol.has_event())
        {
            connection.queued = true;
            self.ready.push_back(id);
        }
    }

    /// Emits `Action::Write` for each connection with new output.
    pub(crate) fn name_writable(&mut self, actions: &mut VecDeque<Action>) {
        for id in self.writable.drain(..) {
            if let Some(connection) = self.connections.get_mut(&id) {
                connection.writable = false;
                actions.push_back(Action::Write(id));
            }
        }
    }

    /// Whether the next turn is due at once.
    pub(crate) fn have_work(&self) -> bool {
        !self.ready.is_empty() || !self.pullable.is_empty()
    }

    /// The earliest timer of the connections and the budget.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        Instant::earliest(&[self.timers.first().map(|(at, _)| *at), self.budget.deadline()])
    }
}

/// A machine that serves clients. It implements `parts`, `serve` and `abandon`; the rest is provided.
pub(crate) trait Server {
    /// The state of an open call.
    type Call;

    /// The machine's clients, and its queue of actions for the driver.
    fn parts(&mut self) -> (&mut Clients<Self::Call>, &mut VecDeque<Action>);

    /// Handles an event. Returns the work that this took, in addition to the event's own length.
    fn serve(&mut self, now: Now, id: ConnectionId, event: Event) -> usize;

    /// Ends a call whose response cannot be delivered, and removes it from its connection.
    fn abandon(&mut self, now: Now, id: ConnectionId, stream: StreamId);

    fn connection(&mut self, id: ConnectionId) -> Option<&mut Connection<Self::Call>> {
        self.parts().0.connections.get_mut(&id)
    }

    /// Processes a connection's events, up to the limits of one turn. Returns the work done.
    fn advance(&mut self, now: Now, id: ConnectionId) -> usize {
        let (mut events, mut work) = (0, 0);
        self.parts().0.advancing = Some(id);
        // None if the connection has gone meanwhile.
        let holds_more = loop {
            if events == EVENTS_PER_TURN || work >= WORK_PER_TURN {
                break Some(true);
            }
            let open = self.connection(id).filter(|connection| !connection.closing);
            let Some(protocol) = open.and_then(Connection::protocol) else { break None };
            // Unparsed input may remain although there is no event. Nothing else would requeue it.
            let Some(event) = protocol.next_event(now) else { break Some(protocol.has_event()) };
            events += 1;
            work += EVENT_WORK + event.bytes() + self.serve(now, id, event);
        };
        self.parts().0.advancing = None;
        match holds_more {
            Some(true) => self.look_after(now, id),
            Some(false) => self.settle(now, id),
            None => {}
        }
        work
    }

    /// Resumes the connections with work left over from earlier turns, up to this turn's limit.
    fn advance_ready(&mut self, now: Now) {
        let mut work = 0;
        for _ in 0..self.parts().0.ready.len() {
            if work >= LEFT_OVER_WORK_MAX {
                break;
            }
            let Some(id) = self.parts().0.ready.pop_front() else { break };
            if let Some(connection) = self.connection(id) {
                connection.queued = false;
                if let Some(protocol) = connection.protocol() {
                    protocol.read_on(now);
                }
                work += LEFT_OVER_WORK_MIN + self.advance(now, id);
            }
        }
    }

    /// Like [`Self::settle`], but also queues the connection, because a waiting request may be
    /// unblocked.
    fn look_after(&mut self, now: Now, id: ConnectionId) {
        self.parts().0.enqueue(id);
        self.settle(now, id);
    }

    /// Must follow any change of a connection. As needed, it marks the connection as writable,
    /// pauses or closes it, sets its timer and updates the budget.
    fn settle(&mut self, now: Now, id: ConnectionId) {
        let (clients, actions) = self.parts();
        let Some(connection) = clients.connections.get_mut(&id) else { return };
        let Some(protocol) = connection.protocol() else { return };
        let standing = protocol.standing();
        if standing.has_output && !connection.writable {
            connection.writable = true;
            connection.output_waits(now);
            clients.writable.push(id);
        }
        if standing.pulls && !connection.pullable && !connection.closing {
            connection.pullable = true;
            clients.pullable.push_back(id);
        }
        if standing.is_done && !connection.closing {
            return self.close(now, id);
        }
        if standing.is_full != connection.paused && !connection.closing {
            connection.paused = standing.is_full;
            actions.push_back(Action::Pause(id, standing.is_full));
        }
        set_timer(&mut clients.timers, id, connection);
        clients.budget.weigh(now, id, connection, &standing);
    }

    /// The driver has written `bytes` of the output. Returns false if this is not a client connection.
    fn on_written(&mut self, now: Now, id: ConnectionId, bytes: usize) -> bool {
        let (clients, _) = self.parts();
        let Some(connection) = clients.connections.get_mut(&id) else { return false };
        connection.written(now, bytes);
        if connection.held_bytes > LITTLE_BYTES {
            clients.budget.moved(now, id, bytes);
            if let Some(standing) = connection.protocol().map(|protocol| protocol.standing()) {
                clients.budget.weigh(now, id, connection, &standing);
            }
        }
        let is_drained = connection.output().is_empty();
        match connection.closing {
            true if is_drained => self.remove(now, id),
            false if is_drained || connection.paused => self.look_after(now, id),
            _ => {}
        }
        true
    }

    /// Handles a half-close. The client still gets its responses, unless the caller concludes that
    /// it `has_left`.
    fn on_input_ended(&mut self, now: Now, id: ConnectionId, has_left: bool) {
        let Some(connection) = self.connection(id) else { return };
        connection.half_closed = true;
        let Some(protocol) = connection.protocol() else { return self.close(now, id) };
        protocol.half_closed();
        if has_left {
            return self.close(now, id);
        }
        self.advance(now, id);
    }

    /// Looks at the connections whose timers have run out.
    fn expire_connections(&mut self, now: Now) {
        while let Some(&(at, id)) = self.parts().0.timers.first()
            && at <= now.monotonic
        {
            self.parts().0.timers.pop_first();
            let Some(connection) = self.connection(id) else { continue };
            connection.timer = None;
            if connection.has_stalled(now) {
                self.close_at_once(now, id);
                continue;
            }
            if !connection.closing
                && let Some(protocol) = connection.protocol()
                && protocol.deadline().is_some_and(|deadline| deadline <= now.monotonic)
            {
                protocol.expire(now);
            }
            self.look_after(now, id);
        }
    }

    /// Gives room to waiting connections. Closes stalled ones if other connections need their
    /// memory, or if the machine itself `is_starved`.
    fn make_room(&mut self, now: Now, is_starved: bool) {
        let (clients, _) = self.parts();
        for id in clients.budget.next_served(clients.limits.longest_body()) {
            let (clients, _) = self.parts();
            if clients.budget.serve(now, id, clients.connections.get_mut(&id)) {
                self.look_after(now, id);
            }
        }
        let (clients, actions) = self.parts();
        let unmoving = clients.budget.unmoving(now, is_starved || clients.budget.is_wanted());
        if let count @ 1.. = unmoving.len() {
            let line = format!(
                "closed {count} stalled connections, because the memory for client buffers is \
                 exhausted"
            );
            actions.push_back(Action::Log(Level::Warn, line));
        }
        unmoving.into_iter().for_each(|id| self.close_at_once(now, id));
    }

    /// Closes a connection once its output is written. Its calls are over.
    fn close(&mut self, now: Now, id: ConnectionId) {
        self.abandon_all(now, id);
        let (clients, actions) = self.parts();
        let Some(connection) = clients.connections.get_mut(&id) else { return };
        connection.closing = true;
        actions.push_back(Action::Close { connection: id, at_once: false });
        if connection.output().is_empty() {
            return self.remove(now, id);
        }
        connection.output_waits(now);
        set_timer(&mut clients.timers, id, connection);
    }

    /// Closes a connection and drops its output.
    fn close_at_once(&mut self, now: Now, id: ConnectionId) {
        self.remove(now, id);
        self.parts().1.push_back(Action::Close { connection: id, at_once: true });
    }

    /// Forgets a connection: nothing of it stays behind.
    fn remove(&mut self, now: Now, id: ConnectionId) {
        self.abandon_all(now, id);
        let (clients, _) = self.parts();
        let Some(mut gone) = clients.connections.swap_remove(&id) else { return };
        clients.budget.forget(now, id, &mut gone);
        if let Some(timer) = gone.timer {
            clients.timers.remove(&(timer, id));
        }
    }

    fn abandon_all(&mut self, now: Now, id: ConnectionId) {
        while let Some(&stream) = self.connection(id).and_then(|it| it.calls.keys().next()) {
            self.abandon(now, id, stream);
        }
    }
}

/// Sets a connection's timer, but only ever moves it earlier. A timer that fires too early is set again,
/// which costs less than moving it with every byte.
fn set_timer<C>(
    timers: &mut BTreeSet<(Instant, ConnectionId)>,
    id: ConnectionId,
    connection: &mut Connection<C>,
) {
    if let Some(deadline) = connection.deadline()
        && connection.timer.is_none_or(|timer| deadline < timer)
    {
        if let Some(timer) = connection.timer.replace(deadline) {
            timers.remove(&(timer, id));
        }
        timers.insert((deadline, id));
    }
}
