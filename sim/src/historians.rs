//! Who looks at the past: clients that read it as it was, and now and then have some of it forgotten.

use quorra_core::replica::{Read, Request};
use quorra_core::store::command::Body;
use quorra_core::store::v3::{Range, Write};

use crate::chance::Chance;

/// How many worlds of 1,000 have historians.
const WORLDS: u64 = 300;
/// How far back most of them look.
const RECENT: i64 = 30;

/// The historians of a world.
#[derive(Debug)]
pub struct Historians {
    chance: Chance,
}

impl Historians {
    /// Those of a seed; none in most worlds.
    #[must_use]
    pub fn of(seed: u64) -> Option<Self> {
        let mut chance = Chance::new(seed ^ 0x6869_7374_6f72_7921);
        let present = chance.per_mille(WORLDS);
        present.then_some(Self { chance })
    }

    /// The same request, perhaps of the past; now and then a compaction instead. Everybody knows that
    /// there was a revision `newest`.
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
