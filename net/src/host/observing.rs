//! Samples the member's statistics once a second, records them, and sends a summary (its *vitals*) to the
//! peers.
//!
//! Disk writes are submitted in batches. A *ticket* is a batch's sequence number, and a *lane* is its queue:
//! the WAL or the snapshot writer.

use quorra_core::disk::{Lane, Ticket};
use quorra_core::identity::MemberId;
use quorra_core::time::{Duration, Instant, Now};
use quorra_core::{format, limits};

use super::disk_watch::DiskWatch;
use super::{Action, Host, Statistics};
use crate::api::v2_bypass;
use crate::statistics::{Condition, Figure, Histogram, KeysMethod, Vitals};
use crate::version;

const INTERVAL: Duration = Duration::from_secs(1);
/// The period over which the commit rate and the fsync latency are measured for diagnostics. A single second
/// may have no fsync, and so say nothing about the disk.
const PERIOD: Duration = Duration::from_secs(5);
/// A disk is slow while its p99 WAL fsync latency is above this.
const SLOW_DISK_MICROS: u64 = 25_000;

/// The measurements between two samples.
#[derive(Debug)]
pub(super) struct Observer {
    due: Instant,
    pub(super) disk: DiskWatch,
    /// The WAL fsync latencies since the last sample.
    syncs: Histogram,
    /// The WAL batch that is being timed, and when it was submitted. One is timed at a time.
    syncing: Option<(Ticket, Instant)>,
    /// When this period began, and the commit index at that time.
    period: (Instant, u64),
    /// The syncs of this period.
    period_syncs: Histogram,
    /// The p99 WAL fsync latency of the last period.
    sync_micros: u64,
}

impl Observer {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            due: now,
            disk: DiskWatch::default(),
            syncs: Histogram::of_operations(),
            syncing: None,
            period: (now, 0),
            period_syncs: Histogram::of_operations(),
            sync_micros: 0,
        }
    }

    pub(super) fn deadline(&self) -> Instant {
        self.due
    }

    /// A batch goes to the disk.
    pub(super) fn ordered(&mut self, now: Instant, lane: Lane, ticket: Ticket) {
        self.disk.submitted(now, lane, ticket);
        if lane == Lane::Log {
            self.syncing.get_or_insert((ticket, now));
        }
    }

    /// The batches up to `ticket` are durable. Returns the latency of the timed batch if it is
    /// among them.
    pub(super) fn durable(&mut self, now: Instant, lane: Lane, ticket: Ticket) -> Option<Duration> {
        self.disk.finished(now, lane, ticket);
        let (_, since) =
            self.syncing.take_if(|(first, _)| lane == Lane::Log && *first <= ticket)?;
        let took = now.since(since);
        self.syncs.count(took);
        Some(took)
    }
}

impl Host {
    /// Records that a batch is durable.
    pub(super) fn note_sync(&mut self, now: Now, lane: Lane, ticket: Ticket) {
        if let Some(took) = self.observer.durable(now.monotonic, lane, ticket) {
            self.statistics.story.synced(now.wall, self.replica.id(), took);
        }
    }

    /// Takes a sample if one is due.
    pub(super) fn observe(&mut self, now: Now) {
        if now.monotonic < self.observer.due {
            return;
        }
        self.observer.due = now.monotonic.next_period(INTERVAL);
        self.sample(now.monotonic);
        self.end_period(now.monotonic);
        self.statistics.vitals = self.vitals(now);
        self.statistics.story.counted(now.wall, self.replica.id(), self.replica.membership());
        self.note_trends(now.monotonic);
        self.note_disk_hangs(now.monotonic);
        self.actions.extend(self.observer.disk.log_event(now.monotonic).map(Action::Event));
        self.links.set_names(self.replica.membership());
        let is_open = self.options.v2 && v2_bypass(self.replica.state()).is_some();
        self.actions.extend(self.event_log.of_open_v2(is_open).map(Action::Event));
        self.broadcast_vitals(now.monotonic);
    }

    /// Sends the newest sample to all connected peers.
    pub(super) fn broadcast_vitals(&mut self, now: Instant) {
        let connected = self.statistics.peers.iter().filter(|(_, known)| known.is_up);
        for peer in Vec::from_iter(connected.map(|(peer, _)| *peer)) {
            self.send_vitals(now, peer);
        }
    }

    /// Sends the newest sample to one peer, with the highest version of the data and wire formats (format
    /// level) that this member supports.
    pub(super) fn send_vitals(&mut self, now: Instant, peer: MemberId) {
        let own = &self.statistics.vitals;
        // Version 0.1.0 rejects fields that it does not know.
        let takes_more = self.replica.levels().of(peer) >= format::Level::Two;
        let vitals = Vitals {
            version: version::with_level(&own.version, self.replica.levels().supported()),
            heard: self.statistics.peers.get(&peer).and_then(|known| known.heard.echo(now)),
            // The sample may be up to a second old, but the timestamps `said` and `wall` must be current.
            said: now.0,
            wall: own.wall.saturating_add_unsigned(now.0.saturating_sub(own.said)),
            memory: own.memory.filter(|_| takes_more),
            ..own.clone()
        };
        let hang = self.observer.disk.hang(now).filter(|_| takes_more);
        self.links.tell_health(now, peer, &vitals, hang);
    }

    pub(super) fn note_disk_hangs(&mut self, now: Instant) {
        let hangs = &mut self.statistics.trends.disk_hangs;
        hangs.clone_from(self.links.disk_hangs());
        hangs.extend(self.observer.disk.hang(now).map(|hang| (self.replica.id(), hang)));
    }

