//! The requests, responses and errors of the v2 store.

use alloc::boxed::Box;
use alloc::vec::Vec;

use bytes::Bytes;

use super::Path;
use crate::time::WallTime;

/// What a conditional write compares with. At least one of the two is given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    /// The value that the node must have (`prevValue`); not empty.
    pub value: Option<Bytes>,
    /// The `modifiedIndex` that the node must have (`prevIndex`); not zero.
    pub index: Option<u64>,
}

/// A change of the v2 store that goes through the log. A TTL counts in seconds from the timestamp that the
/// leader puts in the command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Write {
    /// Creates or replaces.
    Set {
        /// The key.
        path: Path,
        /// Empty for a directory.
        value: Bytes,
        /// Makes a directory.
        directory: bool,
        /// Seconds to live.
        ttl: Option<u64>,
        /// Only refreshes the TTL: keeps the value and notifies no watcher.
        refresh: bool,
    },
    /// Creates; an existing node is an error.
    Create {
        /// The key, or the directory that in-order keys are made in.
        path: Path,
        /// Empty for a directory.
        value: Bytes,
        /// Makes a directory.
        directory: bool,
        /// Seconds to live.
        ttl: Option<u64>,
        /// Appends the new index, 20 digits, to the path (`POST`).
        in_order: bool,
    },
    /// Changes an existing node.
    Update {
        /// The key.
        path: Path,
        /// The new value; empties the file when empty.
        value: Bytes,
        /// Seconds to live.
        ttl: Option<u64>,
        /// Only refreshes the TTL: keeps the value and notifies no watcher.
        refresh: bool,
    },
    /// Changes a file if the condition holds.
    CompareAndSwap {
        /// The key.
        path: Path,
        /// The new value.
        value: Bytes,
        /// Seconds to live.
        ttl: Option<u64>,
        /// Only refreshes the TTL: keeps the value and notifies no watcher.
        refresh: bool,
        /// What must hold.
        condition: Condition,
    },
    /// Removes.
    Delete {
        /// The key.
        path: Path,
        /// Allows an empty directory.
        directory: bool,
        /// Allows a directory with all below it.
        recursive: bool,
    },
    /// Removes a file if the condition holds.
    CompareAndDelete {
        /// The key.
        path: Path,
        /// What must hold.
        condition: Condition,
    },
}

impl Write {
    /// The key, or the directory that an in-order key is made in.
    #[must_use]
    pub fn path(&self) -> &Path {
        match self {
            Self::Set { path, .. }
            | Self::Create { path, .. }
            | Self::Update { path, .. }
            | Self::CompareAndSwap { path, .. }
            | Self::Delete { path, .. }
            | Self::CompareAndDelete { path, .. } => path,
        }
    }

    /// The action of the event that this write produces.
    #[must_use]
    pub fn action(&self) -> Action {
        match self {
            Self::Set { .. } => Action::Set,
            Self::Create { .. } => Action::Create,
            Self::Update { .. } => Action::Update,
            Self::CompareAndSwap { .. } => Action::CompareAndSwap,
            Self::Delete { .. } => Action::Delete,
            Self::CompareAndDelete { .. } => Action::CompareAndDelete,
        }
    }
}

/// A read of a node, and of what is below it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Get {
    /// The key.
    pub path: Path,
    /// All levels below a directory, not just the first.
    pub recursive: bool,
    /// Children in the order of their keys.
    pub sorted: bool,
}

/// A watch request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watch {
    /// The key; it need not exist.
    pub path: Path,
    /// Also matches changes below the key.
    pub recursive: bool,
    /// Keeps the watch open after the first event.
    pub stream: bool,
    /// Starts from this index; none starts from now.
    pub wait_index: Option<u64>,
}

/// What happened to a node; printed as an answer's `action`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// A read.
    Get,
    /// A set.
    Set,
    /// A creation.
    Create,
    /// An update.
    Update,
    /// A conditional change.
    CompareAndSwap,
    /// A removal.
    Delete,
    /// A conditional removal.
    CompareAndDelete,
    /// A removal because the node's TTL has expired.
    Expire,
}

/// A node in a response. The remaining TTL depends on the time, so it is computed when the response is
/// serialized.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeView {
    /// The full key.
    pub path: Path,
    /// None for directories and removed nodes.
    pub value: Option<Bytes>,
    /// Whether it is a directory.
    pub directory: bool,
    /// When the node expires.
    pub expiration: Option<WallTime>,
    /// Visible children, where they are listed.
    pub nodes: Vec<Self>,
    /// The index that last changed it.
    pub modified_index: u64,
    /// The index that created it.
    pub created_index: u64,
}

