//! The cluster as the verbs ask it: endpoints, certificates, users and time limits are settled
//! here, and which endpoint answers.
//!
//! As in etcd's own client: an endpoint that cannot be reached is passed over, and all are tried
//! again until the command's time is over. What only reads goes on to the next endpoint whenever
//! one is unavailable; what writes only if nothing was sent, so that nothing is done twice.

use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use prost::Message;
use quorra::client::ClientError;
use quorra::grpc::{Call, Connection, Dialer};
use quorra_net::grpc::{Code, Status};
use quorra_net::proto::{AuthenticateRequest, AuthenticateResponse};
use tokio::runtime::Runtime;
use tokio::time::{sleep, timeout};

use super::{BAD_ARGUMENTS, BAD_CONNECTION, ERROR, failed};
use crate::endpoints::{self, Endpoint};
use crate::failure::Failure;
use crate::flags::Flags;
use crate::{connect, password};

/// Where etcdctl looks if it is told nothing.
const DEFAULT_ENDPOINT: &str = "127.0.0.1:2379";
/// How often a call is repeated that no endpoint is able to serve, and after which pause.
const ATTEMPTS_MAX: usize = 100;
const PAUSE: Duration = Duration::from_millis(25);
/// grpc-go tries no connection more often; servers take more for an attack.
const KEEPALIVE_TIME_MIN: Duration = Duration::from_secs(10);
/// The largest request that is sent, unless a flag says otherwise.
const REQUEST_BYTES_MAX: usize = 2 << 20;
/// Instead of no limit at all.
const FOREVER: Duration = Duration::from_secs(1 << 32);

/// Waits for something. What goes on beside it goes on only while somebody waits.
pub(crate) fn wait<T>(future: impl Future<Output = T>) -> T {
    static RUNTIME: OnceLock<Runtime> = OnceLock::new();
    let start = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("the system gives a process its first descriptors")
    };
    RUNTIME.get_or_init(start).block_on(future)
}

/// Why a call failed.
#[derive(Clone, Debug)]
pub(super) enum CallError {
    /// The server's reason.
    Refused(Status),
    /// No endpoint is trusted, or trusts us: time changes nothing.
    Distrust(String),
    /// The command's time is over; why there was no answer until then, if that is known.
    Deadline(String),
}

impl CallError {
    /// Whether the server refused with this text.
    pub(super) fn says(&self, text: &str) -> bool {
        matches!(self, Self::Refused(status) if status.message == text)
    }

    /// Whether it only says that this user must not do it.
    pub(super) fn is_permission_denied(&self) -> bool {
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

impl From<CallError> for Failure {
    fn from(error: CallError) -> Self {
        error.failure(ERROR, "")
    }
}

impl CallError {
    /// The failure of a verb, with that exit code and these words before the reason.
    pub(super) fn failure(&self, code: u8, words: &str) -> Failure {
        let mut failure = failed(code, format!("{words}{self}"));
        if let Self::Deadline(reason) = self
            && !reason.is_empty()
        {
            failure.message = format!("Warning: {reason}\n{}", failure.message);
        }
        failure
    }
}

/// Whether a call may be repeated that a server may have seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// It changes nothing.
    Read,
    /// It would be done twice.
    Write,
}

/// The endpoints, and how they are asked. Clones share their connections.
#[derive(Clone)]
pub(super) struct Client {
    settings: Arc<Settings>,
    pub(super) endpoints: Arc<[Endpoint]>,
    state: Arc<Contact>,
}

struct Settings {
    dialer: Dialer,
    command_timeout: Duration,
    request_bytes_max: usize,
    user: Option<(String, String)>,
    debug: bool,
}

#[derive(Default)]
struct Contact {
    /// Shown with every call.
    token: Mutex<Option<String>>,
    /// By the place of their endpoint.
    connections: Mutex<Vec<Option<Connection>>>,
    /// The endpoint to ask first.
    pinned: AtomicUsize,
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

impl Client {
    /// The endpoints that flags and environment name. Logs in if they name a user.
    pub(super) fn open(flags: &Flags<'_>, out: &mut dyn std::io::Write) -> Result<Self, Failure> {
        let client = Self::prepare(flags, out)?;
        client.begin_session()?;
        Ok(client)
    }

