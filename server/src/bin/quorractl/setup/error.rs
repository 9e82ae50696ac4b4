//! Why the shared settings or the certificates of a cluster's directory cannot be used.

use std::io;
use std::path::PathBuf;

use quorra::transport::tls::CertificateError;

use super::env_file::SyntaxError;

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("cannot read {path}: {1}", path = .0.display())]
    Read(PathBuf, io::Error),
    #[error("cannot write {path}: {1}. Fix that, and repeat the command", path = .0.display())]
    Write(PathBuf, io::Error),
    #[error("{0} holds no cluster. Set --dir to the directory that \"quorractl init\" has written")]
    NoCluster(String),
    #[error("settings.env, line {0}: {1}")]
    Syntax(usize, SyntaxError),
    #[error("settings.env, line {0}: {1} is unknown. Write a flag of quorra as in ETCD_BACKUP_TO")]
    Unknown(usize, String),
    #[error("settings.env, line {0}: {1} cannot be shared. Set it for one member")]
    NotShared(usize, String),
    #[error("settings.env, line {0}: {1} is empty. Name a file, or remove the line")]
    NoFile(usize, String),
    #[error("settings.env has no settings. Restore it: each member's quorra.env has the last ones")]
    Empty,
    #[error("{1} revokes certificates, but settings.env names no CRL. Add the line {0}={1}")]
    UnusedCrl(&'static str, &'static str),
    /// Holds the reason, usually the message that the server would print for these settings.
    #[error("the shared settings are invalid: {0}")]
    Invalid(String),
    #[error("{path} lacks a peer URL, or the name that its directory has. Correct it, or move its directory away", path = .0.display())]
    NoMember(PathBuf),
    #[error("{0} has no member or client named {1}. Check the name and --dir")]
    NoSuchName(String, String),
    #[error("{0} is both a member and a client. Give the path of the certificate instead")]
    Ambiguous(String),
    #[error("{path} is not a member's or client's certificate of this cluster. Check --dir", path = .0.display())]
    Foreign(PathBuf),
    #[error("{0}, so nothing was revoked. Name that CRL in settings.env instead")]
    OwnCrl(String),
    #[error("{0}")]
    Usage(&'static str),
    #[error("{0}")]
    Ca(String),
    #[error(transparent)]
    Certificate(#[from] CertificateError),
}

impl From<Error> for String {
    fn from(error: Error) -> Self {
        error.to_string()
    }
}
