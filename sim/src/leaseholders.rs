//! The lease workload: clients that grant leases, keep them alive for a while, and attach keys to them.
//!
//! Only some seeds use leases. A few lease IDs are reused constantly, so that a new lease may get the ID of
//! one that is just expiring.

use quorra_core::replica::Request;
use quorra_core::store::command::Body;
use quorra_core::store::v3::{LeaseId, Put, Write};

use crate::chance::Chance;

/// How many seeds in 1,000 use leases.
const WORLDS: u64 = 300;
const NAMES: u64 = 5;

/// Adds lease requests to a workload.
#[derive(Debug)]
pub struct Leaseholders {
    chance: Chance,
}

impl Leaseholders {
    /// The leaseholders for this seed. `None` for most seeds.
    #[must_use]
    pub fn of(seed: u64) -> Option<Self> {
        let mut chance = Chance::new(seed ^ 0x6c65_6173_6573_2121);
        let present = chance.per_mille(WORLDS);
        present.then_some(Self { chance })
    }

    /// Returns the request, possibly with a lease attached to its put, or sometimes a lease request
    /// instead.
    pub fn hold(&mut self, request: Request) -> Request {
        if self.chance.per_mille(300) {
            return self.tend();
        }
        match request {
            Request::Write(Body::V3(Write::Put(put))) if self.chance.per_mille(500) => {
                Request::Write(Body::V3(Write::Put(Put { lease: Some(Some(self.name())), ..put })))
            }
            other => other,
        }
    }

    fn name(&mut self) -> LeaseId {
        LeaseId(i64::try_from(self.chance.between(1, NAMES)).expect("there are few names"))
    }

    /// A random lease request. All grants of one lease ID have the same TTL.
    fn tend(&mut self) -> Request {
        let lease = self.name();
        match self.chance.between(0, 9) {
            0..3 => {
                let ttl = 2 + lease.0.unsigned_abs() % 3;
                Request::LeaseGrant { lease: Some(lease), ttl }
            }
            3 => Request::Write(Body::LeaseRevoke { lease, expired: None }),
            4 => Request::LeaseTime { lease, renews: false },
            _ => Request::LeaseTime { lease, renews: true },
        }
    }
}
