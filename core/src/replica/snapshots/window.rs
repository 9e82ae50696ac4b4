//! How much of a snapshot may be in flight to one follower.
//!
//! The window doubles while that does not make a round trip much longer, and halves when data queues
//! up on the link or at the follower's disk. It also bounds the memory that both members use.

use crate::time::{Duration, Instant};

const PARTS_MIN: u64 = 4;
/// The largest window, in snapshot parts: 16 MiB, which fills 900 Mbit/s at a round trip of 150 ms.
const PARTS_MAX: u64 = 128;

pub(super) struct Window {
    pub(super) parts: u64,
    /// The round trip that is being timed: the offset whose acknowledgement ends it, and when it began.
    round: Option<(u64, Instant)>,
    shortest_round: Duration,
}

impl Window {
    pub(super) fn new() -> Self {
        Self { parts: PARTS_MIN, round: None, shortest_round: Duration::MAX }
    }

    /// The follower has acknowledged the first `received` bytes, which is more than before.
    pub(super) fn acknowledged(&mut self, now: Instant, received: u64, part_bytes: u64) {
        if let Some((_, began)) = self.round.take_if(|(end, _)| *end <= received) {
            let took = now.since(began);
            self.shortest_round = self.shortest_round.min(took);
            if took <= self.shortest_round * 3 / 2 {
                self.parts = (self.parts * 2).min(PARTS_MAX);
            } else if took > self.shortest_round * 4 {
                self.parts = (self.parts / 2).max(PARTS_MIN);
            }
        }
        self.round.get_or_insert((received + self.parts * part_bytes, now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The window after 20 rounds on a link with this round trip and this time for a part.
    fn settled(round_trip_micros: u64, part_micros: u64) -> u64 {
        let (mut window, mut now, mut received) = (Window::new(), Instant(0), 0);
        for _ in 0..20 {
            window.acknowledged(now, received, 1);
            now = now + Duration::from_micros(round_trip_micros.max(window.parts * part_micros));
            received += window.parts;
        }
        window.parts
    }

    #[test]
    fn the_window_fills_the_link_and_no_more() {
        assert_eq!(settled(200, 1_000), 8, "a LAN");
        assert_eq!(settled(150_000, 10_000), 32, "100 Mbit/s over 150 ms");
        assert_eq!(settled(150_000, 100), PARTS_MAX);
    }
}
