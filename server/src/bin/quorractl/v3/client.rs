//! The client that the flags describe: endpoints, certificates, users and time limits.

use std::ops::Deref;
use std::time::Duration;

pub(crate) use quorra::transport::grpc::wait;
pub(super) use quorra::transport::grpc::{CallError, Kind};
use quorra::transport::grpc::{Dialer, Failover, Settings};
use quorra_net::grpc::Code;

use super::{BAD_ARGUMENTS, BAD_CONNECTION, ERROR, failed};
use crate::endpoints::{self, Endpoint};
use crate::failure::Failure;
use crate::flags::Flags;
use crate::{connect, password};

/// etcdctl's default endpoint.
const DEFAULT_ENDPOINT: &str = "127.0.0.1:2379";
/// grpc-go's minimum ping interval. Servers treat frequent pings as abuse.
const KEEPALIVE_TIME_MIN: Duration = Duration::from_secs(10);
/// The largest request that is sent, unless a flag says otherwise.
const REQUEST_BYTES_MAX: usize = 2 << 20;
/// Stands for "no timeout".
const FOREVER: Duration = Duration::from_secs(1 << 32);

impl From<CallError> for Failure {
    fn from(error: CallError) -> Self {
        Self::of_call(&error, ERROR, "")
    }
}

impl Failure {
    /// The failure of a subcommand, with that exit code and these words before the reason.
    pub(super) fn of_call(error: &CallError, code: u8, words: &str) -> Self {
        let mut failure = failed(code, format!("{words}{error}"));
        if let CallError::Deadline(reason) = error
            && !reason.is_empty()
        {
            failure.message = format!("Warning: {reason}\n{}", failure.message);
        }
        failure
    }

    /// The failure of a request to `quorra.Admin`, a service that etcd does not have.
    pub(super) fn of_admin_call(error: CallError) -> Self {
        let text = "this subcommand needs Quorra 0.2.0 or later, but the endpoint is etcd or an older \
                    version. Check --endpoints";
        match error {
            CallError::Refused(refusal) if refusal.code == Code::Unimplemented => {
                failed(ERROR, text)
            }
            _ if CallError::UNAUTHORIZED.iter().any(|it| error.to_string().contains(it)) => {
                failed(ERROR, format!("{error}. This subcommand needs a user with the role root"))
            }
            error => error.into(),
        }
    }
}

/// A [`Failover`] that was made from flags. Clones share their connections.
#[derive(Clone)]
pub(super) struct Client(Failover);

impl Deref for Client {
    type Target = Failover;

    fn deref(&self) -> &Failover {
        &self.0
    }
}

impl Client {
    /// The endpoints that flags and environment name. Logs in if they name a user.
    pub(super) fn open(flags: &Flags<'_>, out: &mut dyn std::io::Write) -> Result<Self, Failure> {
        let client = Self::prepare(flags, out)?;
        client.begin_session()?;
        Ok(client)
    }

    /// Like `open`, but does not connect or log in yet.
    pub(super) fn prepare(
        flags: &Flags<'_>,
        out: &mut dyn std::io::Write,
    ) -> Result<Self, Failure> {
        let wrong = |reason: String| failed(ERROR, reason);
        // This is probably an unset shell variable, and continuing could silently disable TLS.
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
        let user = user.map(|user| password::of_user(user, flags, out));
        let settings = Settings {
            dialer: dialer(flags, tls)?,
            command_timeout: seconds(flags, "command-timeout", 5)?,
            request_bytes_max: request_bytes_max(flags)?,
            user: user.transpose()?,
            debug: flags.bool_or("debug", "DEBUG").map_err(wrong)?.unwrap_or_default(),
        };
        let failover = Failover::new(endpoints, settings, token.map(str::to_string));
        Ok(Self(failover.with_password_file(password::file(flags))))
    }

    /// A client of another cluster, behind one endpoint.
    pub(super) fn of_other(
        &self,
        endpoint: Endpoint,
        tls: Option<quorra::transport::tls::ClientTls>,
        user: Option<(String, String)>,
    ) -> Result<Self, Failure> {
        let dialer = Dialer { tls, ..self.settings().dialer.clone() };
        let settings = Settings { dialer, user, ..*self.settings() };
        let client = Self(Failover::new(vec![endpoint], settings, None));
        client.begin_session()?;
        Ok(client)
    }

    /// The same client, but with only this endpoint.
    pub(super) fn at(&self, endpoint: &Endpoint) -> Self {
        Self(self.0.at(endpoint))
    }

    /// The same client with connections of its own.
    pub(super) fn apart(&self) -> Self {
        Self(self.0.apart())
    }

    fn begin_session(&self) -> Result<(), Failure> {
        wait(self.connect()).map_err(|error| Failure::of_call(&error, BAD_CONNECTION, ""))
    }
}

fn dialer(
    flags: &Flags<'_>,
    tls: Option<quorra::transport::tls::ClientTls>,
) -> Result<Dialer, Failure> {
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

/// The size of the largest request that is sent.
pub(crate) fn request_bytes_max(flags: &Flags<'_>) -> Result<usize, Failure> {
    bytes(flags, "max-request-bytes", REQUEST_BYTES_MAX)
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
