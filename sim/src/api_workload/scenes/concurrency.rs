//! A scripted scenario with one lock or election. Contenders may also enter twice, or without a lease.
//!
//! It takes one step at a time. After each, the keys and the calls that still wait must be the expected ones.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorra_net::proto::{self, Declared, KeyValue, LeaderKey};

use super::grant;
use crate::api_workload::activity::Client;
use crate::api_workload::response::{Received, one_of};
use crate::api_workload::session::Session;
use crate::api_workload::{MILLISECOND, v3};
use crate::check::{Rule, Under, Verdict, Violation, require};
use crate::http::talk::{Token, with_prefix};

/// The name of the lock and the election. No generated key has this prefix.
const NAME: &str = "\u{7f}";
const LEASES: [i64; 4] = [801, 802, 803, -804];

/// A call of `Lock` or `Campaign`.
struct Contender {
    token: Token,
    is_campaign: bool,
    has_own_lease: bool,
    /// The contender's key in the queue, as it was right after the call had written or found it.
    entered: KeyValue,
}

#[derive(Default)]
struct Contention {
    /// The value and the lease of each key in the queue.
    keys: BTreeMap<Bytes, (Bytes, i64)>,
    waiting: Vec<Contender>,
}

fn key_of(lease: i64) -> Bytes {
    format!("{NAME}/{}{:x}", if lease < 0 { "-" } else { "" }, lease.unsigned_abs()).into()
}

