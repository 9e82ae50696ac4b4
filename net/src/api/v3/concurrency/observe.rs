//! `Observe`: streams the leader of an election and each value that it proclaims, and then its
//! successors.
//!
//! Values are read from the store when the client's stream has room, so a slow client costs only a
//! cursor into the history. Values may be missed at a leader change or a compaction, but an older
//! one never follows a newer one.

use bytes::{Bytes, BytesMut};
use quorra_core::replica::{self, Credential, Read, Reply, Response as Content};
use quorra_core::store::v3::{Answer, Interval, RangeAnswer, Reached, Record};
use quorra_core::time::Instant;

use super::{WATCH, ask, queue};
use crate::api::v3::authorization;
use crate::api::v3::errors;
use crate::api::v3::format::of_member;
use crate::api::v3::stream::Stream;
use crate::api::{Begun, Exchange, Left, Outcome, View};
use crate::http::Request;
use crate::proto::{self, Header};

#[derive(Debug)]
struct Observer {
    stream: Stream,
    name: Bytes,
    stage: Leadership,
    /// A key of the election has changed since the leader lookup began.
    is_stale: bool,
    /// The client's credential, for the call's requests to the replica.
    credential: Credential,
}

#[derive(Debug)]
enum Leadership {
    /// The leader is being looked up.
    Asking,
    /// There is no leader.
    Vacant,
    /// The leader as of this revision, which has not been sent yet.
    Found(Record, i64),
    /// The leader's key. All its values before this revision were sent.
    Following(Interval, i64),
}

/// Begins a stream.
pub(in crate::api::v3) fn begin(stream: Stream, request: &Request, view: View<'_>) -> Begun {
    let format = stream.format;
    let credential = authorization::credential(format, &request.headers, view);
    let proto::LeaderRequest { name } = match format.read(&request.body) {
        Ok(request) => request,
        Err(status) => return (stream.end(Err(status), view), None),
    };
    let replica_request =
        replica::Request::Read(Read::V3Watch { number: WATCH, interval: queue::all(&name).into() });
    let observer =
        Observer { stream, name, stage: Leadership::Asking, is_stale: false, credential };
    (ask(&observer.credential, replica_request, view), Some(Box::new(observer)))
}

impl Exchange for Observer {
    fn on_reply(&mut self, reply: Reply, view: View<'_>) -> Outcome {
        match reply.outcome {
            Ok(Content::V3Watching(_)) => self.look(false, view),
            Ok(Content::V3Hits(_)) => match &self.stage {
                Leadership::Following(..) => self.stream.speak(),
                Leadership::Vacant => self.look(true, view),
                Leadership::Asking | Leadership::Found(..) => {
                    self.is_stale = true;
                    Outcome::Wait
                }
            },
            Ok(Content::V3(Ok(Answer::Range(RangeAnswer { records, revision, .. })))) => {
                match records.first() {
                    Some(record) => {
                        self.stage = Leadership::Found(record.clone(), revision);
                        self.stream.speak()
                    }
                    None if self.is_stale => self.look(true, view),
                    None => {
                        self.stage = Leadership::Vacant;
                        Outcome::Wait
                    }
                }
            }
            // The token may have expired, or permissions may have changed, since the stream began.
            Ok(Content::V3(Err(error))) => {
                let status = errors::without_code(errors::of_store(error));
                self.stream.end(Err(status), view)
            }
            Ok(Content::V3WatchDenied { refusal, .. }) => {
                let status = errors::without_code(errors::of_auth(refusal));
                self.stream.end(Err(status), view)
            }
            Ok(other) => unreachable!("{other:?} does not answer who leads"),
            Err(failure) => {
                let status = errors::without_code(errors::of_replica(failure));
                self.stream.end(Err(status), view)
            }
        }
    }

    fn on_pull(&mut self, bytes: usize, view: View<'_>) -> Outcome {
        let mut out = BytesMut::new();
        // The state must not be served while it is fenced (diverged, or being replaced by a snapshot). All
        // watches are woken afterwards.
        while out.len() < bytes && !view.replica.is_fenced() {
            match self.next(view) {
                Next::Said(record, revision) => {
                    let header = Header { revision, ..of_member(view) };
                    let (header, kv) = (header.field(), Some((&record).into()));
                    self.stream.put(&mut out, &proto::LeaderResponse { header, kv }, view);
                }
                Next::Gone if out.is_empty() => return self.look(true, view),
                Next::Gone => {
                    return Outcome::All(vec![Outcome::Said(out.freeze()), self.look(true, view)]);
                }
                Next::Nothing if out.is_empty() => return Outcome::Wait,
                Next::Nothing => return Outcome::Said(out.freeze()),
            }
        }
        if out.is_empty() { Outcome::Wait } else { Outcome::Data(out.freeze()) }
    }

    fn on_stall(&mut self, view: View<'_>) -> Outcome {
        if view.replica.is_stalled() { self.stream.send_away(view) } else { Outcome::Wait }
    }

    fn on_stop(&mut self, view: View<'_>) -> Outcome {
        self.stream.stop(view)
    }

    fn on_left(&mut self, _reply: Option<Reply>, view: View<'_>) -> Left {
        self.stream.left(view)
    }

    fn watches(&self) -> Option<u64> {
        Some(1)
    }

    fn held_bytes(&self) -> usize {
        self.name.len()
    }

    fn deadline(&self) -> Option<Instant> {
        self.stream.deadline()
    }

    fn on_deadline(&mut self, view: View<'_>) -> Outcome {
        match self.stream.look(view) {
            Ok(()) => Outcome::Wait,
            Err(status) => self.stream.end(Err(status), view),
        }
    }
}

/// What the observer finds next.
enum Next {
    /// The leader's record at this revision.
    Said(Record, i64),
    /// The leader's key was deleted, or a compaction hides whether it was.
    Gone,
    Nothing,
}

impl Observer {
    fn look(&mut self, serializable: bool, view: View<'_>) -> Outcome {
        (self.stage, self.is_stale) = (Leadership::Asking, false);
        let range = queue::first(&self.name);
        ask(&self.credential, replica::Request::Read(Read::V3Range { range, serializable }), view)
    }

    fn next(&mut self, view: View<'_>) -> Next {
        let (key, from) = match &mut self.stage {
            Leadership::Asking | Leadership::Vacant => return Next::Nothing,
            Leadership::Found(record, revision) => {
                let (record, revision) = (record.clone(), *revision);
                let key = Interval::Key(Bytes::copy_from_slice(record.key()));
                self.stage = Leadership::Following(key, revision + 1);
                return Next::Said(record, revision);
            }
            Leadership::Following(key, from) => (key, from),
        };
        let store = view.replica.state().v3();
        if !store.is_whole_from(*from) {
            return Next::Gone;
        }
        match store.next_change(key, *from, &mut 1) {
            Reached::Nothing(next) => {
                *from = next;
                Next::Nothing
            }
            Reached::Change(revision) => {
                *from = revision + 1;
                match store.changes(key, revision, 0).next() {
                    Some(change) if !change.is_removal => {
                        Next::Said(change.record.clone(), revision)
                    }
                    _ => Next::Gone,
                }
            }
        }
    }
}
