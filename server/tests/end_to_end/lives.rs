//! Repeated restarts under random valid writes through both APIs. After each run of the member (a "life"),
//! every acknowledged write must be present.
//!
//! This guards against writes within the documented limits that prevent a restart. One seeded writer per API
//! generates tiny and huge values, deep paths, large transactions, conditions, deletions and TTLs, in
//! histories long enough for several checkpoints. The member is stopped during the writes by SIGTERM,
//! `kill -9` or a power cut. Power cuts need a [`Volume`], and are reported as skipped without one.
//!
//! `QUORRA_LIVES=200` for a long run, `QUORRA_SEED=..` to repeat one.

use std::collections::BTreeMap;
use std::sync::mpsc::{Sender, channel};
use std::time::{Duration, Instant, SystemTime};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorra::transport::client::{Client, Limits, Request};
use quorra::transport::urls::Url;
use quorra_core::random::Random;
use serde_json::{Value, json};

use crate::api::{Api, Pairs};
use crate::cluster::{Cluster, Directory, Member, PATIENCE};
use crate::volume::Volume;

/// After this many lives, the test starts over with a new data directory.
const LIVES_OF_A_MEMBER: u64 = 25;
/// The bytes that a writer sends in one life: in a default run, and in a long run, which spans several
/// checkpoints.
const LIFE_BYTES: (usize, usize) = (16 << 20, 512 << 20);
const LIFE_WRITES: u64 = 400;
/// The largest values: the limits of a v2 form (10 MiB) and a v3 request (1.5 MiB), less room for other
/// fields.
const VALUE_BYTES_MAX: (u64, u64) = ((10 << 20) - 64, 1_572_864 - 256);
/// The directory depths of the deepest keys. They are read one by one, because a recursive listing would be
/// nested too deeply to parse.
const DEPTHS: [usize; 3] = [9, 300, 900];
/// A key must be gone this long after its TTL has expired, even across restarts.
const GONE_AFTER: Duration = Duration::from_secs(3);

/// How the member is stopped.
#[derive(Clone, Copy, Debug)]
enum End<'a> {
    Terminated,
    Killed,
    PowerCut(&'a Volume),
}

