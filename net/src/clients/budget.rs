//! The memory budget that the buffers of all client connections share.
//!
//! A connection may buffer as much as is still free. One alone gets half of the budget, two get a
//! third each, and something is always left for the next one. Requests of usual size are not
//! affected.
//!
//! A connection that needs more waits, and no more data is invited from it. The first waiting one
//! becomes the favourite: it may buffer a request of the maximum size, so that partly received
//! bodies complete one by one instead of deadlocking. A connection that buffers much and makes
//! little progress while others wait is closed. Requests that are being served also count, but
//! close no connection, because they wait for the server.

use std::collections::{BTreeMap, VecDeque};

use quorra_core::time::{Duration, Instant, Now};

use super::connection::Connection;
use crate::http::Standing;
use crate::machine::ConnectionId;

/// A connection may always buffer this much, and is never closed for it.
pub(super) const LITTLE_BYTES: usize = 16 << 10;
/// The minimum allowance of a connection, however many there are.
const ROOM_MIN: usize = 64 << 10;
/// A connection counts as making progress once it has transferred 1/16 as many bytes as it buffers.
const MOVES_PART: usize = 16;
/// How long a connection that makes no progress may keep others waiting.
const PATIENCE: Duration = Duration::from_secs(1);
/// Replaces `PATIENCE` while the budget is exceeded.
const PATIENCE_BEYOND: Duration = Duration::from_millis(250);
/// How often the budget checks for connections that make no progress.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// How many waiting connections get a new allowance in one event-loop iteration.
const SERVED_PER_TURN: usize = 64;