    /// The same, but nobody is asked for anything yet.
    pub(super) fn prepare(
        flags: &Flags<'_>,
        out: &mut dyn std::io::Write,
    ) -> Result<Self, Failure> {
        let wrong = |reason: String| failed(ERROR, reason);
        // Most likely a script's variable that is not set: going on would be going without TLS.
        if let Some(name) = ["cert", "key", "cacert"].iter().find(|name| flags.texts(name) == [""])
        {
            return Err(failed(
                BAD_ARGUMENTS,
                format!("empty string is passed to --{name} option"),
            ));
        }
        let insecure = flags.bool_or("insecure-discovery", "INSECURE_DISCOVERY").map_err(wrong)?;
        let found = connect::discover(flags, insecure.unwrap_or(true)).map_err(wrong)?;
        let mut endpoints = found.endpoints;
        if endpoints.is_empty() {
            let scheme = match connect::wants_tls(flags).map_err(wrong)? {
                true => "https",
                false => "http",
            };
            let given = match endpoints::given(flags) {
                none if none.is_empty() => vec![DEFAULT_ENDPOINT],
                given => given,
            };
            let parsed = given.into_iter().map(|text| Endpoint::parse(text, scheme));
            endpoints = parsed.collect::<Result<_, _>>().map_err(wrong)?;
        }
        let tls = connect::tls(flags, found.server_name)
            .map_err(|reason| failed(BAD_ARGUMENTS, reason))?;
        let token = flags.text_or("auth-jwt-token", &["AUTH_JWT_TOKEN"]);
        let user = match flags.text_or("user", &["USER"]) {
            Some(user) if token.is_none() => Some(user),
            _ => None,
        };
        let user = user.map(|user| match flags.text_or("password", &["PASSWORD"]) {
            Some(password) => Ok((user.to_string(), password.to_string())),
            None => password::credentials(user, "Password: ", out),
        });
        let client = Self {
            settings: Arc::new(Settings {
                dialer: dialer(flags, tls)?,
                command_timeout: seconds(flags, "command-timeout", 5)?,
                request_bytes_max: bytes(flags, "max-request-bytes", REQUEST_BYTES_MAX)?,
                user: user.transpose()?,
                debug: flags.bool_or("debug", "DEBUG").map_err(wrong)?.unwrap_or_default(),
            }),
            endpoints: endpoints.into(),
            state: Arc::default(),
        };
        *lock(&client.state.token) = token.map(str::to_string);
        Ok(client)
    }

    /// A client of another cluster, behind one endpoint.
    pub(super) fn of_other(
        &self,
        endpoint: Endpoint,
        tls: Option<quorra::tls::ClientTls>,
        user: Option<(String, String)>,
    ) -> Result<Self, Failure> {
        let settings = Settings {
            dialer: Dialer { tls, ..self.settings.dialer.clone() },
            user,
            ..*self.settings
        };
        let client = Self {
            settings: Arc::new(settings),
            endpoints: [endpoint].into(),
            state: Arc::default(),
        };
        client.begin_session()?;
        Ok(client)
    }

    /// The same client, but with only this endpoint.
    pub(super) fn at(&self, endpoint: &Endpoint) -> Self {
        let state = Contact::default();
        lock(&state.token).clone_from(&lock(&self.state.token));
        let endpoints = [endpoint.clone()].into();
        Self { settings: self.settings.clone(), endpoints, state: Arc::new(state) }
    }

    /// The same client with connections of its own.
    pub(super) fn apart(&self) -> Self {
        let state = Contact::default();
        lock(&state.token).clone_from(&lock(&self.state.token));
        Self { state: Arc::new(state), ..self.clone() }
    }

    fn begin_session(&self) -> Result<(), Failure> {
        wait(self.connect()).map_err(|error| error.failure(BAD_CONNECTION, ""))
    }

    /// As in etcd's client: who has no password does not log in, and connecting has its time.
    pub(super) async fn connect(&self) -> Result<(), CallError> {
        match &self.settings.user {
            Some((name, password)) if !name.is_empty() && !password.is_empty() => {
                let logged_in = timeout(self.settings.dialer.timeout, self.log_in()).await;
                logged_in.unwrap_or_else(|_| Err(self.deadline()))
            }
            _ => Ok(()),
        }
    }

