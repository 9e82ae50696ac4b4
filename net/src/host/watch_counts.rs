//! The number of open v2 and v3 watches of each client identity (user, certificate name or IP address). They
//! are always counted, so that a limit that is set later includes the existing ones.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

/// The counts by identity. An entry is removed when it reaches zero.
#[derive(Clone, Debug, Default)]
pub(super) struct WatchCounts(Rc<RefCell<BTreeMap<Rc<str>, u64>>>);

/// The watches of one call. They count until this is dropped.
#[derive(Debug)]
pub(super) struct Counted {
    counts: WatchCounts,
    identity: Rc<str>,
    watches: u64,
}

impl WatchCounts {
    pub(super) fn count(&self, identity: &str, watches: u64) -> Counted {
        let mut counted = Counted { counts: self.clone(), identity: identity.into(), watches: 0 };
        counted.set(watches);
        counted
    }

    pub(super) fn of(&self, identity: &str) -> u64 {
        self.0.borrow().get(identity).copied().unwrap_or(0)
    }

    pub(super) fn for_each(&self, mut visit: impl FnMut(&str, u64)) {
        self.0.borrow().iter().for_each(|(identity, watches)| visit(identity, *watches));
    }
}

impl Counted {
    pub(super) fn set(&mut self, watches: u64) {
        let before = std::mem::replace(&mut self.watches, watches);
        if before == watches {
            return;
        }
        let mut counts = self.counts.0.borrow_mut();
        let total = counts.entry(Rc::clone(&self.identity)).or_default();
        *total = *total + watches - before;
        if *total == 0 {
            counts.remove(&self.identity);
        }
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.set(0);
    }
}
