//! Runs and paces the snapshot downloads that give a live import the password hashes of its *source*, the
//! etcd cluster that it copies.

use std::pin::Pin;

use quorra_core::store::live_import::Users;
use quorra_core::time::{Duration, Instant};

use super::concurrency::within;
use super::{CallError, Connection, Environment, Source};

/// The pause after a download is at least this many times as long as downloads take.
const PAUSE_FACTOR: u32 = 20;
/// How often a connected import looks at the running download.
const POLL: Duration = Duration::from_secs(1);

struct Download {
    users: Pin<Box<dyn Future<Output = Result<Users, CallError>>>>,
    began: Instant,
    /// When it was last seen to be running.
    polled: Instant,
}

/// The running download, and when the next one may begin.
///
/// Both are kept across reconnections. On a slow link, other requests time out behind a download, and the
/// import then connects again. If that canceled the download, an old password would stay valid for good.
pub(super) struct PasswordDownloads {
    running: Option<Download>,
    due: Instant,
    last_duration: Duration,
}

impl PasswordDownloads {
    pub(super) fn new(now: Instant) -> Self {
        Self { running: None, due: now, last_duration: Duration::ZERO }
    }

    /// Begins a download unless one is running or it is too early. The next waits for at least `pause`.
    pub(super) fn begin_if_due(&mut self, source: &Source<'_, impl Environment>, pause: Duration) {
        let now = source.env().now();
        if self.running.is_none() && self.due <= now {
            let users = Box::pin(source.connection().users());
            self.running = Some(Download { users, began: now, polled: now });
            self.due = now + pause;
        }
    }

    /// Must be called before the copy can get newer passwords in another way, or the running download would
    /// replace them with older ones.
    pub(super) fn cancel(&mut self) {
        self.running = None;
    }

    /// The result of the download, if it has ended. Does not wait.
    pub(super) async fn take(
        &mut self,
        env: &impl Environment,
    ) -> Option<Result<Users, CallError>> {
        let download = self.running.as_mut()?;
        // While the source was unreachable, nobody looked at the download. That time does not count.
        let duration = env.now().min(download.polled + POLL).since(download.began);
        download.polled = env.now();
        let outcome = within(env, Duration::ZERO, &mut download.users).await?;
        self.running = None;
        self.on_end(duration, env.now());
        Some(outcome)
    }

    /// Bases the pause on the shorter of the last two downloads. Otherwise a stall on either side would delay
    /// the next download by `PAUSE_FACTOR` times the stall, and an old password would stay valid that long.
    fn on_end(&mut self, duration: Duration, now: Instant) {
        let shorter = duration.min(std::mem::replace(&mut self.last_duration, duration));
        self.due = self.due.max(now + shorter.saturating_mul(PAUSE_FACTOR));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_downloads_that_are_slow_twice_in_a_row_lengthen_the_pause() {
        let mut downloads = PasswordDownloads::new(Instant(0));
        let pauses = [600, 1, 600, 1, 5, 6].map(Duration::from_secs).map(|duration| {
            let end = downloads.due + duration;
            downloads.on_end(duration, end);
            downloads.due.since(end)
        });
        assert_eq!(pauses, [0, 20, 20, 20, 20, 100].map(Duration::from_secs));
    }
}
