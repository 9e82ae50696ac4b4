//! `settings.env`: the settings that all members share, and the files that they name.
//!
//! It is checked more strictly than a member's own settings, because a refusal here stops no member.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use quorra::flags::{self, Asked};
use quorra::jobs::backup::{Access, Location, Target};
use quorra::transport::tls::revoked_serials;
use sha2::{Digest, Sha256};

use super::directory::{Directory, SETTINGS_FILE, Side};
use super::env_file;
use super::error::Error;

pub(super) const DEFAULTS: &str = "\
# The settings of all members. To list them, run: quorra --help
# CRLs, keys and credentials files are relative to this directory, and are copied to the members.
# After a change, run \"quorractl settings sync\", and install each member's directory again.
ETCD_AUTO_COMPACTION_MODE=periodic
ETCD_AUTO_COMPACTION_RETENTION=8h
ETCD_ENABLE_V2=false
";

pub(super) const BACKUP_KEY: &str = "ETCD_BACKUP_KEY_FILE";
/// The variables whose file is copied to the members.
const FILES: [&str; 14] = [
    BACKUP_KEY,
    "ETCD_CLIENT_CRL_FILE",
    "ETCD_PEER_CRL_FILE",
    "ETCD_PEER_SECRET_FILE",
    "ETCD_REJOIN_PASSWORD_FILE",
    "ETCD_IMPORT_CACERT",
    "ETCD_IMPORT_CERT",
    "ETCD_IMPORT_KEY",
    "ETCD_IMPORT_PASSWORD_FILE",
    "AWS_CA_BUNDLE",
    "AWS_CONFIG_FILE",
    "AWS_SHARED_CREDENTIALS_FILE",
    "GOOGLE_APPLICATION_CREDENTIALS",
    "SSL_CERT_FILE",
];
/// The prefixes of the variables that a member reads: its own, and those for the cloud storage that holds its
/// backup.
const PREFIXES: [&str; 7] = ["ETCD_", "AWS_", "AZURE_", "GCE_", "GOOGLE_", "SSL_", "STORAGE_"];
/// The flags that cannot be shared, because they describe one member or one start. The same holds for a
/// member's URLs and TLS files, which are not listed here.
const NOT_SHARED: [&str; 9] = [
    "name",
    "config-file",
    "data-dir",
    "initial-cluster",
    "initial-cluster-token",
    "force-new-cluster",
    "force-new-cluster-on",
    "join-history",
    "overrule-history",
];
/// A placeholder in a value for the directory of a member's files. The parser rejects NUL, so no real value
/// contains it.
const HOME: char = '\0';

/// Contents by their relative paths.
pub(super) type Files = BTreeMap<String, Vec<u8>>;

pub(super) struct Shared {
    /// Each variable's value, as `settings.env` has it.
    pub(super) given: BTreeMap<String, String>,
    /// Like `given`, but each file's path is replaced by that of its copy in a member's directory.
    values: BTreeMap<String, String>,
    /// The copies for a member's directory.
    pub(super) files: Files,
    /// The SHA-256 of `settings.env`.
    pub(super) digest: String,
}

impl Shared {
    /// Reads `settings.env`. A directory written by version 0.3.0 has no such file, and gets `DEFAULTS`.
    pub(super) fn text(directory: &Directory) -> Result<Vec<u8>, Error> {
        let path = directory.join(SETTINGS_FILE);
        match fs::read(&path) {
            Err(_) if !path.exists() && !directory.has_shared_settings() => Ok(DEFAULTS.into()),
            read => read.map_err(|error| Error::Read(path, error)),
        }
    }

    pub(super) fn read(directory: &Directory) -> Result<Self, Error> {
        Self::parse(directory, &Self::text(directory)?, &Files::new())
    }

