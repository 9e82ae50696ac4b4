//! A *release* is the record that `apply --message` writes in the same transaction as its changes.
//!
//! Release 7 of `/app/` has the key `quorra-releases:/app//0000000007`. It lies outside the prefix, even
//! outside `/`. No applied prefix has an empty segment, so the releases of `/app/x/` are a separate range.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use clap::Arg;
use quorra_net::grpc::Code;
use quorra_net::proto::{Compare, KeyValue, RangeRequest, RangeResponse, RequestOp};
use serde::{Deserialize, Serialize};

use super::plan::Plan;
use crate::failure::Failure;
use crate::flags::Flags;
use crate::v3::client::{Client, Kind, wait};
use crate::v3::options::{invalid, text};
use crate::v3::revision_reader::{Query, ReadError, RevisionReader, request};
use crate::{bulk_txn, connect};

pub(super) const ROOT: &str = "quorra-releases:";
/// How many releases of a prefix are kept.
const RELEASES_MAX: u64 = 1000;
const MESSAGE_BYTES_MAX: usize = 16 << 10;
const AUTHOR_BYTES_MAX: usize = 256;
/// The size limit of a release's list of changed keys. Further changes are only counted.
const CHANGES_BYTES_MAX: usize = 32 << 10;

pub(super) fn flags() -> [Arg; 2] {
    let message = "Record a release with this message, for config log. This needs read and write \
                   permission on quorra-releases:PREFIX.";
    let author = "Author of the release [default: --user, the common name of --cert, or $USER].";
    [
        text("message", "TEXT", message).short('m'),
        text("author", "NAME", author).requires("message"),
    ]
}

#[derive(Debug, thiserror::Error)]
pub(super) enum ReleaseError {
    #[error(transparent)]
    Read(ReadError),
    #[error(
        "permission denied for the releases. To grant it, run: quorractl role grant-permission ROLE \
         {} --prefix {}",
        .0, quorra::util::shell::quote(.1)
    )]
    Denied(&'static str, String),
}

impl ReleaseError {
    fn new(error: ReadError, needed: &'static str, prefix: &str) -> Self {
        match error.code() {
            Some(Code::PermissionDenied) => Self::Denied(needed, permission(prefix)),
            _ => Self::Read(error),
        }
    }
}

/// The prefix that covers the releases of `prefix`, and of all prefixes below it.
pub(super) fn permission(prefix: &str) -> String {
    format!("{ROOT}{prefix}")
}

fn all_of(prefix: &str) -> Query {
    Query::Prefix(format!("{ROOT}{prefix}/"))
}

fn key_of(prefix: &str, number: u64) -> String {
    format!("{ROOT}{prefix}/{number:010}")
}

/// The release number in `key`. `None` for a key that another program has put among the releases.
pub(super) fn number_of(prefix: &str, key: &[u8]) -> Option<u64> {
    let number = str::from_utf8(key).ok()?.rsplit('/').next()?.parse().ok()?;
    (number < u64::MAX && key_of(prefix, number).as_bytes() == key).then_some(number)
}

/// The stored releases, oldest first.
pub(super) fn read(client: &Client, prefix: &str) -> Result<Vec<KeyValue>, ReleaseError> {
    let read = wait(RevisionReader::new(client, None).read(&all_of(prefix)));
    Ok(read.map_err(|error| ReleaseError::new(error, "read", prefix))?.0)
}

/// What the user says about a release.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Note {
    pub(super) author: String,
    pub(super) message: String,
    pub(super) time: String,
}

impl Note {
    pub(super) fn of_flags(flags: &Flags<'_>, client: &Client) -> Result<Option<Self>, Failure> {
        let Some(message) = flags.text("message") else { return Ok(None) };
        for (flag, limit) in [("message", MESSAGE_BYTES_MAX), ("author", AUTHOR_BYTES_MAX)] {
            if flags.text(flag).is_some_and(|text| text.len() > limit) {
                return Err(invalid(format!("--{flag} is longer than {limit} bytes. Shorten it")));
            }
        }
        let author = flags
            .text("author")
            .map(String::from)
            .or_else(|| Some(client.settings().user.as_ref()?.0.clone()))
            .or_else(|| common_name(flags))
            .or_else(|| std::env::var("USER").ok().filter(|name| !name.is_empty()))
            .unwrap_or_else(|| format!("uid {}", rustix::process::getuid().as_raw()));
        Ok(Some(Self {
            author,
            message: message.into(),
            time: format!("{:.0}", jiff::Timestamp::now()),
        }))
    }
}

