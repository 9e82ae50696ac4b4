//! `--discovery-token`, `--discovery-endpoints` and their family: a v3 cluster where the members of a new
//! one find each other.

use std::path::PathBuf;
use std::time::Duration;

use super::values::Values;
use crate::transport::tls::ClientTlsOptions;
use crate::transport::urls::Url;

/// The v3 discovery settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct V3Discovery {
    /// Names the new cluster.
    pub token: String,
    /// The client URLs of the discovery cluster.
    pub endpoints: Vec<Url>,
    /// How long connecting to one may take.
    pub dial_timeout: Duration,
    /// How long a request may take.
    pub request_timeout: Duration,
    /// The user name and password for the discovery cluster.
    pub user: Option<(String, String)>,
    /// `--discovery-cacert`, `--discovery-cert` and `--discovery-key`
    pub files: [Option<PathBuf>; 3],
    /// Skips verification of the server's certificate.
    pub trusts_all: bool,
}

impl V3Discovery {
    /// Returns `None` if v3 discovery is not configured.
    pub(super) fn read(values: &Values<'_>) -> Result<Option<Self>, String> {
        let (token, endpoints) =
            (values.text("discovery-token"), values.list("discovery-endpoints"));
        if token.is_empty() && endpoints.is_empty() {
            return Ok(None);
        }
        if token.is_empty() || endpoints.is_empty() {
            return Err("both --discovery-token and --discovery-endpoints must be set".into());
        }
        let file =
            |name| Some(values.text(name)).filter(|path| !path.is_empty()).map(PathBuf::from);
        let files = ["discovery-cacert", "discovery-cert", "discovery-key"].map(file);
        let is_secure =
            files.iter().any(Option::is_some) || !values.boolean("discovery-insecure-transport");
        let endpoint = |text: &str| match (text.contains("://"), is_secure) {
            (true, _) => Url::parse(text.trim_end_matches('/')),
            (false, true) => Url::parse(&format!("https://{text}")),
            (false, false) => Url::parse(&format!("http://{text}")),
        };
        let user = values.text("discovery-user");
        // As in etcd's tools, the user may be given as `name:password`.
        let user = match user.split_once(':') {
            Some((name, password)) => Some((name.to_string(), password.to_string())),
            None if user.is_empty() => None,
            None => Some((user, values.text("discovery-password"))),
        };
        Ok(Some(Self {
            token,
            endpoints: endpoints.iter().map(|text| endpoint(text)).collect::<Result<_, _>>()?,
            dial_timeout: values.duration("discovery-dial-timeout"),
            request_timeout: values.duration("discovery-request-timeout"),
            user,
            files,
            trusts_all: values.boolean("discovery-insecure-skip-tls-verify"),
        }))
    }

    /// How its endpoints are dialed.
    #[must_use]
    pub fn tls(&self) -> ClientTlsOptions {
        let [trusted_ca_file, cert_file, key_file] = self.files.clone();
        ClientTlsOptions {
            trusted_ca_file,
            cert_file,
            key_file,
            insecure_skip_verify: self.trusts_all,
            ..ClientTlsOptions::default()
        }
    }
}
