//! Scripted scenarios with per-client limits: which requests they delay, for how long, and which are exempt.
//!
//! A *flood* is a series of requests that exceeds the client's rate. A request's *cost* is the time that it
//! uses up at that rate: 100 ms at 10 requests per second.

use quorra_net::proto::admin::{LimitDeleteRequest, LimitSetRequest, LimitsResponse};
use quorra_net::proto::{
    self, RangeRequest, RequestOpKind as Op, WatchRequest, WatchRequestKind as Kind,
};

use super::{delete, grant, put, range, read, txn, write};
use crate::api_workload::activity::{Activity, Client};
use crate::api_workload::call::Request;
use crate::api_workload::checker::is_refused_for_load;
use crate::api_workload::peer::Peer;
use crate::api_workload::session::Session;
use crate::api_workload::{MILLISECOND, SECOND, admin, v2, v3};
use crate::check::{Rule, Verdict, Violation};
use crate::describe::Time;
use crate::http::habits::Habits;
use crate::http::talk::Token;

/// The cost that an idle client may incur without being delayed. Rates are chosen so that one request of a
/// flood costs exactly this much.
const BURST: u64 = 100 * MILLISECOND;
/// A request that has waited this long is refused.
const DELAY_MAX: u64 = 5 * SECOND;
/// The time for a call that no limit delays.
const PROMPT: u64 = 70 * MILLISECOND;
const VALUE_BYTES: usize = 2_000;
const KEYS: usize = 300;

/// What the requests of a flood are charged for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Flood {
    Requests,
    VisitedKeys,
    WrittenBytes,
    /// The bytes of responses. They are charged only after the read, so these requests are sent one by one.
    ReadBytes,
}

/// A client with a limit.
struct Limited {
    client: Client,
    /// The identity that the limit is set for: the client's own, or the default `*`.
    name: String,
}