/// Tracks how many bytes the connections buffer.
///
/// # Invariants
/// - `held_bytes` and `due_bytes` are the sums of the connections' fields of the same names.
/// - `large` has exactly the connections that buffer more than `LITTLE_BYTES`.
#[derive(Debug)]
pub(crate) struct Budget {
    bytes_max: usize,
    held_bytes: usize,
    due_bytes: usize,
    large: BTreeMap<ConnectionId, Holder>,
    /// Connections that wait for room, oldest first. Some may have closed, or no longer need it.
    waiting: VecDeque<ConnectionId>,
    favourite: Option<Favourite>,
    /// Memory was freed since the waiting connections were last served.
    is_freed: bool,
    /// The process is short of memory, so all but the favourite get the minimum allowance.
    pub(crate) is_short: bool,
    /// How long a connection may stall before it is closed. Set only while the member keeps rejecting writes
    /// for lack of memory, and the client buffers are large enough to be the cause.
    pub(crate) shortage_patience: Option<Duration>,
    next_look: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct Holder {
    bytes: usize,
    /// Bytes that came or went since `since`.
    moved: usize,
    /// When the connection last made progress: see `MOVES_PART`.
    since: Instant,
    waits: bool,
}

#[derive(Clone, Copy, Debug)]
struct Favourite {
    id: ConnectionId,
    /// What the connection buffered when it became the favourite, and whether that has grown since.
    held_bytes: usize,
    has_grown: bool,
    room: usize,
}

impl Favourite {
    /// Records the buffered size, and returns whether the favourite's large request is finished.
    /// The size need not return to zero: some bytes may stay as long as the connection does.
    fn is_over(&mut self, bytes: usize) -> bool {
        let at_rest = self.held_bytes.max(LITTLE_BYTES);
        self.has_grown |= bytes > at_rest;
        bytes == 0 || bytes < self.held_bytes || (self.has_grown && bytes <= at_rest)
    }
}

impl Budget {
    /// An unused budget of `bytes_max` bytes.
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            held_bytes: 0,
            due_bytes: 0,
            large: BTreeMap::new(),
            waiting: VecDeque::new(),
            favourite: None,
            is_freed: false,
            is_short: false,
            shortage_patience: None,
            next_look: None,
        }
    }

    /// How much this connection may hold now.
    pub(crate) fn room(&self, id: ConnectionId) -> usize {
        match self.favourite {
            Some(favourite) if favourite.id == id => favourite.room,
            _ if self.is_short => ROOM_MIN,
            _ => self.bytes_max.saturating_sub(self.held_bytes + self.due_bytes).max(ROOM_MIN),
        }
    }

    /// Counts what a connection holds now.
    pub(crate) fn weigh<C>(
        &mut self,
        now: Now,
        id: ConnectionId,
        connection: &mut Connection<C>,
        standing: &Standing,
    ) {
        self.weigh_due(connection, standing.due_bytes);
        let after = standing.held_bytes;
        let before = std::mem::replace(&mut connection.held_bytes, after);
        // Even without a change: a favourite that has buffered nothing at all must lose that role.
        if before != after || self.favourite.is_some() {
            self.changed(now, id, before, after);
        }
        connection.wants_room = standing.wants_room;
        if standing.wants_room && !connection.waits {
            connection.waits = true;
            self.wait(id);
        }
    }

    fn weigh_due<C>(&mut self, connection: &mut Connection<C>, after: usize) {
        let before = std::mem::replace(&mut connection.due_bytes, after);
        self.due_bytes = self.due_bytes + after - before;
        self.is_freed |= after < before;
    }

    /// A connection is gone.
    pub(crate) fn forget<C>(&mut self, now: Now, id: ConnectionId, gone: &mut Connection<C>) {
        self.weigh_due(gone, 0);
        self.changed(now, id, gone.held_bytes, 0);
    }

    /// A connection holds `after` bytes now, and held `before`.
    pub(crate) fn changed(&mut self, now: Now, id: ConnectionId, before: usize, after: usize) {
        self.held_bytes = self.held_bytes + after - before;
        self.is_freed |= after < before;
        self.favourite.take_if(|it| it.id == id && it.is_over(after));
        if after > LITTLE_BYTES {
            let waiting = &self.waiting;
            let new = || Holder {
                bytes: 0,
                moved: 0,
                since: now.monotonic,
                waits: waiting.contains(&id),
            };
            self.large.entry(id).or_insert_with(new).bytes = after;
        } else if before > LITTLE_BYTES {
            self.large.remove(&id);
        }
    }

    /// Records that a connection with large buffers has received or sent `bytes`.
    pub(crate) fn moved(&mut self, now: Now, id: ConnectionId, bytes: usize) {
        let Some(holder) = self.large.get_mut(&id) else { return };
        holder.moved += bytes;
        if holder.moved >= holder.bytes / MOVES_PART {
            (holder.moved, holder.since) = (0, now.monotonic);
        }
    }

    /// Queues a connection that needs a larger allowance.
    fn wait(&mut self, id: ConnectionId) {
        self.waiting.push_back(id);
        if let Some(holder) = self.large.get_mut(&id) {
            holder.waits = true;
        }
    }

    /// Dequeues the connections whose allowance may have grown. If there is no favourite, the first
    /// one becomes it, with room for a request of `longest` bytes.
    pub(crate) fn next_served(&mut self, longest: usize) -> Vec<ConnectionId> {
        let has_favourite = self.favourite.is_some();
        let is_freed = std::mem::take(&mut self.is_freed);
        if self.waiting.is_empty() || (has_favourite && !is_freed) {
            return Vec::new();
        }
        let count = self.waiting.len().min(SERVED_PER_TURN);
        let served: Vec<ConnectionId> = self.waiting.drain(..count).collect();
        if let (Some(id), false) = (served.first().copied(), has_favourite) {
            let held_bytes = self.large.get(&id).map_or(0, |holder| holder.bytes);
            let room = held_bytes + longest;
            self.favourite = Some(Favourite { id, held_bytes, has_grown: false, room });
        }
        served
    }

    /// Updates the allowance of a dequeued connection, which must make progress from now on.
    /// Returns false if it has closed.
    pub(crate) fn serve<C>(
        &mut self,
        now: Now,
        id: ConnectionId,
        connection: Option<&mut Connection<C>>,
    ) -> bool {
        let Some(connection) = connection else {
            self.changed(now, id, 0, 0);
            return false;
        };
        connection.waits = false;
        // The connection may no longer need room. What it buffers already is the baseline for
        // detecting the end of its large request.
        let held_bytes = connection.held_bytes;
        self.favourite.take_if(|it| it.id == id && !connection.wants_room);
        if let Some(favourite) = self.favourite.as_mut().filter(|it| it.id == id) {
            favourite.held_bytes = held_bytes;
        }
        if let Some(protocol) = connection.protocol() {
            protocol.allow(now, self.room(id));
        }
        if let Some(holder) = self.large.get_mut(&id) {
            (holder.moved, holder.since, holder.waits) = (0, now.monotonic, false);
        }
        true
    }

    /// Whether the budget is exceeded. That can happen because watch events are buffered without an
    /// allowance.
    pub(crate) fn is_exceeded(&self) -> bool {
        self.held_bytes > self.bytes_max
    }

    /// Whether memory must be freed.
    pub(crate) fn is_wanted(&self) -> bool {
        !self.waiting.is_empty() || self.is_exceeded()
    }

    /// The connections with large buffers that make no progress, longest stalled first. Empty unless the
    /// caller needs memory freed (`is_wanted`), or `shortage_patience` is set.
    pub(crate) fn unmoving(&mut self, now: Now, is_wanted: bool) -> Vec<ConnectionId> {
        if !is_wanted && self.shortage_patience.is_none() {
            self.next_look = None;
            return Vec::new();
        }
        if *self.next_look.get_or_insert(now.monotonic + LOOK_INTERVAL) > now.monotonic {
            return Vec::new();
        }
        self.next_look = Some(now.monotonic + LOOK_INTERVAL);
        let patience = if self.is_exceeded() { PATIENCE_BEYOND } else { PATIENCE };
        let patience = self.shortage_patience.filter(|_| !is_wanted).unwrap_or(patience);
        // A connection that waits for room cannot make progress, so it is spared unless all buffers together
        // exceed twice the budget.
        let spared = self.held_bytes <= 2 * self.bytes_max;
        let favourite = self.favourite.map(|favourite| favourite.id);
        let is_unmoving = |(id, holder): &(&ConnectionId, &Holder)| {
            let may_move = !holder.waits || !spared || favourite == Some(**id);
            may_move && holder.since + patience <= now.monotonic
        };
        let unmoving = self.large.iter().filter(is_unmoving);
        let mut unmoving: Vec<_> = unmoving.map(|(id, holder)| (holder.since, *id)).collect();
        unmoving.sort_unstable();
        unmoving.into_iter().map(|(_, id)| id).collect()
    }

    /// When the next check for stalled connections is due.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.next_look
    }

    /// The total of buffered bytes, and the total size of the requests that are being served.
    pub(crate) fn bytes(&self) -> (usize, usize) {
        (self.held_bytes, self.due_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::{Listener, Security};

    const MIB: usize = 1 << 20;

    fn at(milliseconds: u64) -> Now {
        Now { monotonic: Instant(milliseconds * 1_000_000), ..Now::default() }
    }

    fn ids(ids: &[u64]) -> Vec<ConnectionId> {
        ids.iter().copied().map(ConnectionId).collect()
    }

    /// Each connection buffers as much as it may.
    #[test]
    fn something_is_left_for_the_next_one() {
        let mut budget = Budget::new(128 * MIB);
        for id in 0..100 {
            let id = ConnectionId(id);
            let room = budget.room(id);
            assert!(room >= ROOM_MIN);
            budget.changed(at(0), id, 0, room / 2);
        }
        assert!(budget.bytes().0 < 136 * MIB, "{}", budget.bytes().0);
        assert_eq!(budget.room(ConnectionId(100)), ROOM_MIN);
    }

    #[test]
    fn those_who_wait_go_on_one_after_the_other() {
        let mut budget = Budget::new(10 * MIB);
        for id in ids(&[1, 2, 3]) {
            budget.changed(at(0), id, 0, 4 * MIB);
            budget.wait(id);
        }
        assert_eq!(budget.next_served(9 * MIB), ids(&[1, 2, 3]));
        assert_eq!(budget.room(ConnectionId(1)), 13 * MIB, "it can hold its whole request");
        assert_eq!(budget.room(ConnectionId(2)), ROOM_MIN);
        ids(&[2, 3]).into_iter().for_each(|id| budget.wait(id));
        assert_eq!(budget.next_served(9 * MIB), [], "nothing has changed for them");
        budget.changed(at(0), ConnectionId(1), 4 * MIB, 9 * MIB);
        assert_eq!(budget.next_served(9 * MIB), []);
        budget.changed(at(0), ConnectionId(1), 9 * MIB, 0);
        assert_eq!(budget.next_served(9 * MIB), ids(&[2, 3]));
        assert_eq!(budget.room(ConnectionId(2)), 13 * MIB);
    }

    #[test]
    fn who_does_not_move_has_to_go_if_others_wait() {
        let mut budget = Budget::new(10 * MIB);
        ids(&[1, 2, 3, 4]).into_iter().for_each(|id| budget.changed(at(0), id, 0, 2 * MIB));
        budget.changed(at(0), ConnectionId(5), 0, LITTLE_BYTES);
        assert_eq!(budget.unmoving(at(60_000), false), [], "nobody waits");
        budget.wait(ConnectionId(3));
        assert!(budget.is_wanted());
        assert_eq!(budget.unmoving(at(500), true), []);
        budget.moved(at(900), ConnectionId(1), MIB);
        budget.moved(at(900), ConnectionId(4), 1_000);
        assert_eq!(budget.deadline(), Some(at(600).monotonic));
        let slow = "one moves, one cannot, and one byte now and then is not moving";
        assert_eq!(budget.unmoving(at(1_000), true), ids(&[2, 4]), "{slow}");
    }

    fn standing(held_bytes: usize, wants_room: bool) -> Standing {
        Standing {
            is_full: wants_room,
            is_done: false,
            has_output: false,
            pulls: false,
            wants_room,
            held_bytes,
            due_bytes: 0,
        }
    }

    fn connection() -> Connection<()> {
        Connection::new(Listener::Client, "", Security::Plain, at(0))
    }

    /// A favourite that buffers nothing and needs no room must lose its place. A connection that
    /// began to wait while it buffered little must not count as stalled.
    #[test]
    fn who_waits_is_known_whatever_he_holds() {
        let (mut idle, mut waiting) = (connection(), connection());
        let [first, second] = [ConnectionId(1), ConnectionId(2)];
        let mut budget = Budget::new(10 * MIB);
        budget.weigh(at(0), first, &mut idle, &standing(0, true));
        assert_eq!(budget.next_served(9 * MIB), [first]);
        budget.serve(at(0), first, Some(&mut idle));
        budget.weigh(at(0), second, &mut waiting, &standing(0, true));
        budget.weigh(at(0), second, &mut waiting, &standing(MIB, true));
        assert_eq!(budget.unmoving(at(0), true), []);
        assert_eq!(budget.unmoving(at(2_000), true), [], "it waits, and cannot move");
        budget.weigh(at(2_000), first, &mut idle, &standing(0, false));
        assert_eq!(budget.next_served(9 * MIB), [second]);
        assert_eq!(budget.room(second), 10 * MIB, "now it is the favourite");
    }

    /// A client with an open watch cancels a large request just before or after it becomes the
    /// favourite. It must not block the large requests of others.
    #[test]
    fn a_turn_ends_when_nothing_is_wanted_any_more() {
        for is_late in [false, true] {
            let (mut fickle, mut waiting) = (connection(), connection());
            let [first, second] = [ConnectionId(1), ConnectionId(2)];
            let mut budget = Budget::new(10 * MIB);
            budget.weigh(at(0), first, &mut fickle, &standing(1_100, true));
            if !is_late {
                budget.weigh(at(0), first, &mut fickle, &standing(1_000, false));
            }
            assert_eq!(budget.next_served(9 * MIB), [first]);
            budget.serve(at(0), first, Some(&mut fickle));
            budget.weigh(at(0), first, &mut fickle, &standing(1_000, false));
            budget.weigh(at(0), second, &mut waiting, &standing(MIB, true));
            assert_eq!(budget.next_served(9 * MIB), [second]);
            assert_eq!(budget.room(second), 10 * MIB, "now it is the favourite");
        }
    }

    /// A connection with an open watch always buffers a little. It must not stay the favourite for
    /// that, and block the large requests of others.
    #[test]
    fn a_turn_ends_although_a_little_is_held_for_good() {
        let mut budget = Budget::new(10 * MIB);
        let [first, second] = [ConnectionId(1), ConnectionId(2)];
        budget.changed(at(0), first, 0, 1_000);
        budget.wait(first);
        assert_eq!(budget.next_served(9 * MIB), [first]);
        budget.changed(at(0), first, 1_000, MIB);
        budget.wait(second);
        assert_eq!(budget.next_served(9 * MIB), []);
        budget.changed(at(0), first, MIB, 1_000);
        assert_eq!(budget.next_served(9 * MIB), [second]);
    }
}
