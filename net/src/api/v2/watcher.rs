//! Delivers events to one v2 watcher.
//!
//! Nearly all events are short, fit in the connection's buffer, and are sent at once. The others
//! are queued by reference, and encoded as the client reads. So a long value or a burst is not
//! copied for every watcher at once, and does not make a fast client look slow.
//!
//! The invariant: a reader gets the same bytes either way.

use std::collections::VecDeque;
use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use quorra_core::store::v2::Event;
use quorra_core::time::WallTime;

use super::quotation::{LONG_BYTES, Quotation};
use crate::api::backlog::Share;
use crate::api::{Outcome, View};
use crate::http::{Body, LazyBody};
use crate::machine::ConnectionId;

/// How many events may wait for one watcher. Their bytes are bounded by the backlog.
const WAITING_MAX: usize = 8_192;
/// How much of a value is escaped at a time; it may become six times that.
const PIECE_BYTES: usize = 32 << 10;

/// What one watcher has not read yet.
#[derive(Debug, Default)]
pub(super) struct Watcher {
    waiting: VecDeque<(Rc<Event>, Share)>,
    /// The unsent part of the first waiting event, once its encoding has begun.
    rest: Option<Box<dyn LazyBody>>,
    /// No event follows the queued ones.
    is_over: bool,
}

impl Watcher {
    /// This watcher's memory, without the events themselves, which the shared `Backlog` counts.
    pub(super) fn held_bytes(&self) -> usize {
        let begun = self.rest.as_ref().zip(self.waiting.front());
        let printed =
            begun.map_or(0, |(rest, (event, _))| rest.held_bytes() - Quotation::long_bytes(event));
        printed + self.waiting.capacity() * size_of::<(Rc<Event>, Share)>()
    }

    pub(super) fn on_event(&mut self, event: Rc<Event>, view: View<'_>) -> Outcome {
        let (bytes, now) = (event.telling_bytes(), view.replica.time(view.now));
        if self.waiting.is_empty() && view.room > 0 && bytes <= LONG_BYTES {
            let Body::Full(line) = Quotation::of_event(&event, false, now) else {
                unreachable!("a short event has no long value")
            };
            return Outcome::Data(line);
        }
        if self.waiting.len() == WAITING_MAX {
            return Outcome::GiveUp;
        }
        let share = view.backlog.share(ConnectionId(view.asker.connection), event.index, bytes);
        self.waiting.push_back((event, share));
        match self.waiting.len() {
            1 => Outcome::Speak,
            // One event-loop iteration may queue far more than `on_pull` sends. So for each queued event,
            // send twice its size from the queue now, which makes the queue shrink.
            _ if view.room > 0 => Outcome::Data(self.print(view.room.min(2 * bytes), now)),
            _ => Outcome::Wait,
        }
    }

    /// Ends the response after the queued events.
    pub(super) fn on_end(&mut self) -> Outcome {
        self.is_over = true;
        if self.waiting.is_empty() { Outcome::End(Vec::new()) } else { Outcome::Wait }
    }

    /// The reader has room for about so many bytes.
    pub(super) fn on_pull(&mut self, bytes: usize, view: View<'_>) -> Outcome {
        let piece = self.print(bytes, view.replica.time(view.now));
        if !self.waiting.is_empty() {
            return Outcome::Data(piece);
        }
        self.waiting.shrink_to_fit();
        if self.is_over { Outcome::Last(piece) } else { Outcome::Said(piece) }
    }

    /// Encodes at least `wanted` bytes, or all queued events.
    fn print(&mut self, wanted: usize, now: WallTime) -> Bytes {
        let mut out = BytesMut::new();
        while out.len() < wanted
            && let Some((event, _)) = self.waiting.front()
        {
            let piece = PIECE_BYTES.min(wanted - out.len());
            match self
                .rest
                .take()
                .map_or_else(|| Quotation::of_event(event, false, now), Body::Lazy)
            {
                Body::Full(line) => out.extend_from_slice(&line),
                Body::Lazy(mut rest) => self.rest = rest.fill(&mut out, piece).then_some(rest),
                _ => unreachable!("an event is printed at once, or in pieces"),
            }
            if self.rest.is_none() {
                self.waiting.pop_front();
            }
        }
        out.freeze()
    }
}
