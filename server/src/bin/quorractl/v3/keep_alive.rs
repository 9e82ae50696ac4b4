//! A lease that is kept alive: asked for again after a third of its time, at whichever endpoint
//! answers, until it is gone.

use std::time::Duration;

use quorra::grpc::Call;
use quorra_net::proto::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::client::Client;

/// How long the first renewal may take, before the lease's time is known.
const FIRST: Duration = Duration::from_secs(5);
/// After which pause a broken stream is begun anew.
const PAUSE: Duration = Duration::from_millis(500);

/// Renews a lease for as long as somebody waits for the renewals.
pub(super) struct KeepAlive {
    client: Client,
    lease: i64,
    /// None before the first renewal, and when it broke.
    call: Option<Call>,
    /// Whether an answer is awaited on it.
    asked: bool,
    /// When the next renewal is due.
    due: Instant,
    /// When the lease is over unless it is renewed.
    end: Instant,
}

impl KeepAlive {
    /// Begins with a renewal at once.
    pub(super) fn new(client: &Client, lease: i64) -> Self {
        let due = Instant::now();
        let client = client.clone();
        Self { client, lease, call: None, asked: false, due, end: due + FIRST }
    }

    /// Waits for the next renewal; none when the lease is gone. To stop waiting loses nothing.
    pub(super) async fn renewed(&mut self) -> Option<LeaseKeepAliveResponse> {
        sleep_until(self.due).await;
        let answer = timeout_at(self.end, self.renew()).await.ok()?;
        let time = Duration::from_secs(u64::try_from(answer.ttl).ok().filter(|ttl| *ttl > 0)?);
        self.due = Instant::now() + time / 3;
        self.end = Instant::now() + time;
        Some(answer)
    }

    /// Waits until it is gone.
    pub(super) async fn ended(&mut self) {
        while self.renewed().await.is_some() {}
    }

    async fn renew(&mut self) -> LeaseKeepAliveResponse {
        loop {
            if self.call.is_none() {
                self.asked = false;
                let begun = self.client.stream("etcdserverpb.Lease/LeaseKeepAlive", &[]).await;
                self.call = begun.ok();
            }
            if let Some(call) = &mut self.call {
                if !self.asked {
                    // An error here is told again by the answer.
                    let _over = call.send(&LeaseKeepAliveRequest { id: self.lease }, false);
                    self.asked = true;
                }
                if let Ok(Some(answer)) = call.next().await {
                    self.asked = false;
                    return answer;
                }
                self.call = None;
            }
            sleep(PAUSE).await;
        }
    }
}
