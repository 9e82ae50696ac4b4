//! The position of a change in the store's history.

/// The place of one operation's changes: the transaction's revision, then the operation in it.
///
/// `sub` counts the transaction's writing *operations*, not its changes, so all tombstones of one removal
/// share it. A place is therefore known as soon as an entry is applied, even while a removal of a million
/// keys is still running. etcd's dense sub-revisions are derived by counting the earlier changes, in
/// operation order and then in key order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Revision {
    /// One for each transaction that changes something; what clients call the revision.
    pub main: i64,
    /// The place among the transaction's writing operations.
    pub sub: u32,
}

impl Revision {
    /// A place after every change of this main revision.
    #[must_use]
    pub fn end_of(main: i64) -> Self {
        Self { main, sub: u32::MAX }
    }
}
