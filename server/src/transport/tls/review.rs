//! Warnings at startup about configured certificates that will make handshakes fail.
//!
//! They are not errors: etcd starts with these files, and one old CA in a bundle does not affect
//! the others.

use std::collections::BTreeSet;
use std::path::Path;

use rustls::pki_types::UnixTime;

use super::x509::Certificate;
use super::{Settings, files};

/// Logs each problem once, even if clients and peers use the same file.
pub(crate) fn warn_about_certificates(sides: &[&Settings]) {
    let now = i64::try_from(UnixTime::now().as_secs()).unwrap_or(i64::MAX);
    let problems: BTreeSet<_> = sides.iter().flat_map(|side| problems(side, now)).collect();
    for (path, consequence, reason) in problems {
        log::warn!(path:% = path.display(), error = reason.as_str(); "{consequence}");
    }
}

/// The file, the consequence and the reason of each problem. Files that cannot be read or parsed are
/// reported where they are loaded.
pub(super) fn problems(side: &Settings, now: i64) -> Vec<(&Path, &'static str, String)> {
    let read = |path: &Path| -> Vec<Certificate> {
        let all = files::certificates(path).unwrap_or_default();
        all.iter().filter_map(|der| Certificate::parse(der).ok()).collect()
    };
    let mut problems = Vec::new();
    let paths = [&side.trusted_ca_file, &side.cert_file, &side.client_cert_file];
    for path in paths.into_iter().flatten().filter(|path| files::has_damaged_certificate(path)) {
        problems.push((path.as_path(), "ignoring a damaged certificate", files::DAMAGED.into()));
    }
    if let Some(path) = side.trusted_ca_file.as_deref() {
        // The signature on a trusted CA is never checked, so its algorithm does not matter.
        let reasons = read(path).into_iter().filter_map(|ca| ca.check_usable(now).err());
        let consequence =
            "a trusted CA cannot be used; certificates that it signed will be refused";
        problems.extend(reasons.map(|reason| (path, consequence, reason)));
    }
    for path in [&side.cert_file, &side.client_cert_file].into_iter().flatten() {
        for link in read(path).iter().filter(|link| link.parts.subject != link.parts.issuer) {
            let checked = link.check_usable(now).and_then(|()| link.check_signature_algorithm());
            let consequence = "clients and peers may refuse this member's certificate";
            problems.extend(checked.err().map(|reason| (path.as_path(), consequence, reason)));
        }
    }
    problems
}
