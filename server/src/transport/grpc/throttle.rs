//! Lets other calls share a connection with a large download, also on a slow link.
//!
//! A server sends as much of a download as its flow-control window allows, and later responses wait behind
//! that data. A [`Throttle`] shrinks the window to what the link delivers in a short time. The first window is
//! sent before the link's speed is known, so other calls also need the timeout of [`super::busy_link`].

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use super::connection::STREAM_WINDOW_BYTES;

const WINDOW_BYTES_MAX: usize = STREAM_WINDOW_BYTES as usize;
/// The size of one HTTP/2 frame, which is the smallest window.
const FRAME_BYTES: usize = 16 << 10;
/// How long other responses wait behind a download on a link without latency, unless one frame takes longer.
const QUEUE_TIME: Duration = Duration::from_millis(250);
/// A later first response is taken for a slow server, not for the link's latency.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(1);

/// Sizes a download's flow-control window, by withholding the capacity of received data from the server.
///
/// The window equals the amount that has arrived during the last two round trips plus [`QUEUE_TIME`]. If the
/// link limits the download, other responses wait about that long. If the window limits it, the window grows,
/// because it is used more than once in that time.
#[derive(Debug)]
pub(super) struct Throttle {
    began: Instant,
    /// How long the first data took.
    round_trip: Option<Duration>,
    /// When recent data arrived, and its size.
    arrivals: VecDeque<(Instant, usize)>,
    /// The sum of the sizes in `arrivals`.
    recent_bytes: usize,
    withheld_bytes: usize,
}

impl Throttle {
    pub(super) fn new(now: Instant) -> Self {
        let (round_trip, arrivals, recent_bytes, withheld_bytes) = Default::default();
        Self { began: now, round_trip, arrivals, recent_bytes, withheld_bytes }
    }

    /// Records received data, and returns how much capacity to release.
    pub(super) fn on_data(&mut self, now: Instant, bytes: usize) -> usize {
        let round_trip =
            *self.round_trip.get_or_insert_with(|| ROUND_TRIP_MAX.min(now - self.began));
        self.arrivals.push_back((now, bytes));
        self.recent_bytes += bytes;
        while let Some(&(at, size)) = self.arrivals.front()
            && (now - at > 2 * round_trip + QUEUE_TIME
                || self.recent_bytes - size >= WINDOW_BYTES_MAX)
        {
            self.arrivals.pop_front();
            self.recent_bytes -= size;
        }
        let window = self.recent_bytes.clamp(FRAME_BYTES, WINDOW_BYTES_MAX);
        let unreleased = self.withheld_bytes + bytes;
        self.withheld_bytes = unreleased.min(WINDOW_BYTES_MAX - window);
        unreleased - self.withheld_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FRAMES_PER_WINDOW: u32 = 64;

    /// A model of a download over a link with a queue.
    struct Link {
        throttle: Throttle,
        round_trip: Duration,
        /// When each frame that the window allows can arrive at the earliest.
        frames: VecDeque<Instant>,
        now: Instant,
    }

    impl Link {
        fn new(round_trip: Duration) -> Self {
            let now = Instant::now();
            let frames = (0..FRAMES_PER_WINDOW).map(|_| now + round_trip).collect();
            Self { throttle: Throttle::new(now), round_trip, frames, now }
        }

        /// Receives frames that each occupy the link for `frame_time`. Returns how long that takes.
        fn receive(&mut self, count: u32, frame_time: Duration) -> Duration {
            let began = self.now;
            for _ in 0..count {
                let earliest = self.frames.pop_front().expect("the window never closes");
                self.now = self.now.max(earliest) + frame_time;
                let released = self.throttle.on_data(self.now, FRAME_BYTES);
                let count = released / FRAME_BYTES;
                self.frames.extend((0..count).map(|_| self.now + self.round_trip));
            }
            self.now - began
        }
    }

    #[test]
    fn a_download_fills_the_link_and_keeps_its_queue_short_as_the_speed_changes() {
        for round_trip in [1, 50, 600].map(Duration::from_millis) {
            let mut link = Link::new(round_trip);
            // About 20 kB/s, 1 MB/s, 100 kB/s and 100 MB/s.
            for frame_time in [800_000, 16_000, 160_000, 160].map(Duration::from_micros) {
                link.receive(3 * FRAMES_PER_WINDOW, frame_time);
                let time = link.receive(10 * FRAMES_PER_WINDOW, frame_time);
                let unthrottled = (frame_time * FRAMES_PER_WINDOW).max(round_trip + frame_time);
                assert!(time <= unthrottled * 11, "{round_trip:?}, {frame_time:?}: {time:?}");
                let queued = frame_time * u32::try_from(link.frames.len()).expect("it is short");
                assert!(queued <= Duration::from_millis(2_500), "{round_trip:?}: {queued:?}");
            }
        }
    }
}
