//! The history workload: clients that read older revisions, and sometimes compact.

use quorra_core::replica::{Read, Request};
use quorra_core::store::command::Body;
use quorra_core::store::v3::{Range, Write};

use crate::chance::Chance;

/// How many seeds in 1,000 have these clients.
const WORLDS: u64 = 300;
/// Most of their requests go back at most this many revisions.
const RECENT: i64 = 30;

/// Adds reads of older revisions, and compactions, to a workload.
#[derive(Debug)]
pub struct Historians {
    chance: Chance,
}

impl Historians {
    /// The historians for this seed. `None` for most seeds.
    #[must_use]
    pub fn of(seed: u64) -> Option<Self> {
        let mut chance = Chance::new(seed ^ 0x6869_7374_6f72_7921);
        let present = chance.per_mille(WORLDS);
        present.then_some(Self { chance })
    }

    /// Returns the request, possibly changed to read an older revision, or sometimes a compaction instead.
    /// `newest` is a revision that is known to exist.
    pub fn look_back(&mut self, request: Request, newest: i64) -> Request {
        if self.chance.per_mille(30) {
            let (revision, physical) = (self.past(newest), self.chance.per_mille(500));
            return Request::Write(Body::V3(Write::Compact { revision, physical }));
        }
        match request {
            Request::Read(Read::V3Range { range, serializable }) if self.chance.per_mille(400) => {
                let range = Range { revision: self.past(newest), ..range };
                Request::Read(Read::V3Range { range, serializable })
            }
            other => other,
        }
    }

    fn past(&mut self, newest: i64) -> i64 {
        let newest = newest.max(1);
        let oldest = if self.chance.per_mille(800) { (newest - RECENT).max(1) } else { 1 };
        let ago = self.chance.between(0, (newest - oldest).unsigned_abs());
        newest.saturating_sub_unsigned(ago)
    }
}
