//! Reads certificates, keys and CRLs from files. Every error names its file.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use quorra_net::tls::Signature;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::prelude::{CertificateRevocationList, FromDer};

use super::pem::{self, Block};
use super::x509::Certificate;

pub(super) const DAMAGED: &str = "a PEM block has a missing section end marker or invalid base64";
/// The first byte of a DER file.
const SEQUENCE: u8 = 0x30;
/// The file size limit. For comparison, a bundle of all public CAs is about 256 KiB.
const FILE_BYTES_MAX: u64 = 64 << 20;

fn read(path: &Path) -> Result<Vec<u8>, String> {
    let failed = |error: std::io::Error| format!("open {}: {error}", path.display());
    let length = fs::metadata(path).map_err(failed)?.len();
    if length > FILE_BYTES_MAX {
        return Err(format!("{}: the file is too large ({length} bytes)", path.display()));
    }
    fs::read(path).map_err(failed)
}

/// The certificates of a PEM file that have one of these labels; at least one. As in etcd, damaged
/// blocks are skipped.
fn labelled(path: &Path, labels: &[&str]) -> Result<Vec<CertificateDer<'static>>, String> {
    let mut blocks = pem::blocks(&read(path)?);
    blocks.retain(|block| labels.contains(&&*block.label));
    let reason = if blocks.is_empty() { "no PEM certificate found in the file" } else { DAMAGED };
    let found: Vec<_> = blocks.into_iter().filter_map(|block| block.der).map(Into::into).collect();
    match found.is_empty() {
        true => Err(format!("{}: {reason}", path.display())),
        false => Ok(found),
    }
}

/// Whether reading the certificates of a file skips a damaged one.
pub(super) fn has_damaged_certificate(path: &Path) -> bool {
    let blocks = pem::blocks(&read(path).unwrap_or_default());
    blocks.iter().any(|block| block.label.ends_with("CERTIFICATE") && block.der.is_none())
}

/// The certificate chain of a PEM file, leaf first.
pub(crate) fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    labelled(path, &["CERTIFICATE"])
}

/// The first private key of a PEM file: PKCS #8, PKCS #1 or SEC 1. As in Go, the content decides
/// which of them it is, not the label.
pub(super) fn key(path: &Path) -> Result<PrivateKeyDer<'static>, String> {
    let blocks = pem::blocks(&read(path)?);
    let block = blocks.into_iter().find(|block| block.label.ends_with("PRIVATE KEY"));
    let key = block.ok_or("no PEM private key found in the file").and_then(Block::private_key);
    key.map_err(|reason| format!("{}: {reason}", path.display()))
}

/// The CAs of a PEM bundle. A block that is not a certificate is an error. A certificate that only
/// older versions of etcd accept is skipped with a warning, unless no other is left.
pub(super) fn authorities(path: &Path) -> Result<Vec<Certificate>, String> {
    let (mut cas, mut skipped) = (Vec::new(), Vec::new());
    for der in labelled(path, &["CERTIFICATE", "X509 CERTIFICATE"])? {
        match Certificate::parse(&der) {
            Ok(ca) => cas.push(ca),
            Err(reason) if Signature::of(&der).is_some() => skipped.push(reason),
            Err(reason) => return Err(format!("{}: {reason}", path.display())),
        }
    }
    if cas.is_empty() {
        return Err(format!("{}: {}", path.display(), skipped.join("; ")));
    }
    for reason in skipped {
        log::warn!(path:% = path.display(), error = reason.as_str(); "ignoring a trusted CA");
    }
    Ok(cas)
}

/// The serial numbers that the CRLs of a PEM or DER file revoke. As in etcd, the file itself is
/// trusted: the issuer, signature and dates of a CRL are not checked.
pub(crate) fn revoked_serials(path: &Path) -> Result<BTreeSet<Vec<u8>>, String> {
    let file = read(path)?;
    let lists = match file.first() {
        Some(&SEQUENCE) => vec![Some(file)],
        _ => {
            let blocks = pem::blocks(&file).into_iter().filter(|block| block.label == "X509 CRL");
            blocks.map(|block| block.der).collect()
        }
    };
    if lists.is_empty() {
        return Err(format!("{}: no revocation list found in the file", path.display()));
    }
    let mut serials = BTreeSet::new();
    for der in lists {
        // Skipping a damaged CRL would accept the certificates that it revokes.
        let Some(Ok((_, list))) = der.as_deref().map(CertificateRevocationList::from_der) else {
            return Err(format!("{}: the CRL is damaged; generate it again", path.display()));
        };
        serials.extend(list.iter_revoked_certificates().map(|it| it.serial().to_bytes_be()));
    }
    Ok(serials)
}
