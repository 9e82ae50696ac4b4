//! The revisions at which one key was put or deleted.
//!
//! The *place* of a change is its `Revision`: the main revision and the operation within it.

use alloc::boxed::Box;
use alloc::vec::Vec;

use crate::store::fragmentation::CacheBypass;
use crate::store::v3::Revision;
use crate::store::v3::history::Moved;

/// Defragmentation does not copy a longer list, because that would stall the event loop.
const REALLOCATED_CHANGES_MAX: usize = 256;

/// The changes of one key, oldest first.
#[derive(Clone, Debug)]
pub(in crate::store::v3) enum Versions {
    /// One put. (Not a `Revision`: its padding would cost eight bytes a key.)
    One {
        /// See [`Revision`].
        main: i64,
        /// See [`Revision`].
        sub: u32,
    },
    /// A put and one more change. This keeps the deletion of a key cheap.
    Two { places: Box<[Revision; 2]>, is_ended: bool },
    /// Several changes, puts and tombstones.
    Many(Box<Several>),
}

/// The list of a key that has had more than two changes.
#[derive(Clone, Debug)]
pub(in crate::store::v3) struct Several {
    /// Ascending, without repetition.
    all: Vec<Revision>,
    /// The number of compacted entries at the front of `all`. They are removed only once they are half of the
    /// list, so that the rest is not shifted in each slice of a compaction.
    gone: usize,
    /// The newest is a tombstone.
    is_ended: bool,
}

impl Several {
    fn revisions(&self) -> &[Revision] {
        &self.all[self.gone..]
    }
}

impl Versions {
    /// A new key's only put.
    pub(in crate::store::v3) fn one(revision: Revision) -> Self {
        Self::One { main: revision.main, sub: revision.sub }
    }

    fn many(places: &[Revision], is_ended: bool) -> Self {
        Self::Many(Box::new(Several { all: places.into(), gone: 0, is_ended }))
    }

    /// All changes, if there are several.
    fn listed(&self) -> &[Revision] {
        match self {
            Self::One { .. } => &[],
            Self::Two { places, .. } => &places[..],
            Self::Many(several) => several.revisions(),
        }
    }

    /// Returns the same changes, in a new allocation unless the list is long. `self` must not be used
    /// afterwards.
    pub(in crate::store::v3) fn reallocate(&mut self, cache: &mut CacheBypass) -> Self {
        match &*self {
            Self::One { .. } => {}
            Self::Two { .. } => cache.prepare(size_of::<[Revision; 2]>()),
            Self::Many(several) if several.all.len() <= REALLOCATED_CHANGES_MAX => {
                cache.prepare(size_of::<Several>());
                cache.prepare(size_of_val(&several.all[..]));
            }
            Self::Many(_) => return core::mem::replace(self, Self::one(self.newest())),
        }
        self.clone()
    }

    /// The newest change.
    pub(in crate::store::v3) fn newest(&self) -> Revision {
        match self {
            Self::One { main, sub } => Revision { main: *main, sub: *sub },
            _ => *self.listed().last().expect("a key has a change"),
        }
    }

    /// The oldest change.
    pub(in crate::store::v3) fn oldest(&self) -> Revision {
        match self {
            Self::One { .. } => self.newest(),
            _ => *self.listed().first().expect("a key has a change"),
        }
    }

    /// How many changes there are.
    pub(in crate::store::v3) fn len(&self) -> usize {
        match self {
            Self::One { .. } => 1,
            _ => self.listed().len(),
        }
    }