impl Session<'_> {
    /// Sets a limit for root if authentication is enabled, and otherwise for the IP address of connection 0.
    fn set_limit(&mut self, [requests, bytes, watches]: [u64; 3]) -> Result<Limited, Violation> {
        // Wait until the member has forgotten what the client used under an earlier limit.
        self.wait(SECOND)?;
        let client = self.log_in("root")?;
        let identity = if self.is_enabled() { "root" } else { Peer::ADDRESSES[0] };
        let name = self.world.chance.pick(&[identity, identity, "*"]).to_owned();
        let limit = LimitSetRequest { identity: name.clone(), requests, bytes, watches };
        self.send_admin(client, admin::Request::SetLimit(limit));
        if name != "*" && self.world.chance.per_mille(500) {
            let loose =
                LimitSetRequest { identity: "*".into(), requests: 1_000, ..Default::default() };
            self.send_admin(client, admin::Request::SetLimit(loose));
        }
        self.settle()?;
        Ok(Limited { client, name })
    }

    fn delete_limit(&mut self, Limited { client, name }: Limited) {
        self.send_admin(client, admin::Request::DeleteLimit(LimitDeleteRequest { identity: name }));
    }

    pub(super) fn limit_rate(&mut self) -> Verdict {
        use Flood::{ReadBytes, Requests, VisitedKeys, WrittenBytes};
        // Avoid a flood of ranges if the member visits only a few keys per step (`slice_keys`). Their own run
        // time would then exceed the delay that is being measured.
        let ranges = if self.world.swarm.knobs.slice_keys < 7 { Requests } else { VisitedKeys };
        let flood = self.world.chance.pick(&[Requests, ranges, ranges, WrittenBytes, ReadBytes]);
        let root = self.log_in("root")?;
        self.send_v3_as(root, write(put("r", VALUE_BYTES)));
        if flood == VisitedKeys {
            self.put_keys(root, (0..KEYS).map(|number| put(format!("q{number}"), 1)))?;
        }
        let limited = self.set_limit(match flood {
            Requests => [10, 0, 0],
            VisitedKeys => [KEYS as u64 / 10, 0, 0],
            WrittenBytes | ReadBytes => [0, VALUE_BYTES as u64 * 10, 0],
        })?;
        let (start, mut tokens) = (self.now(), Vec::new());
        for number in 0..8 {
            tokens.extend(self.send_charged(flood, limited.client, number));
            if flood == ReadBytes {
                self.await_calls(&tokens, "answer a limited client")?;
            }
        }
        self.wait(10 * MILLISECOND)?;
        self.call_exempt(limited.client)?;
        // Without its limit, the client's queue is released at once.
        let is_deleted = flood != ReadBytes && self.world.chance.per_mille(200);
        if is_deleted {
            let released = self.now();
            self.delete_limit(limited);
            self.settle()?;
            return self.check_prompt(&tokens, released + PROMPT, "a limit that was deleted");
        }
        self.settle()?;
        self.check_pace(&tokens, start, BURST)?;
        match flood {
            ReadBytes => Ok(()),
            _ => self.check_counts(&limited, (tokens.len() - 2, 0)),
        }
    }

    /// Sends a request that costs [`BURST`] under the flood's limit. `number` makes each write unique.
    fn send_charged(&mut self, flood: Flood, client: Client, number: usize) -> Option<Token> {
        let (key, kind) = (format!("s{number}"), self.world.chance.index(9));
        let v2_put = |value: &str| v2::Request::new("PUT", &format!("/{key}"), "value", value);
        let all = || RangeRequest { keys_only: true, ..range("q", "r") };
        // A client without a user is limited by its IP address, so its v2 requests share the limit.
        let is_by_address = client.token.is_none();
        let request = match (flood, kind) {
            (Flood::Requests, 0) if is_by_address => return self.send_v2_on(0, v2_put("a")),
            (Flood::Requests, 1) if is_by_address => {
                return self.send_v2_on(0, v2::Request::new("GET", "/s0", "sorted", "true"));
            }
            (Flood::Requests, 0..3) => write(put(key, 1)),
            (Flood::Requests, 3) => read(range("r", "")),
            (Flood::Requests, 4) => txn([Op::Range(range("r", ""))]),
            (Flood::Requests, 5) => grant(500 + number as i64, 1),
            (Flood::Requests, 6) => v3::Request::RangeStream(range("t", "u")),
            (Flood::Requests, 7) => read(RangeRequest { count_only: true, ..range("\0", "\0") }),
            (Flood::Requests, _) => {
                v3::Request::TimeToLive(proto::LeaseTimeToLiveRequest { id: 500, keys: true })
            }
            (Flood::VisitedKeys, 0..3) => read(all()),
            (Flood::VisitedKeys, 3..6) => {
                txn([(); 2].map(|()| Op::Range(RangeRequest { limit: KEYS as i64 / 2, ..all() })))
            }
            (Flood::VisitedKeys, _) => {
                let (key, range_end) = ("q".into(), "r".into());
                let compare = vec![proto::Compare { key, range_end, ..Default::default() }];
                v3::Request::Op(Op::Txn(proto::TxnRequest { compare, ..Default::default() }))
            }
            (Flood::WrittenBytes, 0..3) if is_by_address => {
                return self.send_v2_on(0, v2_put(&"a".repeat(VALUE_BYTES - 3)));
            }
            (Flood::WrittenBytes, 3..6) => txn([Op::Put(put(key, VALUE_BYTES - 2))]),
            (Flood::WrittenBytes, _) => write(put(key, VALUE_BYTES - 2)),
            (Flood::ReadBytes, 0..3) => read(range("r", "")),
            (Flood::ReadBytes, 3..6) => txn([Op::Range(range("r", ""))]),
            (Flood::ReadBytes, _) => v3::Request::RangeStream(range("r", "")),
        };
        // A user's limit covers all its connections.
        let connection = if is_by_address { 0 } else { number % 2 };
        self.send_v3_as(Client { connection, ..client }, request)
    }

    /// Checks that the limit delays neither exempt calls nor another client's call.
    fn call_exempt(&mut self, client: Client) -> Verdict {
        let (start, mut tokens) = (self.now(), Vec::new());
        for request in [
            read(range("health", "")),
            read(range("/registry/health", "")),
            v3::Request::Revoke(proto::LeaseRevokeRequest { id: 77 }),
            v3::Request::Compact(proto::CompactionRequest { revision: -1, physical: false }),
            v3::Request::Admin(admin::Request::ListLimits),
        ] {
            tokens.extend(self.send_v3_as(client, request));
        }
        let refresh = v2::Request::new("PUT", "/none", "refresh", "true").with("ttl", "1");
        tokens.extend(self.send_v2_on(2, refresh));
        tokens.extend(self.send_v2_on(3, v2::Request::new("PUT", "/other", "value", "a")));
        let renews = self.world.setup.allows(Activity::KeepAlive);
        if renews {
            self.renew_as(client, &proto::LeaseKeepAliveRequest { id: 77 });
        }
        self.await_calls(&tokens, "answer exempt calls")?;
        self.run_until("renew a lease", |it| it.world.checker.leases.renewals.is_empty())?;
        Rule::Fair.require(self.now() <= start + PROMPT, || {
            format!("a limit delays a keep-alive or one of the exempt calls {tokens:?} at m0")
        })
    }

    fn check_prompt(&self, tokens: &[Token], due: u64, cause: &str) -> Verdict {
        let late = tokens.iter().find(|it| self.finished(**it).is_none_or(|(time, _)| *time > due));
        Rule::Fair.require(late.is_none(), || {
            format!("call {} waits at m0 for {cause}", late.unwrap_or(&0))
        })
    }

    /// Checks when each call ended, given that they were sent from `start` on and each costs `cost`
    /// nanoseconds under the limit.
    fn check_pace(&self, tokens: &[Token], start: u64, cost: u64) -> Verdict {
        let mut ends =
            Vec::from_iter(tokens.iter().filter_map(|it| Some((self.finished(*it)?, it))));
        ends.sort_by_key(|((time, _), _)| *time);
        for (before, ((time, call), token)) in (0..).zip(ends) {
            let delay = (before * cost).saturating_sub(BURST);
            let due = start + delay.min(DELAY_MAX);
            // Allow up to 5% more delay, because a response is charged for a few more bytes than its value
            // has.
            let is_on_time = (due..due + delay.min(SECOND) / 20 + PROMPT).contains(time);
            let is_refused = is_refused_for_load(&call.response);
            Rule::Throttle.require_at(
                *time,
                is_on_time && is_refused == (delay > DELAY_MAX),
                || {
                    let outcome = if is_refused { "refuses" } else { "answers" };
                    format!("m0 {outcome} call {token}, whose limit delays it by {}", Time(delay))
                },
            )?;
        }
        Ok(())
    }

    /// Checks the reported numbers of requests that the limit has delayed and refused.
    fn check_counts(&mut self, limited: &Limited, expected: (usize, usize)) -> Verdict {
        let token = self.send_v3_as(limited.client, v3::Request::Admin(admin::Request::ListLimits));
        self.settle()?;
        let (_, call) = token.and_then(|it| self.finished(it)).expect("the call has ended");
        let list = call.response.clone().unary::<LimitsResponse>()?.unwrap_or_default();
        let row = list.limits.iter().find(|it| it.identity == limited.name);
        let counts = row.map(|it| (it.delayed as usize, it.refused as usize));
        Rule::Counted.require(counts == Some(expected), || {
            format!("m0 lists {counts:?} delayed and refused requests, not {expected:?}")
        })
    }

    /// Sends more requests than the limit lets pass within `DELAY_MAX`. The rest must be refused.
    pub(super) fn overload_limit(&mut self) -> Verdict {
        let limited = self.set_limit([2, 0, 0])?;
        self.world.checker.is_overloaded = true;
        let (start, mut tokens) = (self.now(), Vec::new());
        tokens.extend(self.send_v3_as(limited.client, delete("s", "t")));
        self.await_calls(&tokens, "answer a limited client")?;
        // A request that is canceled while it waits is not charged.
        let canceled = self.send_v3_as(limited.client, read(range("s", "")));
        self.wait(20 * MILLISECOND)?;
        canceled
            .filter(|it| self.finished(*it).is_none())
            .into_iter()
            .for_each(|it| self.cancel_call(it));
        for number in 0..13 {
            tokens.extend(self.send_v3_as(limited.client, write(put(format!("s{number}"), 1))));
        }
        self.wait(20 * MILLISECOND)?;
        self.miss_deadlines(limited.client)?;
        self.wait(DELAY_MAX)?;
        self.settle()?;
        self.check_pace(&tokens, start, SECOND / 2)?;
        self.check_counts(&limited, (tokens.len() + 2, tokens.len() - 11))
    }

    /// Checks that two calls that the limit delays still end at their `grpc-timeout`.
    fn miss_deadlines(&mut self, client: Client) -> Verdict {
        let timeouts =
            [("300m", 300 * MILLISECOND), ("250000u", 250 * MILLISECOND), ("1S", SECOND)];
        let ((text, timeout), mut habits) = (self.world.chance.pick(&timeouts), Habits::plain());
        habits.timeout = Some(text);
        let (client, start) = (self.connect_again(habits, client), self.now());
        let requests = [read(range("s", "")), v3::Request::RangeStream(range("s", ""))];
        let tokens =
            Vec::from_iter(requests.into_iter().filter_map(|it| self.send_v3_as(client, it)));
        self.wait(timeout + PROMPT)?;
        tokens.iter().try_for_each(|token| {
            let is_on_time = self.finished(*token).is_some_and(|(time, call)| {
                *time >= start + timeout && call.response.has_error("deadline exceeded")
            });
            Rule::Answered
                .require(is_on_time, || format!("m0 does not end call {token} at its deadline"))
        })
    }

    /// Opens and cancels watches of both APIs. One must be refused if and only if the client is at its
    /// limit.
    pub(super) fn limit_watches(&mut self) -> Verdict {
        self.cancel_watches()?;
        let most = self.world.chance.between(1, 4);
        let limited = self.set_limit([0, 0, most])?;
        self.world.checker.is_overloaded = true;
        let (client, mut refused) = (limited.client, 0);
        let mut streams = [(); 2].map(|()| self.open_watch_stream(client));
        for id in 1..20 {
            let (before, place) = (self.count_watches(), self.world.chance.index(streams.len()));
            let open = self.tokens(|it| matches!(it, Request::V2Watch(_)));
            let request = match self.world.chance.index(10) {
                0 => {
                    self.cancel_call(streams[place]);
                    streams[place] = self.open_watch_stream(client);
                    None
                }
                1 => {
                    open.first().into_iter().for_each(|token| self.cancel_call(*token));
                    None
                }
                2..4 => {
                    let watch_id = self.watch_ids(streams[place]).pop().unwrap_or(0);
                    Some(Kind::Cancel(proto::WatchCancelRequest { watch_id }))
                }
                _ => {
                    let (key, watch_id) = ("w".into(), id);
                    Some(Kind::Create(proto::WatchCreateRequest {
                        key,
                        watch_id,
                        ..Default::default()
                    }))
                }
            };
            let creates = matches!(request, Some(Kind::Create(_)));
            if creates && client.token.is_none() && self.world.chance.per_mille(300) {
                self.send_v2_on(0, v2::Request::new("GET", "/w", "wait", "true"));
            } else {
                self.send_watch(streams[place], WatchRequest { request });
            }
            self.settle()?;
            let after = self.count_watches();
            refused += usize::from(creates && after == before);
            Rule::Throttle.require(!creates || after == most.min(before + 1), || {
                format!(
                    "a client with {before} of {most} watches asks for another, and has {after}"
                )
            })?;
        }
        self.check_counts(&limited, (0, refused))
    }

    fn watch_ids(&self, stream: Token) -> Vec<i64> {
        match &self.world.checker.calls[&stream].request {
            Request::Watch(stream) => stream.watches().map(|(id, _)| id).collect(),
            _ => Vec::new(),
        }
    }

    fn count_watches(&self) -> u64 {
        let streams = self.tokens(|it| matches!(it, Request::Watch(_)));
        let v3: usize = streams.into_iter().map(|stream| self.watch_ids(stream).len()).sum();
        (v3 + self.tokens(|it| matches!(it, Request::V2Watch(_))).len()) as u64
    }
}
