//! A scripted scenario: transactions that compare a range keep the leader's store busy. A list and a
//! read-only compare, which each visit far fewer keys, must not wait until all of them are done.

use quorra_core::replica::{Read, Request};
use quorra_core::store::v3::{Range, Txn};

use super::CoreWorld;
use super::slow_apply::{KEYS, all_exist, compare_all, fill};
use crate::check::{Rule, Verdict};
use crate::history::Outcome;
use crate::world::{Step, World};

const TRANSACTIONS: usize = 8;

impl CoreWorld {
    pub(super) fn flood(&mut self) -> Verdict {
        let is_played = self.swarm.knobs.slice_keys < KEYS && self.chance.per_mille(100);
        let Some(leader) = self.leader().filter(|_| is_played) else { return Ok(()) };
        self.trace.record(self.now, &Step::Phase("range compares flood the leader"));
        let filled = self.witness(leader, fill());
        self.run_until(|world| world.waiting.is_empty())?;

        let flood = [(); TRANSACTIONS].map(|()| self.witness(leader, compare_all(3)));
        self.run_until(|world| !matches!(world.outcome(flood[0]), Outcome::Open))?;
        let txn = Txn { compares: vec![all_exist()], ..Txn::default() };
        let list = Read::V3Range { range: Range::of(all_exist().interval), serializable: true };
        let reads = [list, Read::V3ReadTxn { txn, serializable: true }];
        let reads = reads.map(|read| self.witness(leader, Request::Read(read)));
        self.run_until(|world| world.waiting.is_empty())?;

        let is_answered = |it: &usize| matches!(self.outcome(*it), Outcome::Answered(..));
        if is_answered(&filled) && flood.iter().all(is_answered) {
            let operations = self.history.operations();
            let end = operations[flood[TRANSACTIONS - 1]].ended;
            for read in reads.map(|read| &operations[read]) {
                Rule::Fair.require_at(read.ended, read.ended < end, || {
                    format!(
                        "call {} waits at m{leader} until all range compares are done",
                        read.call
                    )
                })?;
            }
        }
        self.come_to_rest("the flood")
    }
}
