//! Measures the latency of small puts while a member works on something large, such as a read of all keys.
//! Each kind of large work is a *case*.
//!
//! ```sh
//! cargo bench -p quorra --bench bounded_step                  # three members, a million keys
//! MEMBERS=1 cargo bench -p quorra --bench bounded_step        # one member
//! KEYS=10000 cargo bench -p quorra --bench bounded_step       # seconds, to see that it runs
//! ```
//!
//! Members are processes of the release build on loopback. For each case a few clients put one
//! small value after another, on every member; what counts are the puts that begin while the case
//! is going on. Their 99th percentile is to stay below 20 ms, and nobody may call an election.
//! The last column is how far the leader's memory rose meanwhile, the small puts' history included.

#[expect(dead_code, reason = "a bench needs no client")]
#[path = "../../tests/end_to_end/binaries.rs"]
mod binaries;
#[expect(dead_code, reason = "made for the end-to-end tests, which need more of it")]
#[path = "../../tests/end_to_end/cluster.rs"]
mod cluster;
mod grpc;
mod json;
mod load;
mod messages;
mod puts;
mod usage;
mod watchers;

use std::time::{Duration, Instant};

use cluster::{Cluster, wait_for};
use grpc::Pace;
use puts::{Measured, Recording};

/// The limit on the p99 latency of a small put.
const PUT_MAX: Duration = Duration::from_millis(20);
/// How fast the slow reader takes its answer.
const SLOW: Pace = Pace { bytes_per_second: 100 << 20 };
/// Keys in a page of a listing.
const PAGE_KEYS: usize = 10_000;
/// Time enough to grant all leases and put their keys.
const LEASE_TIME: Duration = Duration::from_secs(10);

fn main() {
    let number = |name: &str, default: usize| {
        std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
    };
    let (members, keys) = (number("MEMBERS", 3), number("KEYS", 1_000_000));
    watchers::measure(keys / 10);
    let cluster = Cluster::start("bounded-step", members);
    let bench = Bench { leader: cluster.wait_for_leader(), cluster, keys };
    println!("{members} members, {keys} keys of 32 + 256 bytes; small puts meanwhile, in ms");
    println!(
        "{:<44} {:>8} {:>8} {:>8} {:>8} {:>8} {:>10} {:>6}",
        "case", "took", "puts", "median", "99th", "longest", "elections", "MB"
    );
    bench.run();
}

struct Bench {
    cluster: Cluster,
    leader: usize,
    keys: usize,
}

impl Bench {
    fn run(&self) {
        self.load(0);
        self.case("nothing else", || std::thread::sleep(Duration::from_secs(2)));
        self.case("count of all keys, 200 times", || {
            for _ in 0..200 {
                let bytes = self.ask("KV/Range", &messages::range(true), Pace::FAST);
                assert!(bytes < 100, "a count is a small answer");
            }
        });
        let (range, read) = (messages::range(false), messages::reading_txn());
        let delete = |previous| messages::deleting_txn(previous);
        self.case("range of all keys, read slowly", || self.ask_all("KV/Range", &range, SLOW));
        self.case("range of all keys, as JSON", || self.ask_json());
        self.case("all keys, streamed", || self.ask_all("KV/RangeStream", &range, Pace::FAST));
        self.case("all keys, in pages", || self.ask_pages());
        self.case("transaction that reads all keys", || self.ask_all("KV/Txn", &read, Pace::FAST));
        self.checkpoint();
        self.case("transaction that deletes all keys", || {
            let bytes = self.ask("KV/Txn", &delete(false), Pace::FAST);
            assert!(bytes < 100, "how many were deleted is a small answer");
        });
        self.load(0);
        self.case("the same, with the deleted in the answer", || {
            self.ask_all("KV/Txn", &delete(true), Pace::FAST);
        });
        self.end_leases();
    }