    /// Parses and checks the text of `settings.env`. It may refer to the files in `pending`, which the caller
    /// is about to write to the directory.
    pub(super) fn parse(
        directory: &Directory,
        text: &[u8],
        pending: &Files,
    ) -> Result<Self, Error> {
        let given = assignments(text)?;
        check(&given)?;
        for side in Side::BOTH.into_iter().filter(|it| !given.contains_key(it.crl_variable())) {
            if revoked_serials(&directory.join(side.crl_file())).is_ok_and(|it| !it.is_empty()) {
                return Err(Error::UnusedCrl(side.crl_variable(), side.crl_file()));
            }
        }
        let (mut values, mut files) = (given.clone(), Files::new());
        for (variable, value) in &mut values {
            let mut copy = |name: &str, path: &str| -> Result<String, Error> {
                let content = match pending.get(path) {
                    Some(content) => content.clone(),
                    None => read_file(variable, &directory.join(path))?,
                };
                files.insert(format!("shared/{name}"), content);
                Ok(format!("{HOME}shared/{name}"))
            };
            if FILES.contains(&variable.as_str()) {
                *value = copy(&flag(variable), value)?;
            } else if variable == "ETCD_AUTH_TOKEN" {
                let options = value.split(',').map(|option| match option.split_once('=') {
                    Some((key @ ("priv-key" | "pub-key"), path)) => {
                        Ok(format!("{key}={}", copy(&format!("jwt-{key}"), path)?))
                    }
                    _ => Ok(option.to_owned()),
                });
                *value = options.collect::<Result<Vec<_>, Error>>()?.join(",");
            }
        }
        Ok(Self {
            given,
            values,
            files,
            digest: base16ct::lower::encode_string(&Sha256::digest(text)),
        })
    }

    /// Each variable with its value, for a member whose files have the prefix `home`.
    pub(super) fn values(&self, home: &str) -> impl Iterator<Item = (&str, String)> {
        self.values.iter().map(move |(name, value)| (name.as_str(), value.replace(HOME, home)))
    }
}

pub(super) fn flag(variable: &str) -> String {
    variable.trim_start_matches("ETCD_").to_lowercase().replace('_', "-")
}

/// The last line for a variable counts, and an empty value unsets it.
pub(super) fn assignments(text: &[u8]) -> Result<BTreeMap<String, String>, Error> {
    let mut given = BTreeMap::new();
    let text = String::from_utf8_lossy(text).replace("\r\n", "\n");
    for (line, number) in text.split(['\n', '\r']).zip(1..) {
        let parsed = env_file::parse(line).map_err(|error| Error::Syntax(number, error))?;
        let Some((name, value)) = parsed else { continue };
        let flag = flag(name);
        let is_known = PREFIXES.iter().any(|it| name.starts_with(it)) || flag.ends_with("-proxy");
        let is_own = NOT_SHARED.contains(&flag.as_str())
            || flag.ends_with("-urls")
            || ["cert-file", "key-file", "trusted-ca-file"]
                .contains(&flag.trim_start_matches("peer-"));
        if !is_known || name.contains('-') {
            return Err(Error::Unknown(number, name.into()));
        } else if is_own {
            return Err(Error::NotShared(number, name.into()));
        } else if value.is_empty() && FILES.contains(&name) {
            return Err(Error::NoFile(number, name.into()));
        }
        given.insert(name.to_owned(), value);
    }
    given.retain(|_, value| !value.is_empty());
    if given.is_empty() { Err(Error::Empty) } else { Ok(given) }
}

/// Refuses all that a member would refuse or warn of.
fn check(given: &BTreeMap<String, String>) -> Result<(), Error> {
    match flags::read(Vec::new(), given.clone()) {
        Ok(Asked::Member(_, warnings)) if !warnings.is_empty() => {
            Err(Error::Invalid(format!("a member would warn: {}", warnings.join("; "))))
        }
        Ok(_) => Ok(()),
        Err(usage) => Err(Error::Invalid(usage.message.trim_end().into())),
    }
}

/// Reads the file that a variable names, and checks a CRL or backup key as a member would.
pub(super) fn read_file(variable: &str, path: &Path) -> Result<Vec<u8>, Error> {
    if variable == BACKUP_KEY {
        Target::with_access(&Location::Directory(".".into()), Some(path), &Access::default())
            .map_err(Error::Invalid)?;
    } else if variable.ends_with("_CRL_FILE") {
        revoked_serials(path)?;
    }
    fs::read(path).map_err(|error| Error::Read(path.into(), error))
}
