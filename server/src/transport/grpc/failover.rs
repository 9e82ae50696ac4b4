//! A client that fails over between the members of a cluster, for `quorractl` and `--rejoin-wiped`.
//!
//! As in etcd's client, an unreachable endpoint is skipped, and all are retried until the command times out.
//! [`policy`] decides which requests may fail over.
//!
//! The *pinned* endpoint is the one that is tried first. A *probe* is a linearizable `MemberList`, which is
//! sent before a write to find an endpoint that reaches a quorum.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use prost::Message;
use quorra_net::grpc::{Code, Status};
use quorra_net::proto::{
    AuthenticateRequest, AuthenticateResponse, MemberListRequest, MemberListResponse,
};
use tokio::time::{sleep, timeout};

use super::activity::Received;
use super::policy::{self, Attempt, Cause, Kind, PAUSE};
use super::{Call, Connection, Dialer, Endpoint, busy_link};
use crate::transport::client::{ClientError, reason};
use crate::util::password_file::PasswordFile;

/// How often a call is repeated that no endpoint is able to serve.
const ATTEMPTS_MAX: usize = 100;
/// How often one call logs in again. Users may change between a login and the call.
const LOGINS_MAX: usize = 3;
const AUTHENTICATE: &str = "etcdserverpb.Auth/Authenticate";

/// Blocks on a future. Background tasks on the runtime make progress only during such a call.
pub fn wait<T>(future: impl Future<Output = T>) -> T {
    crate::system::threads::block_on(future)
}

/// Why a call failed.
#[derive(Clone, Debug)]
pub enum CallError {
    /// The server's reason.
    Refused(Status),
    /// TLS verification failed on either side, so retrying cannot help.
    Distrust(String),
    /// The command timed out. Holds the last failure, if known.
    Deadline(String),
}

impl CallError {
    /// Parts of the errors for a client without a user, with an unknown one, or without the needed role.
    pub const UNAUTHORIZED: &[&str] =
        &["user name is empty", "user name not found", "permission denied"];

    /// Whether an error text, or the reason of a canceled watch, calls for a new login: the token has
    /// expired or is unknown, users have changed, or authentication was enabled after the login.
    pub fn calls_for_login(text: &str) -> bool {
        let reasons = ["invalid auth token", "revision of auth store is old", "user name is empty"];
        text.rsplit_once("etcdserver: ").is_some_and(|(_, reason)| reasons.contains(&reason))
    }

    /// Whether the server refused with this text.
    pub fn says(&self, text: &str) -> bool {
        matches!(self, Self::Refused(status) if status.message == text)
    }

    /// Whether the server refused the call with the code `PermissionDenied`.
    pub fn is_permission_denied(&self) -> bool {
        matches!(self, Self::Refused(status) if status.code == Code::PermissionDenied)
    }
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            // etcd's client prints the errors that it recognizes without the `rpc error` prefix.
            Self::Refused(status) if status.message.starts_with("etcdserver: ") => {
                f.write_str(&status.message)
            }
            Self::Refused(Status { code, message }) => {
                write!(f, "rpc error: code = {} desc = {message}", Code::NAMES[*code as usize])
            }
            Self::Distrust(reason) => f.write_str(reason),
            Self::Deadline(_) => f.write_str("context deadline exceeded"),
        }
    }
}

/// A gRPC client that fails over between endpoints. Clones share their connections.
#[derive(Clone)]
pub struct Failover {
    settings: Arc<Settings>,
    /// Any of these may answer.
    pub endpoints: Arc<[Endpoint]>,
    state: Arc<Contact>,
    password_file: Option<PasswordFile>,
}

/// How a [`Failover`] connects and logs in.
#[derive(Clone)]
pub struct Settings {
    /// How connections are made.
    pub dialer: Dialer,
    /// The time limit of [`Failover::call`].
    pub command_timeout: Duration,
    /// The largest request that is sent.
    pub request_bytes_max: usize,
    /// The name and password to log in with.
    pub user: Option<(String, String)>,
    /// Each call is printed to standard error.
    pub debug: bool,
}

