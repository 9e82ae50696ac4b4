//! `RangeStream`: streams a range of any size.
//!
//! The keys are first counted with the requested consistency, which also fixes the revision. They
//! are then read from the store as the client's stream has room, so a client that stops reading
//! costs only a cursor into the key index.

use bytes::BytesMut;
use quorra_core::replica::{self, Read, Reply, Response as Content};
use quorra_core::store::v3::auth::Refusal;
use quorra_core::store::v3::{
    self, Answer, Error, Range, RangeAnswer, Record, Records, Scan, SortTarget,
};
use quorra_core::time::Instant;

use super::format::of_member;
use super::stream::Stream;
use super::{authorization, errors, parse};
use crate::api::{Begun, Exchange, Left, Outcome, View};
use crate::grpc::{Code, Status};
use crate::http::Request;
use crate::proto::{self, Header, RangeEnd};

/// The most keys that are visited each time the client's stream has room.
const VISITS_MAX: usize = 2_000;
/// The most keys in the first message, as in etcd. The limit doubles with each further message.
const FIRST_KEYS_MAX: usize = 10;

#[derive(Debug)]
struct Listing {
    stream: Stream,
    range: Range,
    /// The auth revision at which the client was authorized.
    rules: Option<u64>,
    /// The progress of the scan. None until the keys are counted.
    counted: Option<Counted>,
}

#[derive(Debug)]
struct Counted {
    /// The fields that only the last message has.
    end: RangeEnd,
    revision: i64,
    scan: Scan,
    /// The number of keys that remain to be read.
    left: u64,
    /// The records collected for the next message.
    gathered: Records,
    /// The most records in the next message.
    gathered_max: usize,
}

/// Begins a stream.
pub(super) fn begin(stream: Stream, request: &Request, view: View<'_>) -> Begun {
    let format = stream.format;
    let (mut range, serializable) = match format.read(&request.body).and_then(parsed) {
        Ok(parsed) => parsed,
        Err(status) => return (stream.end(Err(status), view), None),
    };
    // Copy the range's bounds, or they would keep the whole request buffer alive until the stream ends.
    range.interval = range.interval.detached();
    let count = Range { count_only: true, limit: 0, ..range.clone() };
    let mut replica_request = replica::Request::Read(Read::V3Range { range: count, serializable });
    if !authorization::are_open(view) {
        replica_request = authorization::by_client(
            &authorization::credential(format, &request.headers, view),
            replica_request,
        );
    }
    let rules = authorization::rules(view);
    let listing = Listing { stream, range, rules, counted: None };
    (Outcome::Ask(Box::new(replica_request)), Some(Box::new(listing)))
}

/// Parses the request, and refuses custom sort orders and revision filters. Also returns whether the read is
/// serializable.
fn parsed(request: proto::RangeRequest) -> Result<(Range, bool), Status> {
    const NONE: i32 = 0;
    const ASCEND: i32 = 1;
    let (order, target) = (request.sort_order, request.sort_target);
    let (range, serializable) = parse::range(request)?;
    if !(0..=2).contains(&order) || !(0..=4).contains(&target) {
        return Err(Status::new(Code::InvalidArgument, "etcdserver: invalid sort option"));
    }
    let refused = if order != NONE && (order, target) != (ASCEND, 0) {
        "RangeStream does not support custom sort orders"
    } else if (range.mod_revisions, range.create_revisions) != ((0, 0), (0, 0)) {
        "RangeStream does not support revision filters"
    } else {
        return Ok((range, serializable));
    };
    Err(Status::new(Code::Unimplemented, refused))
}

impl Exchange for Listing {
    fn on_reply(&mut self, reply: Reply, view: View<'_>) -> Outcome {
        match reply.outcome {
            Ok(Content::V3(Ok(Answer::Range(answer)))) => {
                self.counted = Some(self.begin_scan(&answer, view));
                self.stream.speak()
            }
            Ok(Content::V3(Err(error))) => self.stream.end(Err(errors::of_store(error)), view),
            Err(failure) => self.stream.end(Err(errors::of_replica(failure)), view),
            Ok(other) => unreachable!("{other:?} does not answer a range"),
        }
    }

