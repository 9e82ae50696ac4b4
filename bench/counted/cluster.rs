//! Runs three members on a virtual network with fixed latencies, and counts the messages, wake-ups and I/O
//! operations that a real server would perform for them.

use std::collections::BTreeMap;

use quorra_core::time::{Duration, Instant, Now, WallTime};
use quorra_net::host::{Action, ConnectionId, Host, Input, Listener, Machine, Security};
use quorra_net::peer::FRAME_HEADER_BYTES;

use crate::loads::{Client, Load};
use crate::member::host;

const CLIENT: ConnectionId = ConnectionId(0);
const SYNC_TIME: Duration = Duration::from_micros(500);
const SECONDS: u32 = 10;
const PUTS_PER_SECOND: u32 = 50;

#[derive(Clone, Copy, Default)]
struct Counts {
    /// Frames to peers.
    messages: u32,
    /// Writes to the sockets of peers and clients.
    sends: u32,
    /// Wake-ups of the event loop.
    wake_ups: u32,
    /// Batches of disk operations, for the WAL or for snapshots.
    disk_writes: u32,
}

enum Event {
    Input(Input<'static>),
    Bytes(ConnectionId, Vec<u8>),
}

/// A member, and one of its connections.
type Socket = (usize, ConnectionId);

#[derive(Default)]
struct Cluster {
    urls: Vec<String>,
    hosts: Vec<Host>,
    time: Instant,
    events: BTreeMap<(Instant, usize), Vec<Event>>,
    other_ends: BTreeMap<Socket, Socket>,
    counts: [Counts; 3],
}

/// Measures two loads: an idle second, and one put at the leader. For each, returns the counts of the leader
/// and of an average follower.
pub(crate) fn measure() -> BTreeMap<String, f64> {
    let (mut cluster, mut client) = (Cluster::started(), Client::default());
    let leads = |host: &Host| host.replica().raft().leader() == Some(host.replica().id());
    let leader = cluster.hosts.iter().position(leads).expect("a leader was elected");
    cluster.run(Duration::from_secs(SECONDS.into()));
    let idle = std::mem::take(&mut cluster.counts);

    let puts = SECONDS * PUTS_PER_SECOND;
    cluster.accept((leader, CLIENT), Listener::Client);
    for _ in 0..puts {
        cluster.plan(Duration::ZERO, leader, Event::Bytes(CLIENT, client.requests(Load::Put, 1)));
        cluster.run(Duration::from_secs(1) / PUTS_PER_SECOND);
    }
    let has_all = |host: &Host| host.replica().header().revision == 1 + i64::from(puts);
    assert!(cluster.hosts.iter().all(has_all), "every member applies every put");

    let mut results = BTreeMap::new();
    for (load, counts, units) in [("idle", idle, SECONDS), ("quiet", cluster.counts, puts)] {
        for (at, it) in counts.into_iter().enumerate() {
            let (role, members) = if at == leader { ("leader", 1) } else { ("follower", 2) };
            for (name, count) in [
                ("messages", it.messages),
                ("sends", it.sends),
                ("wake-ups", it.wake_ups),
                ("disk-writes", it.disk_writes),
            ] {
                *results.entry(format!("{load} {role} {name}")).or_default() +=
                    f64::from(count) / f64::from(units * members);
            }
        }
    }
    results
}

/// How far a member's monotonic clock is ahead, so that no two members' timers coincide.
fn offset(at: usize) -> Duration {
    Duration::from_millis(7 + 137 * at as u64)
}

/// The links differ, so that the followers' responses do not arrive together.
fn latency(from: usize, to: usize) -> Duration {
    Duration::from_micros(100 + 10 * (from + to) as u64)
}

impl Cluster {
    fn started() -> Self {
        let urls = Vec::from_iter((1..=3).map(|number| format!("http://127.0.0.{number}:2380")));
        let hosts = Vec::from_iter((0..3).map(|at| host(&urls, at)));
        let mut cluster = Self { urls, hosts, ..Self::default() };
        cluster.run(Duration::from_secs(30));
        Self { counts: Default::default(), ..cluster }
    }

