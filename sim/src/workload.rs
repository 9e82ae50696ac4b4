//! Generates client requests, with few keys so that they conflict, and unique values. Some worlds add
//! leases and reads of older revisions.
//!
//! Every written value carries the number of its operation, so that a checker can tell which
//! write it came from, and whether one took effect twice.

use bytes::Bytes;
use quorra_core::replica::{Read, Request};
use quorra_core::store::command::Body;
use quorra_core::store::v2;
use quorra_core::store::v3::{
    Compare, CompareResult, CompareTarget, DeleteRange, Interval, Op, Put, Range, SortOrder,
    SortTarget, Txn, Write,
};

use crate::chance::Chance;
use crate::faults::{Part, Swarm};
use crate::historians::Historians;
use crate::leaseholders::Leaseholders;

/// A value near the largest request that a simulated member takes.
pub const LARGE_BYTES: usize = 50_000;
/// How many extra directories a deeply nested v2 path has.
const DEEP: usize = 58;
/// The number of keys in one bulk write. Together, a run's bulk writes fill several pages of the store's key
/// index, and more than one memory block of its revision history.
const BULK_KEYS: u64 = 100;
const BULK_WRITES: u64 = 45;
const TARGETS: [SortTarget; 4] =
    [SortTarget::Version, SortTarget::Create, SortTarget::Mod, SortTarget::Value];

/// A source of requests over a small set of keys.
#[derive(Debug)]
pub struct Workload {
    keys: u64,
    large_ranges: bool,
    large_values: u64,
    /// How many bulk writes are still to come.
    bulk_writes: u64,
    leaseholders: Option<Leaseholders>,
    historians: Option<Historians>,
    chance: Chance,
    made: u64,
    /// The newest v3 revision that is known.
    newest: i64,
}

impl Workload {
    /// The request generator for a seed's world.
    #[must_use]
    pub fn new(seed: u64, swarm: &Swarm, chance: Chance) -> Self {
        let &Swarm { keys, large_ranges, large_values, .. } = swarm;
        let leaseholders = Leaseholders::of(seed).filter(|_| swarm.has(Part::Leases));
        let historians = Historians::of(seed).filter(|_| swarm.has(Part::Compaction));
        let (made, newest) = (0, 1);
        let has_bulk = seed % 7 == 3
            && swarm.has(Part::LargeValues)
            && swarm.knobs.snapshot_part_bytes >= 10_000
            && swarm.knobs.slice_keys >= 7
            && swarm.knobs.quota_bytes.is_none()
            && swarm.weather.bytes_per_second.is_none();
        let bulk_writes = if has_bulk { BULK_WRITES } else { 0 };
        Self {
            keys,
            large_ranges,
            large_values,
            bulk_writes,
            leaseholders,
            historians,
            chance,
            made,
            newest,
        }
    }

    /// The next request. `newest` is a v3 revision that is known to exist.
    pub fn draw(&mut self, newest: i64) -> Request {
        self.newest = newest.max(1);
        let mut request = self.draw_plain();
        if let Some(leaseholders) = &mut self.leaseholders {
            request = leaseholders.hold(request);
        }
        match &mut self.historians {
            Some(historians) => historians.look_back(request, newest),
            None => request,
        }
    }

    /// Whether this workload uses leases.
    #[must_use]
    pub fn has_leases(&self) -> bool {
        self.leaseholders.is_some()
    }

    fn draw_plain(&mut self) -> Request {
        self.made += 1;
        match self.chance.between(0, 99) {
            0..30 => Request::Write(Body::V3(self.v3_write())),
            30..50 => Request::Read(Read::V3Range { range: self.range(), serializable: false }),
            50..55 => Request::Read(Read::V3Range { range: self.range(), serializable: true }),
            55..60 => {
                let ops = vec![Op::Range(self.range()), Op::Range(self.range())];
                let txn = Txn { compares: vec![self.compare()], success: ops, failure: Vec::new() };
                Request::Read(Read::V3ReadTxn { txn, serializable: self.chance.per_mille(200) })
            }
            60..80 => Request::Write(Body::V2(self.v2_write())),
            80..95 => {
                let (path, recursive) = (self.directory_or_file(), self.chance.per_mille(500));
                let get = v2::Get { path, recursive, sorted: true };
                Request::Read(Read::V2Get { get, quorum: self.chance.per_mille(700) })
            }
            95..97 => Request::Read(Read::Members { linearizable: self.chance.per_mille(500) }),
            _ => Request::Read(Read::Barrier),
        }
    }

    /// A write whose success shows that the cluster works.
    pub fn probe(&mut self) -> Request {
        self.made += 1;
        let value = Some(format!("#{}#", self.made).into());
        Request::Write(Body::V3(Write::Put(Put { value, ..self.put() })))
    }

