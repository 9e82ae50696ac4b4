//! `Series` and `MemberSeries`: the charts of this member, and of any member for a client that reaches
//! only this one. `host/peer_top.rs` carries the request to the other member.

use std::cell::RefCell;
use std::rc::Rc;

use prost::Message as _;
use quorra_core::identity::MemberId;
use quorra_core::time::{Duration, Instant};

use super::{Query, Step};
use crate::api::View;
use crate::grpc::{Code, Status};
use crate::options::Options;
use crate::proto::insight::{Line, MemberSeriesRequest, Plot, SeriesRequest, SeriesResponse};
use crate::statistics::{Figure, PLOTS, Statistics, Survey};

/// The first byte of a request to a peer, if it is a `SeriesRequest` and not a `TopRequest`.
///
/// No protobuf message begins with this byte, so version 0.3.0, which expects a `TopRequest`, declines it.
const SERIES_TAG: &[u8] = &[0];
const TIMEOUT: Duration = Duration::from_secs(2);
/// How often to check for the peer's response. With the limit on concurrent requests, this also limits the
/// traffic that clients cause between peers.
const POLL: Duration = Duration::from_millis(100);

impl Query for SeriesRequest {
    type Response = SeriesResponse;
    type State = ();

    fn step(&self, (): &mut (), view: View<'_>) -> Step<SeriesResponse> {
        Ok(Some(series(self, view.replica.id(), view.statistics, view.options)))
    }
}

impl Query for MemberSeriesRequest {
    type Response = SeriesResponse;
    /// The request to the peer, and its deadline.
    type State = Option<(Rc<RefCell<Survey>>, Instant)>;

    fn step(&self, state: &mut Self::State, view: View<'_>) -> Step<SeriesResponse> {
        let request = SeriesRequest { ago: self.ago, before: self.before };
        let member = u64::from_str_radix(&self.member, 16).ok().map(MemberId);
        if member == Some(view.replica.id()) {
            return request.step(&mut (), view);
        }
        let member = member.filter(|id| view.replica.membership().members.contains_key(id));
        let unknown = "member must be the hexadecimal ID of a member of this cluster";
        let member = member.ok_or_else(|| Status::new(Code::NotFound, unknown))?;
        let Some((survey, deadline)) = state else {
            let request = [SERIES_TAG, &request.encode_to_vec()].concat();
            let survey = view.statistics.top.surveys.begin_with(member, request);
            let busy = "too many requests for other members' series are running: try again later";
            let survey = survey.ok_or_else(|| Status::new(Code::ResourceExhausted, busy))?;
            *state = Some((survey, view.now.monotonic + TIMEOUT));
            return Ok(None);
        };
        let survey = survey.borrow();
        let is_pending = survey.number.is_none() || !survey.awaited.is_empty();
        if is_pending && view.now.monotonic < *deadline {
            return Ok(None);
        }
        let response = survey.responses.get(&member);
        let response = response.and_then(|bytes| SeriesResponse::decode(bytes.as_slice()).ok());
        let missing = "that member is unreachable, or is older than version 0.4.0";
        response.map(Some).ok_or_else(|| Status::new(Code::Unavailable, missing))
    }

    fn next_step(&self, _: &Self::State, now: Instant) -> Option<Instant> {
        Some(now + POLL)
    }
}

/// The encoded response to a peer's request. None if that is not a request for series.
pub(crate) fn series_for_peer(
    request: &[u8],
    member: MemberId,
    statistics: &Statistics,
    options: &Options,
) -> Option<Vec<u8>> {
    let request = SeriesRequest::decode(request.strip_prefix(SERIES_TAG)?).ok()?;
    Some(series(&request, member, statistics, options).encode_to_vec())
}

fn series(
    request: &SeriesRequest,
    member: MemberId,
    statistics: &Statistics,
    options: &Options,
) -> SeriesResponse {
    let window = statistics.series.window(request.ago, request.before);
    let memory_limit = statistics.vitals.memory.map(|memory| memory.limit_bytes);
    let limit = |figure| match figure {
        Figure::Size => options.quota_bytes,
        Figure::Memory => memory_limit,
        _ => None,
    };
    let line = |&(label, figure): &(&str, Figure)| Line {
        label: label.into(),
        values: window.values(figure).collect(),
    };
    // Memory is measured only while it has a limit.
    let plots =
        PLOTS.iter().filter(|plot| plot.lines[0].1 != Figure::Memory || memory_limit.is_some());
    let plots = plots.map(|plot| Plot {
        name: plot.name.into(),
        unit: plot.unit.into(),
        digits: plot.digits.into(),
        top: limit(plot.lines[0].1).map(|bytes| bytes as f64 / 1e6),
        lines: plot.lines.iter().map(line).collect(),
    });
    SeriesResponse {
        member: member.to_string(),
        interval: window.interval,
        series: plots.collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::insight::TopRequest;

    #[test]
    fn an_older_member_does_not_take_the_request_for_a_measurement() {
        let request = [SERIES_TAG, &SeriesRequest { ago: 1, before: 0 }.encode_to_vec()].concat();
        assert!(TopRequest::decode(request.as_slice()).is_err());
    }
}