#[derive(Default)]
struct Contact {
    /// The auth token that is sent with each call.
    token: Mutex<Option<String>>,
    /// Indexed like `endpoints`.
    connections: Mutex<Vec<Option<Connection>>>,
    /// The endpoint to ask first.
    pinned: AtomicUsize,
    /// The endpoint that last served a probe or a write, and when.
    confirmed: Mutex<Option<(usize, Instant)>>,
    /// See [`Failover::stop_reconnecting`].
    is_final: AtomicBool,
    /// Why the last endpoint gave no response.
    reason: Mutex<String>,
    /// How many attempts have failed and were to be repeated.
    failures: AtomicU64,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Why an attempt at one endpoint failed.
enum Silence {
    /// Connecting failed, so the request was not sent.
    Unreached(ClientError),
    /// The call failed with this status. The request may have reached the server.
    Refused(Status),
}

/// The failed attempts of one call.
#[derive(Default)]
struct Failures {
    refusals: usize,
    /// The TLS errors, by endpoint. They are reported in preference to other connection errors.
    distrust: BTreeMap<usize, String>,
}

impl Failover {
    /// Connects to nothing yet. `token` is sent with each call, until a login replaces it.
    #[must_use]
    pub fn new(endpoints: Vec<Endpoint>, settings: Settings, token: Option<String>) -> Self {
        let state = Arc::new(Contact { token: Mutex::new(token), ..Contact::default() });
        Self {
            settings: Arc::new(settings),
            endpoints: endpoints.into(),
            state,
            password_file: None,
        }
    }

    /// The same client, which reads its user's password from this file for each login.
    #[must_use]
    pub fn with_password_file(self, password_file: Option<PasswordFile>) -> Self {
        Self { password_file, ..self }
    }

    /// The client's settings.
    #[must_use]
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// The same client, but with only this endpoint.
    pub fn at(&self, endpoint: &Endpoint) -> Self {
        let state = Contact::default();
        lock(&state.token).clone_from(&lock(&self.state.token));
        let endpoints = [endpoint.clone()].into();
        Self { endpoints, state: Arc::new(state), ..self.clone() }
    }

    /// From now on, calls fail once the connection is lost, because a new connection to the same address
    /// could reach a different server.
    pub(crate) fn stop_reconnecting(&self) {
        self.state.is_final.store(true, Ordering::Relaxed);
        // A later timeout must not be blamed on an attempt from before this connection worked.
        lock(&self.state.reason).clear();
    }

    /// The same client with connections of its own.
    pub fn apart(&self) -> Self {
        let state = Contact::default();
        lock(&state.token).clone_from(&lock(&self.state.token));
        Self { state: Arc::new(state), ..self.clone() }
    }

    /// Logs in, allowing one dial timeout per endpoint. As in etcd's client, an empty name or password skips
    /// this.
    pub async fn connect(&self) -> Result<(), CallError> {
        match &self.settings.user {
            Some((name, password)) if !name.is_empty() && !password.is_empty() => {
                let count = u32::try_from(self.endpoints.len()).unwrap_or(u32::MAX);
                let limit = self.settings.dialer.timeout.saturating_mul(count);
                let logged_in = timeout(limit, self.log_in()).await;
                logged_in.unwrap_or_else(|_| Err(self.deadline()))
            }
            _ => Ok(()),
        }
    }

    /// Obtains the auth token for all later calls.
    pub async fn log_in(&self) -> Result<(), CallError> {
        let Some((name, password)) = self.settings.user.clone() else { return Ok(()) };
        let Some(file) = &self.password_file else {
            return self.authenticate(name, password).await;
        };
        let (current, previous) = file.candidates(password);
        match (self.authenticate(name.clone(), current.clone()).await, previous) {
            (Err(CallError::Refused(it)), Some(previous)) if it.code == Code::InvalidArgument => {
                self.authenticate(name, previous).await
            }
            (outcome, _) => outcome.map(|()| file.accept(current)),
        }
    }

