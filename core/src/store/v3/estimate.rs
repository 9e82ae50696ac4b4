//! Estimates how many keys a request will visit, from the counts in the key index.

use super::{Interval, Range, Revision, SortOrder, Store};

/// The most index pages that the estimates for one request may read. After that, a range is assumed to visit
/// every key of the store.
const PAGES_MAX: usize = 8_192;

/// Makes the estimates for one request. Deleted keys count only for a range at an older revision.
#[derive(Debug)]
pub struct Estimator<'a> {
    store: &'a Store,
    pages: usize,
}

impl Store {
    /// An estimator for one request.
    #[must_use]
    pub fn estimator(&self) -> Estimator<'_> {
        Estimator { store: self, pages: PAGES_MAX }
    }
}

impl Estimator<'_> {
    /// The number of keys in an interval.
    pub fn interval(&mut self, interval: &Interval) -> usize {
        self.count(interval, None)
    }

    fn count(&mut self, interval: &Interval, older: Option<Revision>) -> usize {
        if matches!(interval, Interval::Key(_)) {
            return 1;
        }
        let index = &self.store.content.index;
        let counted = match older {
            Some(at) => index.count_visited(interval, self.pages, at),
            None => index.count(interval, self.pages),
        };
        let (keys, pages) = counted.unwrap_or_else(|| (self.store.keys(), self.pages));
        self.pages = self.pages.saturating_sub(pages);
        keys
    }

    /// The number of keys that a range read visits. At an older revision it visits its whole interval even if
    /// it has a limit, because the response includes the total count.
    pub fn range(&mut self, range: &Range) -> usize {
        let is_current = range.revision <= 0 || range.revision >= self.store.revision();
        let is_filtered = range.mod_revisions != (0, 0) || range.create_revisions != (0, 0);
        let stops_early = range.limit > 0 && range.order == SortOrder::None && !is_filtered;
        match is_current {
            true if range.count_only => 1,
            true if stops_early => {
                self.interval(&range.interval).min(range.limit.try_into().unwrap_or(usize::MAX))
            }
            true => self.interval(&range.interval),
            false => self.count(&range.interval, Some(Revision::end_of(range.revision))),
        }
    }
}
