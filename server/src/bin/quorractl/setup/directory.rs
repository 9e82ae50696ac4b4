//! The layout of the directory that `init` writes and `cert` extends.

use std::path::{Path, PathBuf};

use quorra::shell::quote;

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

/// A name becomes part of paths, of settings that a shell reads, and of a common name of 64 bytes.
pub(super) fn checked_name(name: &str) -> Result<&str, String> {
    let is_valid = name.len() <= 57
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-@".contains(c));
    is_valid.then_some(name).ok_or_else(|| {
        format!("invalid name {name:?}. Use up to 57 of the characters A-Z a-z 0-9 . _ - @, and begin with a letter or digit")
    })
}
