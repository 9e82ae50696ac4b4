//! The extended attributes that decide who may read a file.

use std::fs::File;
use std::io;
use std::path::Path;

use rustix::fs::{XattrFlags, fremovexattr, fsetxattr, lgetxattr};
use rustix::io::Errno;

const ACCESS: &str = "system.posix_acl_access";
const DEFAULT: &str = "system.posix_acl_default";
const LABEL: &str = "security.selinux";
const ATTRIBUTE_BYTES_MAX: usize = 64 << 10;

/// The POSIX ACLs and the SELinux label of a file or directory.
#[derive(Clone)]
pub struct Acl {
    access: Option<Vec<u8>>,
    default: Option<Vec<u8>>,
    label: Option<Vec<u8>>,
}

impl Acl {
    /// Reads them without following a link.
    pub fn of(path: &Path) -> io::Result<Self> {
        let mut buffer = vec![0; ATTRIBUTE_BYTES_MAX];
        let mut read = |name| match lgetxattr(path, name, &mut buffer[..]) {
            Err(Errno::NODATA | Errno::NOTSUP) => Ok(None),
            size => size.map(|size| Some(buffer[..size].to_vec())),
        };
        Ok(Self { access: read(ACCESS)?, default: read(DEFAULT)?, label: read(LABEL)? })
    }

    /// Whether there are entries beyond the mode.
    pub fn is_extended(&self) -> bool {
        self.access.is_some()
    }

    /// The ACLs for a new entry of this directory: the directory's default ACL, or else its access ACL.
    #[must_use]
    pub fn inherited(&self) -> Self {
        Self { access: self.default.clone().or_else(|| self.access.clone()), ..self.clone() }
    }

    /// Replaces the ACLs and label of `file`, including inherited ones. This can change the file's mode.
    pub fn apply(&self, file: &File) -> io::Result<()> {
        let set = |name, value: &Option<Vec<u8>>| match value {
            Some(value) => fsetxattr(file, name, value, XattrFlags::empty()),
            None => match fremovexattr(file, name) {
                Err(Errno::NODATA | Errno::NOTSUP) => Ok(()),
                outcome => outcome,
            },
        };
        if self.label.is_some() {
            let _the_policy_may_forbid_it = set(LABEL, &self.label);
        }
        if file.metadata()?.is_dir() {
            set(DEFAULT, &self.default)?;
        }
        Ok(set(ACCESS, &self.access)?)
    }
}
