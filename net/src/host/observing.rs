//! The member looks at itself once a second, remembers some of it, and tells the others.

use quorra_core::disk::{DiskOp, File, Lane, Ticket};
use quorra_core::limits;
use quorra_core::raft::{Notice, RoleName};
use quorra_core::time::{Duration, Instant, Now};

use super::{Host, Statistics};
use crate::statistics::{Condition, Happening, Histogram, SAMPLE_INTERVAL, Sample, Vitals};

const INTERVAL: Duration = Duration::from_secs(1);
/// A sync of the log that took longer is told.
const SLOW_SYNC: Duration = Duration::from_millis(100);
/// A disk is slow while one sync of a hundred takes longer.
const SLOW_DISK_MICROS: u64 = 25_000;

/// What is counted between two looks.
#[derive(Debug)]
pub(super) struct Observer {
    due: Instant,
    sampled: Instant,
    /// How long the log was on its way to the disk, since the last sample.
    syncs: Histogram,
    /// Which batch is waited for, and since when: one at a time.
    syncing: Option<(Ticket, Instant)>,
    /// What had been counted at the last sample.
    before: Counted,
    /// How many members there were at the last look, and how many of them voted.
    members: Option<(usize, usize)>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Counted {
    changes: u64,
    entries: u64,
    reads: u64,
    events: u64,
}

impl Observer {
    pub(super) fn new(now: Instant) -> Self {
        let syncs = Histogram::of_operations();
        Self {
            due: now,
            sampled: now,
            syncs,
            syncing: None,
            before: Counted::default(),
            members: None,
        }
    }

    pub(super) fn deadline(&self) -> Instant {
        self.due
    }

    /// A batch goes to the disk.
    pub(super) fn ordered(&mut self, now: Instant, lane: Lane, ticket: Ticket) {
        if lane == Lane::Log {
            self.syncing.get_or_insert((ticket, now));
        }
    }

    /// Everything up to this one is there. How long it took.
    pub(super) fn durable(&mut self, now: Instant, lane: Lane, ticket: Ticket) -> Option<Duration> {
        let (_, since) =
            self.syncing.take_if(|(first, _)| lane == Lane::Log && *first <= ticket)?;
        let took = now.since(since);
        self.syncs.count(took);
        Some(took)
    }
}

impl Host {
    /// What was ordered is on disk.
    pub(super) fn note_sync(&mut self, now: Now, lane: Lane, ticket: Ticket) {
        let took = self.observer.durable(now.monotonic, lane, ticket);
        if let Some(took) = took.filter(|took| *took > SLOW_SYNC) {
            let millis = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
            let me = self.replica.status().member;
            self.statistics.story.happened(now.wall, me, (Happening::Slow, millis));
        }
    }

    /// What the replica tells the operator is remembered.
    pub(super) fn note(&mut self, now: Now, notice: &Notice) {
        let story = &mut self.statistics.story;
        match notice {
            Notice::Leader { term, leader } => story.led(now.wall, *term, *leader),
            Notice::SteppedDown { reason, .. } => story.stepped_down(reason),
            Notice::Role { term, role: RoleName::Candidate } => {
                let me = self.replica.status().member;
                story.happened(now.wall, me, (Happening::Vote, term.0));
            }
            _ => {}
        }
    }

    /// Looks, if it is time.
    pub(super) fn observe(&mut self, now: Now) {
        if now.monotonic < self.observer.due {
            return;
        }
        self.observer.due = now.monotonic + INTERVAL;
        let since = now.monotonic.since(self.observer.sampled);
        if since >= SAMPLE_INTERVAL {
            self.sample(now, since);
        }
        self.statistics.vitals = self.vitals(now);
        self.note_members(now);
        self.note_trends(now.monotonic);
        for (peer, known) in &mut self.statistics.peers {
            if known.is_up && known.heard.listens(now.monotonic) {
                let heard = known.heard.echo(now.monotonic);
                let vitals = Vitals { heard, ..self.statistics.vitals.clone() };
                self.links.tell_vitals(now.monotonic, *peer, &vitals);
            }
        }
    }

    /// These go to the disk.
    pub(super) fn note_checkpoint(&mut self, now: Now, operations: &[DiskOp]) {
        for operation in operations {
            if let DiskOp::Publish(File::Checkpoint(index)) = operation {
                let me = self.replica.status().member;
                self.statistics.story.happened(now.wall, me, (Happening::Checkpoint, *index));
            }
        }
    }

    fn note_members(&mut self, now: Now) {
        let members = &self.replica.membership().members;
        let (all, voters) = (members.len(), members.values().filter(|it| !it.is_learner).count());
        if self.observer.members.replace((all, voters)).is_some_and(|was| was != (all, voters)) {
            let me = self.replica.status().member;
            self.statistics.story.happened(now.wall, me, (Happening::Members(voters), all as u64));
        }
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
        trends.note_size(now, own.state_bytes);
        let quota = self.options.quota_bytes.unwrap_or(limits::QUOTA_BYTES_DEFAULT);
        trends.scan(now, self.replica.state().v3(), own.state_bytes > quota / 2);
    }

    fn vitals(&self, now: Now) -> Vitals {
        let status = self.replica.status();
        let last = self.statistics.story.samples.back();
        let round_trip = |(peer, known): (_, &crate::statistics::Peer)| {
            let micros = known.heard.round_trip?.as_micros();
            known.is_up.then(|| (peer, u64::try_from(micros).unwrap_or(u64::MAX)))
        };
        let peers = self.statistics.peers.iter().map(|(peer, known)| (*peer, known));
        Vitals {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            applied: status.applied_index,
            sync_micros: last.map_or(0, |sample| (sample.sync * 1e6) as u64),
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
        }
    }

    fn sample(&mut self, now: Now, since: Duration) {
        let (header, store) = (self.replica.header(), self.replica.state().v3());
        let counted = Counted {
            changes: header.revision.unsigned_abs() + header.v2_index,
            entries: header.commit_index.0,
            reads: store.statistics().ranges,
            events: self.statistics.requests.events.get(),
        };
        let Observer { before, syncs, .. } = &mut self.observer;
        let rate = |now: u64, before: u64| now.saturating_sub(before) as f64 / since.as_secs_f64();
        let Statistics { story, requests, .. } = &mut self.statistics;
        let sample = Sample {
            changes: rate(counted.changes, before.changes),
            entries: rate(counted.entries, before.entries),
            reads: rate(counted.reads, before.reads),
            events: rate(counted.events, before.events),
            answer: requests.changes.quantile(0.99),
            sync: syncs.quantile(0.99),
            state_bytes: self.replica.status().state_bytes as f64,
        };
        // What was there before the member began is no rate.
        if before.entries > 0 {
            story.sampled(sample);
        }
        requests.changes.clear();
        syncs.clear();
        *before = counted;
        self.observer.sampled = now.monotonic;
    }
}
