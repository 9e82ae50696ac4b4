//! A member's settings that protect data or access. `quorractl doctor` compares them between members.

use std::fmt;
use std::panic::RefUnwindSafe;
use std::sync::Arc;

type Source = dyn Fn() -> Vec<String> + Send + Sync + RefUnwindSafe;

/// A callback that lists those settings. They are not stored here, because some depend on files that change
/// while the member runs.
#[derive(Clone, Default)]
pub struct Protections(Option<Arc<Source>>);

impl Protections {
    /// `source` returns each setting as `flag=summary`, without secrets. It must not wait for I/O.
    #[must_use]
    pub fn new(source: impl Fn() -> Vec<String> + Send + Sync + RefUnwindSafe + 'static) -> Self {
        Self(Some(Arc::new(source)))
    }

    pub(crate) fn current(&self) -> Vec<String> {
        self.0.as_ref().map(|source| source()).unwrap_or_default()
    }
}

impl fmt::Debug for Protections {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.current().fmt(f)
    }
}

impl PartialEq for Protections {
    fn eq(&self, other: &Self) -> bool {
        self.current() == other.current()
    }
}

impl Eq for Protections {}
