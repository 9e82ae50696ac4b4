//! Rate-limits log lines that clients or peers can trigger at will. The first few of a topic in
//! each window are logged, and the rest are counted.

use std::collections::BTreeMap;

use quorra_core::time::{Duration, Instant, Now};

use super::{Host, Level};

/// The length of a window.
const WHILE: Duration = Duration::from_secs(10);
/// The most lines logged per topic and window.
const LINES_MAX: u64 = 5;

/// The current window of each topic.
#[derive(Debug, Default)]
pub(super) struct Complaints(BTreeMap<&'static str, Tally>);

#[derive(Debug)]
struct Tally {
    since: Instant,
    lines: u64,
}

impl Complaints {
    /// Counts a line, and returns whether it may be logged.
    pub(super) fn tells(&mut self, now: Instant, about: &'static str) -> bool {
        let told = self.0.entry(about).or_insert(Tally { since: now, lines: 0 });
        told.lines += 1;
        told.lines <= LINES_MAX
    }

    /// Removes one expired window and returns its summary, which is empty if no line was suppressed.
    fn summary(&mut self, now: Instant) -> Option<String> {
        let is_over = |told: &Tally| told.since + WHILE <= now;
        let about = self.0.iter().find(|(_, told)| is_over(told)).map(|(about, _)| *about)?;
        let untold = self.0.remove(about)?.lines.saturating_sub(LINES_MAX);
        Some(match untold {
            0 => String::new(),
            _ => format!("suppressed {untold} more log messages about {about}"),
        })
    }
}

impl Host {
    /// Logs a warning, subject to the rate limit of the topic `about`.
    pub(super) fn complain(&mut self, now: Now, about: &'static str, line: String) {
        if self.complaints.tells(now.monotonic, about) {
            self.log(Level::Warn, line);
        }
    }

    /// Logs how many lines were suppressed.
    pub(super) fn sum_up_complaints(&mut self, now: Now) {
        while let Some(summary) = self.complaints.summary(now.monotonic) {
            if !summary.is_empty() {
                self.log(Level::Warn, summary);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_comes_too_often_is_counted() {
        let mut complaints = Complaints::default();
        let told = (0..3_817).filter(|_| complaints.tells(Instant(1), "refused connections"));
        assert_eq!(told.count() as u64, LINES_MAX);
        assert!(complaints.tells(Instant(2), "something else"));
        assert_eq!(complaints.summary(Instant(1)), None);
        let summaries: Vec<_> =
            std::iter::from_fn(|| complaints.summary(Instant(2) + WHILE)).collect();
        assert_eq!(summaries, ["suppressed 3812 more log messages about refused connections", ""]);
        assert!(complaints.tells(Instant(3) + WHILE, "refused connections"));
    }
}
