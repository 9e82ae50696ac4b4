//! Logs the progress of a snapshot from the leader, which takes minutes if it has gigabytes.

use quorra_core::raft::Index;
use quorra_core::replica::Installation;
use quorra_core::time::{Duration, Instant};

use crate::machine::{Level, LogEvent};

const INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct InstallationLog {
    /// The snapshot of the last progress line, and when that was logged.
    last: Option<(Index, Instant)>,
}

impl InstallationLog {
    /// The line to log after this event-loop iteration, if any.
    pub(super) fn of_turn(
        &mut self,
        now: Instant,
        installation: Option<Installation>,
        committed: Index,
    ) -> Option<LogEvent> {
        let Some(Installation { index, total_bytes, received_bytes, verified_bytes }) =
            installation
        else {
            let (index, _) = self.last.take()?;
            let event = match committed >= index {
                true => LogEvent::new(Level::Info, "caught up with the leader's snapshot"),
                false => LogEvent::new(Level::Warn, "abandoned a snapshot from the leader"),
            };
            return Some(event.with("snapshot-index", index.0));
        };
        if self.last.is_some_and(|(logged, at)| logged == index && now.since(at) < INTERVAL) {
            return None;
        }
        self.last = Some((index, now));
        let event = LogEvent::new(Level::Info, "installing a snapshot from the leader")
            .with("snapshot-index", index.0)
            .with("received-bytes", received_bytes)
            .with("verified-bytes", verified_bytes);
        Some(event.with("total-bytes", total_bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_start_the_progress_and_the_outcome_are_logged() {
        let progress = |index, received| {
            Some(format!(
                "installing a snapshot from the leader snapshot-index={index} \
                 received-bytes={received} verified-bytes=0 total-bytes=100"
            ))
        };
        let outcome = |text: &str| Some(text.to_owned());
        let rows = [
            (0, None, 0, None),
            (1, Some((7, 10)), 0, progress(7, 10)),
            (5, Some((7, 40)), 0, None),
            (6, Some((7, 50)), 0, progress(7, 50)),
            (7, None, 6, outcome("abandoned a snapshot from the leader snapshot-index=7")),
            (8, Some((8, 10)), 6, progress(8, 10)),
            (9, Some((9, 10)), 6, progress(9, 10)),
            (10, None, 9, outcome("caught up with the leader's snapshot snapshot-index=9")),
            (20, None, 9, None),
        ];
        let mut log = InstallationLog::default();
        for (second, receiving, committed, expected) in rows {
            let installation = receiving.map(|(index, received_bytes)| Installation {
                index: Index(index),
                total_bytes: 100,
                received_bytes,
                verified_bytes: 0,
            });
            let now = Instant(0) + Duration::from_secs(second);
            let event = log.of_turn(now, installation, Index(committed));
            assert_eq!(event.map(|event| event.to_string()), expected, "second {second}");
        }
    }
}