    async fn authenticate(&self, name: String, password: String) -> Result<(), CallError> {
        let request = AuthenticateRequest { name, password };
        let answer = self.repeated::<AuthenticateResponse>(AUTHENTICATE, &request, Kind::Read);
        match answer.await {
            Ok(answer) => *lock(&self.state.token) = Some(answer.token),
            // As in etcdctl, continue without a token if authentication is disabled.
            Err(CallError::Refused(status)) if Cause::of(&status) == Cause::AuthDisabled => {
                *lock(&self.state.token) = None;
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Whether this client has a password, and a new login may overcome an error with this text.
    pub fn login_may_help(&self, text: &str) -> bool {
        self.settings.user.is_some() && CallError::calls_for_login(text)
    }

    /// How long a command may take.
    pub fn command_timeout(&self) -> Duration {
        self.settings.command_timeout
    }

    /// Calls a method at whichever endpoint answers, within the command timeout.
    pub fn call<A: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
        kind: Kind,
    ) -> Result<A, CallError> {
        wait(self.within(self.settings.command_timeout, self.ask(method, request, kind)))
    }

    /// Runs `asking` with a timeout.
    pub async fn within<A>(
        &self,
        limit: Duration,
        asking: impl Future<Output = Result<A, CallError>>,
    ) -> Result<A, CallError> {
        if limit.is_zero() {
            return Err(self.deadline());
        }
        timeout(limit, asking).await.unwrap_or_else(|_| Err(self.deadline()))
    }

    /// Like [`Self::within`], but the timeout restarts while the link to the first endpoint is busy. It does
    /// not once an attempt has failed, because then the server explains the delay, and not the link.
    pub(crate) async fn within_busy_link<A>(
        &self,
        limit: Duration,
        asking: impl Future<Output = Result<A, CallError>>,
    ) -> Result<A, CallError> {
        let failures = || self.state.failures.load(Ordering::Relaxed);
        let before = failures();
        let answer = busy_link::within(limit, || self.received(), || failures() > before, asking);
        answer.await.unwrap_or_else(|| Err(self.deadline()))
    }

    /// What the connection to the first endpoint has received.
    fn received(&self) -> Received {
        let connections = lock(&self.state.connections);
        connections.first().and_then(Option::as_ref).map(Connection::received).unwrap_or_default()
    }

    /// The error for a call that has timed out.
    fn deadline(&self) -> CallError {
        CallError::Deadline(lock(&self.state.reason).clone())
    }

    /// Calls a method at whichever endpoint answers, for as long as it takes.
    pub async fn ask<A: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
        kind: Kind,
    ) -> Result<A, CallError> {
        for _ in 0..LOGINS_MAX {
            match self.repeated(method, request, kind).await {
                Err(CallError::Refused(status)) if self.login_may_help(&status.message) => {}
                answer => return answer,
            }
            self.log_in().await?;
        }
        self.repeated(method, request, kind).await
    }

    /// Calls a method at the first endpoint, and repeats nothing.
    pub(crate) async fn ask_once<A: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
    ) -> Result<A, CallError> {
        self.answer(0, method, request, &[]).await.map_err(|silence| match silence {
            Silence::Refused(status) => CallError::Refused(status),
            Silence::Unreached(error) if reason::is_distrust(&error) => {
                CallError::Distrust(reason::describe(&error))
            }
            Silence::Unreached(error) => {
                CallError::Deadline(format!("{}: {}", self.endpoints[0], reason::describe(&error)))
            }
        })
    }

    async fn repeated<A: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
        kind: Kind,
    ) -> Result<A, CallError> {
        let (length, longest) = (request.encoded_len(), self.settings.request_bytes_max);
        if length > longest {
            let text = format!("trying to send message larger than max ({length} vs. {longest})");
            return Err(CallError::Refused(Status::new(Code::ResourceExhausted, text)));
        }
        match kind {
            Kind::Read => self.read(method, request, &[], policy::READ_DELAY).await,
            Kind::Write => self.write(method, request).await,
        }
    }

    async fn read<A: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
        metadata: &[(&'static str, String)],
        delay: Duration,
    ) -> Result<A, CallError> {
        let failures = &Mutex::new(Failures::default());
        let attempt = |at: usize| async move {
            let error = match self.answer(at, method, request, metadata).await {
                Ok(response) => return Attempt::Done(Ok(response)),
                Err(silence) => self.record(at, silence, Kind::Read, &mut lock(failures)).err(),
            };
            error.map_or(Attempt::Retry, |error| Attempt::Done(Err(error)))
        };
        // Shorten the wait for each endpoint if the command timeout is short, so that others are tried too.
        let delay = delay.min(self.settings.command_timeout / 5).max(PAUSE);
        let first = policy::race(self.order(), delay, attempt).await;
        let (at, result) = first.ok_or_else(|| self.deadline())?;
        self.state.pinned.store(at, Ordering::Relaxed);
        result
    }

    async fn write<A: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
    ) -> Result<A, CallError> {
        let mut failures = Failures::default();
        loop {
            self.probe().await?;
            let at = self.pinned();
            match self.answer(at, method, request, &[]).await {
                Ok(response) => {
                    self.confirm(at);
                    return Ok(response);
                }
                Err(silence) => self.record(at, silence, Kind::Write, &mut failures)?,
            }
            self.pass_over(at);
            sleep(PAUSE).await;
        }
    }