    fn plan(&mut self, delay: Duration, at: usize, event: Event) {
        self.events.entry((self.time + delay, at)).or_default().push(event);
    }

    fn accept(&mut self, (at, connection): Socket, listener: Listener) {
        let input =
            Input::Accepted { connection, listener, remote: "other", security: Security::Plain };
        self.plan(Duration::ZERO, at, Event::Input(input));
    }

    fn run(&mut self, duration: Duration) {
        let end = self.time + duration;
        loop {
            let timers =
                (0..3).map(|at| ((self.hosts[at].deadline() - offset(at)).max(self.time), at));
            let next = timers.chain(self.events.keys().next().copied()).min();
            let Some((time, at)) = next.filter(|(time, _)| *time < end) else { break };
            self.time = time;
            self.turn(at);
        }
        self.time = end;
    }

    fn turn(&mut self, at: usize) {
        let now =
            Now { monotonic: self.time + offset(at), wall: WallTime(self.time.0.cast_signed()) };
        let host = &mut self.hosts[at];
        let is_due = host.deadline() <= now.monotonic;
        for event in self.events.remove(&(self.time, at)).unwrap_or_default() {
            match event {
                Event::Input(input) => host.input(now, input),
                Event::Bytes(id, bytes) => host.input(now, Input::Received(id, &bytes)),
            }
        }
        if is_due {
            host.input(now, Input::Tick);
        }
        host.input(now, Input::Flush);
        while let Some(action) = self.hosts[at].next_action() {
            self.perform(now, at, action);
        }
        // If no timer is due yet, a real event loop would sleep now. Count the wake-up that ends that sleep.
        self.counts[at].wake_ups += u32::from(self.hosts[at].deadline() > now.monotonic);
    }

    fn perform(&mut self, now: Now, at: usize, action: Action) {
        match action {
            Action::Disk(lane, ticket, _) => {
                self.counts[at].disk_writes += 1;
                self.plan(SYNC_TIME, at, Event::Input(Input::Durable(lane, ticket)));
            }
            Action::Job(id, job) => {
                self.plan(Duration::ZERO, at, Event::Input(Input::Job(id, job.simulated())));
            }
            Action::Connect(id, url) => {
                let to = self.urls.iter().position(|it| *it == url).expect("it dials a member");
                let accepted = (to, ConnectionId(2 + self.other_ends.len() as u64));
                self.other_ends.extend([((at, id), accepted), (accepted, (at, id))]);
                self.accept(accepted, Listener::Peer);
                self.plan(latency(at, to), at, Event::Input(Input::Connected(id)));
            }
            Action::Write(id) => self.send(now, (at, id)),
            Action::Close { connection, .. } => {
                let (to, id) = self.other_ends[&(at, connection)];
                self.plan(latency(at, to), to, Event::Input(Input::Closed(id)));
            }
            Action::Stop(_) | Action::Read(..) => panic!("unexpected {action:?}"),
            _ => {}
        }
    }

    fn send(&mut self, now: Now, (at, id): Socket) {
        while let output @ [_, ..] = self.hosts[at].output(id) {
            let bytes = output.to_vec();
            self.hosts[at].written(now, id, bytes.len());
            self.counts[at].sends += 1;
            let Some(&(to, id)) = self.other_ends.get(&(at, id)) else { continue };
            let mut rest = &bytes[..];
            while let Some(length) = rest.first_chunk().copied().map(u32::from_le_bytes) {
                self.counts[at].messages += 1;
                rest = rest.get(FRAME_HEADER_BYTES + length as usize..).unwrap_or_default();
            }
            self.plan(latency(at, to), to, Event::Bytes(id, bytes));
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn timers_share_wake_ups_and_a_follower_responds_once_to_a_put() {
        let counts = super::measure();
        // Ten heartbeats, and two rounds of reports from each follower.
        assert_eq!(counts["idle follower wake-ups"].round() as u32, 14);
        let periodic = counts["idle follower messages"] / f64::from(super::PUTS_PER_SECOND);
        assert!((counts["quiet follower messages"] - periodic - 1.0).abs() < 0.01, "{counts:?}");
    }
}
