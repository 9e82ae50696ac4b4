//! Caches each user's *coverage*: the merged key ranges (*spans*) of all the user's roles. A permission check
//! is then one search, however many roles there are.

use alloc::collections::BTreeMap;
use alloc::rc::Rc;
use alloc::string::String;
use core::cell::{Cell, RefCell};

use super::coverage::Coverage;

/// The cache is emptied when it holds more spans than this, about 16 MiB of them. Users can share
/// roles, so their spans can be many more than were granted.
const SPANS_MAX: usize = 1 << 18;

/// Coverage by user name. It is derived data, so a clone starts empty and any two caches compare equal.
#[derive(Debug, Default)]
pub(super) struct CoverageCache {
    users: RefCell<BTreeMap<String, Rc<Coverage>>>,
    spans: Cell<usize>,
}

impl CoverageCache {
    /// The coverage of a user. `compute` is called if it is not cached.
    pub(super) fn get(&self, user: &str, compute: impl FnOnce() -> Coverage) -> Rc<Coverage> {
        let mut users = self.users.borrow_mut();
        if let Some(coverage) = users.get(user) {
            return Rc::clone(coverage);
        }
        if self.spans.get() > SPANS_MAX {
            users.clear();
            self.spans.set(0);
        }
        let coverage = Rc::new(compute());
        self.spans.update(|spans| spans + coverage.spans());
        users.insert(user.into(), Rc::clone(&coverage));
        coverage
    }
}

impl Clone for CoverageCache {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl PartialEq for CoverageCache {
    fn eq(&self, _other: &Self) -> bool {
        true
    }
}

impl Eq for CoverageCache {}
