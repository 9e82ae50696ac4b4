//! Decides whether the keys of a prefix can be files, before any file is written.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorra_net::proto::KeyValue;

use super::directory::INCOMPLETE;
use super::listed;
use crate::go;

const SEGMENT_BYTES_MAX: usize = 255;
/// The length limit of a relative path. It leaves a quarter of Linux's `PATH_MAX` for the directory that
/// holds the files.
const PATH_BYTES_MAX: usize = 3072;

/// The contents of files, by their relative paths.
pub(super) type Files = BTreeMap<Bytes, Bytes>;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum BadName {
    #[error("has an empty path segment")]
    Empty,
    #[error("has the path segment . or ..")]
    Dots,
    /// The path has a `.git` component. Git would run commands that it finds in such a directory.
    #[error("has the path segment .git")]
    Git,
    #[error("has the reserved path segment {INCOMPLETE}")]
    Reserved,
    #[error("contains a NUL byte")]
    Nul,
    #[error("is longer than {PATH_BYTES_MAX} bytes, or has a segment over {SEGMENT_BYTES_MAX}")]
    TooLong,
    #[error("needs a directory in place of the key {}", go::quote(.0))]
    BelowFile(Bytes),
}

#[derive(Debug, thiserror::Error)]
#[error(
    "these keys cannot be files. Rename or delete them:{}",
    listed(.0.iter().map(|(key, reason)| format!("{} {reason}", go::quote(key))))
)]
pub(super) struct BadKeys(Vec<(Bytes, BadName)>);

/// The files for `pairs`, whose keys all begin with `prefix`.
pub(super) fn from_keys(prefix: &str, pairs: &[KeyValue]) -> Result<Files, BadKeys> {
    let file = |pair: &KeyValue| (pair.key.slice(prefix.len()..), pair.value.clone());
    let files = Files::from_iter(pairs.iter().map(file));
    let bad = Vec::from_iter(pairs.iter().filter_map(|KeyValue { key, .. }| {
        let name = &key[prefix.len()..];
        let reason = check(name).err().or_else(|| {
            let file = parents(name).find(|parent| files.contains_key(*parent))?;
            Some(BadName::BelowFile(key.slice(..prefix.len() + file.len())))
        });
        Some((key.clone(), reason?))
    }));
    if bad.is_empty() { Ok(files) } else { Err(BadKeys(bad)) }
}

/// Checks one relative path.
pub(super) fn check(name: &[u8]) -> Result<(), BadName> {
    name.split(|byte| *byte == b'/').try_for_each(|segment| match segment {
        b"" => Err(BadName::Empty),
        b"." | b".." => Err(BadName::Dots),
        _ if segment.eq_ignore_ascii_case(b".git") => Err(BadName::Git),
        _ if segment == INCOMPLETE.as_bytes() => Err(BadName::Reserved),
        _ if segment.contains(&0) => Err(BadName::Nul),
        _ if segment.len() > SEGMENT_BYTES_MAX || name.len() > PATH_BYTES_MAX => {
            Err(BadName::TooLong)
        }
        _ => Ok(()),
    })
}

/// The directories above a relative path, outermost first.
pub(super) fn parents(name: &[u8]) -> impl Iterator<Item = &[u8]> {
    memchr::memchr_iter(b'/', name).map(|slash| &name[..slash])
}

#[cfg(test)]
mod tests {
    use std::path::{Component, Path};

    use proptest::prelude::*;

    use super::*;

    fn pair(name: impl AsRef<str>) -> KeyValue {
        KeyValue { key: format!("/p/{}", name.as_ref()).into(), ..Default::default() }
    }

    #[test]
    fn each_bad_key_is_named_with_its_reason() {
        let long = "x".repeat(256);
        let names = ["a", "a-b", &long[1..], "", "../x", "b/.git/config", "n\0", &long, "a/b"];
        let (keys, reasons): (Vec<_>, Vec<_>) =
            from_keys("/p/", &names.map(pair)).expect_err("bad keys").0.into_iter().unzip();
        assert_eq!(keys, names.map(|name| pair(name).key)[3..]);
        use BadName::*;
        assert_eq!(reasons, [Empty, Dots, Git, Nul, TooLong, BelowFile("/p/a".into())]);
    }

    proptest! {
        #[test]
        fn exactly_the_plain_paths_without_conflicts_are_accepted(
            names in prop::collection::btree_set("(a|a|a/a|/|\\.){0,3}", 1..4),
        ) {
            let is_plain = |name: &String| {
                let normal = Path::new(name).components().filter(|it| matches!(it, Component::Normal(_)));
                normal.count() == name.split('/').count()
                    && !names.iter().any(|other| other.starts_with(&format!("{name}/")))
            };
            let files = from_keys("/p/", &Vec::from_iter(names.iter().map(pair)));
            prop_assert_eq!(files.is_ok(), names.iter().all(is_plain));
        }
    }
}
