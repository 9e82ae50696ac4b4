//! The API world: one whole server under generated requests, with every field of its responses compared.
//!
//! The host world has regular clients and many faults. This one has irregular clients, and power cuts
//! as its only fault, so it knows exactly what each response must be and when each timer must fire.
//!
//! | module | job |
//! | --- | --- |
//! | `server` | drives the host |
//! | `session`, `clients`, `administrator`, `generator`, `gateway` | when requests are sent, which ones, and with which fields |
//! | `scenes` | overloads and sizes that the generator does not reach |
//! | `application`, `ledger` | follow the log with the models |
//! | `store`, `validation`, `operations`, `permissions`, `tokens` | the model of the v3 API |
//! | `checker`, `v2`, `v3`, `admin`, `browsing`, `snapshots`, `response` | compare responses; `response` lists the exceptions |
//! | `watches`, `watch`, `v2_watches` | compare streams |
//! | `leases`, `schedule`, `counters`, `audit` | check expiry, automatic compaction, metrics and the audit log |

mod admin;
mod administrator;
mod application;
mod audit;
mod browsing;
mod checker;
mod clients;
mod counters;
mod gateway;
mod generator;
mod leases;
mod ledger;
mod operations;
mod permissions;
mod response;
mod scenes;
mod schedule;
mod server;
mod session;
mod snapshots;
mod store;
mod tokens;
mod v2;
mod v2_watches;
mod v3;
mod validation;
mod watch;
mod watches;

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use quorra_core::replica::AutoCompaction;
use quorra_net::host::AuditLevel;

use crate::case::Case;
use crate::chance::{Chance, nanos};
use crate::check::Verdict;
use crate::disk::{Condition, Crash, Disk};
use crate::faults::{Fault, Swarm};
use crate::host_world::talk::Token;
use crate::story::Kind;
use crate::trace::{self, Trace};
use crate::world::Step;
use administrator::Setup;
use checker::Checker;
use clients::Activity;
use generator::{Aim, Generator};
use server::Server;
use session::Session;
use tokens::Tokens;

const MILLISECOND: u64 = 1_000_000;
const SECOND: u64 = 1_000 * MILLISECOND;

/// Everything that outlives a restart of the member.
pub(crate) struct ApiWorld {
    pub(crate) swarm: Swarm,
    pub(crate) trace: Trace,
    checker: Checker,
    generator: Generator,
    /// Each activity, as often as its weight in this run.
    mix: Vec<Activity>,
    setup: Setup,
    last_token: Token,
    chance: Chance,
}

impl ApiWorld {
    /// The world of a seed, changed as the case says.
    pub(crate) fn of_case(seed: u64, case: &Case, trace: Trace) -> Self {
        let mut aside = Chance::new(!seed);
        let (swarm, mut chance) = case.draw(seed, |swarm| adapt(swarm, &mut aside));
        let setup = Setup::draw(&swarm, &mut aside);
        let mut mix = vec![Activity::Put];
        for (activity, weight) in Activity::ALL.into_iter().filter(|(it, _)| setup.allows(*it)) {
            mix.extend(vec![activity; weight * aside.pick(&[0, 1, 1, 1, 4])]);
        }
        let (Swarm { keys, large_values, .. }, (aim, passwords)) = (&swarm, <(Aim, _)>::default());
        let generator = Generator {
            aim,
            chance: chance.fork(),
            keys: *keys,
            large_values: *large_values,
            passwords,
        };
        let levels = [AuditLevel::Admin, AuditLevel::Writes, AuditLevel::All, AuditLevel::All];
        let level = aside.per_mille(700).then(|| aside.pick(&levels));
        let checker =
            Checker::new(&swarm.knobs, Tokens::new(setup.token_ttl, setup.signs_tokens), level);
        Self { swarm, trace, checker, generator, mix, setup, last_token: 0, chance }
    }

    /// Runs up to the first rule that breaks.
    pub(crate) fn run(&mut self) -> Verdict {
        let mut disk = Disk::new(Condition::good(self.swarm.disk_latency), self.chance.fork());
        let starts = if self.swarm.draws(Fault::PowerCut) { 2 } else { 1 };
        let duration = nanos(self.swarm.trouble) / starts;
        for incarnation in 1..=starts {
            let chance = self.chance.fork();
            let server =
                Server::start(disk, &self.swarm.knobs, &self.checker, incarnation, chance)?;
            let mut session = Session { world: self, server };
            session.begin()?;
            if incarnation == 1 {
                session.set_up()?;
            }
            session.load(duration)?;
            if incarnation == starts {
                session.play_scenes()?;
                return session.finish();
            }
            session.end()?;
            disk = session.server.cut_power();
            self.trace.strike(Fault::PowerCut);
            self.trace
                .record(self.checker.ledger.now, &Step::Crashed { seat: 0, how: Crash::Power });
            self.checker.ledger.now += nanos(self.chance.spell());
        }
        Ok(())
    }

    fn next_token(&mut self) -> Token {
        self.last_token += 1;
        self.last_token
    }

    /// Records what a client sends.
    fn note(&mut self, token: Token, request: &dyn fmt::Debug) {
        let (now, step) = (self.checker.ledger.now, Traffic::Request(token, request));
        self.trace.record(now, &step);
        self.trace.note(now, Kind::Member(0), || step.to_string());
    }

    fn record_response(&mut self, token: Token, bytes: &Bytes) {
        self.trace.record(self.checker.ledger.now, &Traffic::Response(token, bytes));
    }
}

fn adapt(swarm: &mut Swarm, chance: &mut Chance) {
    let ms = Duration::from_millis;
    swarm.calm_down();
    (swarm.voters, swarm.clients) = (1, chance.pick(&[4, 8, 12]));
    (swarm.trouble, swarm.think_max) = (ms(5_000), ms(chance.pick(&[300, 150, 80])));
    swarm.disk_latency.1 = ms(chance.pick(&[0, 1, 5]));
    swarm.keys = chance.pick(&[3, 12, 40]);
    swarm.large_values = chance.pick(&[0, 0, 20, 200]);
    if chance.per_mille(400) {
        swarm.faults.insert(Fault::PowerCut, swarm.trouble / 2);
    }
    let knobs = &mut swarm.knobs;
    (knobs.quota_bytes, knobs.uncommitted_bytes_max) = (None, 128 << 20);
    let intervals = [0, 0, 50, 700, 1_000, 2_000].map(|it| (it > 0).then(|| ms(it)));
    knobs.lease_checkpoint_interval = chance.pick(&intervals);
    knobs.auto_compaction = match chance.index(20) {
        0 => AutoCompaction::Revision(chance.pick(&[1, 10])),
        1..5 => AutoCompaction::Periodic(ms(chance.pick(&[300, 1_500]))),
        _ => AutoCompaction::Off,
    };
}

enum Traffic<'a> {
    Request(Token, &'a dyn fmt::Debug),
    Response(Token, &'a Bytes),
}

/// Formatting every request would be slow, and its response depends on it anyway.
impl std::hash::Hash for Traffic<'_> {
    fn hash<H: std::hash::Hasher>(&self, hasher: &mut H) {
        match self {
            Self::Request(token, _) => token.hash(hasher),
            Self::Response(token, bytes) => (token, crc32c::crc32c(bytes)).hash(hasher),
        }
    }
}

impl fmt::Display for Traffic<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Request(token, request) => write!(f, "call {token}: {request:?}"),
            Self::Response(token, bytes) => write!(f, "call {token} receives {bytes:?}"),
        }
    }
}

impl trace::Step for Traffic<'_> {}
