//! The replicated state of a downgrade to the previous minor release.
//!
//! Members of the older release can only join while the cluster behaves like that release. So during a
//! downgrade the cluster version is the target version, whatever the members run, and they can be replaced
//! one by one. A downgrade lasts until it is canceled.

use alloc::format;
use alloc::string::String;

use super::hash;

/// Why a downgrade is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DowngradeError {
    /// The cluster has not decided on a version yet.
    NoVersion,
    /// The target is not the minor release before the cluster's.
    NotBefore,
    /// A downgrade is already in progress.
    UnderWay,
}

/// Begins or cancels a downgrade.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Begins a downgrade to this version, such as `3.6.0`.
    Begin(String),
    /// Cancels the downgrade, if one is in progress.
    Cancel,
}

/// The downgrade that is in progress, if any.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Downgrade {
    pub(super) target: Option<String>,
}

impl Downgrade {
    /// The target version, such as `3.6.0`.
    #[must_use]
    pub fn target(&self) -> Option<&str> {
        self.target.as_deref()
    }

    /// Checks whether a cluster at `version` may begin a downgrade to `target`.
    ///
    /// # Errors
    /// The reason why it may not.
    pub fn check(&self, version: Option<&str>, target: &str) -> Result<(), DowngradeError> {
        // Checked first, because the downgrade may already have lowered the cluster version to the target.
        if self.target() == Some(target) {
            return Err(DowngradeError::UnderWay);
        }
        let before = version.map(before).ok_or(DowngradeError::NoVersion)?;
        if before.as_deref() != Some(target) {
            return Err(DowngradeError::NotBefore);
        }
        if self.target.is_some() { Err(DowngradeError::UnderWay) } else { Ok(()) }
    }

    pub(super) fn change(
        &mut self,
        version: Option<&str>,
        change: Change,
    ) -> Result<(), DowngradeError> {
        self.target = match change {
            Change::Begin(target) => {
                self.check(version, &target)?;
                Some(target)
            }
            Change::Cancel => None,
        };
        Ok(())
    }

    /// The downgrade's part of the state hash. Zero if none is in progress.
    pub(super) fn hash(&self) -> u64 {
        let target = self.target().map(str::as_bytes);
        target.map_or(0, |target| hash::of_pair(hash::of_block(target), 1))
    }
}

/// The minor release before `version`. None if its minor number is zero or cannot be parsed.
fn before(version: &str) -> Option<String> {
    let (major, rest) = version.split_once('.')?;
    let minor: u64 = rest.split('.').next()?.parse().ok()?;
    Some(format!("{major}.{}.0", minor.checked_sub(1)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_step_back_is_possible() {
        let mut job = Downgrade::default();
        let own = Some("3.7.0");
        for target in ["3.7.0", "3.5.0", "2.6.0", "3.8.0"] {
            assert_eq!(job.check(own, target), Err(DowngradeError::NotBefore), "{target}");
        }
        assert_eq!(job.check(None, "3.6.0"), Err(DowngradeError::NoVersion));
        assert_eq!(job.change(own, Change::Begin("3.6.0".into())), Ok(()));
        assert_eq!(job.change(own, Change::Begin("3.6.0".into())), Err(DowngradeError::UnderWay));
        assert_eq!(job.target(), Some("3.6.0"), "a refusal changes nothing");
        assert_eq!(job.change(own, Change::Cancel), Ok(()));
        assert_eq!((job.target(), job.hash()), (None, 0));
    }
}
