//! The API workload: one whole server under generated requests, with every field of its responses compared.
//!
//! `host_workload` combines a limited set of requests with many faults. This workload has arbitrary requests,
//! and power cuts as its only fault, so it knows exactly what each response must be and when each timer must
//! fire.
//!
//! | module | job |
//! | --- | --- |
//! | `connections`, `peer` | connect the clients to the fleet |
//! | `generated` | runs the generator and the model of the store against any cluster, under faults |
//! | `http_api` | adds requests for `/kv` and `/services` to those, and checks them against the same model |
//! | `session`, `clients` | decide when the clients send requests, and which ones |
//! | `administrator` | sets up and changes users, roles, alarms and limits |
//! | `generator`, `gateway` | fill v3 requests with random fields, and encode them as JSON for the gateway |
//! | `scenes` | overloads and sizes that the generator does not reach |
//! | `endurance` | stalled clients, repeated waits for buffer space, and writes that time out |
//! | `application`, `ledger` | apply the member's Raft log to the reference models, and keep their state after each entry |
//! | `store`, `validation`, `operations`, `permissions`, `tokens` | the model of the v3 API |
//! | `checker`, `v2`, `v3`, `admin_responses`, `browsing`, `snapshots`, `response` | compare responses; `response` lists the exceptions |
//! | `watches`, `watch`, `v2_watches` | compare streams |
//! | `leases`, `schedule`, `counters`, `audit` | check expiry, automatic compaction, metrics and the audit log |

mod activity;
mod admin;
mod admin_responses;
mod administrator;
mod application;
mod audit;
mod browsing;
mod call;
mod checker;
mod clients;
mod connections;
mod counters;
mod endurance;
mod gateway;
pub(crate) mod generated;
mod generator;
mod http_api;
mod leases;
mod ledger;
mod operations;
mod peer;
mod permissions;
mod query;
mod response;
mod scenes;
mod schedule;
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
use crate::disk::Crash;
use crate::faults::{Fault, Part, Swarm};
use crate::fleet::{Fleet, MILLISECOND, SECOND};
use crate::http::talk::Token;
use crate::story::Kind;
use crate::trace::{self, Trace};
use crate::world::World;
use activity::Activity;
use administrator::Setup;
use checker::Checker;
use connections::Server;
use endurance::Trial;
use generator::{Aim, Generator};
use session::Session;
use tokens::Tokens;

/// One member and its clients.
pub(crate) struct ApiWorld {
    pub(crate) server: Server,
    actors: Actors,
}

/// The clients and the models, which outlive a restart of the member.
struct Actors {
    swarm: Swarm,
    checker: Checker,
    generator: Generator,
    /// The list from which activities are drawn. Each appears as many times as its weight in this run.
    mix: Vec<Activity>,
    setup: Setup,
    last_token: Token,
    chance: Chance,
}

impl Actors {
    fn next_token(&mut self) -> Token {
        self.last_token += 1;
        self.last_token
    }
}

impl Session<'_> {
    /// Records what a client sends.
    fn note(&mut self, token: Token, request: &dyn fmt::Debug) {
        let (now, step) = (self.server.fleet.now, Traffic::Request(token, request));
        self.server.fleet.trace.record(now, &step);
        self.server.fleet.trace.note(now, Kind::Member(0), || step.to_string());
    }

    fn record_response(&mut self, token: Token, bytes: &Bytes) {
        self.server.fleet.trace.record(self.server.fleet.now, &Traffic::Response(token, bytes));
    }
}

impl ApiWorld {
    /// The world that `seed` generates, with the overrides in `case`.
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
        let mut fleet = Fleet::new(swarm.clone(), Vec::new(), trace, chance.fork());
        fleet.deploy(0..1, peer::CLUSTER);
        let (flags, tokens) = (&mut fleet.machines[0].flags, &checker.tokens);
        flags.token_ttl = (!tokens.are_signed).then(|| Duration::from_nanos(tokens.ttl));
        flags.txn_ops_max = validation::TXN_OPS_MAX;
        flags.audit = level.map(|level| (level, checker.audit.log()));
        flags.delegates = |_| true;
        let server = Server::new(fleet, tokens.ttl);
        Self {
            server,
            actors: Actors { swarm, checker, generator, mix, setup, last_token: 0, chance },
        }
    }

    /// Runs up to the first rule that breaks.
    pub(crate) fn run(&mut self) -> Verdict {
        let Self { server, actors } = self;
        let starts = if actors.swarm.draws(Fault::PowerCut) { 2 } else { 1 };
        let duration = nanos(actors.swarm.trouble) / starts;
        for incarnation in 1..=starts {
            server.fleet.start(0)?;
            let mut session = Session { world: actors, server };
            session.begin()?;
            if incarnation == 1 {
                session.set_up()?;
            }
            session.load(duration)?;
            if incarnation == starts {
                session.play_scenes()?;
                session.finish()?;
                let trial = Trial::draw(&mut session.world.chance);
                let Some(trial) = trial.filter(|_| session.world.swarm.has(Part::Scenes)) else {
                    return session.end();
                };
                session.reset(false)?;
                session.end()?;
                return trial.run(server, actors);
            }
            session.end()?;
            server.connections.clear();
            server.fleet.crash(0, Crash::Power);
            server.fleet.trace.strike(Fault::PowerCut);
            actors.checker.ledger.now += nanos(actors.chance.spell());
            server.turn(actors.checker.ledger.now)?;
        }
        Ok(())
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

/// Hashes only a request's call number. Formatting every request would be slow, and a different request shows
/// in the hash of its response anyway.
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
