//! A lease that is kept alive: asked for again after a third of its time, at whichever endpoint
//! answers, until it is gone.

use std::time::Duration;

use quorra::grpc::Call;
use quorra_net::grpc::Code;
use quorra_net::proto::{
    LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseRevokeRequest, LeaseRevokeResponse,
};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::client::{CallError, Client, Kind};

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
    /// When the request was sent whose response is awaited.
    asked: Option<Instant>,
    needs_login: bool,
    /// Why the last renewal or login was refused, unless a renewal has succeeded since.
    pub(super) refusal: Option<CallError>,
    /// When the next renewal is due.
    due: Instant,
    /// When the lease counts as gone unless it is renewed.
    deadline: watch::Sender<Instant>,
    /// That is this long before its end.
    margin: Duration,
}

impl KeepAlive {
    /// Begins with a renewal at once.
    pub(super) fn new(client: &Client, lease: i64) -> Self {
        let due = Instant::now();
        let client = client.clone();
        Self {
            client,
            lease,
            call: None,
            asked: None,
            needs_login: false,
            refusal: None,
            due,
            deadline: watch::Sender::new(due + FIRST),
            margin: Duration::ZERO,
        }
    }

    /// The same for a lease that is known to last until `end`.
    pub(super) fn lasting_until(self, end: Instant) -> Self {
        Self { deadline: watch::Sender::new(end), ..self }
    }

    /// Makes the lease count as gone this long before its end. Returns that time, as renewals move it.
    pub(super) fn keep_margin(&mut self, margin: Duration) -> watch::Receiver<Instant> {
        self.deadline.send_modify(|deadline| *deadline = *deadline + self.margin - margin);
        self.margin = margin;
        self.deadline.subscribe()
    }

    /// Waits for the next renewal; none when the lease is gone. To stop waiting loses nothing.
    pub(super) async fn renewed(&mut self) -> Option<LeaseKeepAliveResponse> {
        sleep_until(self.due).await;
        let deadline = *self.deadline.borrow();
        // The member counts the TTL from some time after the request was sent.
        let (asked, answer) = timeout_at(deadline, self.renew()).await.ok()?;
        let time = Duration::from_secs(u64::try_from(answer.ttl).ok().filter(|ttl| *ttl > 0)?);
        self.due = asked + time / 3;
        self.deadline.send_replace(asked + time - self.margin);
        Some(answer)
    }

    /// Waits until it is gone.
    pub(super) async fn ended(&mut self) {
        while self.renewed().await.is_some() {}
    }

    /// Ends the lease now.
    pub(super) async fn revoke(&self) -> Result<(), CallError> {
        let request = LeaseRevokeRequest { id: self.lease };
        let revoked = self.client.ask::<LeaseRevokeResponse>(
            "etcdserverpb.Lease/LeaseRevoke",
            &request,
            Kind::Write,
        );
        self.client.within(self.client.command_timeout(), revoked).await.map(drop)
    }

    async fn renew(&mut self) -> (Instant, LeaseKeepAliveResponse) {
        // The first retry is immediate: an expired token must not cost a short lease its time.
        let mut pause = Duration::ZERO;
        loop {
            match self.attempt().await {
                Ok(Some(renewal)) => {
                    self.refusal = None;
                    return renewal;
                }
                Ok(None) => {}
                Err(CallError::Refused(status)) if status.code == Code::Unavailable => {}
                Err(error) => {
                    self.needs_login |= self.client.login_may_help(&error.to_string());
                    self.refusal = Some(error);
                }
            }
            (self.call, self.asked) = (None, None);
            sleep(std::mem::replace(&mut pause, PAUSE)).await;
        }
    }

    /// One renewal, with the time of its request. None if the member has ended the stream.
    async fn attempt(&mut self) -> Result<Option<(Instant, LeaseKeepAliveResponse)>, CallError> {
        if self.needs_login {
            self.client.log_in().await?;
            self.needs_login = false;
        }
        let call = match &mut self.call {
            Some(call) => call,
            none => {
                none.insert(self.client.stream("etcdserverpb.Lease/LeaseKeepAlive", &[]).await?)
            }
        };
        let asked = *self.asked.get_or_insert_with(|| {
            // The response repeats any error.
            let _over = call.send(&LeaseKeepAliveRequest { id: self.lease }, false);
            Instant::now()
        });
        let answer = call.next().await.map_err(CallError::Refused)?;
        self.asked = None;
        Ok(answer.map(|answer| (asked, answer)))
    }
}
