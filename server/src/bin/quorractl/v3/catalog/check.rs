//! The health checks of `catalog register`. The reason for a failed check is stored in a key that others can
//! read, so it never includes the check's URL, command or output.

use std::error::Error;
use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use quorra::transport::dns::AsyncResolver;
use quorra::transport::tls::{ClientTls, ClientTlsOptions};
use reqwest::{StatusCode, Url, redirect};
use rustix::process::Pid;
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::policy::Health;
use super::record::Address;
use crate::failure::Failure;
use crate::flags::Flags;
use crate::v3::hook::{Hook, HookError};
use crate::v3::options::invalid;
use crate::v3::report::Warnings;

const INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
enum CheckError {
    #[error("--check-http failed: {}", root_cause(.0))]
    Http(reqwest::Error),
    #[error("--check-http failed: the status is {0}")]
    Status(StatusCode),
    #[error("--check-tcp failed: {0}")]
    Tcp(#[from] io::Error),
    #[error("--check-command failed: {0}")]
    Command(#[from] HookError),
}

fn root_cause(error: &dyn Error) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}

/// All given checks must pass.
pub(super) struct Checks {
    http: Option<(reqwest::Client, Url)>,
    tcp: Option<Address>,
    command: Option<Hook>,
    interval: Duration,
    timeout: Duration,
}

impl Checks {
    pub(super) fn new(flags: &Flags<'_>) -> Result<Self, Failure> {
        let timeout = flags.duration("check-timeout").unwrap_or(TIMEOUT);
        let http = flags.text("check-http").map(|url| http(url, flags.text("check-cacert")));
        let tcp = flags.text("check-tcp").map(str::parse::<Address>).transpose();
        Ok(Self {
            http: http.transpose()?,
            tcp: tcp.map_err(|error| invalid(format!("--check-tcp: {error}")))?,
            command: flags.text("check-command").map(|script| Hook::new(script, timeout)),
            interval: flags.duration("check-interval").unwrap_or(INTERVAL),
            timeout,
        })
    }

    /// The process of `--check-command`, while it runs.
    pub(super) fn pid(&self) -> Option<Pid> {
        self.command.as_ref()?.pid()
    }

    pub(super) fn are_missing(&self) -> bool {
        self.http.is_none() && self.tcp.is_none() && self.command.is_none()
    }

    /// Keeps `health` up to date.
    pub(super) async fn monitor(&self, health: &watch::Sender<Health>) -> ! {
        if self.are_missing() {
            std::future::pending::<!>().await;
        }
        let mut warnings = Warnings::default();
        loop {
            let failure = self.run().await.err().map(|error| error.to_string());
            health.send_if_modified(|health| health.observe(failure.clone()));
            warnings.set(failure);
            sleep(self.interval).await;
        }
    }

    async fn run(&self) -> Result<(), CheckError> {
        if let Some(address) = &self.tcp {
            let connect = async {
                let addresses = AsyncResolver::addresses(&address.host(), address.port()).await?;
                TcpStream::connect(&*addresses).await
            };
            timeout(self.timeout, connect).await.map_err(io::Error::from)??;
        }
        if let Some((client, url)) = &self.http {
            // The URL may contain a secret.
            let failed = |error: reqwest::Error| CheckError::Http(error.without_url());
            let request = client.get(url.clone()).timeout(self.timeout);
            let mut response = request.send().await.map_err(failed)?;
            // A server logs an error if the connection is closed before its response is complete.
            while response.chunk().await.map_err(failed)?.is_some() {}
            if !response.status().is_success() {
                return Err(CheckError::Status(response.status()));
            }
        }
        if let Some(hook) = &self.command {
            hook.run(|command| command.stdout(Stdio::null()).stderr(Stdio::null())).await?;
        }
        Ok(())
    }
}

fn http(url: &str, ca_file: Option<&str>) -> Result<(reqwest::Client, Url), Failure> {
    let url = Url::parse(url).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    let url = url.ok_or_else(|| invalid("--check-http needs an http:// or https:// URL"))?;
    let mut tls = if url.scheme() == "https" {
        let trusted_ca_file = ca_file.map(PathBuf::from);
        let options =
            ClientTlsOptions { trusted_ca_file, is_first_hand: true, ..Default::default() };
        // Only the configuration is used. The HTTP client takes the server's name from the URL.
        Arc::unwrap_or_clone(ClientTls::new(options).map_err(invalid)?.for_http2("localhost")?.0)
    } else {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(invalid)?
            .with_root_certificates(RootCertStore::empty())
            .with_no_client_auth()
    };
    tls.alpn_protocols.clear();
    // Each check makes a new connection, directly to the instance.
    let client = reqwest::Client::builder()
        .tls_backend_preconfigured(tls)
        .user_agent(concat!("quorractl/", env!("CARGO_PKG_VERSION")))
        .redirect(redirect::Policy::none())
        .dns_resolver(AsyncResolver)
        .no_proxy()
        .pool_max_idle_per_host(0);
    Ok((client.build().map_err(invalid)?, url))
}
