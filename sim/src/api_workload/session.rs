//! One run of the member, from its start to a power cut: when clients send, and when all must be done.

use quorra_core::store::command::Body;
use quorra_core::store::v3::Write;
use quorra_net::proto::{
    LeaseTimeToLiveRequest, RangeRequest, RangeStreamResponse, RequestOpKind as Op,
};

use super::activity::{Activity, Client};
use super::call::{Call, Request};
use super::connections::Server;
use super::generator::USERS;
use super::{Actors, MILLISECOND, SECOND, admin, v3};
use crate::chance::nanos;
use crate::check::{Rule, Verdict};
use crate::coverage::Rare;
use crate::fleet::TURN;
use crate::http::talk::{Heard, field};

/// The time for a start, or to finish all open calls.
const PATIENCE: u64 = 5 * SECOND;

pub(super) struct Session<'a> {
    pub(super) world: &'a mut Actors,
    pub(super) server: &'a mut Server,
}

impl Session<'_> {
    pub(super) fn now(&self) -> u64 {
        self.world.checker.ledger.now
    }

    /// Runs the member's next event-loop iteration. If none is due before `limit`, time passes until then.
    pub(super) fn step(&mut self, limit: u64) -> Verdict {
        let heard = self.server.turn(limit)?;
        self.world.checker.ledger.now = self.server.fleet.now;
        let Some(heard) = heard else { return Ok(()) };
        self.world.checker.follow(self.server.replica())?;
        for part in heard {
            if let Heard::Body(token, bytes) = &part {
                self.record_response(*token, bytes);
            }
            if let Heard::End(token, trailers) = &part
                && field(trailers, "grpc-status") == Some("0")
                && let Some(Call { request: Request::V3(request), response, .. }) =
                    self.world.checker.calls.get(token)
            {
                self.server.fleet.trace.coverage.success(request.route().2);
                if matches!(request, v3::Request::RangeStream(_))
                    && response.clone().messages::<RangeStreamResponse>()?.len() > 1
                {
                    self.server.fleet.trace.sometimes(Rare::LongRangeStream);
                }
            }
            self.world.checker.on_heard(part, self.server.replica())?;
        }
        Ok(())
    }

    pub(super) fn run_until(&mut self, what: &str, is_done: impl Fn(&mut Self) -> bool) -> Verdict {
        let limit = self.now() + PATIENCE;
        while !is_done(self) {
            Rule::Answered.require(self.now() < limit, || {
                format!(
                    "m0 does not {what}, with the open calls {:?}",
                    self.world.checker.calls.keys()
                )
            })?;
            self.step(limit)?;
        }
        Ok(())
    }

    pub(super) fn settle(&mut self) -> Verdict {
        self.run_until("become idle", |Self { world, server }| {
            let checker = &world.checker;
            !checker.calls.values().any(|call| call.is_waiting())
                && checker.leases.renewals.is_empty()
                && checker.proposed.is_empty()
                && server.is_idle()
        })
    }

    /// Requests watch progress and metrics from the idle member. Repeats this until no entry is applied
    /// meanwhile, so that both describe the newest state.
    pub(super) fn probe(&mut self) -> Verdict {
        for _ in 0..100 {
            self.settle()?;
            let states = self.world.checker.ledger.states.len();
            self.request_progress();
            self.scrape();
            self.settle()?;
            if self.world.checker.ledger.states.len() == states {
                return Ok(());
            }
        }
        Err(Rule::Idle.broken("m0 keeps proposing entries"))
    }

    pub(super) fn begin(&mut self) -> Verdict {
        self.world.checker.follow(self.server.replica())?;
        self.run_until("start", |Self { server, .. }| {
            let (replica, last) = (server.replica(), server.replica().raft().last());
            let status = replica.status();
            status.leader.is_some()
                && last.term == status.term
                && last.index == status.applied_index
                && replica.is_published()
        })?;
        self.world.checker.schedule.since = self.now();
        self.connect();
        self.settle()?;
        self.read_everything()?;
        self.probe()?;
        self.world.checker.counters.reset();
        Ok(())
    }

    fn read_everything(&mut self) -> Verdict {
        let all = RangeRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() };
        // Try each user's newest token, to test tokens that have expired or are from before a restart.
        for token in USERS.map(|user| self.world.checker.tokens.newest(user)).into_iter().flatten()
        {
            self.send_admin(
                Client { token: Some(token), ..Client::default() },
                admin::Request::Status,
            );
        }
        let root = self.log_in("root")?;
        for id in
            Vec::from_iter(self.world.checker.ledger.newest().v3.leases.keys().copied().take(10))
        {
            self.send_v3_as(
                root,
                v3::Request::TimeToLive(LeaseTimeToLiveRequest { id, keys: true }),
            );
        }
        for request in [
            v3::Request::Op(Op::Range(all)),
            v3::Request::HashKv(Default::default()),
            v3::Request::Leases(Default::default()),
            v3::Request::Admin(admin::Request::ListUsers),
            v3::Request::Admin(admin::Request::Alarm(Default::default())),
            v3::Request::Admin(admin::Request::ListLimits),
        ] {
            self.send_v3_as(root, request);
        }
        Ok(())
    }

    /// Lets the member run, without new requests.
    pub(super) fn wait(&mut self, duration: u64) -> Verdict {
        let end = self.now() + duration;
        while self.now() < end {
            self.step(end)?;
            self.world.checker.check_overdue()?;
        }
        Ok(())
    }

    /// Sends bursts of requests for this long.
    pub(super) fn load(&mut self, duration: u64) -> Verdict {
        let end = self.now() + duration;
        while self.now() < end {
            let pause = self.world.chance.between(TURN, nanos(self.world.swarm.think_max));
            let expiry = self.world.checker.leases.next_expiry(&self.world.checker.ledger);
            match expiry
                .filter(|(end, _)| (self.now() + MILLISECOND..self.now() + pause).contains(end))
            {
                Some((end, id)) => {
                    let time = end - self.world.chance.between(0, MILLISECOND / 2);
                    self.interfere_until(time)?;
                    self.world.generator.aim.lease = id;
                    self.burst(
                        "bursts before an expiry",
                        &[
                            Activity::Lease,
                            Activity::Lease,
                            Activity::Lease,
                            Activity::KeepAlive,
                            Activity::Put,
                        ],
                    );
                }
                None => {
                    self.interfere_until(self.now() + pause)?;
                    self.burst("bursts at random", &self.world.mix.clone());
                    self.administer();
                }
            }
        }
        // A power cut may follow. It may interrupt work that takes several steps, such as a compaction, but
        // must not lose an entry that the checker has already read from the log.
        self.run_until("apply its log", |session| session.world.checker.proposed.is_empty())
    }

    pub(super) fn burst(&mut self, name: &'static str, activities: &[Activity]) {
        self.server.fleet.trace.count(name);
        for _ in 0..self.world.chance.between(0, self.world.swarm.clients as u64) {
            let activity = self.world.chance.pick(activities);
            self.act(activity);
        }
    }

    /// Runs the member until `time`. Sends up to two bursts of requests that conflict with its current work.
    pub(super) fn interfere_until(&mut self, time: u64) -> Verdict {
        let mut bursts = 0;
        while self.now() < time {
            self.step(time)?;
            if bursts < 2
                && self.world.chance.per_mille(200)
                && let Some((name, activities)) = self.aim()
            {
                self.burst(name, activities);
                bursts += 1;
            }
        }
        self.world.checker.check_overdue()
    }

    fn aim(&mut self) -> Option<(&'static str, &'static [Activity])> {
        use Activity::{
            Auth, Browse, Cancel, Compact, Delete, Fill, Hash, KeepAlive, Lease, LogIn, Put, Range,
            RangeStream, Snapshot, Txn, V2, V2Watch, Watch,
        };

        let (checker, aim) = (&self.world.checker, &mut self.world.generator.aim);
        for (_, _, command) in &checker.proposed {
            match command.body {
                Body::LeaseRevoke { lease, .. } => {
                    aim.lease = lease.0;
                    return Some(("bursts at a revocation", &[Lease, Lease, KeepAlive, Put, Txn]));
                }
                Body::V3(Write::Compact { revision, .. }) => {
                    aim.revision = revision.clamp(0, checker.ledger.newest().v3.revision());
                    return Some((
                        "bursts at a compaction",
                        &[Range, RangeStream, Txn, Watch, Hash, Compact, Snapshot],
                    ));
                }
                Body::V3Auth(_) => {
                    return Some((
                        "bursts at a change of users",
                        &[Put, Range, RangeStream, Txn, Watch, Lease, LogIn, Auth],
                    ));
                }
                Body::V2Sync => {
                    aim.path =
                        String::from_utf8_lossy(checker.ledger.newest().v2.next_expiry()?.1).into();
                    return Some(("bursts at a v2 expiry", &[V2, V2, V2Watch]));
                }
                _ => {}
            }
        }
        let state = self.server.replica().state();
        if state.v2().listings() > 0 {
            return Some(("bursts at a v2 listing", &[V2]));
        }
        let activities =
            &[Put, Fill, Delete, Txn, Range, Compact, Hash, Browse, Lease, Watch, Cancel, Snapshot];
        state.has_work().then_some(("bursts at work in slices", activities))
    }

    /// Leaves the member alone until its timers have fired, and checks that nothing is left to do.
    pub(super) fn finish(&mut self) -> Verdict {
        self.settle()?;
        self.wait(self.world.checker.schedule.compaction_delay() + 3 * SECOND)?;
        Rule::Audited.require(!self.world.checker.audit.has_open_gap(), || {
            "m0 does not report the records that it has dropped".into()
        })?;
        self.read_everything()?;
        self.probe()?;
        self.world.checker.check_idle()
    }

    /// Abandons all open calls and checks the audit log, as the member's process is about to end.
    pub(super) fn end(&mut self) -> Verdict {
        let checker = &mut self.world.checker;
        Vec::from_iter(checker.calls.keys().copied())
            .into_iter()
            .for_each(|it| checker.abandon(it));
        checker.leases.on_crash();
        checker.tokens.forgotten = checker.last_read;
        checker.audit.check(&checker.ledger, &["start"])
    }
}
