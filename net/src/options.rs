//! The flags that affect a member's network layer.

use quorra_core::identity::Incarnation;
use quorra_core::limits;
use quorra_core::time::Duration;

use crate::http::Pings;

/// A member's configuration at startup.
#[derive(Clone, Debug)]
pub struct Options {
    /// `--name`
    pub name: String,
    /// `--advertise-client-urls`
    pub client_urls: Vec<String>,
    /// A non-loopback address on which the member accepts clients without a certificate, whatever
    /// URLs it advertises.
    pub exposed_at: Option<String>,
    /// `--enable-v2`
    pub v2: bool,
    /// `--enable-discovery-service`
    pub discovery_service: bool,
    /// `--max-request-bytes`
    pub request_bytes_max: usize,
    /// `--cors`. If it is empty, web pages of any origin may read, but cross-origin writes are refused.
    pub cors: Vec<String>,
    /// `--host-whitelist`; empty allows all.
    pub host_whitelist: Vec<String>,
    /// A number that increases with each start of the member. `Replica` must be given the same one.
    pub incarnation: Incarnation,
    /// The maximum number of connections; further ones are closed. It must leave some file
    /// descriptors for the data directory.
    pub connections_max: usize,
    /// How the process was started, for `/debug/vars`.
    pub command_line: Vec<String>,
    /// For `/debug/vars` and `/metrics`.
    pub file_descriptor_limit: u64,
    /// The v3 API.
    pub v3: V3Options,
    /// `--metrics=extensive`: `/metrics` also tells how long calls took.
    pub extensive_metrics: bool,
    /// Whether the feature gate `SetMemberLocalAddr` is in effect, for `/metrics`.
    pub sets_local_address: bool,
    /// `--ui`
    pub ui: Ui,
    /// `--quota-backend-bytes`, for `/metrics`; none is no quota.
    pub quota_bytes: Option<u64>,
}

/// What the dashboard at `/ui/` may do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Ui {
    /// The dashboard is disabled.
    Off,
    /// The dashboard is read-only.
    #[default]
    Read,
    /// The dashboard can also change keys and revoke leases, within its user's permissions.
    Edit,
}

/// What the flags decide about the v3 API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct V3Options {
    /// `--enable-grpc-gateway`: whether there is JSON below `/v3/`.
    pub gateway: bool,
    /// `--max-txn-ops`
    pub txn_ops_max: usize,
    /// `--max-concurrent-streams`, of each connection.
    pub streams_max: u32,
    /// `--grpc-keepalive-*`
    pub pings: Pings,
    /// `--watch-progress-notify-interval`
    pub progress_interval: Duration,
}

impl Default for V3Options {
    fn default() -> Self {
        Self {
            gateway: true,
            txn_ops_max: limits::TXN_OPS_MAX,
            streams_max: limits::STREAMS_MAX,
            pings: Pings::DEFAULT,
            progress_interval: Duration::from_secs(600),
        }
    }
}

/// What the flags decide about the routes `/kv` and `/services`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HttpApiOptions {
    /// `--enable-http-api`. The routes also need [`V3Options::gateway`].
    pub is_enabled: bool,
    /// `--http-api-cert-auth`
    pub trusts_certificates: bool,
    /// `--catalog-prefix`, which ends with a slash.
    pub catalog_prefix: String,
}

impl Default for HttpApiOptions {
    fn default() -> Self {
        let catalog_prefix = crate::catalog::DEFAULT_PREFIX.into();
        Self { is_enabled: true, trusts_certificates: false, catalog_prefix }
    }
}
