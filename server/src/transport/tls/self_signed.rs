//! Self-signed certificates (`--auto-tls`, `--peer-auto-tls`). They protect against eavesdropping, but not
//! against impersonation.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use quorra_net::tls::is_in_force;
use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, KeyUsagePurpose, SanType};
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use time::{Duration, OffsetDateTime};

use super::files;
use super::issuing::new_key;

const DAYS_PER_YEAR: i64 = 365;

/// Returns the paths of a certificate and its key in `directory`. Reuses an existing valid pair, or else
/// creates one for `hosts` that is valid for `years`.
///
/// `cert.pem` and `key.pem` may belong to etcd, so they are never overwritten: a replacement gets other
/// names.
pub fn self_signed(
    directory: &Path,
    hosts: &[String],
    years: u32,
) -> Result<(PathBuf, PathBuf), String> {
    if years == 0 {
        return Err("selfSignedCertValidity is invalid,it should be greater than 0".into());
    }
    let named = |prefix: &str| {
        (directory.join(format!("{prefix}cert.pem")), directory.join(format!("{prefix}key.pem")))
    };
    let is_usable = |(certificate, key): &(PathBuf, PathBuf)| {
        files::certificates(certificate).is_ok_and(|chain| is_in_force(&chain[0], now()))
            && files::key(key).is_ok_and(|key| any_supported_type(&key).is_ok())
    };
    let (first, replacement) = (named(""), named("quorra-"));
    if let Some(pair) = [&replacement, &first].into_iter().find(|pair| is_usable(pair)) {
        return Ok(pair.clone());
    }
    let pair = if first.0.exists() || first.1.exists() { replacement } else { first };
    let failed =
        |error: rcgen::Error| format!("cannot generate a self-signed certificate: {error}");
    let key = new_key().map_err(failed)?;
    let begins = OffsetDateTime::now_utc();
    let ends =
        begins.checked_add(Duration::days(DAYS_PER_YEAR * i64::from(years))).ok_or_else(|| {
            format!(
                "a certificate cannot be valid for {years} years from {begins}. Lower \
                 --self-signed-cert-validity"
            )
        })?;
    let certificate =
        parameters(hosts, begins, ends).and_then(|made| made.self_signed(&key)).map_err(failed)?;
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory)
        .map_err(|error| format!("{}: {error}", directory.display()))?;
    write(&pair.0, &certificate.pem())?;
    write(&pair.1, &key.serialize_pem())?;
    log::info!(path:% = pair.0.display(); "created a self-signed certificate");
    Ok(pair)
}

fn now() -> u64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    since.map(|since| since.as_secs()).unwrap_or_default()
}

fn parameters(
    hosts: &[String],
    begins: OffsetDateTime,
    ends: OffsetDateTime,
) -> Result<CertificateParams, rcgen::Error> {
    let mut made = CertificateParams::default();
    made.distinguished_name.remove(DnType::CommonName);
    made.distinguished_name.push(DnType::OrganizationName, "etcd");
    for host in hosts {
        made.subject_alt_names.push(match host.parse() {
            Ok(address) => SanType::IpAddress(address),
            Err(_) => SanType::DnsName(host.as_str().try_into()?),
        });
    }
    made.not_before = begins;
    made.not_after = ends;
    made.key_usages = vec![KeyUsagePurpose::KeyEncipherment, KeyUsagePurpose::DigitalSignature];
    made.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    Ok(made)
}

/// Writes a file that only its owner may read.
fn write(path: &Path, text: &str) -> Result<(), String> {
    File::options()
        .create(true)
        .truncate(true)
        .write(true)
        .mode(0o600)
        .open(path)
        .and_then(|mut file| file.write_all(text.as_bytes()))
        .map_err(|error| format!("{}: {error}", path.display()))
}
