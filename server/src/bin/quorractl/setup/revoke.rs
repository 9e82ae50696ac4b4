//! `cert revoke`. A renewal keeps the key, so all certificates of a key are revoked together.

use std::collections::BTreeMap;
use std::path::PathBuf;

use quorra::transport::tls::{CertificateSummary, revoked_serials};

use super::directory::{self, Directory, SETTINGS_FILE, Side};
use super::error::Error;
use super::inventory::{self, Entry, Kind};
use super::settings::{INSTALL, OwnSettings, Update};
use super::shared::{Files, Shared};
use super::{cert, env_file};
use crate::flags::Flags;
use crate::new_files::PRIVATE;

pub(super) fn run(directory: &Directory, flags: &Flags<'_>) -> Result<String, Error> {
    let mut selected = select(directory, &flags.arguments())?;
    let (old_text, given) = (Shared::text(directory)?, Shared::read(directory)?.given);
    let (mut text, mut lists, mut variables) = (old_text.clone(), Files::new(), Vec::new());
    let mut report = String::new();
    if selected.contains_key(&directory.client("root")) {
        eprintln!("Warning: admin.env uses this certificate. Issue a new one for root.");
    }
    for side in Side::BOTH {
        let ca = CertificateSummary::read(&directory.join(side.ca_file()))?;
        let issued =
            selected.extract_if(.., |_, it| it.issuer == ca.issuer && it.serial != ca.serial);
        let issued = Vec::from_iter(issued);
        if issued.is_empty() {
            continue;
        }
        let name = given.get(side.crl_variable()).cloned().unwrap_or_else(|| {
            text.extend(
                format!("\n{}", env_file::line(side.crl_variable(), side.crl_file())).bytes(),
            );
            side.crl_file().into()
        });
        let existing = Some(directory.join(&name)).filter(|path| path.exists());
        let mut serials = existing.map(|it| revoked_serials(&it)).transpose()?.unwrap_or_default();
        for (path, certificate) in issued {
            serials.insert(certificate.serial);
            report += &format!("Revoked {}.\n", path.display());
        }
        lists.insert(name, cert::ca(directory, side).map_err(Error::Ca)?.crl(&serials)?.into());
        variables.push(side.crl_variable());
    }
    if let Some((path, _)) = selected.pop_first() {
        return Err(Error::Foreign(path));
    }
    let shared = Shared::parse(directory, &text, &lists)?;
    let update = Update::plan(&OwnSettings::read_all(directory)?, &shared)?;
    if let Some((_, clause)) = update.overridden.iter().find(|it| variables.contains(&&*it.0)) {
        return Err(Error::OwnCrl(clause.clone()));
    }
    for (name, list) in &lists {
        directory::replace(&directory.join(name), PRIVATE, list)?;
    }
    let mut restart = "";
    if text != old_text {
        directory::replace(&directory.join(SETTINGS_FILE), PRIVATE, &text)?;
        restart = " The CRL is a new setting, so restart one member at a time.";
    }
    report += &update.write()?;
    Ok(format!("{report}This takes effect when the members have the new CRL.\n{INSTALL}{restart}"))
}

/// The certificates that the arguments name, and all others with their keys.
fn select(
    directory: &Directory,
    arguments: &[&str],
) -> Result<BTreeMap<PathBuf, CertificateSummary>, Error> {
    if arguments.is_empty() {
        return Err(Error::Usage(
            "cert revoke needs names of members or clients, or certificate files",
        ));
    }
    let (entries, mut selected) = (inventory::entries(directory)?, BTreeMap::new());
    for &argument in arguments {
        let named = entries.iter().filter(|it| it.name == argument && !argument.is_empty());
        let has = |kind| named.clone().any(|it| it.kind == kind);
        let paths = match (has(Kind::Member), has(Kind::Client)) {
            (true, true) => return Err(Error::Ambiguous(argument.into())),
            (false, false) if PathBuf::from(argument).is_file() => vec![PathBuf::from(argument)],
            (false, false) => return Err(Error::NoSuchName(directory.quoted(""), argument.into())),
            _ => named.map(|it| it.path.clone()).collect(),
        };
        for path in paths {
            let certificate = CertificateSummary::read(&path)?;
            selected.insert(path, certificate);
        }
    }
    for Entry { path, .. } in entries {
        let certificate = CertificateSummary::read(&path)?;
        if selected.values().any(|it| it.public_key == certificate.public_key) {
            selected.insert(path, certificate);
        }
    }
    Ok(selected)
}
