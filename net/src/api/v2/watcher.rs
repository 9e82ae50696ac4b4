//! Events on their way to one who watches.
//!
//! Nearly all are short, and go out as they come; who does not take them is sent away. One that is longer
//! than a connection may be behind can neither be printed in a step nor be sent that way. From then on
//! events wait here, with their values as the store has them, and are printed as their reader takes them.
//!
//! The invariant: a reader gets the same bytes either way.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use quorra_core::store::v2::Event;

use super::quotation::Quotation;
use crate::api::backlog::Share;
use crate::api::{Outcome, View};
use crate::http::Body;
use crate::machine::ConnectionId;

/// How much of an event goes out whether or not there is room: with a piece more, less than
/// `Limits::output_bytes`.
const PUSHED_BYTES_MAX: usize = 768 << 10;
/// How much of a value is escaped at a time; it may become six times that.
const PIECE_BYTES: usize = 32 << 10;
/// What an event takes that waits, beside its text.
const WAITING_BYTES: usize = 128;

/// # Invariants
/// - Nothing waits unless it `is_pulled`.
/// - `held_bytes` is the sum of the `bytes` of all that wait.
#[derive(Debug, Default)]
pub(super) struct Watcher {
    waiting: VecDeque<Waiting>,
    held_bytes: usize,
    is_pulled: bool,
    /// No event comes behind those that wait.
    is_over: bool,
}

/// An event, as far as it is not printed yet.
#[derive(Debug)]
struct Waiting {
    body: Body,
    /// What it takes beside long values.
    bytes: usize,
    /// Those count here.
    _share: Option<Share>,
}

impl Watcher {
    pub(super) fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    pub(super) fn on_event(&mut self, event: &Event, view: View<'_>) -> Outcome {
        let body = Quotation::of_event(event, false, view.replica.time(view.now));
        let long_bytes = Quotation::long_bytes(event);
        let bytes = match &body {
            Body::Full(line) if !self.is_pulled && line.len() <= PUSHED_BYTES_MAX => {
                return Outcome::Data(line.clone());
            }
            Body::Full(line) => WAITING_BYTES + line.len(),
            Body::Lazy(lazy) => WAITING_BYTES + lazy.held_bytes() - long_bytes,
            _ => unreachable!("an event is printed at once, or in pieces"),
        };
        let connection = ConnectionId(view.asker.connection);
        let share =
            (long_bytes > 0).then(|| view.backlog.share(connection, event.index, long_bytes));
        self.waiting.push_back(Waiting { body, bytes, _share: share });
        self.held_bytes += bytes;
        self.is_pulled |= long_bytes > PUSHED_BYTES_MAX;
        if self.is_pulled {
            return Outcome::Speak;
        }
        let piece = self.print(PUSHED_BYTES_MAX);
        self.is_pulled = piece.len() >= PUSHED_BYTES_MAX;
        match self.is_pulled {
            true => Outcome::All(vec![Outcome::Speak, Outcome::Data(piece)]),
            false => Outcome::Data(piece),
        }
    }

    /// The answer ends with what was heard until now.
    pub(super) fn on_end(&mut self) -> Outcome {
        self.is_over = true;
        if self.waiting.is_empty() { Outcome::End(Vec::new()) } else { Outcome::Wait }
    }

    /// The reader has room for about so many bytes.
    pub(super) fn on_pull(&mut self, bytes: usize) -> Outcome {
        if self.waiting.is_empty() {
            return Outcome::Wait;
        }
        let piece = self.print(bytes);
        match self.is_over && self.waiting.is_empty() {
            true => Outcome::Last(piece),
            false => Outcome::Data(piece),
        }
    }

    /// At least so many bytes, or all that waits.
    fn print(&mut self, wanted: usize) -> Bytes {
        let mut out = BytesMut::new();
        while out.len() < wanted
            && let Some(Waiting { body, bytes, .. }) = self.waiting.front_mut()
        {
            let piece = PIECE_BYTES.min(wanted - out.len());
            let more = match body {
                Body::Lazy(lazy) => lazy.fill(&mut out, piece),
                Body::Full(line) => {
                    out.extend_from_slice(line);
                    false
                }
                _ => unreachable!("an event is printed at once, or in pieces"),
            };
            if !more {
                self.held_bytes -= *bytes;
                self.waiting.pop_front();
            }
        }
        out.freeze()
    }
}
