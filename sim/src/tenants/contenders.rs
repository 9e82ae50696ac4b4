//! Stateful simulated clients ("tenants") that contend for one lock and one election.
//!
//! A winner writes for a while, and then releases its key or abandons it. Meanwhile leases expire, or
//! another tenant revokes them.

use quorra_core::replica::Request;
use quorra_core::store::command::Body;
use quorra_core::store::v3::LeaseId;

use super::{Ask, Tenants, Told};
use crate::chance::Chance;
use crate::model::contest::Contender;

const LOCK: &str = "lock";
const ELECTION: &str = "election";
/// Contenders' lease IDs start above those that other clients use.
const FIRST_LEASE: i64 = 0x100;

/// A contender's view of its own state, which may be outdated.
#[derive(Clone, Copy, Debug, Default)]
enum Stage {
    #[default]
    Idle,
    Leased(i64),
    /// The contender has called `Lock` or `Campaign` with this lease, and does not know the outcome.
    InDoubt(i64),
    /// The contender has won, and was given this revision.
    Holding(Contender, i64),
}

/// The state of all tenants in a world with contenders.
#[derive(Debug)]
pub(crate) struct Contenders {
    chance: Chance,
    stages: Box<[Stage; Tenants::COUNT]>,
    newest_lease: i64,
}

fn revoke(lease: i64) -> Ask {
    Ask::Store(Request::Write(Body::LeaseRevoke { lease: LeaseId(lease), expired: None }))
}

impl Contenders {
    pub(super) fn new(chance: Chance) -> Self {
        Self { chance, stages: Default::default(), newest_lease: FIRST_LEASE }
    }

    pub(super) fn ask(&mut self, tenant: usize) -> Option<Ask> {
        Some(match (tenant, self.chance.between(0, 99)) {
            (0, 0..2) => Ask::Snapshot,
            (0, 2..10) => revoke(self.newest_lease - self.chance.between(0, 5).cast_signed()),
            (0, 10..20) => Ask::Leader(ELECTION),
            (0, _) => return None,
            (1, _) => Ask::Observe(ELECTION),
            (2..5, drawn) => self.contend(tenant, LOCK, drawn),
            (_, drawn) => self.contend(tenant, ELECTION, drawn),
        })
    }

    fn contend(&mut self, tenant: usize, name: &'static str, drawn: u64) -> Ask {
        let stage = self.stages[tenant];
        let (next, ask) = match (stage, name, drawn) {
            (Stage::Leased(lease), LOCK, _) => {
                (Stage::InDoubt(lease), Ask::Lock(Contender { name, lease }))
            }
            (Stage::Leased(lease), ..) => {
                (Stage::InDoubt(lease), Ask::Campaign(Contender { name, lease }))
            }
            (Stage::InDoubt(lease), _, 0..70) => (Stage::Idle, revoke(lease)),
            (Stage::Holding(holder, _), LOCK, 0..55) => (stage, Ask::Fenced(holder)),
            (Stage::Holding(holder, revision), _, 0..55) => {
                // Large values make a snapshot download span many event-loop iterations, between which the
                // store changes.
                let value = self.chance.bits().to_string().repeat(self.chance.pick(&[1, 400]));
                (stage, Ask::Proclaim(holder, revision, value.into()))
            }
            (Stage::Holding(holder, _), LOCK, 55..98) => (Stage::Idle, Ask::Unlock(holder)),
            (Stage::Holding(holder, revision), _, 55..98) => {
                (Stage::Idle, Ask::Resign(holder, revision))
            }
            _ => {
                self.newest_lease += 1;
                let lease = Some(LeaseId(self.newest_lease));
                (Stage::Idle, Ask::Store(Request::LeaseGrant { lease, ttl: 2 }))
            }
        };
        self.stages[tenant] = next;
        ask
    }

    pub(super) fn hear(&mut self, tenant: usize, ask: &Ask, told: &Told) {
        self.stages[tenant] = match (ask, told) {
            (Ask::Store(Request::LeaseGrant { lease: Some(lease), .. }), Told::Done) => {
                Stage::Leased(lease.0)
            }
            (Ask::Lock(holder) | Ask::Campaign(holder), Told::At(revision)) => {
                Stage::Holding(*holder, *revision)
            }
            (_, Told::Gone) => Stage::Idle,
            _ => return,
        };
    }
}
