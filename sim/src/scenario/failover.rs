//! Assertions for scripted tests in which the leader changes.

use std::collections::BTreeSet;
use std::time::Duration;

use quorra_net::proto::PutRequest;

use super::Scenario;
use crate::check::{Rule, leadership};
use crate::world::World;

/// So many writes are sent to each member before a fault, and as many after it.
const WRITES: usize = 4;

impl Scenario {
    /// Writes at these members while `fault` strikes. The leader must change, and each write must
    /// succeed and be applied exactly once.
    #[track_caller]
    pub fn expect_failover(&mut self, members: &[usize], fault: impl Fn(&mut Self)) {
        let (old, before) = (self.leader(), self.put(members[0], "failover", ""));
        let put = PutRequest { key: "failover".into(), ..PutRequest::default() };
        let mut calls = Vec::new();
        for round in 0..2 * WRITES {
            if round == WRITES {
                fault(self);
            }
            calls.extend(members.iter().map(|at| self.send(*at, "etcdserverpb.KV/Put", &put)));
            self.wait(Duration::from_millis(2));
        }
        let sent = calls.len() as i64;
        let failure = calls.into_iter().find_map(|call| self.receive::<()>(call).err());
        self.check(Rule::Failover.require(failure.is_none(), || format!("it gets {failure:?}")));
        let applied = self.put(members[0], "failover", "") - before - 1;
        let observed = || format!("{sent} writes make {applied} revisions");
        self.check(Rule::AppliedOnce.require(applied == sent, observed));
        assert_ne!(self.leader(), old, "the leader changes");
    }

    /// Waits for a minute, in which no member may become the leader twice. Returns the last leader.
    #[track_caller]
    pub fn resting_leader(&mut self) -> usize {
        let (mut leaders, end) = (Vec::new(), self.now() + Duration::from_secs(60));
        while self.now() < end {
            leaders.extend(self.world.fleet.leader());
            leaders.dedup();
            self.wait(Duration::from_millis(100));
        }
        self.check(leadership::check_rests(&leaders, &BTreeSet::new()));
        self.leader()
    }
}