    /// If there are several endpoints, pins one that reaches a quorum. Returns whether one was found.
    pub async fn select(&self) -> bool {
        self.probe().await.unwrap_or(false)
    }

    /// Like [`Self::select`], but returns the error if TLS fails with most endpoints.
    async fn probe(&self) -> Result<bool, CallError> {
        if self.endpoints.len() < 2 {
            return Ok(false);
        }
        let confirmed = lock(&self.state.confirmed).filter(|(at, _)| *at == self.pinned());
        if confirmed.is_some_and(|(_, when)| when.elapsed() < policy::CONFIRMATION_TIME) {
            return Ok(true);
        }
        let method = "etcdserverpb.Cluster/MemberList";
        let request = MemberListRequest { linearizable: true };
        let metadata = [("hasleader", "true".to_owned())];
        let probe =
            self.read::<MemberListResponse>(method, &request, &metadata, policy::PROBE_DELAY);
        let limit = policy::SELECTION_TIME.min(self.settings.command_timeout / 5 * 3);
        match self.within(limit, probe).await {
            Ok(_) => {
                self.confirm(self.pinned());
                Ok(true)
            }
            // A refusal that is no reason to fail over, such as an expired token, still shows that the member
            // has a leader.
            Err(CallError::Refused(status)) => Ok(!Kind::Read.may_fail_over(&status)),
            Err(CallError::Deadline(_)) => Ok(false),
            Err(distrust) => Err(distrust),
        }
    }

    fn confirm(&self, at: usize) {
        *lock(&self.state.confirmed) = Some((at, Instant::now()));
    }

    /// Records a failed attempt. Returns an error if the call must end with it.
    fn record(
        &self,
        at: usize,
        silence: Silence,
        kind: Kind,
        failures: &mut Failures,
    ) -> Result<(), CallError> {
        match silence {
            Silence::Refused(status) => {
                let cause = Cause::of(&status);
                // "No leader" does not count as an attempt: like an unreachable endpoint, it is retried until
                // the timeout.
                failures.refusals += usize::from(cause != Cause::NoLeader);
                let is_futile = failures.refusals > ATTEMPTS_MAX
                    || cause == Cause::Learner && self.endpoints.len() == 1;
                if is_futile || !kind.may_fail_over(&status) {
                    return Err(CallError::Refused(status));
                }
                self.note(at, &status.message);
            }
            Silence::Unreached(error) if reason::is_distrust(&error) => {
                let text = reason::describe(&error);
                self.note(at, &text);
                failures.distrust.insert(at, text);
                // If TLS fails with most endpoints, the client's settings are wrong.
                if failures.distrust.len() > self.endpoints.len() / 2
                    && let Some((_, first)) = failures.distrust.pop_first()
                {
                    return Err(CallError::Distrust(first));
                }
            }
            Silence::Unreached(error) => {
                failures.distrust.remove(&at);
                if failures.distrust.is_empty() {
                    self.note(at, &reason::describe(&error));
                }
            }
        }
        Ok(())
    }

    /// The endpoint indexes, starting with the pinned one.
    fn order(&self) -> VecDeque<usize> {
        policy::order(self.pinned(), self.endpoints.len())
    }

    fn note(&self, at: usize, reason: &str) {
        self.state.failures.fetch_add(1, Ordering::Relaxed);
        *lock(&self.state.reason) = format!("{}: {reason}", self.endpoints[at]);
    }

