//! A client that fails over between the members of a cluster, for `quorractl` and `--rejoin-wiped`.
//!
//! As in etcd's own client: an endpoint that cannot be reached is passed over, and all are tried
//! again until the command's time is over. What only reads goes on to the next endpoint whenever
//! one is unavailable; what writes only if nothing was sent, so that nothing is done twice.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use prost::Message;
use quorra_net::grpc::{Code, Status};
use quorra_net::proto::{AuthenticateRequest, AuthenticateResponse};
use tokio::time::{sleep, timeout};

use super::{Call, Connection, Dialer, Endpoint};
use crate::client::{ClientError, reason};

/// How often a call is repeated that no endpoint is able to serve, and after which pause.
const ATTEMPTS_MAX: usize = 100;
const PAUSE: Duration = Duration::from_millis(25);
/// How often one call logs in again. Users may change between a login and the call.
const LOGINS_MAX: usize = 3;
const AUTHENTICATE: &str = "etcdserverpb.Auth/Authenticate";

/// Waits for something. What goes on beside it goes on only while somebody waits.
pub fn wait<T>(future: impl Future<Output = T>) -> T {
    crate::threads::block_on(future)
}

/// Why a call failed.
#[derive(Clone, Debug)]
pub enum CallError {
    /// The server's reason.
    Refused(Status),
    /// No endpoint is trusted, or trusts us: time changes nothing.
    Distrust(String),
    /// The command's time is over; why there was no answer until then, if that is known.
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

    /// Whether it only says that this user must not do it.
    pub fn is_permission_denied(&self) -> bool {
        matches!(self, Self::Refused(status) if status.code == Code::PermissionDenied)
    }
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            // What etcd's own client knows stands for itself.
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

/// Whether a call may be repeated that a server may have seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// It changes nothing.
    Read,
    /// It would be done twice.
    Write,
}

/// The endpoints, and how they are asked. Clones share their connections.
#[derive(Clone)]
pub struct Failover {
    settings: Arc<Settings>,
    /// Any of these may answer.
    pub endpoints: Arc<[Endpoint]>,
    state: Arc<Contact>,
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
    /// Shown with every call.
    token: Mutex<Option<String>>,
    /// By the place of their endpoint.
    connections: Mutex<Vec<Option<Connection>>>,
    /// The endpoint to ask first.
    pinned: AtomicUsize,
    /// See [`Failover::stop_reconnecting`].
    is_final: AtomicBool,
    /// Why the last endpoint gave no answer.
    reason: Mutex<String>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Why one endpoint gave no answer.
enum Silence {
    /// It was not even asked.
    Unreached(ClientError),
    /// It was asked, and says so or went away.
    Refused(Status),
}

impl Failover {
    /// Connects to nothing yet. `token` is sent with each call, until a login replaces it.
    #[must_use]
    pub fn new(endpoints: Vec<Endpoint>, settings: Settings, token: Option<String>) -> Self {
        let state = Arc::new(Contact { token: Mutex::new(token), ..Contact::default() });
        Self { settings: Arc::new(settings), endpoints: endpoints.into(), state }
    }

    /// What it was made with.
    #[must_use]
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// The same client, but with only this endpoint.
    pub fn at(&self, endpoint: &Endpoint) -> Self {
        let state = Contact::default();
        lock(&state.token).clone_from(&lock(&self.state.token));
        let endpoints = [endpoint.clone()].into();
        Self { settings: self.settings.clone(), endpoints, state: Arc::new(state) }
    }

    /// From now on a lost connection fails all calls. A new one could lead to another server.
    pub(crate) fn stop_reconnecting(&self) {
        self.state.is_final.store(true, Ordering::Relaxed);
    }

    /// The same client with connections of its own.
    pub fn apart(&self) -> Self {
        let state = Contact::default();
        lock(&state.token).clone_from(&lock(&self.state.token));
        Self { state: Arc::new(state), ..self.clone() }
    }

    /// As in etcd's client: who has no password does not log in, and connecting has its time.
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