    fn note_trends(&mut self, now: Instant) {
        let Statistics { trends, vitals: own, peers, .. } = &mut self.statistics;
        let members = self.replica.membership().members.values();
        let mut holding: Vec<_> =
            members.filter(|it| it.is_learner).map(|it| (it.id, Condition::Learner)).collect();
        let heard = peers.iter().filter_map(|(id, peer)| Some((*id, &peer.heard.last.as_ref()?.1)));
        for (id, vitals) in heard.chain([(self.replica.status().member, &*own)]) {
            if vitals.sync_micros > SLOW_DISK_MICROS {
                holding.push((id, Condition::SlowDisk));
            }
            for (peer, micros) in &vitals.round_trips {
                if Duration::from_micros(*micros) > self.replica.election_timeout() / 10 {
                    holding.push((id, Condition::SlowLink(*peer)));
                }
            }
        }
        trends.note_conditions(now, holding);
        if self.replica.is_fenced() {
            return;
        }
        trends.note_size(now, own.state_bytes);
        let quota = self.options.quota_bytes.unwrap_or(limits::QUOTA_BYTES_DEFAULT);
        trends.scan(now, self.replica.state().v3(), own.state_bytes > quota / 2);
    }

    fn vitals(&self, now: Now) -> Vitals {
        let status = self.replica.status();
        let round_trip = |(peer, known): (_, &crate::statistics::Peer)| {
            let micros = known.heard.round_trip?.as_micros();
            known.is_up.then(|| (peer, u64::try_from(micros).unwrap_or(u64::MAX)))
        };
        let peers = self.statistics.peers.iter().map(|(peer, known)| (*peer, known));
        Vitals {
            version: version::with_commit(self.statistics.commit),
            applied: status.applied_index,
            sync_micros: self.observer.sync_micros,
            state_bytes: status.counted_bytes,
            quota_bytes: self.options.quota_bytes.unwrap_or(0),
            clients: self.clients.connections.len() as u64,
            watchers: self.replica.state().v3().watchers() as u64,
            leads_since: match self.statistics.story.reigns.back() {
                Some(last) if status.leader == Some(status.member) => last.from.0,
                _ => 0,
            },
            wall: now.wall.0,
            round_trips: peers.filter_map(round_trip).take(16).collect(),
            said: now.monotonic.0,
            heard: None,
            memory: self.statistics.vitals.memory,
        }
    }

    fn sample(&mut self, now: Instant) {
        // Entries that are replayed at startup would inflate the rates.
        if self.replica.has_caught_up() {
            let reading = Figure::ALL.map(|figure| self.read(figure));
            self.statistics.series.record(now, reading);
        }
        self.statistics.requests.changes.clear();
        self.observer.period_syncs.absorb(&self.observer.syncs);
    }

    /// The current value of a metric. For a rate, this is the underlying counter.
    fn read(&self, figure: Figure) -> f64 {
        let (state, counted) = (self.replica.state(), &self.statistics);
        let (requests, syncs) = (&counted.requests, &self.observer.syncs);
        let peers = counted.peers.values().filter(|peer| peer.is_up).map(|peer| &peer.heard);
        match figure {
            Figure::Changes => {
                let header = self.replica.header();
                header.revision as f64 + header.v2_index as f64
            }
            Figure::ChangesFailed => counted.proposals_failed as f64,
            Figure::Reads => {
                let of_v2 = [KeysMethod::Get, KeysMethod::QuorumGet, KeysMethod::Head];
                let of_v2 = of_v2.map(|method| requests.keys[method as usize].received.get());
                (state.v3().statistics().ranges + of_v2.iter().sum::<u64>()) as f64
            }
            Figure::ReadsFailed => counted.reads_failed as f64,
            Figure::Answer => requests.changes.quantile(0.99) * 1e3,
            Figure::AnswerMedian => requests.changes.quantile(0.5) * 1e3,
            Figure::Sync => syncs.quantile(0.99) * 1e3,
            Figure::SyncMedian => syncs.quantile(0.5) * 1e3,
            Figure::Events => requests.events.get() as f64,
            Figure::Size => state.bytes() as f64 / 1e6,
            Figure::DiskSize => self.replica.status().disk_bytes as f64 / 1e6,
            Figure::Waiting => self.replica.writes_waiting() as f64,
            Figure::Lag => {
                let status = self.replica.status();
                let own = status.commit_index.0.saturating_sub(status.applied_index.0);
                peers.map(|peer| peer.behind).fold(own, u64::max) as f64
            }
            Figure::RoundTrip => {
                let longest = peers.filter_map(|peer| peer.round_trip).max();
                longest.unwrap_or_default().as_secs_f64() * 1e3
            }
            Figure::Clients => self.clients.connections.len() as f64,
            Figure::Watchers => {
                state.v3().watchers() as f64 + state.v2().statistics().watchers as f64
            }
            Figure::Sent => counted.client_sent as f64 / 1e3,
            Figure::Received => counted.client_received as f64 / 1e3,
            Figure::Keys => state.v3().live_keys() as f64,
            Figure::Leases => state.v3().leases_len() as f64,
            Figure::Memory => counted.vitals.memory.map_or(0, |it| it.resident_bytes) as f64 / 1e6,
        }
    }

    fn end_period(&mut self, now: Instant) {
        let Observer { period, period_syncs, sync_micros, .. } = &mut self.observer;
        let ((began, before), committed) = (*period, self.replica.header().commit_index.0);
        // Samples are not exactly one interval apart.
        if now.since(began) + INTERVAL / 2 < PERIOD {
            return;
        }
        // The first period has no baseline, and would count all entries from before the start.
        if before > 0 {
            self.statistics.commit_rate =
                (committed.saturating_sub(before) as f64 / now.since(began).as_secs_f64()) as u64;
            *sync_micros = (period_syncs.quantile(0.99) * 1e6) as u64;
        }
        period_syncs.clear();
        *period = (now, committed);
    }
}