    async fn answer<A: Message + Default>(
        &self,
        at: usize,
        method: &str,
        request: &impl Message,
        metadata: &[(&'static str, String)],
    ) -> Result<A, Silence> {
        let mut call = self.begin(at, method, metadata).await?;
        // If sending fails, reading the response returns a more precise error.
        let _over = call.send(request, true);
        call.only().await.map_err(Silence::Refused)
    }

    /// Begins a call at one endpoint.
    async fn begin(
        &self,
        at: usize,
        method: &str,
        metadata: &[(&'static str, String)],
    ) -> Result<Call, Silence> {
        if self.settings.debug {
            eprintln!("{method} at {}", self.endpoints[at]);
        }
        let token = lock(&self.state.token).clone().filter(|_| method != AUTHENTICATE);
        let metadata: Vec<_> =
            metadata.iter().cloned().chain(token.map(|token| ("token", token))).collect();
        let kept = lock(&self.state.connections).get(at).cloned().flatten();
        if let Some(connection) = kept
            && let Ok(call) =
                self.with_current_tls(at, connection).await.call(method, &metadata).await
        {
            return Ok(call);
        }
        if self.state.is_final.load(Ordering::Relaxed) {
            return Err(Silence::Refused(Status::new(Code::Aborted, "the connection was lost")));
        }
        let url = &self.endpoints[at].url;
        let has_others = self.endpoints.len() > 1;
        let opened = Connection::open_probing(url, &self.settings.dialer, has_others).await;
        let connection = opened.inspect_err(|_| self.pass_over(at)).map_err(Silence::Unreached)?;
        self.keep(at, connection.clone());
        connection.call(method, &metadata).await.map_err(Silence::Refused)
    }

    /// Replaces a connection whose certificate files have changed, because a certificate can name the
    /// user. The old connection stays in use for as long as the new files do not work.
    async fn with_current_tls(&self, at: usize, connection: Connection) -> Connection {
        let dialer = &self.settings.dialer;
        if self.state.is_final.load(Ordering::Relaxed) || !connection.has_outdated_tls(dialer) {
            return connection;
        }
        let opened = Connection::open_probing(&self.endpoints[at].url, dialer, true).await;
        opened.inspect(|new| self.keep(at, new.clone())).unwrap_or(connection)
    }

    fn keep(&self, at: usize, connection: Connection) {
        let mut connections = lock(&self.state.connections);
        connections.resize(self.endpoints.len(), None);
        connections[at] = Some(connection);
    }

    /// Starts a streaming call at any reachable endpoint, with no timeout. The next call prefers another
    /// endpoint.
    pub async fn stream(
        &self,
        method: &str,
        metadata: &[(&'static str, String)],
    ) -> Result<Call, CallError> {
        self.select().await;
        let (at, call) = self.pinned_stream(method, metadata).await?;
        self.pass_over(at);
        Ok(call)
    }

    /// The index of the endpoint that is tried first.
    pub fn pinned(&self) -> usize {
        self.state.pinned.load(Ordering::Relaxed)
    }

    /// If endpoint `at` is pinned, pins the next one.
    pub fn pass_over(&self, at: usize) {
        let (next, order) = ((at + 1) % self.endpoints.len(), Ordering::Relaxed);
        let _has_moved = self.state.pinned.compare_exchange(at, next, order, order);
    }

    /// Like [`Self::stream`], but skips the probe and leaves the endpoint pinned. Also returns the endpoint's
    /// index.
    pub async fn pinned_stream(
        &self,
        method: &str,
        metadata: &[(&'static str, String)],
    ) -> Result<(usize, Call), CallError> {
        loop {
            let mut failures = Failures::default();
            for at in self.order() {
                match self.begin(at, method, metadata).await {
                    Ok(call) => {
                        self.state.pinned.store(at, Ordering::Relaxed);
                        return Ok((at, call));
                    }
                    Err(Silence::Refused(status)) if status.code == Code::Aborted => {
                        return Err(CallError::Refused(status));
                    }
                    Err(Silence::Refused(status)) => self.note(at, &status.message),
                    Err(unreached) => self.record(at, unreached, Kind::Read, &mut failures)?,
                }
            }
            sleep(PAUSE).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_on_a_final_connection_does_not_repeat_an_earlier_failure() {
        let limit = Duration::from_secs(1);
        let dialer = Dialer {
            tls: None,
            timeout: limit,
            keepalive_time: limit,
            keepalive_timeout: limit,
            message_bytes_max: 1,
        };
        let (request_bytes_max, user, debug) = (1, None, false);
        let settings = Settings { dialer, command_timeout: limit, request_bytes_max, user, debug };
        let endpoint = Endpoint::parse("127.0.0.1:2379", "http").expect("it is valid");
        let client = Failover::new(vec![endpoint], settings, None);
        client.note(0, "connection refused");
        assert!(matches!(client.deadline(), CallError::Deadline(it) if it.ends_with("refused")));
        client.stop_reconnecting();
        assert!(matches!(client.deadline(), CallError::Deadline(it) if it.is_empty()));
    }
}
