//! The exact name of a restore point.

use core::fmt;

use super::Series;
use crate::raft::Index;

/// The state after one log entry of a series, written as `SERIES@INDEX`. Unlike a v3 revision, it also
/// determines the v2 keys, users and leases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PointName {
    /// The series (a chain of backups without gaps) that holds the entry.
    pub series: Series,
    /// The last entry.
    pub index: Index,
}

impl PointName {
    /// The point after this entry.
    #[must_use]
    pub fn new(series: Series, index: Index) -> Self {
        Self { series, index }
    }

    /// Reads a name as it is displayed.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (series, index) = text.split_once('@')?;
        let mut fields = series.split('-');
        let name = Self::new(Series::parse(&mut fields)?, Index(index.parse().ok()?));
        fields.next().is_none().then_some(name)
    }
}

impl fmt::Display for PointName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.series, self.index.0)
    }
}