    /// Removes the oldest `count` changes. At least one must remain.
    pub(in crate::store::v3) fn forget(&mut self, count: usize) {
        if let Self::Two { places, is_ended } = self
            && count > 0
        {
            assert!(count == 1, "a key keeps a change");
            *self = match *is_ended {
                true => Self::many(&places[1..], true),
                false => Self::one(places[1]),
            };
            return;
        }
        let Self::Many(several) = self else { return };
        several.gone += count;
        match *several.revisions() {
            [only] if !several.is_ended => *self = Self::one(only),
            [first, second] => {
                *self = Self::Two { places: Box::new([first, second]), is_ended: several.is_ended };
            }
            [] => panic!("a key without changes has gone"),
            _ if several.gone * 2 >= several.all.len() => {
                several.all.drain(..several.gone);
                several.gone = 0;
                several.all.shrink_to(several.all.len() * 2);
            }
            _ => {}
        }
    }

    /// How many changes there are before a place.
    pub(in crate::store::v3) fn count_before(&self, place: Revision) -> usize {
        match self {
            Self::One { .. } => usize::from(self.newest() < place),
            _ => self.listed().partition_point(|other| *other < place),
        }
    }

    /// The newest change at or before a place.
    pub(in crate::store::v3) fn newest_at(&self, at: Revision) -> Option<Revision> {
        if self.newest() <= at {
            return Some(self.newest());
        }
        match self {
            Self::One { .. } => None,
            _ => {
                let behind = self.listed().partition_point(|revision| *revision <= at);
                behind.checked_sub(1).map(|last| self.listed()[last])
            }
        }
    }

    /// The change just before the one at a place.
    pub(in crate::store::v3) fn before(&self, place: Revision) -> Option<Revision> {
        match self {
            Self::One { .. } => None,
            _ => {
                let behind = self.listed().partition_point(|revision| *revision < place);
                behind.checked_sub(1).map(|last| self.listed()[last])
            }
        }
    }

    /// Appends a put.
    pub(in crate::store::v3) fn put(&mut self, place: Revision) {
        self.push(place, false);
    }

    /// Appends a tombstone. The newest change must be a put.
    pub(in crate::store::v3) fn end(&mut self, place: Revision) {
        assert!(!self.is_ended(), "a tombstone ends a version");
        self.push(place, true);
    }

    fn push(&mut self, revision: Revision, is_ended: bool) {
        assert!(self.newest() < revision, "changes of a key are added in order");
        match self {
            Self::One { .. } => {
                *self = Self::Two { places: Box::new([self.newest(), revision]), is_ended };
            }
            Self::Two { places, .. } => {
                *self = Self::many(&[places[0], places[1], revision], is_ended);
            }
            Self::Many(several) => {
                several.all.push(revision);
                several.is_ended = is_ended;
            }
        }
    }

    /// Replaces each place that `moved` maps to a new one. The mapping must preserve their order.
    pub(in crate::store::v3) fn move_places(&mut self, moved: &Moved) {
        let rename = |place: Revision| moved.get(&place).copied().unwrap_or(place);
        match self {
            Self::One { .. } => *self = Self::one(rename(self.newest())),
            Self::Two { places, .. } => **places = places.map(rename),
            Self::Many(several) => {
                several.all.iter_mut().for_each(|place| *place = rename(*place));
            }
        }
    }

    /// Whether the newest change is a tombstone.
    pub(in crate::store::v3) fn is_ended(&self) -> bool {
        match self {
            Self::One { .. } => false,
            Self::Two { is_ended, .. } => *is_ended,
            Self::Many(several) => several.is_ended,
        }
    }

    /// All changes.
    pub(in crate::store::v3) fn iter(&self) -> impl Iterator<Item = Revision> + '_ {
        self.behind(None)
    }

    /// The changes after a place, or all changes for `None`.
    pub(in crate::store::v3) fn behind(
        &self,
        place: Option<Revision>,
    ) -> impl Iterator<Item = Revision> + '_ {
        let (one, many) = match self {
            Self::One { .. } => (Some(self.newest()), &[][..]),
            _ => {
                let revisions = self.listed();
                let is_before = |revision: &Revision| Some(*revision) <= place;
                (None, &revisions[revisions.partition_point(is_before)..])
            }
        };
        one.filter(|one| Some(*one) > place).into_iter().chain(many.iter().copied())
    }
}
