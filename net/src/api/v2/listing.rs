//! The response to a large read, encoded as the client reads it.
//!
//! No output is buffered here. Each piece is encoded from the store when there is room, and only
//! the position is kept, down to the offset in a long value.

use bytes::BytesMut;
use quorra_core::store::v2::{Listing, Progress, Seen, Store, Visitor};
use quorra_core::time::WallTime;

use super::json;
use crate::api::Outcome;

/// The most nodes that one piece visits. A byte limit is not enough, because hidden nodes produce
/// no output.
const NODES_MAX: usize = 2_000;

/// A listing, and how far it is printed.
#[derive(Debug)]
pub(super) struct Printer {
    listing: Box<Listing>,
    /// The time of the read, from which the remaining TTLs are computed.
    at: WallTime,
    printed: Printed,
}

/// What was printed last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Printed {
    /// Nothing.
    Nothing,
    /// A node's fields before its list of children.
    Head,
    /// A node up to this place in its value.
    Value(usize),
    /// A whole node.
    Node,
}

impl Printer {
    pub(super) fn new(listing: Box<Listing>, at: WallTime) -> Self {
        Self { listing, at, printed: Printed::Nothing }
    }

    /// Encodes about `bytes` more bytes of the response.
    pub(super) fn next(&mut self, store: &Store, bytes: usize) -> Outcome {
        let Self { listing, at, printed } = self;
        let mut page = Page { out: BytesMut::with_capacity(bytes), bytes, at: *at, printed };
        let progress = store.list(listing, NODES_MAX, &mut page);
        let mut out = page.out;
        match progress {
            Progress::Paused => Outcome::Data(out.freeze()),
            Progress::Ended => {
                json::put_raw(&mut out, "}\n");
                Outcome::Last(out.freeze())
            }
            Progress::Lost => Outcome::Abort,
        }
    }
}

/// A piece that is being printed.
struct Page<'a> {
    out: BytesMut,
    bytes: usize,
    at: WallTime,
    printed: &'a mut Printed,
}

impl Page<'_> {
    /// Writes as much of a value as fits, from the offset `place`. Returns whether the value is
    /// complete.
    fn put_value(&mut self, value: &[u8], place: usize) -> bool {
        let mut rest = &value[place..];
        while !rest.is_empty() {
            let room = self.bytes.saturating_sub(self.out.len());
            if room == 0 {
                *self.printed = Printed::Value(value.len() - rest.len());
                return false;
            }
            let (piece, behind) = rest.split_at(json::piece_of(rest, room));
            json::put_text(&mut self.out, piece);
            rest = behind;
        }
        json::put_raw(&mut self.out, "\"");
        true
    }
}

impl Visitor for Page<'_> {
    fn begin(&mut self, node: Seen<'_>) -> bool {
        if self.out.len() >= self.bytes {
            return false;
        }
        let place = match *self.printed {
            Printed::Value(place) => place,
            before => {
                let separator = match before {
                    Printed::Nothing => "{\"action\":\"get\",\"node\":",
                    Printed::Head => ",\"nodes\":[",
                    _ => ",",
                };
                json::put_raw(&mut self.out, separator);
                json::put_key(&mut self.out, &node);
                if node.value.is_some() {
                    json::put_name(&mut self.out, "value");
                    json::put_raw(&mut self.out, "\"");
                }
                0
            }
        };
        if node.value.is_some_and(|value| !self.put_value(value, place)) {
            return false;
        }
        json::put_rest(&mut self.out, &node, self.at);
        *self.printed = Printed::Head;
        true
    }

    fn end(&mut self, node: Seen<'_>) {
        if *self.printed == Printed::Node {
            json::put_raw(&mut self.out, "]");
        }
        json::put_tail(&mut self.out, &node);
        *self.printed = Printed::Node;
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;
    use quorra_core::store::v2::{Get, ListingId, Path, Write};
    use quorra_core::store::{Outcome as Found, State};

    use super::*;

    /// The state after `writes`. `slice_keys` decides whether a read is served at once or as a listing.
    fn state(writes: &[Write], slice_keys: usize) -> State {
        let mut state = State::new(slice_keys);
        for write in writes {
            let _refused = state.v2_mut().apply(write, WallTime(0));
        }
        state
    }

    fn writes() -> impl Strategy<Value = Vec<Write>> {
        let name = prop::sample::select(vec!["a", "b<", "\u{e9}", "_h", "c/d", "c/d/e"]);
        let value = prop::collection::vec(prop::sample::select(&b"x\"&\xc3\xa9\xff"[..]), 0..30);
        let paths = prop::collection::vec(name, 1..4);
        let write = (paths, value, any::<bool>(), prop::option::of(1..9_u64));
        let write = write.prop_map(|(names, value, directory, ttl)| {
            let value = if directory { Bytes::new() } else { value.into() };
            let path = Path::clean(names.join("/").as_bytes());
            Write::Set { path, value, directory, ttl, refresh: false }
        });
        prop::collection::vec(write, 0..20)
    }

    proptest! {
        #[test]
        fn pieces_make_the_answer_that_is_printed_at_once(
            writes in writes(),
            path in prop::sample::select(vec!["/", "/a", "/c", "/_h"]),
            recursive: bool,
            bytes in 1..200_usize,
        ) {
            let get = Get { path: Path::clean(path.as_bytes()), recursive, sorted: true };
            let mut states = [1_000, 1].map(|slice_keys| state(&writes, slice_keys));
            let now = WallTime(1);
            let [whole, listed] = states.each_mut().map(|it| it.v2_get(ListingId(1), &get, None));
            let (Found::V2(Ok(event)), Found::V2Listing(listing)) = (whole, listed) else {
                return Ok(());
            };
            let (mut printer, mut text) = (Printer::new(listing, now), Vec::new());
            loop {
                match printer.next(states[1].v2(), bytes) {
                    Outcome::Data(piece) => text.extend_from_slice(&piece),
                    Outcome::Last(piece) => {
                        text.extend_from_slice(&piece);
                        break;
                    }
                    other => panic!("{other:?} is no piece"),
                }
            }
            prop_assert_eq!(Bytes::from(text), json::event(&event, now));
        }
    }
}
