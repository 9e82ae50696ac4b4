//! Gives a new file the owner, mode and ACL of the one that it replaces.

use std::fs::{File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;

use quorra::system::os::Acl;

use crate::v3::config::directory::metadata;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Owner {
    user: u32,
    group: u32,
}

impl Owner {
    fn of(file: &Metadata) -> Self {
        Self { user: file.uid(), group: file.gid() }
    }
}

impl std::fmt::Display for Owner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.user, self.group)
    }
}

#[derive(Debug, thiserror::Error)]
pub(super) enum AccessError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("cannot keep its ACL: {0}")]
    Acl(io::Error),
    #[error(
        "cannot keep the owner {0}, and another one would change who may read it. Run as that user \
         and group, or give it to this user with chown"
    )]
    Owner(Owner),
}

/// The owner, mode and ACL to give to a new file or directory. If `owner` or `acl` is `None`, the file keeps
/// the one that it was created with.
#[derive(Clone)]
pub(super) struct Access {
    owner: Option<Owner>,
    mode: u32,
    acl: Option<Acl>,
    /// Whether this process may read the old file.
    is_readable: bool,
}

impl Access {
    pub(super) fn new(mode: u32) -> Self {
        Self { owner: None, mode, acl: None, is_readable: true }
    }

    /// The access that a new file or subdirectory inherits from a directory with this access.
    pub(super) fn inherited(&self, is_directory: bool) -> Self {
        let mode = if is_directory { self.mode } else { self.mode & 0o666 };
        Self { mode, acl: self.acl.as_ref().map(Acl::inherited), ..*self }
    }

    /// The access of the path `old` if it exists with the right file type, and otherwise `self`. A given
    /// `mode` overrides the mode of either.
    pub(super) fn unless(
        self,
        old: &Path,
        has_type: fn(&Metadata) -> bool,
        mode: Option<u32>,
    ) -> io::Result<Self> {
        let access = match metadata(old)?.filter(has_type) {
            None => self,
            Some(found) => Self {
                owner: Some(Owner::of(&found)),
                // New content must not inherit a set-user-ID or set-group-ID bit.
                mode: found.mode() & if found.is_dir() { 0o7777 } else { 0o777 },
                acl: Some(Acl::of(old)?),
                is_readable: rustix::fs::access(old, rustix::fs::Access::READ_OK).is_ok(),
            },
        };
        Ok(Self { mode: mode.unwrap_or(access.mode), ..access })
    }

    /// Sets the owner, ACL and mode of `file`, and syncs it.
    ///
    /// If the old owner cannot be kept, this returns that owner, or fails if that changes who may read the
    /// file.
    pub(super) fn set_and_sync(&self, file: &File) -> Result<Option<Owner>, AccessError> {
        let created = Owner::of(&file.metadata()?);
        let is_lost =
            |old: &Owner| *old != created && fchown(file, Some(old.user), Some(old.group)).is_err();
        let lost = self.owner.filter(is_lost);
        if let Some(old) = lost {
            let _only_for_members = fchown(file, None, Some(old.group));
            if !self.keeps_readers(old, Owner::of(&file.metadata()?)) {
                return Err(AccessError::Owner(old));
            }
        }
        if let Some(acl) = &self.acl {
            acl.apply(file).map_err(AccessError::Acl)?;
        }
        file.set_permissions(Permissions::from_mode(self.mode))?;
        file.sync_all()?;
        Ok(lost)
    }

    fn keeps_readers(&self, old: Owner, new: Owner) -> bool {
        let is_plain = !self.acl.as_ref().is_some_and(Acl::is_extended);
        let is_public = is_plain && self.mode & 0o444 == 0o444;
        let is_group_irrelevant = is_plain && (self.mode >> 3) & 0o7 == self.mode & 0o7;
        (old.user == new.user || self.is_readable && (old.user == 0 || is_public))
            && (old.group == new.group || is_group_irrelevant)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn an_accepted_change_of_owner_changes_no_reader(
            mode in 0o400..=0o777_u32, user in 0..3_u32, group in 0..2_u32, own_group in 0..2_u32,
        ) {
            let may_read = |owner: Owner, user, group| {
                let bit = if user == owner.user { 0o400 } else if group == owner.group { 0o40 } else { 0o4 };
                user == 0 || mode & bit != 0
            };
            let (old, new) = (Owner { user, group }, Owner { user: 1, group: own_group });
            let access = Access { is_readable: may_read(old, 1, own_group), ..Access::new(mode) };
            let readers = |owner| {
                [(1, own_group), (2, 0), (2, 1), (3, 0), (3, 1)].map(|it| may_read(owner, it.0, it.1))
            };
            prop_assert!(!access.keeps_readers(old, new) || readers(old) == readers(new));
            prop_assert!(Access::new(0o644).keeps_readers(old, new));
        }
    }
}
