//! A cluster on its way back to the release before its own.
//!
//! The way back is open as long as the cluster speaks as that release would. So while a job is under
//! way the cluster's version is the job's target, whatever its members run: they can be replaced one by
//! one. A job lasts until it is cancelled.

use alloc::format;
use alloc::string::String;

use super::hash;

/// Why a job does not begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DowngradeError {
    /// The cluster has not decided on a version yet.
    NoVersion,
    /// The target is not the minor release before the cluster's.
    NotBefore,
    /// There is a job already.
    UnderWay,
}

/// A change of the job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Begins one, to this version: `3.6.0`.
    Begin(String),
    /// Ends it, if there is one.
    Cancel,
}

/// The job, if there is one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Downgrade {
    pub(super) target: Option<String>,
}

impl Downgrade {
    /// What the cluster is to become: `3.6.0`.
    #[must_use]
    pub fn target(&self) -> Option<&str> {
        self.target.as_deref()
    }

    /// Whether a cluster of this version may go back to that one.
    ///
    /// # Errors
    /// Why not.
    pub fn check(&self, version: Option<&str>, target: &str) -> Result<(), DowngradeError> {
        // The target may be the cluster's own version by now.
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

    /// Zero while there is none.
    pub(super) fn hash(&self) -> u64 {
        let target = self.target().map(str::as_bytes);
        target.map_or(0, |target| hash::of_pair(hash::of_block(target), 1))
    }
}

/// The minor release before a version; none if it is the first, or no version.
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
