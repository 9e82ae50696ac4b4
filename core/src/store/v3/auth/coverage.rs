//! The keys that a role covers, so that a key is found without looking at every permission.

use alloc::vec::Vec;

use bytes::Bytes;

use super::{Access, Permission};

/// Keys from the first one up to, and without, the second; without one there is no end.
type Span = (Bytes, Option<Bytes>);

/// # Invariants
/// - In each list spans ascend, and between two of them lie keys that neither covers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Coverage {
    read: Vec<Span>,
    write: Vec<Span>,
}

impl Coverage {
    /// `permissions` are in the order of their keys.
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

    /// Up to where everything is covered from this key on: some key, or for ever. None if the key
    /// itself is not.
    pub(super) fn reaches(&self, access: Access, key: &[u8]) -> Option<Option<&Bytes>> {
        let spans = if access == Access::Read { &self.read } else { &self.write };
        let behind = spans.partition_point(|(start, _)| start[..] <= *key);
        let (_, end) = spans.get(behind.checked_sub(1)?)?;
        end.as_ref().is_none_or(|end| *key < end[..]).then_some(end.as_ref())
    }
}

/// Joins the spans that touch or overlap. They come in the order of their starts.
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

/// The first key behind this one.
fn next_key(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

/// Whether an end lies further than another one.
fn is_beyond(end: Option<&Bytes>, other: Option<&Bytes>) -> bool {
    match (end, other) {
        (_, None) => false,
        (None, Some(_)) => true,
        (Some(end), Some(other)) => end > other,
    }
}
