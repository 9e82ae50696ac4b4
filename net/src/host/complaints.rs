//! Lines about those who may come as often as they like: they must not fill the log. The first few
//! of a while are told, the others are counted.

use std::collections::BTreeMap;

use quorra_core::time::{Duration, Instant, Now};

use super::{Host, Level};

/// Lines about one thing are counted for so long.
const WHILE: Duration = Duration::from_secs(10);
/// So many of them are told.
const LINES_MAX: u64 = 5;

/// What was said about each thing.
#[derive(Debug, Default)]
pub(super) struct Complaints(BTreeMap<&'static str, Tally>);

#[derive(Debug)]
struct Tally {
    since: Instant,
    lines: u64,
}

impl Complaints {
    /// Whether one more line about this is told.
    pub(super) fn tells(&mut self, now: Instant, about: &'static str) -> bool {
        let told = self.0.entry(about).or_insert(Tally { since: now, lines: 0 });
        told.lines += 1;
        told.lines <= LINES_MAX
    }

    /// What was counted and not told, once its time is over.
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
    /// A line for the log about one of many things of a kind.
    pub(super) fn complain(&mut self, now: Now, about: &'static str, line: String) {
        if self.complaints.tells(now.monotonic, about) {
            self.log(Level::Warn, line);
        }
    }

    /// Tells how many lines were left out.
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