fn variable(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

#[test]
fn a_member_starts_again_with_all_that_it_acknowledged() {
    let lives = variable("QUORRA_LIVES");
    let bytes = if lives.is_some() { LIFE_BYTES.1 } else { LIFE_BYTES.0 };
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    let seed = variable("QUORRA_SEED").unwrap_or_else(|| since.map_or(0, |time| time.as_secs()));
    let mut random = Random::new(seed);
    let mut left = lives.unwrap_or(3);
    while left > 0 {
        let directory = Directory::new("lives-volume");
        let volume = Volume::new(directory.path())
            .inspect_err(|why| crate::skipped::report(&format!("NO POWER CUTS: {why}")))
            .ok();
        let data_dir = volume.as_ref().map_or_else(|| directory.path(), Volume::path).join("data");
        let mut cluster =
            Cluster::new("lives", 1).with(&["--data-dir", &data_dir.to_string_lossy()]);
        let member = &mut cluster.members[0];
        member.start();
        member.wait_until_healthy();
        let mut writers = [Api::V2, Api::V3].map(|api| Writer::new(api, random.bits()));
        for _ in 0..left.min(LIVES_OF_A_MEMBER) {
            // The last three lives, which make up a default run, cover each kind of stop once.
            let end = match (if left <= 3 { left % 3 } else { random.below(3) }, &volume) {
                (0, Some(volume)) => End::PowerCut(volume),
                (1, _) => End::Terminated,
                _ => End::Killed,
            };
            println!("QUORRA_SEED={seed}: {left} lives left, {end:?}");
            live(member, &mut writers, &mut random, bytes, end);
            left -= 1;
        }
    }
}

/// Runs one life: writes, stops the member, restarts it, and checks its data.
fn live(
    member: &mut Member,
    writers: &mut [Writer],
    random: &mut Random,
    bytes: usize,
    end: End<'_>,
) {
    let large = random.below(4) == 0;
    let writes = random.below(2 * LIFE_WRITES);
    let url = member.client.clone();
    let (sender, written) = channel();
    std::thread::scope(|scope| {
        for writer in writers.iter_mut() {
            let (url, sender) = (&url, sender.clone());
            scope.spawn(move || writer.write(url, large, bytes, &sender));
        }
        drop(sender);
        // The wait ends early if the writers finish first.
        written.iter().take(usize::try_from(writes).unwrap_or(usize::MAX)).for_each(drop);
        match end {
            End::Terminated => {
                assert_eq!(member.terminate().code(), Some(0), "it was asked to end");
            }
            End::Killed => member.kill(),
            End::PowerCut(volume) => {
                volume.cut_power().expect("it was cut before");
                member.kill();
                volume.restore_power().expect("it was restored before");
            }
        }
    });
    assert!(!member.log().contains("panicked"), "it ended before its time");
    member.start();
    member.wait_until_healthy();
    writers.iter_mut().for_each(|writer| writer.check(member));
}

/// The new value of each key that a write changes. `None` is a deletion.
type Changes = Vec<(String, Option<String>)>;

/// A request that must be accepted.
struct Write {
    method: &'static str,
    path: String,
    body: String,
    changes: Changes,
}

/// Writes through one API, and tracks the expected keys.
struct Writer {
    api: Api,
    random: Random,
    pairs: Pairs,
    /// A write that got no response. It must have been applied completely or not at all.
    in_doubt: Option<Changes>,
    /// The expiration time of each key with a TTL.
    fleeting: BTreeMap<String, Instant>,
}

impl Writer {
    fn new(api: Api, seed: u64) -> Self {
        let random = Random::new(seed);
        let (pairs, in_doubt, fleeting) = (Pairs::new(), None, BTreeMap::new());
        Self { api, random, pairs, in_doubt, fleeting }
    }

    /// Writes until the limits are reached, or a write gets no response.
    fn write(&mut self, url: &Url, large: bool, bytes_max: usize, written: &Sender<()>) {
        let mut client = Client::new(PATIENCE);
        // This test does not compact, so the whole v3 history stays in memory.
        let bytes_max = if self.api == Api::V3 { bytes_max / 8 } else { bytes_max };
        let mut bytes = 0;
        for _ in 0..LIFE_WRITES {
            let (content_type, write) = match self.api {
                Api::V2 => ("application/x-www-form-urlencoded", self.draw_v2(large)),
                Api::V3 => ("application/json", self.draw_v3(large)),
            };
            let Write { method, path, body, changes } = write;
            let request = Request { method, path: &path, content_type, body: body.as_bytes() };
            let answer = client.exchange(url, &request, Limits::within(PATIENCE)).ok();
            let Some(answer) = answer.filter(|answer| answer.status < 500) else {
                self.in_doubt = Some(changes);
                return;
            };
            let accepted = matches!(answer.status, 200 | 201);
            assert!(accepted, "{method} {path:.90} is legal: {:.300}", answer.text());
            apply(&mut self.pairs, changes);
            bytes += body.len();
            if written.send(()).is_err() || bytes > bytes_max {
                return;
            }
        }
    }

    /// Generates a value whose every part identifies it. Only the few `big` keys get large values.
    fn value(&mut self, big: bool) -> String {
        let most = if self.api == Api::V2 { VALUE_BYTES_MAX.0 } else { VALUE_BYTES_MAX.1 };
        let length = match self.random.below(8) {
            0 if big => most,
            _ if big => 1 + self.random.below(most),
            7 => self.random.below(40_000) + 1,
            _ => self.random.below(300) + 1,
        };
        let piece = format!("{:016x}", self.random.bits());
        let length = usize::try_from(length).expect("values fit into memory");
        let mut value = piece.repeat(length.div_ceil(piece.len()));
        value.truncate(length);
        value
    }

    /// An existing key with this prefix, and its value.
    fn existing(&mut self, prefix: &str) -> Option<(String, String)> {
        let below: Vec<_> = self.pairs.iter().filter(|(key, _)| key.starts_with(prefix)).collect();
        let place = self.random.below(below.len().max(1) as u64);
        let (key, value) = below.get(usize::try_from(place).ok()?)?;
        Some(((*key).clone(), (*value).clone()))
    }

    fn draw_v2(&mut self, large: bool) -> Write {
        let big = large && self.random.below(2) == 0;
        let value = self.value(big);
        let drawn = self.random.below(20);
        let key = match drawn {
            _ if big => format!("w2/big/{}", self.random.below(3)),
            0 | 1 => {
                let depth = DEPTHS[usize::try_from(self.random.below(3)).unwrap_or_default()];
                deep(depth)
            }
            _ => format!("w2/d{}/f{}", self.random.below(6), self.random.below(12)),
        };
        let old = self.existing("w2/d");
        let put = |key: &str, parameters: &str, value: String| Write {
            method: "PUT",
            path: format!("/v2/keys/{key}{parameters}"),
            body: format!("value={value}"),
            changes: vec![(key.to_owned(), Some(value))],
        };
        let remove = |path: String, changes: Changes| Write {
            method: "DELETE",
            path,
            body: String::new(),
            changes,
        };
        match (drawn, old) {
            (2, _) => {
                let key = format!("fleeting/{}", self.random.below(9));
                self.fleeting.insert(key.clone(), Instant::now() + Duration::from_secs(1));
                Write { changes: Vec::new(), ..put(&key, "?ttl=1", value) }
            }
            (3, _) if !big => {
                let changes = vec![(format!("w2/queue/{value}"), Some(value.clone()))];
                Write { method: "POST", changes, ..put("w2/queue", "", value) }
            }
            (4, Some((key, _))) => remove(format!("/v2/keys/{key}"), vec![(key, None)]),
            (5, Some((key, _))) => {
                let directory = key.rsplit_once('/').map_or("", |(directory, _)| directory);
                let inside = |other: &&String| other.starts_with(&format!("{directory}/"));
                let gone = self.pairs.keys().filter(inside).map(|key| (key.clone(), None));
                remove(format!("/v2/keys/{directory}?recursive=true"), gone.collect())
            }
            (6, Some((key, old))) if old.len() < 1_000 => {
                put(&key, &format!("?prevValue={old}"), value)
            }
            (7, _) if !self.pairs.contains_key(&key) => put(&key, "?prevExist=false", value),
            (8, _) => put(&key, "?ttl=1000000", value),
            _ => put(&key, "", value),
        }
    }

    fn draw_v3(&mut self, large: bool) -> Write {
        let big = large && self.random.below(2) == 0;
        let count = if self.random.below(8) == 0 && !big { 1 + self.random.below(128) } else { 1 };
        let first = self.random.below(200);
        let mut changes = Changes::new();
        for number in first..first + count {
            let removes = self.random.below(6) == 0 && !big;
            let key = if big { format!("w3/big{}", number % 4) } else { format!("w3/k{number}") };
            let value = if removes { None } else { Some(self.value(big)) };
            changes.push((key, value));
        }
        let put = |key: &str, value: &str| json!({ "key": encode(key), "value": encode(value) });
        let operation = |(key, value): &(String, Option<String>)| match value {
            Some(value) => json!({ "requestPut": put(key, value) }),
            None => json!({ "requestDeleteRange": { "key": encode(key) } }),
        };
        let (call, body) = match &changes[..] {
            [(key, Some(value))] => ("put", put(key, value)),
            [(key, None)] => ("deleterange", json!({ "key": encode(key) })),
            many => {
                let operations: Vec<Value> = many.iter().map(operation).collect();
                ("txn", json!({ "success": operations }))
            }
        };
        Write { method: "POST", path: format!("/v3/kv/{call}"), body: body.to_string(), changes }
    }

    /// Reads all of this writer's keys from the member.
    fn found(&self, member: &Member) -> Pairs {
        let prefix = if self.api == Api::V2 { "w2/" } else { "w3/" };
        let found = self.api.local_pairs(member, prefix).expect("a healthy member answers");
        // The member chooses the names of in-order keys, so identify them by their values, which are unique.
        let mut found: Pairs = found
            .into_iter()
            .map(|(key, value)| match key.starts_with("w2/queue/") {
                true => (format!("w2/queue/{value}"), value),
                false => (key, value),
            })
            .collect();
        for key in DEPTHS.map(deep).into_iter().filter(|_| self.api == Api::V2) {
            let answer = member.json(&format!("/v2/keys/{key}")).expect("a healthy member answers");
            found.extend(answer["node"]["value"].as_str().map(|value| (key, value.to_owned())));
        }
        found
    }

    /// Checks that no key is missing or wrong, and that no deleted key has reappeared.
    fn check(&mut self, member: &Member) {
        let found = self.found(member);
        if let Some(changes) = self.in_doubt.take() {
            let mut changed = self.pairs.clone();
            apply(&mut changed, changes);
            if found == changed {
                self.pairs = changed;
            }
        }
        let differs = |key: &&String| found.get(*key) != self.pairs.get(*key);
        let keys = self.pairs.keys().chain(found.keys());
        let wrong: Vec<&String> = keys.filter(differs).collect();
        assert!(wrong.is_empty(), "{} keys are wrong, such as {:.90}", wrong.len(), wrong[0]);
        let late = Instant::now() - GONE_AFTER;
        let left = Api::V2.local_pairs(member, "fleeting/").unwrap_or_default();
        let stays = self.fleeting.iter().find(|(key, at)| **at < late && left.contains_key(*key));
        assert_eq!(stays, None, "its time was up");
    }
}

fn deep(depth: usize) -> String {
    format!("deep/{}leaf{depth}", "d/".repeat(depth))
}

fn encode(text: &str) -> String {
    STANDARD.encode(text)
}

fn apply(pairs: &mut Pairs, changes: Changes) {
    for (key, value) in changes {
        match value {
            Some(value) => drop(pairs.insert(key, value)),
            None => drop(pairs.remove(&key)),
        }
    }
}
