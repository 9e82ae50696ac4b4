//! Scripted scenarios in which the member's process reaches its memory limit, or is paused.

use quorra_net::host::Input;
use quorra_net::proto::{LeaseTimeToLiveRequest, RequestOpKind as Op};

use super::{delete, grant, put, range, read, txn, write};
use crate::api_workload::activity::Client;
use crate::api_workload::checker::is_refused_for_load;
use crate::api_workload::session::Session;
use crate::api_workload::{MILLISECOND, SECOND, v2, v3};
use crate::check::{Rule, Verdict};
use crate::fleet::TURN;

const MEMORY_LIMIT: u64 = 1_000 << 20;
/// At most this much of a leader's pause counts against lease TTLs.
const PAUSE_MAX: u64 = SECOND;

impl Session<'_> {
    /// Checks that the member refuses new data above its memory limit. It must accept data again 5% below the
    /// limit, or when its stores have shrunk by 5%.
    pub(super) fn run_out_of_memory(&mut self) -> Verdict {
        self.world.checker.is_overloaded = true;
        let ballast = "m".repeat(50_000);
        self.send_v2(v2::Request::new("PUT", "/ballast", "value", &ballast));
        self.settle()?;
        self.use_memory(1_000, false)?;
        let before = self.server.replica().state().bytes();
        self.use_memory(1_001, true)?;
        // An automatic compaction may have shrunk the stores meanwhile.
        self.use_memory(951, self.server.replica().state().bytes() > before - before / 20)?;
        self.use_memory(950, false)?;
        self.use_memory(1_010, true)?;
        let full = self.server.replica().state().bytes();
        self.send_v2(v2::Request::new("DELETE", "/ballast", "dir", "false"));
        self.settle()?;
        if self.server.replica().state().bytes() < full / 100 * 94 {
            // The stores have shrunk, so the member accepts data even above the limit. New data should reuse
            // the freed memory, so the member refuses it again once the process has grown by another 1%.
            for (per_mille, is_short) in [(1_010, false), (1_020, false), (1_021, true)] {
                self.use_memory(per_mille, is_short)?;
            }
        }
        self.use_memory(100, false)
    }

    /// Reports a memory use of `per_mille` of the limit. Requests that add data must be refused if and
    /// only if `is_short`.
    fn use_memory(&mut self, per_mille: u64, is_short: bool) -> Verdict {
        let resident_bytes = MEMORY_LIMIT / 1_000 * per_mille;
        self.server.signal(Input::Memory { resident_bytes, bytes_max: MEMORY_LIMIT });
        self.wait(MILLISECOND)?;
        let mut calls = Vec::new();
        for (grows, request) in [
            (true, write(put("m", 1))),
            (true, txn([Op::Put(put("m", 1))])),
            (true, grant(0, 60)),
            (false, delete("n", "")),
            (false, read(range("m", ""))),
        ] {
            calls.push((grows, self.send_v3_as(Client::default(), request)));
        }
        for (grows, method) in [(true, "PUT"), (false, "DELETE")] {
            calls.push((grows, self.send_v2_on(2, v2::Request::new(method, "/m", "value", "a"))));
        }
        let watch = v2::Request::new("GET", "/n", "wait", "true");
        calls.push((true, self.send_v2_on(0, watch)));
        self.settle()?;
        for (grows, token) in calls.into_iter().filter_map(|(grows, it)| Some((grows, it?))) {
            let is_refused =
                self.finished(token).is_some_and(|it| is_refused_for_load(&it.1.response));
            Rule::Limit.require(is_refused == (grows && is_short), || {
                let outcome = if is_refused { "refuses" } else { "accepts" };
                format!("m0 {outcome} call {token} at {per_mille} thousandths of its memory limit")
            })?;
        }
        Ok(())
    }

    /// Pauses the leader. Clients cannot renew leases meanwhile, so at most `PAUSE_MAX` of that time
    /// counts.
    pub(super) fn pause(&mut self) -> Verdict {
        self.send_v3_as(Client::default(), grant(600, 3));
        self.settle()?;
        self.server.signal(Input::Tick);
        self.step(self.now() + TURN)?;
        if !self.world.checker.proposed.is_empty() {
            return Ok(());
        }
        let pause = self.world.chance.between(PAUSE_MAX, 4 * SECOND);
        let end = self.now() + pause;
        self.server.fleet.pause_until(0, end + TURN);
        self.step(end)?;
        let checker = &mut self.world.checker;
        checker.leases.on_pause(pause + TURN - PAUSE_MAX, checker.ledger.now);
        checker.schedule.since = checker.ledger.now;
        let later = self.world.chance.between(MILLISECOND, SECOND);
        self.wait(later)?;
        let request = v3::Request::TimeToLive(LeaseTimeToLiveRequest { id: 600, keys: false });
        self.send_v3_as(Client::default(), request);
        Ok(())
    }
}
