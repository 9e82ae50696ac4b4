//! Scripted scenarios with more keys, revisions or bytes than one index page, history chunk or message holds.
//!
//! The member does long work in *slices* of at most `slice_keys` keys, and limits the work of each *turn*
//! (event-loop iteration).

use quorra_core::replica::AutoCompaction;
use quorra_net::proto::{
    self, Compare, CompareTarget, ComparedField, PutRequest, RangeRequest, RequestOpKind as Op,
    WatchCreateRequest, WatchRequest, WatchRequestKind,
};

use super::sizes::BATCH;
use super::{delete, grant, put, range, read, write};
use crate::api_workload::activity::{Activity, Client};
use crate::api_workload::session::Session;
use crate::api_workload::{MILLISECOND, v2, v3};
use crate::check::{Rule, Verdict};
use crate::http::talk::Token;

/// More than the 2,048 keys that a transaction's compare over a range may skip in one step.
const KEYS: usize = 2_200;
/// The number of revisions in one chunk of the member's history.
const CHUNK_REVISIONS: i64 = 4_096;
const LEASE: i64 = 700;

impl Session<'_> {
    /// Requests a compaction, unless automatic compaction is on.
    pub(super) fn compact(&mut self, revision: i64) {
        if self.world.swarm.knobs.auto_compaction == AutoCompaction::Off {
            let compact = proto::CompactionRequest { revision, physical: false };
            self.send_v3_as(Client::default(), v3::Request::Compact(compact));
        }
    }

    pub(super) fn revision(&self) -> i64 {
        self.world.checker.ledger.newest().v3.revision()
    }

    pub(super) fn create_watch(&mut self, stream: Token, create: WatchCreateRequest) {
        self.send_watch(stream, WatchRequest { request: Some(WatchRequestKind::Create(create)) });
    }

    /// Runs generated requests against a store with several index pages and memory blocks.
    pub(super) fn put_many_keys(&mut self) -> Verdict {
        // With smaller slices, the calls would time out.
        if self.world.swarm.knobs.slice_keys < 7 {
            return Ok(());
        }
        self.cancel_watches()?;
        let client = Client::default();
        self.send_v3_as(client, grant(LEASE, 60));
        self.send_v3_as(client, delete("k", "l"));
        self.settle()?;
        let mut numbers = Vec::from_iter(0..KEYS);
        self.world.chance.shuffle(&mut numbers);
        let length = self.world.chance.pick(&[1, 1, 1_100]);
        let puts =
            numbers.iter().map(|it| PutRequest { lease: LEASE, ..put(format!("k{it}"), length) });
        self.put_keys(client, puts)?;
        self.compare_sizes(client)?;
        self.compare_ranges(length)?;
        self.share_long_reads()?;
        let keys = std::mem::replace(&mut self.world.generator.keys, KEYS as u64);
        for round in 0..5 {
            // Delete and compact most keys, so that the member moves the rest out of nearly empty memory
            // blocks.
            if round == 2 {
                self.send_v3_as(client, delete("k1", "k7"));
                self.settle()?;
                self.compact(self.revision());
            }
            use Activity::{Browse, Hash, Put, Range, RangeStream, Snapshot, Txn};
            let activities = [Put, Range, Range, RangeStream, Txn, Txn, Hash, Browse, Snapshot];
            self.burst("bursts at many keys", &activities);
            self.settle()?;
        }
        self.world.generator.keys = keys;
        self.send_v3_as(client, v3::Request::Revoke(proto::LeaseRevokeRequest { id: LEASE }));
        self.send_v3_as(client, delete("k2", "k9"));
        Ok(())
    }

    /// Tests that a transaction's compare correctly reuses the findings of an earlier one on the same
    /// keys. One key differs from all others.
    fn compare_ranges(&mut self, length: usize) -> Verdict {
        let outlier = format!("k{}", self.world.chance.index(KEYS));
        let odd = self.world.chance.pick(&[0, length + 1]);
        self.send_v3_as(Client::default(), write(put(outlier.clone(), odd)));
        self.settle()?;
        let newest = self.revision();
        for _ in 0..12 {
            let chance = &mut self.world.chance;
            let (revision, value) =
                (newest - chance.pick(&[0, 1, 100, 276]), put("", length).value);
            let (target, always, drawn) = match chance.index(5) {
                0 => (ComparedField::VERSION, CompareTarget::Version(0), CompareTarget::Version(1)),
                1 => {
                    let create = CompareTarget::CreateRevision;
                    (ComparedField::CREATE, create(0), create(revision))
                }
                2 => (
                    ComparedField::MOD,
                    CompareTarget::ModRevision(0),
                    CompareTarget::ModRevision(revision),
                ),
                3 => (ComparedField::LEASE, CompareTarget::Lease(1), CompareTarget::Lease(LEASE)),
                _ => (
                    ComparedField::VALUE,
                    CompareTarget::Value("z".into()),
                    CompareTarget::Value(value),
                ),
            };
            let first = Compare {
                result: proto::CompareResult::NOT_EQUAL,
                target,
                key: "k".into(),
                range_end: "l".into(),
                target_union: Some(always),
            };
            let second = Compare {
                result: chance.pick(&[0, 0, 1, 2, 3]),
                range_end: chance.pick(&["l", "l", &outlier]).to_owned().into(),
                target_union: Some(drawn),
                ..first.clone()
            };
            let txn = proto::TxnRequest { compare: vec![first, second], ..Default::default() };
            self.send_v3_as(Client::default(), v3::Request::Op(Op::Txn(txn)));
            self.settle()?;
        }
        Ok(())
    }

    /// One client's long read does not wait behind all those of another.
    fn share_long_reads(&mut self) -> Verdict {
        let none = |key, end| read(RangeRequest { min_mod_revision: i64::MAX, ..range(key, end) });
        let (flooder, other) = (Client::default(), Client { connection: 1, ..Client::default() });
        // Each of these reads fits in one slice, but together they exceed the work allowed in one turn.
        (0..12).for_each(|_| _ = self.send_v3_as(flooder, none("k2", "k5")));
        self.settle()?;
        let mut flood =
            Vec::from_iter((0..40).filter_map(|_| self.send_v3_as(flooder, none("k", "l"))));
        self.wait(MILLISECOND)?;
        flood.retain(|token| self.finished(*token).is_none());
        let token = Vec::from_iter(self.send_v3_as(other, none("k", "l")));
        self.await_calls(&token, "answer a long read")?;
        let is_last = flood.len() >= 25 && flood.iter().all(|it| self.finished(*it).is_some());
        Rule::Fair
            .require(!is_last, || format!("call {} waits at m0 for all long reads", token[0]))?;
        self.settle()
    }

    /// Watches, reads and compactions cross the end of a history chunk.
    pub(super) fn write_long_history(&mut self) -> Verdict {
        self.cancel_watches()?;
        let end = (self.revision() / CHUNK_REVISIONS + 1) * CHUNK_REVISIONS;
        while self.revision() < end + 10 {
            for number in 0..BATCH {
                let value = number.to_string().into();
                let put = PutRequest { value, ..put(format!("k{}", number % 4), 0) };
                self.send_v3_as(Client::default(), write(put));
            }
            self.settle()?;
        }
        let stream = self.open_watch_stream(Client::default());
        for (range_end, back) in [("", 3_000), ("k3", 1_500)] {
            let (key, range_end) = ("k1".into(), range_end.into());
            let start_revision = end - back;
            self.create_watch(
                stream,
                WatchCreateRequest { key, range_end, start_revision, ..Default::default() },
            );
        }
        self.settle()?;
        for revision in end - 2..=end + 1 {
            self.compact(revision);
            self.world.generator.aim.revision = revision;
            use Activity::{Browse, Hash, Range, Watch};
            self.burst("bursts at a long history", &[Range, Range, Watch, Hash, Browse]);
            self.settle()?;
        }
        Ok(())
    }

    /// Makes a v3 revision that is too large for one watch response, and v2 changes whose events are too
    /// large to send to all watchers in one turn.
    pub(super) fn send_large_events(&mut self) -> Verdict {
        self.cancel_watches()?;
        let client = Client::default();
        for number in 0..self.world.chance.pick(&[11, 12, 24]) {
            self.send_v3_as(client, write(put(format!("f{number}"), 50_000)));
        }
        self.settle()?;
        let (stream, first) = (self.open_watch_stream(client), self.revision());
        for (fragment, start_revision) in [(true, 0), (false, 0), (true, first - 10)] {
            let (key, range_end, prev_kv) = ("f".into(), "g".into(), true);
            let create = WatchCreateRequest {
                key,
                range_end,
                start_revision,
                prev_kv,
                fragment,
                ..Default::default()
            };
            self.create_watch(stream, create);
        }
        for _ in 0..10 {
            self.send_v2(v2::Request::new("GET", "/large", "wait", "true").with("stream", "true"));
        }
        self.settle()?;
        self.send_v3_as(client, delete("f", "g"));
        // Long values are escaped in pieces, which must not end within a character.
        for piece in ["\u{20ac}a\u{20ac}", "b\"\u{2028}\u{e9}"] {
            self.send_v2(v2::Request::new("PUT", "/large", "value", &piece.repeat(10_000)));
        }
        self.settle()?;
        self.send_v2(v2::Request::new("GET", "/large", "sorted", "true"));
        self.settle()?;
        // As in etcd, a v2 watcher gets the deletion of its own key twice. A turn may end between the two.
        self.send_v2(v2::Request::new("DELETE", "/large", "dir", "false"));
        self.probe()?;
        self.world.checker.check_idle()?;
        self.cancel_watches()
    }
}
