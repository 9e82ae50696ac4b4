//! Scenes: scripted scenarios with overloads and sizes that random requests do not reach. At most two are
//! played, at the end of a run.
//!
//! Every response is still compared with the models. A scene adds its own checks of times and counts.

mod concurrency;
mod fairness;
mod large_revision;
mod limits;
mod process;
mod sizes;
mod top;
mod v2_users;
mod volume;

use std::collections::BTreeMap;

use bytes::Bytes;
use quorra_net::proto::{self, PutRequest, RangeRequest, RequestOpKind as Op};

use super::activity::Client;
use super::call::{Call, Request};
use super::session::Session;
use super::v3;
use crate::check::Verdict;
use crate::disturbances::Cause;
use crate::faults::Part;
use crate::http::habits::Habits;
use crate::http::protocol::Talk;
use crate::http::talk::Token;
use crate::world::World;

/// A scene's name, its probability per mille, whether authentication may stay enabled, and its
/// function.
type Scene<'a> = (&'static str, u64, bool, fn(&mut Session<'a>) -> Verdict);

impl<'a> Session<'a> {
    const SCENES: [Scene<'a>; 17] = [
        ("scenes with a slow v2 list", 80, true, Self::list_slowly),
        ("scenes with unread responses", 50, false, Self::leave_unread),
        ("scenes with guessed passwords", 80, true, Self::guess_passwords),
        ("scenes with a rate limit", 180, true, Self::limit_rate),
        ("scenes with a full limit queue", 30, true, Self::overload_limit),
        ("scenes with a watch limit", 70, true, Self::limit_watches),
        ("scenes with top", 130, true, Self::measure),
        ("scenes at the memory limit", 50, false, Self::run_out_of_memory),
        ("scenes with a pause", 50, false, Self::pause),
        ("scenes with many watches", 30, true, Self::open_many_watches),
        ("scenes with many leases", 20, false, Self::grant_many_leases),
        ("scenes with many keys", 35, false, Self::put_many_keys),
        ("scenes with a long history", 7, false, Self::write_long_history),
        ("scenes with large events", 20, false, Self::send_large_events),
        ("scenes with a contest", 70, false, Self::contend),
        ("scenes with v2 users", 30, false, Self::use_v2_users),
        ("scenes with a large revision", 40, false, Self::send_large_revision),
    ];

    pub(super) fn play_scenes(&mut self) -> Verdict {
        for _ in 0..2 {
            let mut drawn = self.world.chance.between(0, 999);
            let scene = Self::SCENES.into_iter().find(|(_, weight, ..)| {
                drawn.checked_sub(*weight).map(|rest| drawn = rest).is_none()
            });
            let Some((name, _, keeps_users, play)) = scene else { continue };
            // A token with a short TTL would not last through a scene.
            let keeps_users = keeps_users && self.world.setup.has_lasting_tokens();
            if self.world.swarm.has(Part::Scenes) {
                self.server.fleet.trace.count(name);
                self.reset(keeps_users)?;
                self.world.checker.finished = Some(BTreeMap::new());
                self.server.fleet.set_disturbed(Cause::Overload, 0, true);
                play(self)?;
                self.settle()?;
                self.server.fleet.set_disturbed(Cause::Overload, 0, false);
                (self.world.checker.finished, self.world.checker.is_overloaded) = (None, false);
                self.world.checker.is_scripted = false;
            }
        }
        Ok(())
    }

    /// The end time and the record of a call of this scene, if it has ended.
    fn finished(&self, token: Token) -> Option<&(u64, Call)> {
        self.world.checker.finished.as_ref()?.get(&token)
    }

    /// Runs until these calls have ended.
    fn await_calls(&mut self, tokens: &[Token], what: &str) -> Verdict {
        self.run_until(what, |session| tokens.iter().all(|it| session.finished(*it).is_some()))
    }

    /// The same client on a new HTTP/2 connection, which has the same IP address as connection 0.
    fn connect_again(&mut self, habits: Habits, client: Client) -> Client {
        let connection = self.server.connections.len();
        self.server.connect(Talk::http2(habits), None);
        Client { connection, ..client }
    }

    fn cancel_watches(&mut self) -> Verdict {
        for token in self.tokens(|it| matches!(it, Request::Watch(_) | Request::V2Watch(_))) {
            self.cancel_call(token);
        }
        self.settle()
    }
}

fn put(key: impl Into<Bytes>, length: usize) -> PutRequest {
    PutRequest { key: key.into(), value: vec![b'v'; length].into(), ..Default::default() }
}

fn range(key: &'static str, end: &'static str) -> RangeRequest {
    RangeRequest { key: key.into(), range_end: end.into(), ..Default::default() }
}

fn write(put: PutRequest) -> v3::Request {
    v3::Request::Op(Op::Put(put))
}

fn read(range: RangeRequest) -> v3::Request {
    v3::Request::Op(Op::Range(range))
}

fn txn(ops: impl IntoIterator<Item = Op>) -> v3::Request {
    let success = ops.into_iter().map(|op| proto::RequestOp { request: Some(op) });
    let txn = proto::TxnRequest { success: success.collect(), ..Default::default() };
    v3::Request::Op(Op::Txn(txn))
}

fn delete(key: &'static str, end: &'static str) -> v3::Request {
    let (key, range_end) = (key.into(), end.into());
    let delete = proto::DeleteRangeRequest { key, range_end, prev_kv: false };
    v3::Request::Op(Op::DeleteRange(delete))
}

fn grant(id: i64, ttl: i64) -> v3::Request {
    v3::Request::Grant(proto::LeaseGrantRequest { id, ttl })
}
