//! `ClusterTop`: the sum of every member's `Top`, for a client that reaches only one member, as a
//! browser does. `host/peer_top.rs` carries the requests to the other members.
//!
//! `Top` measures the heaviest prefixes, keys or clients of one member.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use prost::Message as _;
use quorra_core::time::{Duration, Instant};

use super::standing::Standing;
use super::top::Top;
use super::{Query, Right, Step, rows};
use crate::api::View;
use crate::grpc::{Code, Status};
use crate::proto::insight::{ClusterTopRequest, ClusterTopResponse, Load, TopRequest, TopResponse};
use crate::statistics::Survey;

/// How long the other members may take after this one has finished.
const GRACE: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(20);
/// The most rows of a response. It equals the limit of one member's `Top`, so that the sum is no larger.
const ROWS_MAX: usize = 256;

#[derive(Debug)]
pub(super) struct ClusterTop {
    top: Top,
    survey: Rc<RefCell<Survey>>,
    /// This member's result, and until when the others are awaited.
    own: Option<(TopResponse, Instant)>,
}

fn for_member(request: &ClusterTopRequest) -> TopRequest {
    let ClusterTopRequest { by, depth, seconds, limit } = request.clone();
    TopRequest { by, depth, seconds, limit }
}

impl Query for ClusterTopRequest {
    type Response = ClusterTopResponse;
    type State = Option<ClusterTop>;

    fn right(&self) -> Result<Right, Status> {
        let invalid = || Status::new(Code::InvalidArgument, "by must be prefix, key or client");
        for_member(self).right().ok().filter(|_| self.by != "size").ok_or_else(invalid)
    }

    fn step(&self, state: &mut Option<ClusterTop>, view: View<'_>) -> Step<ClusterTopResponse> {
        let now = view.now.monotonic;
        let Some(ClusterTop { top, survey, own }) = state else {
            let request = for_member(self);
            let top = Top::begin(&request, &view.statistics.top, now)?;
            let survey = view.statistics.top.surveys.begin(request.encode_to_vec());
            *state = Some(ClusterTop { top, survey, own: None });
            return Ok(None);
        };
        if own.is_none() {
            *own = top.advance(ROWS_MAX, view.replica, now).map(|result| (result, now + GRACE));
        }
        let survey = survey.borrow();
        let Some((own, _)) = own.take_if(|(_, until)| survey.awaited.is_empty() || now >= *until)
        else {
            return Ok(None);
        };
        let (me, mut results, mut missing) = (view.replica.id(), vec![own], Vec::new());
        for seen in Standing::of(view).members.iter().filter(|seen| seen.member.id != me) {
            let response = survey.responses.get(&seen.member.id);
            match response.and_then(|bytes| TopResponse::decode(bytes.as_slice()).ok()) {
                Some(result) => results.push(result),
                None => missing.push(seen.name()),
            }
        }
        let sum = sum(&results, rows(self.limit).min(ROWS_MAX));
        Ok(Some(ClusterTopResponse { member: me.to_string(), missing, ..sum }))
    }

    fn next_step(&self, state: &Option<ClusterTop>, now: Instant) -> Option<Instant> {
        Some(match state {
            Some(ClusterTop { top, own: None, .. }) => top.next_step(now),
            _ => now + POLL,
        })
    }
}

fn sum(results: &[TopResponse], limit: usize) -> ClusterTopResponse {
    let total: f64 = results.iter().map(|result| result.total).sum();
    let error: f64 = results.iter().filter_map(|result| result.error).sum();
    let add = |sum: &mut Option<f64>, more: Option<f64>| {
        *sum = more.map(|more| more + sum.unwrap_or(0.0)).or(*sum);
    };
    let mut sums = BTreeMap::new();
    for result in results {
        for row in &result.rows {
            let new = || Load { name: row.name.clone(), error: Some(error), ..Load::default() };
            let sum = sums.entry(&row.name).or_insert_with(new);
            // `result.error` is a member's error margin for names that it has no row for, and `sum.error`
            // began as the total of those margins. This result does have a row, so replace its margin by the
            // row's.
            sum.error = sum.error.map(|it| (it - result.error.unwrap_or(0.0)).max(0.0));
            add(&mut sum.error, row.error);
            add(&mut sum.writes, row.writes);
            add(&mut sum.reads, row.reads);
            add(&mut sum.denied, row.denied);
            add(&mut sum.cost, row.cost);
            sum.bytes += row.bytes;
            sum.watchers = row.watchers.map(|it| it.saturating_add(sum.watchers.unwrap_or(0)));
            if total > 0.0 {
                sum.share += row.share * result.total / total;
            }
        }
    }
    let mut rows = Vec::from_iter(sums.into_values());
    rows.sort_by(|one, other| {
        let by_cost = other.cost.unwrap_or(0.0).total_cmp(&one.cost.unwrap_or(0.0));
        by_cost.then(other.share.total_cmp(&one.share)).then(other.watchers.cmp(&one.watchers))
    });
    rows.truncate(limit);
    ClusterTopResponse { total, error, rows, ..ClusterTopResponse::default() }
}
