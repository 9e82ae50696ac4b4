//! `top`: the heaviest prefixes, keys or clients. The call is the measurement: it counts this
//! member's requests for a while, or scans its keys, and nothing is left when its caller has gone.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::rc::Rc;

use quorra_core::time::{Duration, Instant};
use serde::Deserialize;

use super::Asked;
use super::fields::Fields;
use crate::api::View;
use crate::grpc::{Code, Status};
use crate::statistics::{Grouping, Phase, Sizes, Traffic};

const DEPTH: usize = 2;
const DEPTH_MAX: i64 = 32;
const SECONDS_MAX: i64 = 60;
/// Between two slices of a scan, for everybody else.
pub(super) const PAUSE: Duration = Duration::from_millis(1);

/// What is ranked.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(try_from = "String")]
pub(super) enum By {
    #[default]
    Prefix,
    Key,
    Client,
    Size,
}

impl TryFrom<String> for By {
    type Error = &'static str;

    fn try_from(name: String) -> Result<Self, Self::Error> {
        match name.as_str() {
            "" | "prefix" => Ok(Self::Prefix),
            "key" => Ok(Self::Key),
            "client" => Ok(Self::Client),
            "size" => Ok(Self::Size),
            _ => Err("by is one of prefix, key, client and size"),
        }
    }
}

/// A measurement that is under way.
#[derive(Debug)]
pub(super) struct Top {
    subject: Subject,
    _permit: Rc<()>,
}

#[derive(Debug)]
enum Subject {
    Traffic { traffic: Rc<RefCell<Traffic>>, from: Instant, to: Instant },
    Sizes(Sizes),
}

/// What a step of it comes to.
pub(super) enum Progress {
    Again(Instant),
    Done(Fields),
}

impl Top {
    pub(super) fn begin(asked: &Asked, view: View<'_>) -> Result<Self, Status> {
        let busy = || Status::new(Code::ResourceExhausted, "too many are measuring: try again");
        let permit = view.statistics.top.permit().ok_or_else(busy)?;
        let depth = usize::try_from(asked.depth.0.min(DEPTH_MAX)).ok();
        let depth = depth.filter(|depth| *depth > 0).unwrap_or(DEPTH);
        let from = view.now.monotonic;
        let to = from + Duration::from_secs(asked.seconds.0.clamp(1, SECONDS_MAX).unsigned_abs());
        let count = |by| Subject::Traffic { traffic: view.statistics.top.begin(by), from, to };
        let subject = match asked.by {
            By::Prefix => count(Grouping::Prefix(depth)),
            By::Key => count(Grouping::Key),
            By::Client => count(Grouping::Client),
            By::Size => Subject::Sizes(Sizes::new(depth)),
        };
        Ok(Self { subject, _permit: permit })
    }

    pub(super) fn advance(&mut self, rows: usize, view: View<'_>) -> Progress {
        let now = view.now.monotonic;
        match &mut self.subject {
            Subject::Sizes(sizes) => {
                if sizes.advance(view.replica.state().v3()) {
                    return Progress::Done(largest(sizes, rows));
                }
            }
            Subject::Traffic { traffic, from, to } => {
                let mut traffic = traffic.borrow_mut();
                match traffic.phase {
                    Phase::Requests if now < *to => return Progress::Again(*to),
                    Phase::Requests => (traffic.phase, *to) = (Phase::Watchers(None), now),
                    Phase::Watchers(_) => {}
                    Phase::Done => {
                        return Progress::Done(heaviest(&traffic, to.since(*from), rows));
                    }
                }
            }
        }
        Progress::Again(now + PAUSE)
    }
}

fn heaviest(traffic: &Traffic, took: Duration, rows: usize) -> Fields {
    let rate = |count: u64| Some(count as f64 / took.as_secs_f64());
    let mut loads: Vec<_> = traffic.loads.iter().collect();
    loads.sort_by_key(|(_, load)| Reverse((load.operations(), load.watchers)));
    let rows = loads.into_iter().take(rows).map(|(name, load)| {
        Fields::default()
            .bytes("name", name)
            .value("writes", rate(load.writes))
            .value("reads", rate(load.reads))
            .value("bytes", rate(load.bytes))
            .value("watchers", Some(load.watchers))
            .value("share", Some(load.operations() as f64 / traffic.operations.max(1) as f64))
            .value("error", rate(load.error()))
    });
    Fields::default()
        .value("total", rate(traffic.operations))
        .value("error", rate(traffic.floor))
        .list("rows", rows)
}

fn largest(sizes: &Sizes, rows: usize) -> Fields {
    let rows = sizes.largest.iter().rev().take(rows).map(|size| {
        Fields::default()
            .bytes("name", &size.prefix)
            .value("keys", Some(size.keys))
            .value("bytes", Some(size.bytes))
            .value("share", Some(size.bytes as f64 / sizes.bytes.max(1) as f64))
    });
    Fields::default().value("total", Some(sizes.bytes)).list("rows", rows)
}
