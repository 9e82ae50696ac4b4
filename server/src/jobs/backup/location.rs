//! The URL or path of a backup target.

use std::fmt;
use std::path::PathBuf;

const FORMS: &str = "expected file:///DIRECTORY (with three slashes), s3://BUCKET/PREFIX, \
                     gs://BUCKET/PREFIX or az://CONTAINER/PREFIX";
/// The name of an object has at most 1,024 bytes at all three providers.
const PREFIX_BYTES_MAX: usize = 1024;

/// Where a target is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// A local or mounted directory.
    Directory(PathBuf),
    /// Objects in an S3 bucket.
    S3 {
        /// The bucket's name.
        bucket: String,
        /// Empty, or it ends with a slash.
        prefix: String,
    },
    /// Objects in Google Cloud Storage.
    Gcs {
        /// The bucket's name.
        bucket: String,
        /// Empty, or it ends with a slash.
        prefix: String,
    },
    /// Blobs in Azure Blob Storage.
    Azure {
        /// The container's name.
        container: String,
        /// Empty, or it ends with a slash.
        prefix: String,
    },
}

impl Location {
    /// Parses a `file://`, `s3://`, `gs://` or `az://` URL, or a path.
    ///
    /// # Errors
    /// What is wrong. It does not quote the text, which may hold a password.
    pub fn parse(text: &str) -> Result<Self, String> {
        match text.split_once("://") {
            Some(("s3", rest)) => split(rest).map(|(bucket, prefix)| Self::S3 { bucket, prefix }),
            Some(("gs", rest)) => split(rest).map(|(bucket, prefix)| Self::Gcs { bucket, prefix }),
            Some(("az", rest)) => {
                split(rest).map(|(container, prefix)| Self::Azure { container, prefix })
            }
            Some(("file", path)) if path.starts_with('/') => Ok(Self::Directory(path.into())),
            None if looks_remote(text) => Err(format!(
                "{FORMS}. A network share such as HOST:/PATH or //HOST/SHARE must be mounted first. \
                 If a local path is meant, begin it with ./ or a single /"
            )),
            None if text.starts_with("~/") => Err(format!("{FORMS}. A ~ is not expanded")),
            None if !text.trim().is_empty() => Ok(Self::Directory(text.into())),
            _ => Err(FORMS.into()),
        }
    }

    /// The parent, and the last component of the path.
    pub(crate) fn split_file(&self) -> Option<(Self, String)> {
        let mut parent = self.clone();
        let name = match &mut parent {
            Self::Directory(path) => {
                let name = path.file_name()?.to_str()?.to_owned();
                path.pop();
                if path.as_os_str().is_empty() {
                    path.push(".");
                }
                name
            }
            Self::S3 { prefix, .. } | Self::Gcs { prefix, .. } | Self::Azure { prefix, .. } => {
                prefix.pop()?;
                prefix.split_off(prefix.rfind('/').map_or(0, |slash| slash + 1))
            }
        };
        Some((parent, name))
    }
}

/// Splits `BUCKET/PREFIX`.
fn split(text: &str) -> Result<(String, String), String> {
    let (bucket, prefix) = text.split_once('/').unwrap_or((text, ""));
    let is_name = bucket.starts_with(|it: char| it.is_ascii_alphanumeric())
        && bucket.chars().all(|it| it.is_ascii_alphanumeric() || "-._".contains(it));
    if !is_name || prefix.contains('?') {
        return Err(format!(
            "{FORMS}. The endpoint and the credentials belong in the provider's variables, such as \
             AWS_ENDPOINT_URL"
        ));
    }
    let parts = prefix.split('/').filter(|part| !part.is_empty());
    if parts.clone().any(|part| part == "." || part == "..") || prefix.contains(char::is_control) {
        return Err("a prefix cannot contain control characters, or . or .. between slashes".into());
    }
    if text.len() > PREFIX_BYTES_MAX {
        return Err(format!("the bucket and the prefix can have at most {PREFIX_BYTES_MAX} bytes"));
    }
    Ok((bucket.into(), parts.flat_map(|it| [it, "/"]).collect()))
}

/// Whether this is a mistyped URL, or a remote place as NFS, scp, rclone or SMB spell it.
/// A file name with a time of day in it is neither.
fn looks_remote(text: &str) -> bool {
    let has_host = match text.split_once('/') {
        Some((first, _)) => first.contains(':'),
        None => text.split(':').skip(1).any(|it| !it.starts_with(|it: char| it.is_ascii_digit())),
    };
    let starts = ["//", r"\\", "s3:", "gs:", "az:", "file:", "s3//", "gs//", "az//", "file//"];
    has_host || starts.iter().any(|start| text.starts_with(start))
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (scheme, bucket, prefix) = match self {
            Self::Directory(path) if path.is_absolute() => {
                return write!(f, "file://{}", path.display());
            }
            Self::Directory(path) => return path.display().fmt(f),
            Self::S3 { bucket, prefix } => ("s3", bucket, prefix),
            Self::Gcs { bucket, prefix } => ("gs", bucket, prefix),
            Self::Azure { container, prefix } => ("az", container, prefix),
        };
        write!(f, "{scheme}://{bucket}/{}", prefix.trim_end_matches('/'))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locations_are_parsed_and_errors_quote_no_password() {
        for (text, shown) in [
            ("file:///var/backups", "file:///var/backups"),
            ("/var/back:ups", "file:///var/back:ups"),
            ("./nas:/a", "./nas:/a"),
            ("at-12:30:00.db", "at-12:30:00.db"),
            ("s3://bucket", "s3://bucket/"),
            ("s3://bucket//a/b/", "s3://bucket/a/b"),
            ("gs://bucket/a", "gs://bucket/a"),
            ("az://container/a", "az://container/a"),
        ] {
            assert_eq!(Location::parse(text).expect(text).to_string(), shown);
        }
        let wrong = r" file://var s3:/b s3//b s3://key:secret@b s3://b/../a az://b/a?secret ftp://b ~/a nas:/a me@nas:a nas:9000/b [::1]:/a //nas/a \\nas\a";
        for text in wrong.split(' ') {
            assert!(!Location::parse(text).expect_err(text).contains("secret"));
        }
    }

    #[test]
    fn a_file_is_split_from_its_parent() {
        let parse = |text| Location::parse(text).expect(text);
        for (text, parent) in
            [("s3://b/f", "s3://b"), ("az://b/p/f", "az://b/p"), ("/p/f", "/p"), ("f", ".")]
        {
            assert_eq!(parse(text).split_file(), Some((parse(parent), "f".into())));
        }
        assert_eq!(parse("gs://b").split_file(), None);
    }
}