fn common_name(flags: &Flags<'_>) -> Option<String> {
    let file = connect::file(flags, "cert", "CERT_FILE").filter(|path| path.is_file())?;
    let bytes = std::fs::read(file).ok()?;
    x509_parser::pem::Pem::iter_from_buffer(&bytes)
        .map_while(Result::ok)
        .find(|it| it.label == "CERTIFICATE")?
        .parse_x509()
        .ok()?
        .subject()
        .iter_common_name()
        .next()?
        .as_str()
        .ok()
        .map(String::from)
}

#[derive(Serialize, Deserialize)]
pub(super) struct ChangedKey {
    pub(super) action: String,
    /// In base64.
    pub(super) key: String,
}

/// What is stored for a release, as JSON. It lists the changed keys without their values, so it never keeps a
/// deleted secret.
#[derive(Serialize, Deserialize)]
pub(super) struct Release {
    #[serde(flatten)]
    pub(super) note: Note,
    pub(super) created: usize,
    pub(super) updated: usize,
    pub(super) deleted: usize,
    pub(super) changes: Vec<ChangedKey>,
}

impl Release {
    fn new(note: &Note, plan: &Plan) -> Self {
        let ([created, updated, deleted], mut room) = (plan.counts(), CHANGES_BYTES_MAX);
        let changes = plan.changes.iter().map_while(|change| {
            let key = STANDARD.encode(&change.key);
            room = room.checked_sub(key.len() + r#"{"action":"update","key":""},"#.len())?;
            Some(ChangedKey { action: change.action().into(), key })
        });
        Self { note: note.clone(), created, updated, deleted, changes: changes.collect() }
    }
}

/// The next release of a prefix.
pub(super) struct Pending {
    pub(super) number: u64,
    key: String,
    value: Bytes,
    /// The key of the old release that is deleted to stay within `RELEASES_MAX`.
    expired: Option<String>,
}

impl Pending {
    pub(super) fn new(
        client: &Client,
        prefix: &str,
        note: &Note,
        plan: &Plan,
    ) -> Result<Self, ReleaseError> {
        let (key, range_end) = all_of(prefix).range();
        let range =
            RangeRequest { key: key.clone(), range_end, keys_only: true, ..Default::default() };
        let found: RangeResponse =
            wait(request(client, "etcdserverpb.KV/Range", &range, Kind::Read)).map_err(
                |error| ReleaseError::new(ReadError::Call(key, error), "readwrite", prefix),
            )?;
        let number =
            found.kvs.iter().filter_map(|it| number_of(prefix, &it.key)).max().unwrap_or(0) + 1;
        Ok(Self {
            number,
            key: key_of(prefix, number),
            value: serde_json::to_vec(&Release::new(note, plan)).expect("it is plain data").into(),
            expired: number.checked_sub(RELEASES_MAX).map(|number| key_of(prefix, number)),
        })
    }

    /// A comparison that fails if a concurrent apply has already written a release with this number.
    pub(super) fn condition(&self) -> Compare {
        bulk_txn::no_put_after((self.key.clone().into(), Bytes::new()), 0)
    }

    pub(super) fn writes(&self) -> impl Iterator<Item = RequestOp> {
        let deletion = self.expired.clone().map(|key| bulk_txn::write(key.into(), None, 0));
        deletion.into_iter().chain([bulk_txn::write(
            self.key.clone().into(),
            Some(self.value.clone()),
            0,
        )])
    }

    pub(super) fn is_stored(&self, client: &Client) -> bool {
        let read = wait(RevisionReader::new(client, None).read(&Query::Key(self.key.clone())));
        read.is_ok_and(|(pairs, _)| pairs.iter().any(|it| it.value == self.value))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_release_is_in_no_prefix_and_only_in_its_own_log(
            own in "(/|a/)([a0]/){0,2}", other in "(/|a/)([a0]/){0,2}", number in 1..1_u64 << 33,
        ) {
            let (key, (start, end)) = (Bytes::from(key_of(&own, number)), all_of(&other).range());
            prop_assert!(!key.starts_with(other.as_bytes()));
            prop_assert_eq!((start..end).contains(&key), own == other);
            prop_assert_eq!(key.starts_with(permission(&other).as_bytes()), own.starts_with(&other));
            prop_assert_eq!(number_of(&other, &key), (own == other).then_some(number));
            prop_assert!(key < key_of(&own, number + 1));
        }
    }
}
