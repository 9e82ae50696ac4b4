//! Measures the cost of idle watchers. Two single members alternately receive the same puts, and only one of
//! them has watchers.

use crate::cluster::{Cluster, Member};
use crate::json::Connection;
use crate::{grpc, messages, usage};

const WATCHERS_OF_A_STREAM: usize = 1_000;
const ROUNDS: usize = 21;
const PUTS_OF_A_ROUND: usize = 10_000;

/// Runs the measurement. Each watcher watches one even-numbered key, and the puts go to the odd-numbered
/// keys, so no watcher gets an event.
pub(crate) fn measure(watchers: usize) {
    let clusters = ["watched", "unwatched"].map(|name| Cluster::start(name, 1));
    let [watched, unwatched] = clusters.each_ref().map(|cluster| &cluster.members[0]);
    let keys: Vec<_> = (0..watchers).map(|number| messages::key(2 * number)).collect();
    let watch = |keys| {
        let mut stream = Connection::open(&watched.client.address);
        stream.watch(keys);
        stream
    };
    let (megabytes, _streams): (_, Vec<_>) =
        usage::growth(watched, || keys.chunks(WATCHERS_OF_A_STREAM).map(watch).collect());
    let cost = |member: &Member, round: usize| {
        let numbers = (round * PUTS_OF_A_ROUND..).take(PUTS_OF_A_ROUND);
        // Jump through the keys by a large prime, so that a lookup does not find the tree nodes of the
        // previous one in the CPU cache.
        let puts = numbers.map(|number| messages::put(2 * (number * 7_919 % watchers) + 1, 0));
        let before = usage::cpu(member);
        grpc::call_each(&member.client.address, "KV/Put", puts);
        (usage::cpu(member) - before).as_secs_f64()
    };
    let mut ratios: Vec<f64> =
        (0..ROUNDS).map(|round| cost(watched, round) / cost(unwatched, round)).collect();
    ratios.sort_by(f64::total_cmp);
    let median = ratios[ROUNDS / 2];
    println!(
        "{watchers} idle watchers take {megabytes:.0} MB; a put takes {median:.2} times the CPU"
    );
}