    /// A linearizable read, which must reflect every earlier write.
    pub fn look(&mut self) -> Request {
        let interval = Interval::From(Bytes::from_static(b"\0"));
        let range = Range { limit: 1, ..Range::of(interval) };
        Request::Read(Read::V3Range { range, serializable: false })
    }

    /// A read of all v3 keys.
    #[must_use]
    pub fn read_all(serializable: bool) -> Request {
        let range = Range::of(Interval::From(Bytes::from_static(b"\0")));
        Request::Read(Read::V3Range { range, serializable })
    }

    /// A write to the v2 store whose success shows that the cluster works.
    pub fn v2_probe(&mut self) -> Request {
        self.made += 1;
        let (path, value) = (self.file(), format!("#{}#", self.made).into());
        Request::Write(Body::V2(v2::Write::Set {
            path,
            value,
            directory: false,
            ttl: None,
            refresh: false,
        }))
    }

    /// A write that makes the log longer, and the state hardly larger.
    pub fn grow(&mut self, bytes: usize) -> Request {
        self.made += 1;
        let value = self.padded(bytes);
        let path = v2::Path::clean(b"/dir1/large");
        let (directory, ttl, refresh) = (false, None, false);
        Request::Write(Body::V2(v2::Write::Set { path, value, directory, ttl, refresh }))
    }

    fn value(&mut self) -> Bytes {
        let is_large = self.large_values > 0 && self.chance.per_mille(self.large_values);
        let padding = if is_large { LARGE_BYTES } else { self.chance.pick(&[0, 0, 0, 100, 3_000]) };
        self.padded(padding)
    }

    fn padded(&self, padding: usize) -> Bytes {
        format!("#{}#{}", self.made, "x".repeat(padding)).into()
    }

    fn key(&mut self) -> Bytes {
        format!("key{:02}", self.chance.between(1, self.keys)).into()
    }

    fn interval(&mut self) -> Interval {
        let wide = if self.large_ranges { 600 } else { 200 };
        match self.chance.between(0, 999) {
            drawn if drawn >= wide => Interval::Key(self.key()),
            drawn if drawn % 2 == 0 => Interval::From(Bytes::from_static(b"\0")),
            _ => Interval::Between(self.key(), self.key()),
        }
    }

    fn range(&mut self) -> Range {
        Range {
            interval: self.interval(),
            limit: self.chance.pick(&[0, 0, 1, 3]),
            revision: 0,
            order: self.chance.pick(&[SortOrder::None, SortOrder::Ascend, SortOrder::Descend]),
            target: if self.chance.per_mille(700) {
                SortTarget::Key
            } else {
                self.chance.pick(&TARGETS)
            },
            keys_only: self.chance.per_mille(100),
            count_only: self.chance.per_mille(100),
            mod_revisions: self.revision_filter(),
            create_revisions: self.revision_filter(),
        }
    }

    /// A revision that some key may have.
    fn recent_revision(&mut self) -> i64 {
        (self.newest - self.chance.between(0, 2 * self.keys).cast_signed()).max(1)
    }

    fn revision_filter(&mut self) -> (i64, i64) {
        let mut bound = || if self.chance.per_mille(70) { self.recent_revision() } else { 0 };
        (bound(), bound())
    }

    fn put(&mut self) -> Put {
        let (key, value) = (self.key(), Some(self.value()));
        Put { key, value, lease: Some(None), previous: self.chance.per_mille(300) }
    }

    fn delete_range(&mut self) -> DeleteRange {
        DeleteRange { interval: self.interval(), previous: self.chance.per_mille(300) }
    }

    fn compare(&mut self) -> Compare {
        let target = match self.chance.between(0, 6) {
            0 | 1 => CompareTarget::Version(self.chance.pick(&[0, 1, 2, 3])),
            2 => CompareTarget::Create(0),
            3 => CompareTarget::Create(self.recent_revision()),
            4 => CompareTarget::Mod(self.recent_revision()),
            5 => CompareTarget::Lease(self.chance.pick(&[0, 1, 2])),
            _ => {
                let recent = self.made.saturating_sub(self.chance.between(1, 8));
                CompareTarget::Value(format!("#{recent}#").into())
            }
        };
        let result = self.chance.pick(&[
            CompareResult::Equal,
            CompareResult::Greater,
            CompareResult::Less,
            CompareResult::NotEqual,
        ]);
        Compare { interval: self.interval(), target, result }
    }

    /// Puts many small keys with a common prefix, in ascending, descending or scattered order.
    fn bulk_write(&mut self) -> Write {
        self.bulk_writes -= 1;
        let (parent, first) = (self.key(), self.chance.between(0, 996));
        let step = self.chance.pick(&[1, 996, 331]);
        let puts = (0..BULK_KEYS).map(|place| {
            let key =
                [&parent[..], format!("/{:03}", (first + place * step) % 997).as_bytes()].concat();
            let (value, lease) = (Some(self.padded(0)), Some(None));
            Op::Put(Put { key: key.into(), value, lease, previous: false })
        });
        Write::Txn(Txn { compares: Vec::new(), success: puts.collect(), failure: Vec::new() })
    }