    fn on_pull(&mut self, bytes: usize, view: View<'_>) -> Outcome {
        let counted = self.counted.as_mut().expect("what is pulled has begun");
        let store = view.replica.state().v3();
        if view.replica.is_fenced() {
            return self.give_up(view);
        }
        if counted.revision < store.compact_revision() {
            return self.stream.end(Err(errors::of_store(Error::Compacted)), view);
        }
        if authorization::rules(view).is_some_and(|rules| self.rules != Some(rules)) {
            return self.stream.end(Err(errors::of_auth(Refusal::OldRevision)), view);
        }
        let Some(is_message) = counted.gather(store, bytes, &self.range) else {
            return self.give_up(view);
        };
        let mut out = BytesMut::new();
        if is_message {
            let end = (counted.left == 0).then_some(&counted.end);
            let records = sorted(std::mem::take(&mut counted.gathered), self.range.target);
            counted.gathered_max = counted.gathered_max.saturating_mul(2);
            proto::put_range_part(&mut out, &records, self.range.detail(), end);
            self.stream.count_sent(1, &out, view);
        }
        if counted.left > 0 {
            return Outcome::Data(out.freeze());
        }
        Outcome::All(vec![Outcome::Data(out.freeze()), self.stream.end(Ok(()), view)])
    }

    fn held_bytes(&self) -> usize {
        let records = self.counted.as_ref().map_or(0, |counted| counted.gathered.len());
        self.range.interval.bytes() + records * size_of::<Record>()
    }

    fn on_left(&mut self, _reply: Option<Reply>, view: View<'_>) -> Left {
        self.stream.left(view)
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

impl Listing {
    /// Ends the stream, because the state in which the keys were counted has diverged from the quorum's, or
    /// is replaced by a snapshot.
    fn give_up(&self, view: View<'_>) -> Outcome {
        self.stream.end(Err(errors::of_replica(replica::Failure::LeaderChanged)), view)
    }

    fn begin_scan(&self, answer: &RangeAnswer, view: View<'_>) -> Counted {
        let Range { limit, revision, count_only, interval, .. } = &self.range;
        let told = if *limit == 0 { answer.count } else { answer.count.min(*limit) };
        let header = Header { revision: answer.revision, ..of_member(view) };
        let more = told < answer.count && !count_only;
        let revision = if *revision > 0 { *revision } else { answer.revision };
        Counted {
            end: RangeEnd { header, more, count: answer.count },
            revision,
            scan: Scan::new(interval.clone(), revision),
            left: if *count_only { 0 } else { told },
            gathered: Records::default(),
            gathered_max: FIRST_KEYS_MAX,
        }
    }
}

/// Sorts the records of one message. As in etcd, the sort target applies only within a message, and
/// the messages are in key order.
fn sorted(records: Records, target: SortTarget) -> Records {
    if target == SortTarget::Key {
        return records;
    }
    let mut records: Vec<_> = records.into_iter().collect();
    records.sort_by(|a, b| target.compare(a, b));
    records.into_iter().collect()
}

impl Counted {
    /// Collects records, and returns whether they complete a message; false if the visit budget ran
    /// out first.
    ///
    /// None if there are fewer than were counted, because a snapshot has replaced a diverged state.
    fn gather(&mut self, store: &v3::Store, bytes: usize, range: &Range) -> Option<bool> {
        let Self { scan, left, gathered, gathered_max, .. } = self;
        if *left == 0 {
            return Some(true);
        }
        let mut visits = VISITS_MAX;
        loop {
            let wanted = usize::try_from(*left).unwrap_or(usize::MAX);
            let records_max = wanted.min(*gathered_max - gathered.len());
            let room = bytes.saturating_sub(gathered.message_bytes(range.detail()));
            let (records, is_over) = scan.advance(store, &mut visits, records_max, room);
            *left -= records.len() as u64;
            records.into_iter().for_each(|record| gathered.push(record));
            let is_full =
                gathered.len() >= *gathered_max || gathered.message_bytes(range.detail()) >= bytes;
            if *left == 0 || is_full {
                return Some(true);
            }
            if is_over || visits == 0 {
                return (!is_over).then_some(false);
            }
        }
    }
}