    /// Gets a token, and shows it with every call from now on.
    pub async fn log_in(&self) -> Result<(), CallError> {
        let Some((name, password)) = self.settings.user.clone() else { return Ok(()) };
        let request = AuthenticateRequest { name, password };
        let answer = self.repeated::<AuthenticateResponse>(AUTHENTICATE, &request, Kind::Read);
        match answer.await {
            Ok(answer) => *lock(&self.state.token) = Some(answer.token),
            // As in etcdctl: where nobody must log in, nobody has to.
            Err(error) if error.says("etcdserver: authentication is not enabled") => {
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

    /// Calls a method at whichever endpoint answers, within the command's time.
    pub fn call<A: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
        kind: Kind,
    ) -> Result<A, CallError> {
        wait(self.within(self.settings.command_timeout, self.ask(method, request, kind)))
    }

    /// Gives something this time.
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
        self.answer(0, method, request).await.map_err(|silence| match silence {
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
        let mut attempts = 0;
        loop {
            let mut distrust = Vec::new();
            for at in self.order() {
                match self.answer(at, method, request).await {
                    Ok(answer) => {
                        self.state.pinned.store(at, Ordering::Relaxed);
                        return Ok(answer);
                    }
                    Err(Silence::Refused(status))
                        if status.code == Code::Unavailable
                            && kind == Kind::Read
                            && attempts < ATTEMPTS_MAX =>
                    {
                        attempts += 1;
                        self.note(at, &status.message);
                    }
                    Err(Silence::Refused(status)) => return Err(CallError::Refused(status)),
                    Err(Silence::Unreached(error)) => {
                        self.note_unreached(at, &error, &mut distrust);
                    }
                }
            }
            self.end_round(distrust).await?;
        }
    }

    /// `distrust` collects the TLS errors of one round. They say more than a member that is down.
    fn note_unreached(&self, at: usize, error: &ClientError, distrust: &mut Vec<String>) {
        let text = reason::describe(error);
        if distrust.is_empty() {
            self.note(at, &text);
        }
        distrust.extend(reason::is_distrust(error).then_some(text));
    }

    /// Pauses after no endpoint has served a call. If TLS fails with most, the client's settings are wrong.
    async fn end_round(&self, mut distrust: Vec<String>) -> Result<(), CallError> {
        if distrust.len() > self.endpoints.len() / 2 {
            return Err(CallError::Distrust(distrust.swap_remove(0)));
        }
        sleep(PAUSE).await;
        Ok(())
    }

    /// The places of the endpoints, the one first that answered last.
    fn order(&self) -> impl Iterator<Item = usize> {
        let (first, count) = (self.pinned(), self.endpoints.len());
        (first..first + count).map(move |at| at % count)
    }

    fn note(&self, at: usize, reason: &str) {
        *lock(&self.state.reason) = format!("{}: {reason}", self.endpoints[at]);
    }

    async fn answer<A: Message + Default>(
        &self,
        at: usize,
        method: &str,
        request: &impl Message,
    ) -> Result<A, Silence> {
        let mut call = self.begin(at, method, &[]).await?;
        // An error here is told again, and better, by the answer.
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
            && let Ok(call) = connection.call(method, &metadata).await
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

    fn keep(&self, at: usize, connection: Connection) {
        let mut connections = lock(&self.state.connections);
        connections.resize(self.endpoints.len(), None);
        connections[at] = Some(connection);
    }

    /// Begins a call of many messages at whichever endpoint can be reached, for as long as it
    /// takes. The next one to begin prefers another endpoint.
    pub async fn stream(
        &self,
        method: &str,
        metadata: &[(&'static str, String)],
    ) -> Result<Call, CallError> {
        let (at, call) = self.pinned_stream(method, metadata).await?;
        self.pass_over(at);
        Ok(call)
    }

    /// The place of the endpoint that is asked first.
    pub fn pinned(&self) -> usize {
        self.state.pinned.load(Ordering::Relaxed)
    }

    /// If the endpoint at this place is asked first, the next one is from now on.
    pub fn pass_over(&self, at: usize) {
        let (next, order) = ((at + 1) % self.endpoints.len(), Ordering::Relaxed);
        let _has_moved = self.state.pinned.compare_exchange(at, next, order, order);
    }

    /// Like [`Self::stream`], but its endpoint is still asked first. Also returns that one's place.
    pub async fn pinned_stream(
        &self,
        method: &str,
        metadata: &[(&'static str, String)],
    ) -> Result<(usize, Call), CallError> {
        loop {
            let mut distrust = Vec::new();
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
                    Err(Silence::Unreached(error)) => {
                        self.note_unreached(at, &error, &mut distrust);
                    }
                }
            }
            self.end_round(distrust).await?;
        }
    }
}
