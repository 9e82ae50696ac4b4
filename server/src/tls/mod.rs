//! Certificates: which ones this process shows, and which ones it trusts.
//!
//! The one idea: a configuration is a value made from files, and made anew when the files change
//! (`crate::reloading`). Certificates, keys, authorities and revocation lists can
//! all be replaced under a running member; a file that cannot be used keeps the old value and is
//! told in the log.
//!
//! ```text
//! flags -> Settings -> ServerTls   what listeners do      reactor/handshakes.rs drives it
//!                   -> ClientTls   what dialing does      reactor/dialer.rs, client/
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
