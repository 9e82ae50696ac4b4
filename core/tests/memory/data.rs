//! Fills a state with two interleaved prefixes, and deletes the larger one.

use bytes::Bytes;
use quorra_core::format::Level;
use quorra_core::limits::SLICE_KEYS;
use quorra_core::raft::{Entry, Index, Term};
use quorra_core::store::command::{Body, Command, Identity, entry_kind};
use quorra_core::store::v3::{DeleteRange, Interval, LeaseId, Put, Write};
use quorra_core::store::{State, v2};
use quorra_core::time::WallTime;

const LEASE: LeaseId = LeaseId(1);

/// How nine of ten keys are deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Deletion {
    Prefix,
    EachKey,
    Lease,
    V2Directory,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Data {
    pub(crate) keys: u32,
    pub(crate) key_bytes: usize,
    pub(crate) value_bytes: usize,
    pub(crate) deletion: Deletion,
}

fn apply(state: &mut State, body: Body) {
    let (kind, identity) = (entry_kind(&body), Identity::default());
    let command = Command { identity, stamp: WallTime(1 << 60), user: Bytes::new(), body };
    state.apply(&Entry::new(Term(1), Index(1), kind, command.encode())).expect("it is known");
    state.finish_work();
}

pub(crate) fn compact(state: &mut State) {
    apply(state, Body::V3(Write::Compact { revision: state.revision(), physical: false }));
}

impl Data {
    /// The keys, which are not sorted, and whether each is to be deleted.
    fn names(self) -> impl Iterator<Item = (Bytes, bool)> {
        (0..self.keys).map(move |number| {
            let is_done = !number.is_multiple_of(10);
            let prefix = if is_done { "done" } else { "open" };
            let mut key =
                format!("/{prefix}/{:08x}", number.wrapping_mul(0x9e37_79b1)).into_bytes();
            key.resize(self.key_bytes, b'k');
            (key.into(), is_done)
        })
    }

    pub(crate) fn fill(self) -> State {
        let (mut state, value) = (State::new(SLICE_KEYS), Bytes::from(vec![7; self.value_bytes]));
        apply(&mut state, Body::FormatLevel(Level::Two));
        apply(&mut state, Body::LeaseGrant { lease: LEASE, ttl: 60 });
        for (key, is_done) in self.names() {
            let value = value.clone();
            let body = if self.deletion == Deletion::V2Directory {
                let path = v2::Path::clean(&key);
                Body::V2(v2::Write::Set {
                    path,
                    value,
                    directory: false,
                    ttl: None,
                    refresh: false,
                })
            } else {
                let lease = Some((is_done && self.deletion == Deletion::Lease).then_some(LEASE));
                Body::V3(Write::Put(Put { key, value: Some(value), lease, previous: false }))
            };
            apply(&mut state, body);
        }
        state
    }

    pub(crate) fn delete(self, state: &mut State) {
        let delete =
            |interval| Body::V3(Write::DeleteRange(DeleteRange { interval, previous: false }));
        match self.deletion {
            Deletion::Prefix => apply(state, delete(Interval::Between("/d".into(), "/e".into()))),
            Deletion::EachKey => {
                for (key, _) in self.names().filter(|(_, is_done)| *is_done) {
                    apply(state, delete(Interval::Key(key)));
                }
            }
            Deletion::Lease => apply(state, Body::LeaseRevoke { lease: LEASE, expired: None }),
            Deletion::V2Directory => {
                let path = v2::Path::clean(b"/done");
                apply(
                    state,
                    Body::V2(v2::Write::Delete { path, directory: true, recursive: true }),
                );
            }
        }
    }
}