    fn v3_write(&mut self) -> Write {
        if self.bulk_writes > 0 && self.chance.per_mille(300) {
            return self.bulk_write();
        }
        match self.chance.between(0, 23) {
            0..12 => Write::Put(self.put()),
            12 => Write::Put(Put { value: None, ..self.put() }),
            13 => Write::Put(Put { lease: None, ..self.put() }),
            14..18 => Write::DeleteRange(self.delete_range()),
            18..21 => {
                let success = vec![Op::Range(self.range()), Op::Put(self.put())];
                let failure = vec![Op::DeleteRange(self.delete_range()), Op::Range(self.range())];
                Write::Txn(Txn { compares: vec![self.compare()], success, failure })
            }
            _ => Write::Txn(self.long_txn()),
        }
    }

    /// Several writes in one revision, reads of them, and a nested transaction.
    fn long_txn(&mut self) -> Txn {
        // A transaction must not write a key twice.
        let put = |workload: &mut Self, suffix: &str| {
            let key = [&workload.key()[..], suffix.as_bytes()].concat().into();
            Op::Put(Put { key, value: Some(workload.padded(0)), ..workload.put() })
        };
        let (success, failure) = (vec![put(self, "a")], vec![Op::Range(self.range())]);
        let nested = Op::Txn(Txn { compares: vec![self.compare()], success, failure });
        let success = vec![put(self, "b"), put(self, ""), nested, Op::Range(self.range())];
        let failure = [(); 2].map(|()| Op::DeleteRange(self.delete_range())).into();
        let compares = (0..self.chance.pick(&[0, 0, 2])).map(|_| self.compare()).collect();
        Txn { compares, success, failure }
    }

    fn directory(&mut self) -> v2::Path {
        v2::Path::clean(format!("/dir{}", self.chance.between(1, 3)).as_bytes())
    }

    fn file(&mut self) -> v2::Path {
        let (directory, file) = (self.chance.between(1, 3), self.chance.between(1, self.keys));
        let hidden = if self.chance.per_mille(50) { "_" } else { "" };
        let is_deep = self.large_values > 0 && self.chance.per_mille(20);
        let below = if is_deep { "/d".repeat(DEEP) } else { String::new() };
        v2::Path::clean(format!("/dir{directory}{below}/{hidden}file{file:02}").as_bytes())
    }

    fn directory_or_file(&mut self) -> v2::Path {
        match self.chance.between(0, 9) {
            0 => v2::Path::clean(b"/"),
            1..4 => self.directory(),
            _ => self.file(),
        }
    }

    fn v2_write(&mut self) -> v2::Write {
        let ttl = if self.chance.per_mille(200) { Some(self.chance.between(0, 3)) } else { None };
        let (path, value) = (self.file(), self.value());
        match self.chance.between(0, 10) {
            10 => self.rare_v2_write(path, ttl),
            0..4 => v2::Write::Set { path, value, directory: false, ttl, refresh: false },
            4 => v2::Write::Create { path, value, directory: false, ttl, in_order: false },
            5 => {
                let path = self.directory();
                v2::Write::Create { path, value, directory: false, ttl, in_order: true }
            }
            6 => v2::Write::Update { path, value, ttl, refresh: false },
            7 => {
                let index = self.chance.between(1, 100);
                let condition = v2::Condition { value: None, index: Some(index) };
                v2::Write::CompareAndSwap { path, value, ttl, refresh: false, condition }
            }
            8 => {
                let path = self.directory_or_file();
                let (directory, recursive) = (false, self.chance.per_mille(300));
                v2::Write::Delete { path, directory, recursive }
            }
            _ => {
                let condition = v2::Condition { value: Some(value), index: None };
                v2::Write::CompareAndDelete { path, condition }
            }
        }
    }

    /// An unusual v2 write: a TTL refresh, an operation on a directory, or a path that leads through a file.
    fn rare_v2_write(&mut self, file: v2::Path, ttl: Option<u64>) -> v2::Write {
        let (value, renewed) = (Bytes::new(), Some(self.chance.between(1, 3)));
        let path = self.directory_or_file();
        match self.chance.between(0, 5) {
            0 => {
                v2::Write::Set { path: file, value, directory: false, ttl: renewed, refresh: true }
            }
            1 => v2::Write::Update { path: file, value, ttl: renewed, refresh: true },
            2 => v2::Write::Set { path, value, directory: true, ttl, refresh: false },
            3 => v2::Write::Create { path, value, directory: true, ttl, in_order: false },
            4 => v2::Write::Delete { path, directory: true, recursive: false },
            _ => {
                let path = v2::Path::clean(&[file.as_bytes(), b"/below"].concat());
                v2::Write::Set {
                    path,
                    value: self.padded(0),
                    directory: false,
                    ttl,
                    refresh: false,
                }
            }
        }
    }
}
