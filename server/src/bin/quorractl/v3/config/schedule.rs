//! Decides when `--watch` renders and reloads. Times count from the start of the process.

use std::time::Duration;

/// The interval of renders while no key changes. They repair an output that was edited or deleted.
const REFRESH: Duration = Duration::from_secs(60);
const RETRY_MIN: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(4);

#[derive(Debug, Default)]
pub(super) struct Schedule {
    delay: Duration,
    delay_max: Duration,
    /// The times of the first and the last change that is not rendered yet.
    burst: Option<(Duration, Duration)>,
    /// When to render even without a change.
    render_at: Duration,
    render_pause: Duration,
    reload_at: Option<Duration>,
    reload_pause: Duration,
}

impl Schedule {
    /// The first render is due at once.
    pub(super) fn new(delay: Duration, delay_max: Duration) -> Self {
        Self { delay, delay_max, ..Self::default() }
    }

    pub(super) fn changed(&mut self, now: Duration) {
        self.burst.get_or_insert((now, now)).1 = now;
    }

    pub(super) fn render_now(&mut self) {
        (self.burst, self.render_at) = (None, Duration::ZERO);
    }

    /// Schedules a render after the watch has broken. The pause keeps a watch that always fails from causing
    /// a busy loop.
    pub(super) fn interrupted(&mut self, now: Duration) {
        self.render_at = self.render_at.min(now + RETRY_MIN);
    }

    /// Records a render, and schedules the next. `stale_at` is when the output will change even if no key
    /// does, as when a delayed removal of instances becomes due.
    pub(super) fn rendered(&mut self, now: Duration, is_ok: bool, stale_at: Option<Duration>) {
        let next = now + back_off(&mut self.render_pause, is_ok).unwrap_or(REFRESH);
        self.render_at = stale_at.filter(|_| is_ok).map_or(next, |at| at.min(next));
        self.burst = None;
    }

    /// Records whether `--reload` still has to run. For a new output it is due at once, even if a failed
    /// reload is waiting for its retry.
    pub(super) fn owe_reload(&mut self, is_owed: bool, is_new_output: bool) {
        let retry = self.reload_at.filter(|_| !is_new_output);
        self.reload_at = is_owed.then(|| retry.unwrap_or_default());
    }

    pub(super) fn reloaded(&mut self, now: Duration, is_ok: bool) {
        self.reload_at = back_off(&mut self.reload_pause, is_ok).map(|pause| now + pause);
    }

    pub(super) fn is_render_due(&self, now: Duration) -> bool {
        self.next_render() <= now
    }

    pub(super) fn is_reload_due(&self, now: Duration) -> bool {
        self.reload_at.is_some_and(|at| at <= now)
    }

    /// When a render or a reload is due.
    pub(super) fn next(&self) -> Duration {
        self.next_render().min(self.reload_at.unwrap_or(Duration::MAX))
    }

    fn next_render(&self) -> Duration {
        match self.burst {
            Some((first, last)) => (last + self.delay).min(first + self.delay_max),
            None => self.render_at,
        }
    }
}

/// Doubles the pause after a failure, and returns it. A success resets it.
fn back_off(pause: &mut Duration, is_ok: bool) -> Option<Duration> {
    *pause = if is_ok { Duration::ZERO } else { (*pause * 2).clamp(RETRY_MIN, RETRY_MAX) };
    (!is_ok).then_some(*pause)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const TICK: Duration = Duration::from_millis(50);

    proptest! {
        #[test]
        fn a_burst_is_rendered_when_it_ends_or_at_the_maximum_delay(
            changes in prop::collection::vec(any::<bool>(), 0..200),
        ) {
            let mut schedule = Schedule::new(TICK * 3, TICK * 10);
            schedule.rendered(Duration::ZERO, true, None);
            let mut waiting = Vec::new();
            for (tick, is_changed) in (0_u32..).zip(changes) {
                if is_changed {
                    schedule.changed(TICK * tick);
                    waiting.push(tick);
                }
                let is_quiet = waiting.last().is_some_and(|last| tick - last >= 3);
                let is_due = is_quiet || waiting.iter().any(|at| tick - at >= 10);
                prop_assert_eq!(schedule.is_render_due(TICK * tick), is_due);
                if is_due {
                    schedule.rendered(TICK * tick, true, None);
                    waiting.clear();
                }
            }
        }

        #[test]
        fn after_any_failures_the_program_gets_the_last_value(
            faults in prop::collection::vec(any::<[bool; 3]>(), 0..60),
        ) {
            let mut schedule = Schedule::new(TICK, TICK * 4);
            let (mut stored, mut written, mut loaded) = (1, 0, 0);
            let calm = std::iter::repeat_n([false, true, true], 100);
            for (tick, [is_changed, renders, reloads]) in (0..).zip(faults.into_iter().chain(calm)) {
                let now = TICK * tick;
                if is_changed {
                    stored += 1;
                    schedule.changed(now);
                }
                if schedule.is_render_due(now) {
                    let is_new = renders && std::mem::replace(&mut written, stored) != stored;
                    schedule.rendered(now, renders, None);
                    schedule.owe_reload(written != loaded, is_new);
                    prop_assert!(!is_new || schedule.is_reload_due(now));
                }
                if schedule.is_reload_due(now) {
                    prop_assert_ne!(loaded, written, "a needless reload");
                    loaded = if reloads { written } else { loaded };
                    schedule.reloaded(now, reloads);
                }
                prop_assert!(schedule.next() > now, "a busy loop");
            }
            prop_assert_eq!(loaded, stored);
        }
    }
}
