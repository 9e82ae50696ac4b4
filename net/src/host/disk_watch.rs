//! Notices a disk that has stopped answering, and logs that for as long as it lasts.
//!
//! Latency histograms count only the writes that have finished, so a hung disk looks idle in them.
//!
//! A *lane* is a queue of disk writes: one for the WAL, and one for the snapshot writer. A *ticket* is the
//! sequence number of a batch of writes.

use quorra_core::disk::{Lane, Ticket};
use quorra_core::time::{Duration, Instant};

use crate::machine::{Level, LogEvent};
use crate::statistics::DiskHang;

/// A lane hangs if it has work and has finished none for this long. The snapshot writer gets more time,
/// because each of its batches takes several fsyncs.
const WAL_HANGS_AFTER: Duration = Duration::from_secs(5);
const SNAPSHOT_WRITER_HANGS_AFTER: Duration = Duration::from_secs(15);
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The unfinished work of one lane.
#[derive(Clone, Copy, Debug)]
struct Pending {
    newest: Ticket,
    /// When the lane last finished a batch, or was last idle.
    since: Instant,
}

#[derive(Debug, Default)]
pub(super) struct DiskWatch {
    wal: Option<Pending>,
    snapshot_writer: Option<Pending>,
    /// When the present hang was logged last.
    logged_at: Option<Instant>,
}

impl DiskWatch {
    fn pending(&mut self, lane: Lane) -> &mut Option<Pending> {
        match lane {
            Lane::Log => &mut self.wal,
            Lane::Bulk => &mut self.snapshot_writer,
        }
    }

    pub(super) fn submitted(&mut self, now: Instant, lane: Lane, ticket: Ticket) {
        self.pending(lane).get_or_insert(Pending { newest: ticket, since: now }).newest = ticket;
    }

    /// The batches up to this one have succeeded or failed.
    pub(super) fn finished(&mut self, now: Instant, lane: Lane, ticket: Ticket) {
        let pending = self.pending(lane);
        *pending = pending.filter(|it| it.newest > ticket).map(|it| Pending { since: now, ..it });
    }

    pub(super) fn hang(&self, now: Instant) -> Option<DiskHang> {
        let of = |pending: Option<Pending>, limit, is_wal| {
            let waited = now.since(pending?.since);
            (waited >= limit).then_some(DiskHang { is_wal, seconds: waited.as_secs() })
        };
        of(self.wal, WAL_HANGS_AFTER, true)
            .or_else(|| of(self.snapshot_writer, SNAPSHOT_WRITER_HANGS_AFTER, false))
    }

    /// The log line that is due, if any.
    pub(super) fn log_event(&mut self, now: Instant) -> Option<LogEvent> {
        let Some(hang) = self.hang(now) else {
            return self
                .logged_at
                .take()
                .map(|_| LogEvent::new(Level::Info, "the disk responds again"));
        };
        if self.logged_at.is_some_and(|at| now.since(at) < LOG_INTERVAL) {
            return None;
        }
        self.logged_at = Some(now);
        let event =
            LogEvent::new(Level::Error, "the disk hangs: a write or fsync has not returned");
        Some(event.with("writer", hang.writer()).with("waiting-seconds", hang.seconds))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant(0) + Duration::from_secs(seconds)
    }

    #[test]
    fn a_lane_hangs_only_while_it_has_work_and_finishes_none() {
        for (lane, limit) in [(Lane::Log, 5), (Lane::Bulk, 15)] {
            let mut watch = DiskWatch::default();
            watch.submitted(at(100), lane, Ticket(1));
            watch.submitted(at(101), lane, Ticket(2));
            assert_eq!(watch.hang(at(99 + limit)), None);
            let hang = DiskHang { is_wal: lane == Lane::Log, seconds: limit };
            assert_eq!(watch.hang(at(100 + limit)), Some(hang));
            watch.finished(at(200), lane, Ticket(1));
            assert_eq!((watch.hang(at(200)), watch.hang(at(200 + limit))), (None, Some(hang)));
            watch.finished(at(300), lane, Ticket(2));
            assert_eq!(watch.hang(at(900)), None);
        }
    }

    #[test]
    fn a_hang_is_logged_every_ten_seconds_and_so_is_its_end() {
        let mut watch = DiskWatch::default();
        watch.submitted(at(0), Lane::Log, Ticket(1));
        let logged = (0..30).filter(|second| watch.log_event(at(*second)).is_some());
        assert_eq!(Vec::from_iter(logged), [5, 15, 25]);
        watch.finished(at(30), Lane::Log, Ticket(1));
        assert_eq!(watch.log_event(at(30)).map(|event| event.level), Some(Level::Info));
        assert!(watch.log_event(at(31)).is_none());
    }
}