impl NodeView {
    /// A node without value and expiration: the root, or one that was removed.
    pub(super) fn bare(path: Path, directory: bool, modified: u64, created: u64) -> Self {
        Self {
            path,
            value: None,
            directory,
            expiration: None,
            nodes: Vec::new(),
            modified_index: modified,
            created_index: created,
        }
    }

    /// Borrows the node, without its children.
    #[inline]
    #[must_use]
    pub fn seen(&self) -> Seen<'_> {
        Seen {
            path: self.path.as_bytes(),
            value: self.value.as_ref(),
            directory: self.directory,
            expiration: self.expiration,
            modified_index: self.modified_index,
            created_index: self.created_index,
        }
    }

    /// A node after a change: a directory if there is no value.
    pub(super) fn changed(
        path: Path,
        value: Option<Bytes>,
        expiration: Option<WallTime>,
        modified: u64,
        created: u64,
    ) -> Self {
        let directory = value.is_none();
        Self { value, expiration, ..Self::bare(path, directory, modified, created) }
    }
}

/// A borrowed [`NodeView`] without children.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seen<'a> {
    /// The full key.
    pub path: &'a [u8],
    /// None for directories and removed nodes.
    pub value: Option<&'a Bytes>,
    /// Whether it is a directory.
    pub directory: bool,
    /// When the node expires.
    pub expiration: Option<WallTime>,
    /// The index that last changed it.
    pub modified_index: u64,
    /// The index that created it.
    pub created_index: u64,
}

impl Seen<'_> {
    /// The directory that holds all others.
    pub(super) const ROOT: Self = Self {
        path: b"/",
        value: None,
        directory: true,
        expiration: None,
        modified_index: 0,
        created_index: 0,
    };

    /// An owned copy, which stays valid when the store changes.
    #[must_use]
    pub fn view(&self) -> NodeView {
        NodeView {
            path: Path::clean(self.path),
            value: self.value.cloned(),
            directory: self.directory,
            expiration: self.expiration,
            nodes: Vec::new(),
            modified_index: self.modified_index,
            created_index: self.created_index,
        }
    }
}

/// The response to a write or a read. The event of a write is also delivered to watchers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// What happened.
    pub action: Action,
    /// The node after it.
    pub node: NodeView,
    /// The node before it, where there was one and the action shows it.
    pub previous: Option<Box<NodeView>>,
    /// The store's index just after it.
    pub index: u64,
    /// The time from which remaining TTLs are computed. For a write it is the leader's timestamp. For a read
    /// it is None, and the time of serialization is used.
    pub at: Option<WallTime>,
    /// The node did not exist before a `set`: answered as 201.
    pub created: bool,
    /// The write was a TTL refresh. Its event is returned and kept in the history, but not sent to watchers.
    pub refresh: bool,
}

impl Event {
    pub(super) fn new(action: Action, node: NodeView, index: u64, at: Option<WallTime>) -> Self {
        Self { action, node, previous: None, index, at, created: false, refresh: false }
    }

    /// The approximate size of the event when it is serialized for one client.
    #[must_use]
    pub fn telling_bytes(&self) -> usize {
        /// The overhead in addition to paths and values.
        const FRAME_BYTES: usize = 256;
        let nodes = core::iter::once(&self.node).chain(self.previous.as_deref());
        nodes.fold(FRAME_BYTES, |bytes, node| {
            bytes + node.path.as_bytes().len() + node.value.as_ref().map_or(0, Bytes::len)
        })
    }
}

/// A v2 error, with etcd's error code and cause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    /// Determines the error code.
    pub kind: ErrorKind,
    /// The response's `cause` field, omitted if empty. Like paths and values, it may hold any bytes.
    pub cause: Bytes,
    /// The store's index at the time of the error.
    pub index: u64,
}

/// The errors that the store itself returns, each with etcd's error code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// 100
    KeyNotFound,
    /// 101
    CompareFailed,
    /// 102
    NotFile,
    /// 104
    NotDirectory,
    /// 105
    NodeExists,
    /// 107
    RootReadOnly,
    /// 108
    DirectoryNotEmpty,
    /// 110
    Unauthorized,
    /// 401
    EventIndexCleared,
}