impl Session<'_> {
    pub(super) fn contend(&mut self) -> Verdict {
        let mut contention = Contention::default();
        for _ in 0..30 {
            let (lease, queue) = (self.world.chance.pick(&LEASES), self.queue());
            let chosen = queue.get(self.world.chance.pick(&[0, 0, 1, 2])).cloned();
            match (self.world.chance.index(12), chosen) {
                (0..2, _) if !contention.waiting.is_empty() => self.leave(&mut contention)?,
                (2, Some(KeyValue { lease: id, .. })) => {
                    self.send_v3_as(
                        Client::default(),
                        v3::Request::Revoke(proto::LeaseRevokeRequest { id }),
                    );
                    contention.keys.retain(|_, (_, lease)| *lease != id);
                }
                (3..7, Some(kv)) => self.act_as_holder(&mut contention, &kv)?,
                (7, _) => self.enter(&mut contention, 0)?,
                _ => {
                    self.send_v3_as(Client::default(), grant(lease, 60));
                    self.settle()?;
                    self.enter(&mut contention, lease)?;
                }
            }
            self.pause_contention()?;
            self.check_contention(&mut contention).under(Rule::Explained)?;
        }
        while !contention.waiting.is_empty() {
            self.leave(&mut contention)?;
            self.pause_contention()?;
            self.check_contention(&mut contention).under(Rule::Explained)?;
        }
        self.send_v3_as(Client::default(), super::delete(NAME, "\u{80}"));
        Ok(())
    }

    /// Lets the member finish the steps that follow from a call.
    fn pause_contention(&mut self) -> Verdict {
        self.wait(60 * MILLISECOND)?;
        self.settle()
    }

    /// The keys of the contenders, the oldest first.
    fn queue(&self) -> Vec<KeyValue> {
        let keys = self.world.checker.ledger.newest().v3.newest().keys.values();
        let mut queue = Vec::from_iter(keys.filter(|kv| kv.key.starts_with(NAME.as_bytes())));
        queue.sort_by_key(|kv| kv.create_revision);
        queue.into_iter().map(|kv| KeyValue::clone(kv)).collect()
    }

    fn call_concurrency_api(&mut self, method: &str, message: &impl Declared) -> Token {
        let package = if method.starts_with("Lock/") { "v3lockpb" } else { "v3electionpb" };
        self.send_scripted(v3::grpc(
            format!("/{package}.{method}"),
            with_prefix(&message.protobuf()),
        ))
    }

    fn result<M: Declared + Default>(&self, token: Token) -> Result<Received<M>, Violation> {
        let missing = || Rule::Answered.broken(&format!("m0 does not answer call {token}"));
        self.finished(token).ok_or_else(missing)?.1.response.clone().unary()
    }

    /// Calls `Lock` or `Campaign`. If `given` is 0, the member grants a lease. An existing key keeps
    /// its place in the queue.
    fn enter(&mut self, contention: &mut Contention, given: i64) -> Verdict {
        let before = self.world.checker.ledger.newest().v3.leases.clone();
        let (is_campaign, name) = (self.world.chance.per_mille(500), NAME.into());
        let value = Bytes::from(if is_campaign { self.world.chance.pick(&["a", "b"]) } else { "" });
        let token = match is_campaign {
            true => {
                let campaign = proto::CampaignRequest { name, lease: given, value: value.clone() };
                self.call_concurrency_api("Election/Campaign", &campaign)
            }
            false => {
                self.call_concurrency_api("Lock/Lock", &proto::LockRequest { name, lease: given })
            }
        };
        self.pause_contention()?;
        let store = &self.world.checker.ledger.newest().v3;
        let granted = store.leases.keys().copied().find(|id| !before.contains_key(id));
        let lease = granted.filter(|_| given == 0).unwrap_or(given);
        let old = contention.keys.entry(key_of(lease)).or_insert_with(|| (value.clone(), lease));
        if is_campaign {
            old.0 = value;
        }
        let entered = store.newest().keys.get(&key_of(lease)).map(|kv| KeyValue::clone(kv));
        let entered = entered.unwrap_or_default();
        contention.waiting.push(Contender {
            token,
            is_campaign,
            has_own_lease: given == 0,
            entered,
        });
        Ok(())
    }

    /// Cancels a waiting call. The member must delete its key, unless another call has written it
    /// since, and must revoke a lease that it granted for the call.
    fn leave(&mut self, contention: &mut Contention) -> Verdict {
        let contender =
            contention.waiting.remove(self.world.chance.index(contention.waiting.len()));
        let is_unchanged = self.queue().contains(&contender.entered);
        if is_unchanged || contender.has_own_lease && self.is_queued(&contender) {
            contention.keys.remove(&contender.entered.key);
        }
        self.cancel_call(contender.token);
        self.pause_contention()?;
        let leases = &self.world.checker.ledger.newest().v3.leases;
        let is_left = contender.has_own_lease && leases.contains_key(&contender.entered.lease);
        Rule::Explained.require(!is_left, || format!("the lease of call {} stays", contender.token))
    }

    fn is_queued(&self, Contender { entered, .. }: &Contender) -> bool {
        self.queue().iter().any(|kv| kv.create_revision == entered.create_revision)
    }

    /// Unlocks, resigns or proclaims with a key of the queue, and sometimes with a wrong revision.
    fn act_as_holder(&mut self, contention: &mut Contention, kv: &KeyValue) -> Verdict {
        let (is_right, key) = (self.world.chance.per_mille(700), kv.key.clone());
        let rev = kv.create_revision + i64::from(!is_right);
        let leader = Some(LeaderKey { name: NAME.into(), key: key.clone(), rev, lease: kv.lease });
        let (token, error) = match self.world.chance.index(3) {
            0 => {
                contention.keys.remove(&key);
                (self.call_concurrency_api("Lock/Unlock", &proto::UnlockRequest { key }), None)
            }
            1 => {
                contention.keys.retain(|it, _| !is_right || *it != key);
                (
                    self.call_concurrency_api("Election/Resign", &proto::ResignRequest { leader }),
                    None,
                )
            }
            _ => {
                contention.keys.extend(is_right.then(|| (key, ("c".into(), kv.lease))));
                let proclaim = proto::ProclaimRequest { leader, value: "c".into() };
                let error = (!is_right).then(|| (2, "election: not leader".to_owned()));
                (self.call_concurrency_api("Election/Proclaim", &proclaim), error)
            }
        };
        self.pause_contention()?;
        one_of(&self.result::<proto::UnlockResponse>(token)?.err(), [error]).under(Rule::Explained)
    }

    fn check_contention(&mut self, contention: &mut Contention) -> Verdict {
        let queue = self.queue();
        let keys = queue.iter().map(|kv| (kv.key.clone(), (kv.value.clone(), kv.lease)));
        one_of(&&keys.collect(), [&contention.keys])?;
        let first = queue.first().map_or(i64::MAX, |kv| kv.create_revision);
        for contender in contention.waiting.extract_if(.., |it| it.entered.create_revision <= first)
        {
            let KeyValue { key, create_revision: rev, lease, .. } = contender.entered.clone();
            let won = LeaderKey { name: NAME.into(), key, rev, lease };
            let received = match contender.is_campaign {
                true => {
                    self.result::<proto::CampaignResponse>(contender.token)?.map(|it| it.leader)
                }
                false => self
                    .result::<proto::LockResponse>(contender.token)?
                    .map(|it| Some(LeaderKey { key: it.key, ..won.clone() })),
            };
            let expired = (2, "mutex: session is expired".to_owned());
            one_of(&received, [self.is_queued(&contender).then_some(Some(won)).ok_or(expired)])?;
        }
        let early = contention.waiting.iter().find(|it| self.finished(it.token).is_some());
        require(early.is_none(), || {
            format!("m0 answers call {} before its turn", early.map_or(0, |it| it.token))
        })?;
        let token = self
            .call_concurrency_api("Election/Leader", &proto::LeaderRequest { name: NAME.into() });
        self.await_calls(&[token], "name the leader")?;
        let expected =
            queue.into_iter().next().map(Some).ok_or_else(|| (2, "election: no leader".into()));
        one_of(&self.result::<proto::LeaderResponse>(token)?.map(|it| it.kv), [expected])
    }
}