    /// Gets a token, and shows it with every call from now on.
    pub(super) async fn log_in(&self) -> Result<(), CallError> {
        let Some((name, password)) = self.settings.user.clone() else { return Ok(()) };
        *lock(&self.state.token) = None;
        let request = AuthenticateRequest { name, password };
        let method = "etcdserverpb.Auth/Authenticate";
        let answer = self.repeated::<AuthenticateResponse>(method, &request, Kind::Read);
        match answer.await {
            Ok(answer) => *lock(&self.state.token) = Some(answer.token),
            // As in etcdctl: where nobody must log in, nobody has to.
            Err(error) if error.says("etcdserver: authentication is not enabled") => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// How long a command may take.
    pub(super) fn command_timeout(&self) -> Duration {
        self.settings.command_timeout
    }

    /// Calls a method at whichever endpoint answers, within the command's time.
    pub(super) fn call<A: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
        kind: Kind,
    ) -> Result<A, CallError> {
        wait(self.within(self.settings.command_timeout, self.ask(method, request, kind)))
    }

    /// Gives something this time.
    pub(super) async fn within<A>(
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
    pub(super) async fn ask<A: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
        kind: Kind,
    ) -> Result<A, CallError> {
        let answer = self.repeated(method, request, kind).await;
        let outdated = answer.as_ref().is_err_and(|error| {
            error.says("etcdserver: invalid auth token")
                || error.says("etcdserver: revision of auth store is old")
                || error.says("etcdserver: user name is empty") && self.settings.user.is_some()
        });
        if !outdated {
            return answer;
        }
        // The token has expired, or somebody has changed users since.
        self.log_in().await?;
        self.repeated(method, request, kind).await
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
                        let reason = connect::describe(&error);
                        distrust.extend(connect::is_distrust(&error).then(|| reason.clone()));
                        self.note(at, &reason);
                    }
                }
            }
            if distrust.len() == self.endpoints.len() {
                return Err(CallError::Distrust(distrust.swap_remove(0)));
            }
            sleep(PAUSE).await;
        }
    }

    /// The places of the endpoints, the one first that answered last.
    fn order(&self) -> impl Iterator<Item = usize> {
        let (first, count) = (self.state.pinned.load(Ordering::Relaxed), self.endpoints.len());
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
        let token = lock(&self.state.token).clone();
        let metadata: Vec<_> =
            metadata.iter().cloned().chain(token.map(|token| ("token", token))).collect();
        let kept = lock(&self.state.connections).get(at).cloned().flatten();
        if let Some(connection) = kept
            && let Ok(call) = connection.call(method, &metadata).await
        {
            return Ok(call);
        }
        let url = &self.endpoints[at].url;
        let opened = Connection::open(url, &self.settings.dialer).await;
        let connection = opened.map_err(Silence::Unreached)?;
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
    pub(super) async fn stream(
        &self,
        method: &str,
        metadata: &[(&'static str, String)],
    ) -> Result<Call, CallError> {
        loop {
            for at in self.order() {
                match self.begin(at, method, metadata).await {
                    Ok(call) => {
                        let next = (at + 1) % self.endpoints.len();
                        self.state.pinned.store(next, Ordering::Relaxed);
                        return Ok(call);
                    }
                    Err(Silence::Refused(status)) => self.note(at, &status.message),
                    Err(Silence::Unreached(error)) if connect::is_distrust(&error) => {
                        return Err(CallError::Distrust(connect::describe(&error)));
                    }
                    Err(Silence::Unreached(error)) => self.note(at, &connect::describe(&error)),
                }
            }
            sleep(PAUSE).await;
        }
    }
}

fn dialer(flags: &Flags<'_>, tls: Option<quorra::tls::ClientTls>) -> Result<Dialer, Failure> {
    let dial_timeout = seconds(flags, "dial-timeout", 2)?;
    Ok(Dialer {
        tls,
        // As in etcd's client zero is no limit.
        timeout: if dial_timeout.is_zero() { FOREVER } else { dial_timeout },
        keepalive_time: seconds(flags, "keepalive-time", 2)?.max(KEEPALIVE_TIME_MIN),
        keepalive_timeout: seconds(flags, "keepalive-timeout", 6)?,
        message_bytes_max: bytes(flags, "max-recv-bytes", i32::MAX as usize)?,
    })
}

/// The duration that a flag or its variable gives.
fn seconds(flags: &Flags<'_>, name: &str, default: u64) -> Result<Duration, Failure> {
    let variable = name.replace('-', "_").to_ascii_uppercase();
    let duration = flags.duration_or(name, &variable, Duration::from_secs(default));
    duration.map_err(|reason| failed(ERROR, reason))
}

/// The length that a flag or its variable gives; zero is the default.
fn bytes(flags: &Flags<'_>, name: &str, default: usize) -> Result<usize, Failure> {
    let given = flags.number_or(name).map_err(|reason| failed(ERROR, reason))?;
    Ok(usize::try_from(given).ok().filter(|bytes| *bytes > 0).unwrap_or(default))
}
