//! Keeps a lease alive by renewing it after a third of its TTL, at any endpoint that responds.
//!
//! A member that hangs must not make the lease expire. So when a renewal is slow, another one is sent to the
//! next endpoint concurrently, and the first response counts.

use std::time::Duration;

use quorra::transport::grpc::Call;
use quorra_net::grpc::Code;
use quorra_net::proto::{
    LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseRevokeRequest, LeaseRevokeResponse,
};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::client::{CallError, Client, Kind};

/// The timeout of the first renewal, when the lease's TTL is not yet known.
const FIRST: Duration = Duration::from_secs(5);
/// The pause before a broken stream is reopened.
const PAUSE: Duration = Duration::from_millis(500);
/// The longest wait before a renewal is also tried at the next endpoint.
const PATIENCE_MAX: Duration = Duration::from_secs(1);

/// A keep-alive stream, with the index of its endpoint.
type Stream = (usize, Call);

struct Renewal {
    stream: Stream,
    /// When the request was sent.
    asked: Instant,
    answer: LeaseKeepAliveResponse,
}

/// Renews a lease for as long as the caller awaits `renewed` or `ended`.
pub(super) struct KeepAlive {
    client: Client,
    lease: i64,
    /// The stream that has served the last renewal. The next attempt reuses it.
    stream: Option<Stream>,
    attempts: JoinSet<Result<Option<Renewal>, CallError>>,
    next_attempt: Instant,
    /// The index of the endpoint that the newest attempt is waiting for, which the next attempt avoids.
    /// `None` once any attempt has ended.
    silent: Option<usize>,
    needs_login: bool,
    /// A member has said that the lease does not exist.
    pub(super) is_gone: bool,
    /// Why the last renewal or login was refused, unless a renewal has succeeded since.
    pub(super) refusal: Option<CallError>,
    /// When the next renewal is due.
    due: Instant,
    /// When the lease counts as gone unless it is renewed.
    deadline: watch::Sender<Instant>,
    /// How long `deadline` precedes the lease's expiry.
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
            stream: None,
            attempts: JoinSet::new(),
            next_attempt: due,
            silent: None,
            needs_login: false,
            is_gone: false,
            refusal: None,
            due,
            deadline: watch::Sender::new(due + FIRST),
            margin: Duration::ZERO,
        }
    }

    /// Lets the first renewal take until `end`, instead of `FIRST`.
    pub(super) fn lasting_until(self, end: Instant) -> Self {
        Self { deadline: watch::Sender::new(end), ..self }
    }

    /// Makes the lease count as gone `margin` before it expires. The returned channel has that deadline,
    /// which each renewal updates.
    pub(super) fn keep_margin(&mut self, margin: Duration) -> watch::Receiver<Instant> {
        self.deadline.send_modify(|deadline| *deadline = *deadline + self.margin - margin);
        self.margin = margin;
        self.deadline.subscribe()
    }

    /// Waits for the next renewal. Returns `None` when the lease is gone. Cancel-safe.
    pub(super) async fn renewed(&mut self) -> Option<LeaseKeepAliveResponse> {
        sleep_until(self.due).await;
        let deadline = *self.deadline.borrow();
        // The TTL is counted from `asked`. That is safe, because the member starts to count it later.
        let Renewal { stream, asked, answer } = timeout_at(deadline, self.renew()).await.ok()?;
        (self.stream, self.is_gone) = (Some(stream), answer.ttl <= 0);
        let time = Duration::from_secs(u64::try_from(answer.ttl).ok().filter(|ttl| *ttl > 0)?);
        self.due = asked + time / 3;
        self.deadline.send_replace(asked + time - self.margin);
        Some(answer)
    }

    /// Renews the lease until it is gone, or could not be renewed in time.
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

    async fn renew(&mut self) -> Renewal {
        // The first retry is immediate, so that a short lease does not run out just because the auth token
        // has expired.
        let mut pause = Duration::ZERO;
        loop {
            let has_room = self.attempts.len() < self.client.endpoints.len();
            let ended = tokio::select! {
                biased;
                Some(ended) = self.attempts.join_next() => ended.expect("an attempt does not panic"),
                () = sleep_until(self.next_attempt), if has_room => {
                    self.begin_attempt();
                    continue;
                }
            };
            (self.silent, self.next_attempt) = (None, Instant::now());
            match ended {
                Ok(Some(renewal)) => {
                    (self.attempts, self.needs_login, self.refusal) = (JoinSet::new(), false, None);
                    return renewal;
                }
                Ok(None) => {}
                Err(CallError::Refused(status)) if status.code == Code::Unavailable => {}
                Err(error) => {
                    self.needs_login |= self.client.login_may_help(&error.to_string());
                    self.refusal = Some(error);
                }
            }
            self.next_attempt += std::mem::replace(&mut pause, PAUSE);
        }
    }

    fn begin_attempt(&mut self) {
        self.silent.inspect(|at| self.client.pass_over(*at));
        let (client, stream) = (self.client.clone(), self.stream.take());
        self.silent = Some(stream.as_ref().map_or_else(|| client.pinned(), |(at, _)| *at));
        self.attempts.spawn(attempt(client, self.lease, stream, self.needs_login));
        let now = Instant::now();
        self.next_attempt = now + PATIENCE_MAX.min((*self.deadline.borrow() - now) / 4);
    }
}

/// One renewal. None if the member has ended the stream.
async fn attempt(
    client: Client,
    lease: i64,
    stream: Option<Stream>,
    needs_login: bool,
) -> Result<Option<Renewal>, CallError> {
    if needs_login {
        client.log_in().await?;
    }
    let (at, mut call) = match stream {
        Some(stream) => stream,
        None => client.pinned_stream("etcdserverpb.Lease/LeaseKeepAlive", &[]).await?,
    };
    let asked = Instant::now();
    // If sending fails, reading the response returns the error too.
    let _over = call.send(&LeaseKeepAliveRequest { id: lease }, false);
    match call.next().await {
        Ok(Some(answer)) => Ok(Some(Renewal { stream: (at, call), asked, answer })),
        Err(status) if client.login_may_help(&status.message) => Err(CallError::Refused(status)),
        ended => {
            client.pass_over(at);
            ended.map(|_| None).map_err(CallError::Refused)
        }
    }
}
