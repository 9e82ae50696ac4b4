//! The certificates in a cluster's directory, and `cert list`.

use std::collections::BTreeSet;
use std::path::PathBuf;

use quorra::transport::tls::{CertificateSummary, revoked_serials};
use serde_json::json;
use time::OffsetDateTime;
use walkdir::WalkDir;

use super::directory::{Directory, Side};
use super::error::Error;
use super::shared::{self, Shared};
use crate::walk;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Ca,
    Member,
    Client,
    /// An old certificate that `cert renew` has replaced and kept.
    Replaced,
}

pub(super) struct Entry {
    pub(super) kind: Kind,
    /// The name of the member or client. Empty for the other kinds.
    pub(super) name: String,
    pub(super) path: PathBuf,
}

pub(super) fn entries(directory: &Directory) -> Result<Vec<Entry>, Error> {
    let mut all = Vec::new();
    let mut add = |kind, name: &str, path| all.push(Entry { kind, name: name.into(), path });
    for side in Side::BOTH {
        add(Kind::Ca, "", directory.join(side.ca_file()));
    }
    for name in directory.member_names()? {
        for side in Side::BOTH {
            add(Kind::Member, &name, directory.member_certificate(&name, side));
        }
    }
    let roots = [(Kind::Client, "clients", 1), (Kind::Replaced, "replaced", 3)];
    for (kind, root, depth) in roots.into_iter().filter(|it| directory.join(it.1).exists()) {
        for file in WalkDir::new(directory.join(root)).max_depth(depth).sort_by_file_name() {
            let file = file.map_err(|error| {
                let (path, cause) = walk::failure(&directory.join(root), error);
                Error::Read(path, cause)
            })?;
            if let Some(name) = file.file_name().to_string_lossy().strip_suffix(".crt") {
                add(kind, if kind == Kind::Client { name } else { "" }, file.path().into());
            }
        }
    }
    Ok(all)
}

/// The serial numbers in the client or peer CRL that `settings.env` names.
pub(super) fn revoked(directory: &Directory, side: Side) -> Result<BTreeSet<Vec<u8>>, Error> {
    match shared::assignments(&Shared::text(directory)?)?.get(side.crl_variable()) {
        Some(path) => Ok(revoked_serials(&directory.join(path))?),
        None => Ok(BTreeSet::new()),
    }
}

pub(super) fn list(directory: &Directory, is_json: bool) -> Result<String, Error> {
    let revoked = &revoked(directory, Side::Client)? | &revoked(directory, Side::Peer)?;
    let mut table = String::from("EXPIRES     DAYS  STATUS   KIND      FILE");
    let mut objects = Vec::new();
    for Entry { kind, name, path } in entries(directory)? {
        let CertificateSummary { serial, expires, .. } = CertificateSummary::read(&path)?;
        let left = expires - OffsetDateTime::now_utc();
        let status = match (revoked.contains(&serial), left.is_negative()) {
            (true, _) => "revoked",
            (false, true) => "expired",
            (false, false) => "valid",
        };
        let kind = match kind {
            Kind::Ca => "ca",
            Kind::Member => "member",
            Kind::Client => "client",
            Kind::Replaced => "replaced",
        };
        let (date, days, file) = (expires.date(), left.whole_days(), path.display().to_string());
        table += &format!("\n{date} {days:>5}  {status:<8} {kind:<9} {file}");
        let serial = Vec::from_iter(serial.iter().map(|byte| format!("{byte:02X}"))).concat();
        objects.push(json!({
            "file": file, "kind": kind, "name": name, "serial": serial, "status": status,
            "expires": expires.unix_timestamp(),
        }));
    }
    Ok(if is_json { json!({ "certificates": objects }).to_string() } else { table })
}
