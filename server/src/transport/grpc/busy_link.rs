//! A timeout for calls whose response may wait behind other data on a slow link.

use std::pin::pin;
use std::time::Duration;

use tokio::time::timeout;

use super::connection::FRAME_BYTES;

/// The longest that a call waits on a busy link. A server can hang in one call and still serve others.
const WAIT_MAX: Duration = Duration::from_secs(120);

/// Waits for a call. None if it times out.
///
/// The timeout restarts if the connection has received at least one full frame during it, for at most
/// [`WAIT_MAX`] in all. `received` returns how many bytes the connection has received so far.
pub(crate) async fn within<T>(
    limit: Duration,
    received: impl Fn() -> u64,
    call: impl Future<Output = T>,
) -> Option<T> {
    let (mut call, mut waited) = (pin!(call), Duration::ZERO);
    loop {
        let before = received();
        if let Ok(response) = timeout(limit, &mut call).await {
            return Some(response);
        }
        waited += limit;
        if waited >= WAIT_MAX || received() < before + FRAME_BYTES as u64 {
            return None;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::poll_fn;
    use std::task::Poll;

    use super::super::wait;
    use super::*;

    /// Whether a call succeeds that takes many timeouts, while this much arrives each time that it is polled.
    fn succeeds_while_receiving(bytes: u64) -> bool {
        let polls = Cell::new(0);
        let response = poll_fn(|_| {
            polls.set(polls.get() + 1);
            if polls.get() > 50 { Poll::Ready(()) } else { Poll::Pending }
        });
        wait(within(Duration::from_millis(1), || polls.get() * bytes, response)).is_some()
    }

    #[test]
    fn only_a_busy_link_extends_the_timeout() {
        assert_eq!([0, 100, 20_000].map(succeeds_while_receiving), [false, false, true]);
    }
}
