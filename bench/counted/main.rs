//! `counted LOAD BATCHES` sends requests to a `Host` without I/O, and prints how many it has sent.
//!
//! A `Host` is a member's protocol handling and state. `bench/count` runs this binary under Valgrind. Every
//! run does the same setup (it builds the requests and writes the keys), so subtracting a run with zero
//! batches leaves only the cost of serving the requests.
//!
//! `counted cluster` prints the messages, wake-ups and I/O of three members.

mod cluster;
mod loads;
mod member;

use loads::{BATCH, Client, KEYS, Load};
use member::Member;
use quorra_net::api;
use quorra_net::host::ConnectionId;

const BATCHES_MAX: usize = 64;
const WATCHERS: u64 = 3;

fn main() {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    if arguments == ["cluster"] {
        return cluster::measure()
            .iter()
            .for_each(|(label, count)| println!("{label}: {count:.2}"));
    }
    let load = arguments.first().and_then(|name| Load::named(name));
    let batches = arguments.get(1).and_then(|count| count.parse::<usize>().ok());
    let (Some(load), Some(batches @ 0..=BATCHES_MAX)) = (load, batches) else {
        eprintln!("usage: counted put|range|update|v2-set BATCHES (at most {BATCHES_MAX})");
        eprintln!("       counted cluster");
        std::process::exit(2);
    };
    let (mut member, mut client, id) = (Member::started(), Client::default(), ConnectionId(0));
    member.connect(id);
    let filling = if load == Load::Range { Load::Put } else { load };
    for _ in 0..KEYS / BATCH {
        member.send(id, &client.batch(filling));
    }
    if load == Load::Update {
        for watcher in (1..=WATCHERS).map(|number| ConnectionId(2 * number)) {
            member.connect(watcher);
            member.send(watcher, &Client::default().watch());
        }
    }
    let prepared = Vec::from_iter((0..BATCHES_MAX).map(|_| client.batch(load)));
    let (writes_before, bytes_before) = (member.writes(), member.response_bytes);
    prepared[..batches].iter().for_each(|batch| member.send(id, batch));

    let requests = batches * BATCH;
    let (writes, values) = match load {
        Load::Put => (requests, 0),
        Load::Range => (0, 1),
        Load::Update => (requests, 2 * WATCHERS as usize),
        Load::V2Set => (requests, 2),
    };
    assert_eq!(member.writes() - writes_before, writes as u64, "every write succeeds");
    let returned = member.response_bytes - bytes_before;
    assert!(returned >= requests * values * load.value_bytes(), "every value is returned");
    println!("{requests}");
}
