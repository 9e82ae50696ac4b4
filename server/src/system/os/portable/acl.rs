//! A stub for systems other than Linux. Their ACL interfaces differ, so ACLs are neither read nor copied.

use std::fs::File;
use std::io;
use std::path::Path;

/// An ACL without entries.
#[derive(Clone)]
pub struct Acl(());

impl Acl {
    /// Reads nothing.
    pub fn of(_: &Path) -> io::Result<Self> {
        Ok(Self(()))
    }

    /// Always false.
    pub fn is_extended(&self) -> bool {
        false
    }

    /// A copy.
    #[must_use]
    pub fn inherited(&self) -> Self {
        self.clone()
    }

    /// Does nothing.
    pub fn apply(&self, _: &File) -> io::Result<()> {
        Ok(())
    }
}
