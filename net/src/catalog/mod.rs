//! The keys of the service catalog, as the server and `quorractl` read and write them.
//!
//! | key | exists | lease |
//! | --- | --- | --- |
//! | `ROOT/NAME/ID`, a [`Record`] | while the instance should get traffic | the instance's |
//! | `/quorra/health/ROOT/NAME/ID`, a [`Status`] | while it runs and has no record | the instance's |
//! | `/quorra/health/ROOT/NAME/ID/drain`, a [`Status`] | from `drain` until `resume` | none |
//!
//! DNS servers and proxies read only the records. A writer that marks its record as drainable writes it
//! only in transactions that require the drain key to be absent.

mod directory;
mod record;
mod status;

pub use directory::{Directory, Instance};
pub use record::{Address, Invalid, Metadata, Record, check_name, service_prefix};
pub use status::{State, Status};

/// CoreDNS serves the records below it as `NAME.svc.internal`.
pub const DEFAULT_PREFIX: &str = "/skydns/internal/svc/";
const DRAIN_SUFFIX: &str = "/drain";

/// Maps a record's key, or a prefix of records, to its counterpart below `/quorra/health`.
#[must_use]
pub fn health_key(key: &str) -> String {
    // The catalogs at `a/` and `/a/` must not share their keys.
    format!("/quorra/health{}{key}", if key.starts_with('/') { "" } else { ":" })
}

/// The keys of one instance.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Keys {
    /// The key that lists the instance for consumers.
    pub record: String,
    /// The key that says why the instance is not listed.
    pub status: String,
    /// The key that keeps the instance from being listed.
    pub drain: String,
}

impl Keys {
    /// # Errors
    /// The name is not valid.
    pub fn new(root: &str, name: &str, address: &Address) -> Result<Self, Invalid> {
        let record = service_prefix(root, name)? + &address.id();
        let status = health_key(&record);
        Ok(Self { drain: format!("{status}{DRAIN_SUFFIX}"), record, status })
    }

    /// Whether the HTTP API has granted this lease for the instance.
    ///
    /// Such an instance has no process that watches its drain key. So the `drain` command itself replaces the
    /// record with a status, and `resume` does the reverse.
    #[must_use]
    pub fn is_http_lease(&self, lease: i64) -> bool {
        crate::lease_tag::is_lease_of(self.record.as_bytes(), lease)
    }
}
