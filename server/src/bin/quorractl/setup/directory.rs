//! The layout of the directory that `init` writes and `cert` extends.

use std::fs::{self, DirBuilder, File};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use quorra::system::atomic_file::AtomicFile;
use quorra::util::shell::quote;

use super::error::Error;

/// The settings that all members share.
pub(super) const SETTINGS_FILE: &str = "settings.env";

/// The hosts of `init --san`, one in each line. Later members' certificates get them too.
pub(super) const SAN_FILE: &str = "san";

/// The listeners that have a CA each, so that a client's certificate never passes as a peer's.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Client,
    Peer,
}

impl Side {
    pub(super) const BOTH: [Self; 2] = [Self::Client, Self::Peer];

    pub(super) fn ca_file(self) -> &'static str {
        match self {
            Self::Client => "ca.crt",
            Self::Peer => "peer-ca.crt",
        }
    }

    pub(super) fn crl_file(self) -> &'static str {
        match self {
            Self::Client => "ca.crl",
            Self::Peer => "peer-ca.crl",
        }
    }

    pub(super) fn crl_variable(self) -> &'static str {
        match self {
            Self::Client => "ETCD_CLIENT_CRL_FILE",
            Self::Peer => "ETCD_PEER_CRL_FILE",
        }
    }

    /// The name of a member's certificate and key, without the extension.
    pub(super) fn stem(self) -> &'static str {
        match self {
            Self::Client => "server",
            Self::Peer => "peer",
        }
    }
}

pub(super) struct Directory(PathBuf);

impl Directory {
    pub(super) fn new(path: &str) -> Result<Self, String> {
        match path {
            "" => Err("--dir is empty. Give a directory, or leave the flag out".into()),
            _ if path.starts_with('~') => Err(format!(
                "the ~ in --dir={path} is not expanded. Use $HOME, or ./{path} if that is the directory's name"
            )),
            _ => Ok(Self(path.into())),
        }
    }

    /// Locks the directory, so that concurrent commands cannot overwrite each other's CRL changes. `None` if
    /// the directory does not exist yet, or its file system cannot lock it.
    pub(super) fn lock(&self) -> Option<File> {
        File::open(&self.0).ok().filter(|directory| directory.lock().is_ok())
    }

    /// The names of the members that have a subdirectory in `members`, sorted.
    pub(super) fn member_names(&self) -> Result<Vec<String>, Error> {
        if !is_cluster_directory(&self.0) {
            return Err(Error::NoCluster(self.quoted("")));
        }
        let path = self.join("members");
        let entries: Vec<fs::DirEntry> = match fs::read_dir(&path).and_then(Iterator::collect) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            entries => entries.map_err(|error| Error::Read(path, error))?,
        };
        let members = entries.iter().filter(|entry| entry.path().is_dir());
        let mut names = Vec::from_iter(members.map(|it| it.file_name().display().to_string()));
        names.retain(|name| checked_name(name).is_ok());
        names.sort();
        Ok(names)
    }

    /// Whether `settings.env` exists or once did. A member's `member-list` file shows that it did, because
    /// that file is written when the shared settings are applied to the member's directory.
    pub(super) fn has_shared_settings(&self) -> bool {
        let is_synced = |name: &String| self.member(name).join("member-list").exists();
        self.join(SETTINGS_FILE).exists() || self.member_names().iter().flatten().any(is_synced)
    }

    pub(super) fn join(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// A path as one word for a shell.
    pub(super) fn quoted(&self, name: &str) -> String {
        quote(&self.join(name).to_string_lossy())
    }

    pub(super) fn client(&self, name: &str) -> PathBuf {
        self.join(&format!("clients/{name}.crt"))
    }

    pub(super) fn member(&self, name: &str) -> PathBuf {
        self.join("members").join(name)
    }

    pub(super) fn member_certificate(&self, name: &str, side: Side) -> PathBuf {
        self.member(name).join(format!("{}.crt", side.stem()))
    }

    /// Where a certificate of this directory is kept after its renewal.
    pub(super) fn replaced(&self, certificate: &Path, suffix: &str) -> PathBuf {
        let relative = certificate.strip_prefix(&self.0).expect("it lies in this directory");
        self.join("replaced").join(relative).with_extension(format!("{suffix}.crt"))
    }
}

/// Whether `init` has written this directory.
pub(crate) fn is_cluster_directory(path: &Path) -> bool {
    path.join("cluster-token").exists()
}

/// Creates or replaces a file with one rename.
pub(super) fn replace(path: &Path, mode: u32, content: &[u8]) -> Result<(), Error> {
    let write = || {
        DirBuilder::new().recursive(true).mode(0o700).create(path.with_file_name(""))?;
        AtomicFile::remove_abandoned(path);
        let new = AtomicFile::create(path, mode)?;
        new.file().write_all(content)?;
        new.publish()
    };
    write().map_err(|error| Error::Write(path.into(), error))
}

/// Validates the name of a member or client. It becomes part of paths, of settings that a shell reads, and of
/// a certificate's common name, which has at most 64 bytes including `member:`.
pub(super) fn checked_name(name: &str) -> Result<&str, String> {
    let is_valid = name.len() <= 57
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-@".contains(c));
    is_valid.then_some(name).ok_or_else(|| {
        format!("invalid name {name:?}. Use up to 57 of the characters A-Z a-z 0-9 . _ - @, and begin with a letter or digit")
    })
}
