//! The key ranges that a role covers, merged and sorted so that a permission check is one binary search.

use alloc::vec::Vec;

use bytes::Bytes;

use super::{Access, Permission};

/// A key range with an inclusive start and an exclusive end. An end of `None` is unbounded.
type Span = (Bytes, Option<Bytes>);

/// # Invariants
/// - The spans of each list are sorted, and neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Coverage {
    read: Vec<Span>,
    write: Vec<Span>,
}

impl Coverage {
    /// `permissions` must be sorted by key.
    pub(super) fn of(permissions: &[Permission]) -> Self {
        let spans = |wanted: Access| {
            merged(permissions.iter().filter(|found| found.access.has(wanted)).map(span))
        };
        Self { read: spans(Access::Read), write: spans(Access::Write) }
    }

    /// What any of these covers.
    pub(super) fn union<'a>(all: impl Iterator<Item = &'a Self> + Clone) -> Self {
        let spans = |list: fn(&Self) -> &[Span]| {
            let mut spans = Vec::from_iter(all.clone().flat_map(list).cloned());
            spans.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
            merged(spans.into_iter())
        };
        Self { read: spans(|it| &it.read), write: spans(|it| &it.write) }
    }

    /// How many spans it has.
    pub(super) fn spans(&self) -> usize {
        self.read.len() + self.write.len()
    }

    /// Whether all keys from `start` up to `end` are covered.
    pub(super) fn covers(&self, access: Access, start: &[u8], end: Option<&Bytes>) -> bool {
        let is_empty = end.is_some_and(|end| end[..] <= *start);
        is_empty || self.reaches(access, start).is_some_and(|reached| !is_beyond(end, reached))
    }

    /// The end of the span that contains `key`: `Some(None)` if it is unbounded, and `None` if the key is not
    /// covered.
    pub(super) fn reaches(&self, access: Access, key: &[u8]) -> Option<Option<&Bytes>> {
        let spans = if access == Access::Read { &self.read } else { &self.write };
        let behind = spans.partition_point(|(start, _)| start[..] <= *key);
        let (_, end) = spans.get(behind.checked_sub(1)?)?;
        end.as_ref().is_none_or(|end| *key < end[..]).then_some(end.as_ref())
    }
}

/// Merges spans that touch or overlap. The input must be sorted by start key.
fn merged(sorted: impl Iterator<Item = Span>) -> Vec<Span> {
    let mut spans: Vec<Span> = Vec::new();
    for (start, end) in sorted {
        match spans.last_mut() {
            Some((_, last)) if last.as_ref().is_none_or(|last| start <= *last) => {
                if is_beyond(end.as_ref(), last.as_ref()) {
                    *last = end;
                }
            }
            _ => spans.push((start, end)),
        }
    }
    spans
}

fn span(permission: &Permission) -> Span {
    let end = match &permission.end()[..] {
        [] => Some(next_key(permission.key())),
        [0] => None,
        _ => Some(permission.end().clone()),
    };
    (permission.key().clone(), end)
}

/// The smallest key that is greater than `key`.
fn next_key(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

/// Whether `end` is greater than `other`, where `None` is unbounded.
fn is_beyond(end: Option<&Bytes>, other: Option<&Bytes>) -> bool {
    match (end, other) {
        (_, None) => false,
        (None, Some(_)) => true,
        (Some(end), Some(other)) => end > other,
    }
}
