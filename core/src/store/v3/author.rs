//! The author and time of each change.
//!
//! Each version and each removal stores the timestamp of its log entry and the number of its author. Names
//! are interned, and a number is never reassigned. Neither time nor author is part of any hash, because
//! etcd's files do not record them.

use alloc::collections::BTreeMap;
use alloc::rc::Rc;
use alloc::vec::Vec;

use crate::codec::{DecodeError, Reader, Write};
use crate::time::WallTime;

/// The limit on the total size of all names, including their overhead.
const NAMES_BYTES_MAX: usize = 1 << 20;
const NAME_OVERHEAD_BYTES: usize = 64;
/// A longer name is recorded as `Author::OTHER`.
const NAME_BYTES_MAX: usize = 256;
/// The number of the first name.
const FIRST: usize = 2;

/// The author of a change, as a number in [`Authors`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Author(pub(in crate::store) u16);

impl Author {
    /// An unauthenticated client.
    pub const NOBODY: Self = Self(0);
    /// The cluster itself, as when a lease expires.
    pub const CLUSTER: Self = Self(1);
    /// A user whose name was too long, or did not fit in the table.
    pub const OTHER: Self = Self(u16::MAX);
}

/// When something was changed, by the leader's clock, and by whom.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Authorship {
    /// In whole milliseconds.
    pub time: WallTime,
    /// The author of the change.
    pub author: Author,
}

/// The interned names of all users who have made a change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Authors {
    names: Vec<Rc<str>>,
    numbers: BTreeMap<Rc<str>, Author>,
    bytes: usize,
}

impl Authors {
    /// The number of a name, if it is in the table.
    #[must_use]
    pub fn find(&self, name: &str) -> Option<Author> {
        self.numbers.get(name).copied()
    }

    /// The number of a name, which is added if it is new. Returns `Author::OTHER` if it does not fit.
    pub fn add(&mut self, name: &str) -> Author {
        if let Some(known) = self.find(name) {
            return known;
        }
        let number = u16::try_from(FIRST + self.names.len()).unwrap_or(Author::OTHER.0);
        let bytes = self.bytes + name.len() + NAME_OVERHEAD_BYTES;
        let is_kept = name.len() <= NAME_BYTES_MAX && bytes <= NAMES_BYTES_MAX;
        if !is_kept || number == Author::OTHER.0 {
            return Author::OTHER;
        }
        let name: Rc<str> = name.into();
        self.names.push(Rc::clone(&name));
        self.numbers.insert(name, Author(number));
        self.bytes = bytes;
        Author(number)
    }

    /// The name behind a number, if it has one.
    #[must_use]
    pub fn name(&self, author: Author) -> Option<&str> {
        let place = usize::from(author.0).checked_sub(FIRST)?;
        self.names.get(place).map(|name| &**name)
    }

    /// Whether the table has no names.
    pub(in crate::store) fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// The names, in the order of their numbers.
    pub(in crate::store) fn write(&self, out: &mut impl Write) {
        self.names.iter().for_each(|name| out.put_block(name.as_bytes()));
    }

    /// The counterpart of [`Self::write`].
    pub(in crate::store) fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        let mut authors = Self::default();
        while reader.remaining() > 0 {
            let count = authors.names.len();
            authors.add(&reader.text()?);
            if authors.names.len() == count {
                return Err(reader.error("the table of authors has an invalid entry"));
            }
        }
        Ok(authors)
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    #[test]
    fn numbers_keep_their_meaning_and_names_are_bounded() {
        let mut authors = Authors::default();
        let (ann, bob) = (authors.add("ann"), authors.add("bob"));
        assert_eq!((authors.add("ann"), authors.find("bob")), (ann, Some(bob)));
        assert_eq!((authors.name(ann), authors.name(bob)), (Some("ann"), Some("bob")));
        for none in [Author::NOBODY, Author::CLUSTER, Author::OTHER] {
            assert_eq!(authors.name(none), None);
        }
        assert_eq!(authors.add(&"x".repeat(257)), Author::OTHER);
        let last = (0..100_000).map(|number: u32| authors.add(&number.to_string())).last();
        assert_eq!(last, Some(Author::OTHER));
        assert!(authors.bytes <= NAMES_BYTES_MAX && authors.name(bob) == Some("bob"));
        let mut out = Vec::new();
        authors.write(&mut out);
        assert_eq!(Authors::read(&mut Reader::new(out.into())), Ok(authors));
    }
}
