//! `Top`: the heaviest prefixes, keys or clients.
//!
//! Measuring happens only during a call, which counts this member's requests for a while, or scans its keys.
//! No state remains after the call ends.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::rc::Rc;

use quorra_core::replica::{Need, Replica};
use quorra_core::time::{Duration, Instant};

use super::{Query, Right, Step, bounded, rows};
use crate::api::View;
use crate::grpc::{Code, Status};
use crate::proto::insight::{Load, TopRequest, TopResponse};
use crate::statistics::{Grouping, KEYS_PER_REQUEST, Measurements, Phase, Sizes, Traffic};

const DEPTH: usize = 2;
const DEPTH_MAX: usize = 32;
const SECONDS_MAX: i64 = 60;
/// The pause between two slices of a scan, which lets other requests run.
const PAUSE: Duration = Duration::from_millis(1);

impl Query for TopRequest {
    type Response = TopResponse;
    type State = Option<Top>;

    fn right(&self) -> Result<Right, Status> {
        Ok(match grouping(self)? {
            Some(Grouping::Prefix(_) | Grouping::Key) => Right::BothTrees,
            Some(Grouping::Client) | None => Right::V3(Need::Root),
        })
    }

    fn step(&self, top: &mut Option<Top>, view: View<'_>) -> Step<TopResponse> {
        let Some(top) = top else {
            *top = Some(Top::begin(self, &view.statistics.top, view.now.monotonic)?);
            return Ok(None);
        };
        Ok(top.advance(rows(self.limit), view.replica, view.now.monotonic))
    }

    fn next_step(&self, top: &Option<Top>, now: Instant) -> Option<Instant> {
        Some(top.as_ref().map_or(now + PAUSE, |top| top.next_step(now)))
    }
}

/// How requests are counted; none if sizes are asked for.
fn grouping(asked: &TopRequest) -> Result<Option<Grouping>, Status> {
    match asked.by.as_str() {
        "" | "prefix" => Ok(Some(Grouping::Prefix(depth(asked)))),
        "key" => Ok(Some(Grouping::Key)),
        "client" => Ok(Some(Grouping::Client)),
        "size" => Ok(None),
        _ => Err(Status::new(Code::InvalidArgument, "by must be prefix, key, client or size")),
    }
}

fn depth(asked: &TopRequest) -> usize {
    bounded(asked.depth, DEPTH, DEPTH_MAX)
}

/// A measurement that is under way.
#[derive(Debug)]
pub(crate) struct Top {
    subject: Subject,
    _permit: Rc<()>,
}

#[derive(Debug)]
enum Subject {
    Traffic { traffic: Rc<RefCell<Traffic>>, from: Instant, to: Instant },
    Sizes(Sizes),
}

impl Top {
    pub(crate) fn begin(
        asked: &TopRequest,
        all: &Measurements,
        from: Instant,
    ) -> Result<Self, Status> {
        let text = "too many top requests are running: try again later";
        let busy = || Status::new(Code::ResourceExhausted, text);
        let permit = all.permit().ok_or_else(busy)?;
        let to = from + Duration::from_secs(asked.seconds.clamp(1, SECONDS_MAX).unsigned_abs());
        let subject = match grouping(asked)? {
            Some(by) => Subject::Traffic { traffic: all.begin(by, from), from, to },
            None => Subject::Sizes(Sizes::new(depth(asked))),
        };
        Ok(Self { subject, _permit: permit })
    }

    pub(crate) fn next_step(&self, now: Instant) -> Instant {
        match self.subject {
            Subject::Traffic { to, .. } if now < to => to,
            _ => now + PAUSE,
        }
    }

    pub(crate) fn advance(
        &mut self,
        rows: usize,
        replica: &Replica,
        now: Instant,
    ) -> Option<TopResponse> {
        match &mut self.subject {
            Subject::Sizes(sizes) => {
                sizes.advance(replica.state().v3()).then(|| largest(sizes, rows, replica))
            }
            Subject::Traffic { traffic, from, to } => {
                let mut traffic = traffic.borrow_mut();
                if traffic.phase == Phase::Requests && now >= *to {
                    (traffic.phase, *to) = (Phase::Watchers(None), now);
                }
                let is_done = traffic.phase == Phase::Done;
                is_done.then(|| heaviest(&traffic, to.since(*from), rows, replica))
            }
        }
    }
}

fn heaviest(traffic: &Traffic, took: Duration, rows: usize, replica: &Replica) -> TopResponse {
    let rate = |count: u64| count as f64 / took.as_secs_f64();
    let mut loads: Vec<_> = traffic.loads.iter().collect();
    loads.sort_by_key(|(_, load)| Reverse((load.operations(), load.watchers)));
    let rows = loads.into_iter().take(rows).map(|(name, load)| Load {
        name: name.clone().into(),
        share: load.operations() as f64 / traffic.operations.max(1) as f64,
        bytes: rate(load.bytes),
        writes: Some(rate(load.writes)),
        reads: Some(rate(load.reads)),
        error: Some(rate(traffic.error(Some(load)))),
        watchers: Some(load.watchers),
        keys: None,
        denied: Some(rate(load.denied)),
        cost: traffic.is_by_client().then(|| rate(load.cost) / KEYS_PER_REQUEST as f64),
    });
    TopResponse {
        member: replica.id().to_string(),
        total: rate(traffic.operations),
        error: Some(rate(traffic.error(None))),
        rows: rows.collect(),
    }
}

fn largest(sizes: &Sizes, rows: usize, replica: &Replica) -> TopResponse {
    let rows = sizes.largest.iter().rev().take(rows).map(|size| Load {
        name: size.prefix.clone().into(),
        share: size.bytes as f64 / sizes.bytes.max(1) as f64,
        bytes: size.bytes as f64,
        keys: Some(size.keys),
        ..Load::default()
    });
    let member = replica.id().to_string();
    TopResponse { member, total: sizes.bytes as f64, error: None, rows: rows.collect() }
}
