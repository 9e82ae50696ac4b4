//! Paces the acknowledgements of a client's pings.
//!
//! To estimate the bandwidth-delay product, grpc-go pings whenever it receives data and has no ping
//! outstanding. With immediate acknowledgements, a client pings once per small call, which doubles the reads
//! and writes on both sides. So while too little is sent for the window size to matter, such pings are
//! acknowledged at most once per [`INTERVAL`].
//!
//! The invariant: every ping is acknowledged, in order, and none waits longer than `INTERVAL`.

use quorra_core::time::{Duration, Instant};

use super::frame;
use super::sender::Sender;

const INTERVAL: Duration = Duration::from_millis(10);
/// No client enlarges its window if it receives fewer bytes than this between two pings. The value is half
/// the default window.
const LITTLE_BYTES: u64 = 32 << 10;

/// The pacing state of one connection.
#[derive(Debug, Default)]
pub(super) struct Echo {
    /// One `INTERVAL` after the last acknowledgement.
    next: Instant,
    /// The data that had been sent when the last ping came.
    data_bytes: u64,
    waiting: Option<[u8; 8]>,
}

impl Echo {
    /// Answers a ping, or keeps it until [`Self::deadline`].
    pub(super) fn on_ping(&mut self, now: Instant, payload: [u8; 8], sender: &mut Sender) {
        let sent = sender.data_bytes - std::mem::replace(&mut self.data_bytes, sender.data_bytes);
        let waits = now < self.next && (1..LITTLE_BYTES).contains(&sent) && self.waiting.is_none();
        self.answer(now, sender);
        self.waiting = Some(payload);
        if !waits {
            self.answer(now, sender);
        }
    }

    /// The deadline for calling [`Self::answer`].
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.waiting.map(|_| self.next)
    }

    /// Answers the ping that waits, if one does.
    pub(super) fn answer(&mut self, now: Instant, sender: &mut Sender) {
        if let Some(payload) = self.waiting.take() {
            frame::put_ping(&mut sender.output, frame::ACK, payload);
            self.next = now + INTERVAL;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_ping_that_follows_little_data_closely_waits() {
        let (mut echo, mut sender) = (Echo::default(), Sender::default());
        let at = |milliseconds: u64| Instant(milliseconds * 1_000_000);
        // The ping's time, the data sent before it, the pings acknowledged then, and the deadline.
        let rows: [(u8, u64, &[u8], Option<Instant>); 7] = [
            (0, 100, &[0], None),
            (1, 0, &[1], None),
            (2, LITTLE_BYTES, &[2], None),
            (3, 100, &[], Some(at(12))),
            (4, 100, &[3, 4], None),
            (14, 100, &[14], None),
            (15, 100, &[], Some(at(24))),
        ];
        for (time, data_bytes, answered, deadline) in rows {
            sender.data_bytes += data_bytes;
            echo.on_ping(at(time.into()), [time; 8], &mut sender);
            let payloads: Vec<u8> = sender.output.split().chunks(17).map(|ping| ping[16]).collect();
            assert_eq!((&payloads[..], echo.deadline()), (answered, deadline), "at {time}");
        }
        echo.answer(at(24), &mut sender);
        assert_eq!((sender.output.last(), echo.deadline()), (Some(&15), None));
    }
}
