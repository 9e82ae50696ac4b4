//! `If-Match` and `If-None-Match` (RFC 9110, section 13). The entity tag of a key is its `mod_revision`,
//! and a key that does not exist has the revision zero.

use quorra_core::store::v3::{Compare, CompareResult, CompareTarget, Interval};

use super::error::{Error, shown};
use super::query::decimal;
use crate::http::Headers;

const TAGS_MAX: usize = 64;
const EXPECTED: &str = "*, or up to 64 revisions in double quotes. Keep a shell from removing \
                        them, as in -H 'If-Match: \"7\"'";
/// No key has this revision.
const IMPOSSIBLE: i64 = -1;

#[derive(Debug, Default)]
pub(super) struct Conditions {
    required: Option<Tags>,
    excluded: Option<Tags>,
}

#[derive(Debug)]
enum Tags {
    Any,
    /// The listed revisions, without the tags that can never match.
    Revisions(Vec<i64>),
}

impl Tags {
    fn of_header(headers: &Headers, name: &'static str, weak: bool) -> Result<Option<Self>, Error> {
        if headers.first(name).is_none() {
            return Ok(None);
        }
        let text = Vec::from_iter(headers.all(name)).join(&b',');
        let invalid = || Error::Value { name, given: shown(&text), expected: EXPECTED };
        Self::parse(text.trim_ascii(), weak).ok_or_else(invalid).map(Some)
    }

    /// An empty list is refused, because it usually comes from an unset shell variable.
    fn parse(mut rest: &[u8], accepts_weak: bool) -> Option<Self> {
        if rest == b"*" {
            return Some(Self::Any);
        }
        let mut revisions = Vec::new();
        for count in 0..=TAGS_MAX {
            let Some(start) = rest.iter().position(|byte| !b", \t".contains(byte)) else {
                return (count > 0).then_some(Self::Revisions(revisions));
            };
            let weak = rest[start..].strip_prefix(b"W/");
            let opened = weak.unwrap_or_else(|| &rest[start..]).strip_prefix(b"\"")?;
            let (tag, closed) = opened.split_at(memchr::memchr(b'"', opened)?);
            let can_match = !tag.starts_with(b"0") && (accepts_weak || weak.is_none());
            revisions.extend(decimal(tag).filter(|_| can_match));
            rest = closed[1..].trim_ascii_start();
            if !matches!(rest, [] | [b',', ..]) {
                return None;
            }
        }
        None
    }

    fn contain(&self, revision: i64) -> bool {
        match self {
            Self::Any => revision > 0,
            Self::Revisions(revisions) => revisions.contains(&revision),
        }
    }
}

impl Conditions {
    pub(super) fn parse(headers: &Headers) -> Result<Self, Error> {
        Ok(Self {
            required: Tags::of_header(headers, "If-Match", false)?,
            excluded: Tags::of_header(headers, "If-None-Match", true)?,
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.required.is_none() && self.excluded.is_none()
    }

    /// Whether `If-Match` holds.
    pub(super) fn matches(&self, revision: i64) -> bool {
        self.required.as_ref().is_none_or(|tags| tags.contain(revision))
    }

    /// Whether both headers hold.
    pub(super) fn hold(&self, revision: i64) -> bool {
        self.matches(revision) && !self.excluded.as_ref().is_some_and(|it| it.contain(revision))
    }

    /// Transaction comparisons that imply [`Self::hold`].
    ///
    /// A transaction has no "or", so only one of the tags in `If-Match` is compared: `seen` if it is listed,
    /// or else the first. If the comparisons fail although the key's revision satisfies the headers, the
    /// caller retries with that revision as `seen`.
    pub(super) fn compares(&self, key: &Interval, seen: i64) -> Vec<Compare> {
        use CompareResult::{Equal, Greater, NotEqual};
        let mut compares = Vec::from_iter(self.required.as_ref().map(|tags| match tags {
            Tags::Any => compare(key, Greater, 0),
            _ if tags.contain(seen) => compare(key, Equal, seen),
            Tags::Revisions(all) => compare(key, Equal, *all.first().unwrap_or(&IMPOSSIBLE)),
        }));
        match &self.excluded {
            Some(Tags::Any) => compares.push(compare(key, Equal, 0)),
            Some(Tags::Revisions(all)) => {
                compares.extend(all.iter().map(|it| compare(key, NotEqual, *it)));
            }
            None => {}
        }
        compares
    }
}

/// Compares the `mod_revision` of a key.
pub(super) fn compare(key: &Interval, result: CompareResult, revision: i64) -> Compare {
    Compare { interval: key.clone(), target: CompareTarget::Mod(revision), result }
}

pub(super) fn never(key: &Interval) -> Compare {
    compare(key, CompareResult::Equal, IMPOSSIBLE)
}