    fn end_leases(&self) {
        let wait_until_gone =
            || wait_for("keys to go", || (!json::has_keys(self.address())).then_some(()));
        self.ask("Lease/LeaseGrant", &messages::grant(1, 3_600), Pace::FAST);
        self.load(1);
        self.case("revoking a lease that has all keys", || {
            json::Connection::open(self.address()).ask("/v3/lease/revoke", r#"{"ID":1}"#);
            wait_until_gone();
        });
        let (leases, end) = (self.keys / 10, Instant::now() + LEASE_TIME);
        load::leases(self.address(), leases, end);
        std::thread::sleep(end.saturating_duration_since(Instant::now()) - puts::WARM_UP);
        self.case(&format!("{leases} leases that end together"), wait_until_gone);
    }

    /// The leader's client address.
    fn address(&self) -> &str {
        &self.cluster.members[self.leader].client.address
    }

    fn load(&self, lease: u64) {
        let start = Instant::now();
        let leader = self.address();
        load::all(leader, self.keys, lease);
        load::wait_until_quiet(&self.cluster);
        println!("{:<44} {:>7.1}s", "(loading all keys)", start.elapsed().as_secs_f64());
    }

    /// Calls a method on the leader, and returns the response's size in bytes.
    fn ask(&self, method: &str, message: &[u8], pace: Pace) -> usize {
        grpc::call(self.address(), method, message, pace)
    }

    fn ask_all(&self, method: &str, message: &[u8], pace: Pace) {
        let bytes = self.ask(method, message, pace);
        assert!(bytes >= self.keys * 288, "{bytes} bytes cannot hold all keys and values");
    }

    fn ask_pages(&self) {
        let page = |first| self.ask("KV/Range", &messages::page(first, PAGE_KEYS), Pace::FAST);
        let bytes: usize = (0..self.keys).step_by(PAGE_KEYS).map(page).sum();
        assert!(bytes >= self.keys * 288, "{bytes} bytes cannot hold all keys and values");
    }

    fn ask_json(&self) {
        let leader = self.address();
        let bytes = json::range_of_all(leader);
        assert!(bytes >= self.keys * 384, "{bytes} bytes cannot hold all keys and values");
    }

    /// Grows the log until a checkpoint is due, and measures while the members write it.
    fn checkpoint(&self) {
        self.measure("checkpoint", |recording| {
            load::log_until(self.address(), || load::takes_checkpoint(&self.cluster));
            recording.start();
            load::wait_for_checkpoints(&self.cluster);
        });
    }

    fn case(&self, name: &str, work: impl FnOnce()) {
        self.measure(name, |recording| {
            recording.start();
            work();
        });
    }

    fn measure(&self, name: &str, work: impl FnOnce(&Recording)) {
        let (terms, leader) = (self.terms(), &self.cluster.members[self.leader]);
        let (megabytes, measured) =
            usage::growth(leader, || puts::during(&self.cluster, self.leader, work));
        report(name, &measured, self.terms() - terms, megabytes);
        load::wait_until_quiet(&self.cluster);
    }

    /// The highest term of any member. An increase reveals an election.
    fn terms(&self) -> u64 {
        let terms = self.cluster.members.iter().map(|member| json::term(&member.client.address));
        terms.max().expect("a cluster has members")
    }
}

fn report(name: &str, measured: &Measured, elections: u64, megabytes: f64) {
    let ms = |time: Duration| time.as_secs_f64() * 1e3;
    let (median, high) = (measured.at(0.5), measured.at(0.99));
    let kept = measured.count() > 0 && high <= PUT_MAX && elections == 0;
    println!(
        "{name:<44} {:>7.1}s {:>8} {:>8.2} {:>8.2} {:>8.2} {elections:>10} {megabytes:>6.0}{}",
        measured.took.as_secs_f64(),
        measured.count(),
        ms(median),
        ms(high),
        ms(measured.at(1.0)),
        if kept { "" } else { "  MISSED" }
    );
}
