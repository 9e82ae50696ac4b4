//! TLS configuration: the certificates that this process presents, and those that it trusts.
//!
//! A configuration is built from files, and rebuilt when they change (`crate::util::reloading`). So certificates,
//! keys, CAs and CRLs can all be replaced while a member runs. If a new file is unusable, the error is logged
//! and the previous configuration stays in use.
//!
//! ```text
//! flags -> Settings -> ServerTls   incoming connections   reactor/handshakes.rs drives it
//!                   -> ClientTls   outgoing connections   reactor/dialer.rs, transport/client/
//! ```
//!
//! An open connection is closed if a new CRL revokes its certificate. It stays open if the certificate
//! expires or its CA is removed. Sessions are never resumed, because that would skip the checks.

mod authority;
mod client;
mod expiry;
pub(crate) mod files;
#[doc(hidden)]
pub mod fuzzing;
mod inventory;
mod issuing;
pub(crate) mod origin;
pub(crate) mod pem;
mod protocol;
mod provider;
mod reason;
mod review;
mod revocation;
mod self_signed;
mod server;
mod server_name;
mod settings;
mod x509;

pub use client::{ClientSession, ClientTls, ClientTlsOptions};
pub(crate) use expiry::watch_expiry;
pub use inventory::{CertificateError, CertificateSummary, revoked_serials};
pub use issuing::{Ca, Issued};
pub use protocol::{Protocol, Version};
pub(crate) use reason::{REASON_BYTES_MAX, readable, reason, shortened};
pub(crate) use review::warn_about_certificates;
pub(crate) use revocation::RevocationList;
pub use self_signed::self_signed;
pub use server::ServerTls;
pub(crate) use server_name::HelloRecords;
pub use settings::Settings;
pub(crate) use x509::KeyKind;

#[cfg(test)]
mod tests;
