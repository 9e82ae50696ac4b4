//! The peer traffic behind the diagnostics RPCs `ClusterTop` (the load on all members) and `MemberSeries`
//! (another member's metrics).
//!
//! The member that receives the RPC authorizes it, and sends a request (a *survey*) to its peers. A peer's
//! measurement counts against the same concurrency limit as one for a client, and ends without a further
//! message. If a message is lost, the response only lists that member as missing.

use prost::Message as _;
use quorra_core::format::Level;
use quorra_core::identity::MemberId;
use quorra_core::time::Instant;

use super::Host;
use crate::api::v3::{Top, series_for_peer};
use crate::peer::TopMessage;
use crate::proto::insight::TopRequest;

#[derive(Debug, Default)]
pub(super) struct PeerTop {
    /// How many surveys this member has sent since it started.
    sent: u64,
    running: Vec<Measurement>,
}

#[derive(Debug)]
struct Measurement {
    peer: MemberId,
    number: u64,
    top: Top,
    due: Instant,
}

impl PeerTop {
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.running.iter().map(|measurement| measurement.due).min()
    }
}

impl Host {
    pub(super) fn advance_peer_top(&mut self, now: Instant) {
        while let Some((peer, message)) = self.links.next_top() {
            self.on_top_message(now, peer, message);
        }
        self.send_surveys(now);
        self.peer_top.running.retain_mut(|Measurement { peer, number, top, due }| {
            if now < *due {
                return true;
            }
            *due = top.next_step(now);
            let Some(response) = top.advance(usize::MAX, &self.replica, now) else { return true };
            let response = TopMessage::Response(*number, Some(response.encode_to_vec()));
            self.links.send_top(now, *peer, &response);
            false
        });
    }

    fn send_surveys(&mut self, now: Instant) {
        self.statistics.top.surveys.for_each(|survey| {
            if survey.number.is_some() {
                return;
            }
            self.peer_top.sent += 1;
            // Mix in the incarnation, which changes with every restart of this member. So a late response to
            // a survey from before a restart cannot match a new survey.
            let number = self.options.incarnation.0.rotate_left(32) ^ self.peer_top.sent;
            survey.number = Some(number);
            let request = TopMessage::Request(number, survey.request.clone());
            for &peer in self.statistics.peers.keys() {
                if survey.peer.is_none_or(|only| only == peer)
                    && self.replica.levels().of(peer) >= Level::Three
                    && self.links.send_top(now, peer, &request)
                {
                    survey.awaited.insert(peer);
                }
            }
        });
    }

    fn on_top_message(&mut self, now: Instant, peer: MemberId, message: TopMessage) {
        match message {
            TopMessage::Request(number, request) => {
                let series =
                    series_for_peer(&request, self.replica.id(), &self.statistics, &self.options);
                if series.is_some() {
                    self.links.send_top(now, peer, &TopMessage::Response(number, series));
                    return;
                }
                let request = TopRequest::decode(request.as_slice()).ok();
                match request.and_then(|it| Top::begin(&it, &self.statistics.top, now).ok()) {
                    Some(top) => {
                        let due = top.next_step(now);
                        self.peer_top.running.push(Measurement { peer, number, top, due });
                    }
                    None => _ = self.links.send_top(now, peer, &TopMessage::Response(number, None)),
                }
            }
            TopMessage::Response(number, mut response) => {
                self.statistics.top.surveys.for_each(|survey| {
                    if survey.number == Some(number) && survey.awaited.remove(&peer) {
                        survey.responses.extend(response.take().map(|it| (peer, it)));
                    }
                });
            }
        }
    }
}
