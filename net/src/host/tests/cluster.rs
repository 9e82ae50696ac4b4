//! Several members in virtual time, with fault injection for disks, links and clocks.

use serde_json::Value;

use super::*;

/// A message up to this size counts as a heartbeat or similar, and not as a batch of entries.
const SHORT_BYTES: usize = 1_000;

/// A member's index in the cluster, and one of its connections.
type End = (usize, ConnectionId);

pub(super) struct Node {
    pub(super) host: Host,
    /// The member is paused as by SIGSTOP, so its connections stay open.
    pub(super) is_frozen: bool,
    pub(super) sync: Duration,
    /// How long a job takes, such as generating the cluster key.
    pub(super) job: Duration,
    /// The latency of all messages to this member, and the additional latency of long ones.
    pub(super) latency: Duration,
    pub(super) congestion: Duration,
    pub(super) clock_ahead: Duration,
}

enum Event {
    Input(Input<'static>),
    Received(ConnectionId, Vec<u8>),
}

pub(super) struct Cluster {
    pub(super) nodes: Vec<Node>,
    urls: Vec<String>,
    time: Instant,
    /// The counter from which events and connections get their numbers.
    serial: u64,
    events: BTreeMap<(Instant, u64), (usize, Event)>,
    /// For each end of a connection: the other end, and when the last bytes sent arrive there.
    wires: BTreeMap<End, (End, Instant)>,
    answers: BTreeMap<End, Vec<u8>>,
}

impl Cluster {
    /// A cluster of `size` members, each on a separate machine.
    pub(super) fn of(size: usize) -> Self {
        Self::with(&["a:1", "b:1", "c:1", "d:1", "e:1"][..size], |_, _| {})
    }

    /// Members at these addresses, which have elected a leader.
    pub(super) fn with(
        peers: &[&str],
        flags: impl Fn(&mut Options, &mut replica::Options),
    ) -> Self {
        let mut cluster = Self::unstarted(peers, flags);
        cluster.run(cluster.nodes[0].host.replica.election_timeout() * 10);
        cluster
    }

    /// Members at these addresses, for which no time has passed yet.
    pub(super) fn unstarted(
        peers: &[&str],
        flags: impl Fn(&mut Options, &mut replica::Options),
    ) -> Self {
        let urls: Vec<_> = peers.iter().map(|peer| format!("http://{peer}")).collect();
        let node = |place: usize| {
            let name = format!("m{place}");
            let mut options = Options {
                name,
                connections_max: 100,
                file_descriptor_limit: 1 << 16,
                ..setup::options()
            };
            let replica =
                setup::replica(&urls, place, |of_replica| flags(&mut options, of_replica));
            Node {
                host: Host::new(options, replica, Now::default()),
                is_frozen: false,
                sync: Duration::from_millis(1),
                job: Duration::ZERO,
                latency: Duration::ZERO,
                congestion: Duration::ZERO,
                clock_ahead: Duration::ZERO,
            }
        };
        let nodes = (0..urls.len()).map(node).collect();
        let (events, wires, answers) = Default::default();
        Self { nodes, urls, time: Instant(0), serial: 0, events, wires, answers }
    }

    pub(super) fn leader(&self) -> usize {
        let leads = |status: replica::Status| status.leader == Some(status.member);
        self.nodes.iter().position(|node| leads(node.host.replica.status())).expect("a leader")
    }

    pub(super) fn follower(&self) -> usize {
        (self.leader() + 1) % self.nodes.len()
    }

    pub(super) fn now(&self, place: usize) -> Now {
        let wall = self.time + self.nodes[place].clock_ahead;
        Now { monotonic: self.time, wall: WallTime(wall.0.cast_signed()) }
    }

    /// Sends a request to the gateway, and advances the time until the response arrives.
    pub(super) fn post(&mut self, place: usize, path: &str, body: &Value) -> Value {
        let call = self.send(place, path, body);
        self.response(call)
    }

    pub(super) fn send(&mut self, place: usize, path: &str, body: &Value) -> End {
        let (id, body) = (self.accept(place, Listener::Client), body.to_string());
        let length = body.len();
        let text = format!("POST /v3/{path} HTTP/1.0\r\nContent-Length: {length}\r\n\r\n{body}");
        self.turn(place, Input::Received(id, text.as_bytes()));
        (place, id)
    }

    pub(super) fn response(&mut self, call: End) -> Value {
        for _ in 0..10_000 {
            if let Some(answer) = self.answers.remove(&call) {
                let answer = String::from_utf8(answer).expect("text");
                let (_, body) = answer.split_once("\r\n\r\n").expect("a head");
                return serde_json::from_str(body).expect("JSON");
            }
            self.run(Duration::from_millis(1));
        }
        panic!("{call:?} is not answered");
    }

    pub(super) fn run(&mut self, duration: Duration) {
        let end = self.time + duration;
        loop {
            let awake = self.nodes.iter().enumerate().filter(|(_, node)| !node.is_frozen);
            let (tick, place) =
                awake.map(|(place, node)| (node.host.deadline(), place)).min().expect("one runs");
            let tick = tick.max(self.time + Duration::from_micros(100));
            match self.events.first_entry().filter(|first| first.key().0 <= tick.min(end)) {
                Some(first) => {
                    self.time = first.key().0;
                    match first.remove() {
                        (to, _) if self.nodes[to].is_frozen => {}
                        (to, Event::Input(input)) => self.turn(to, input),
                        (to, Event::Received(id, bytes)) => {
                            self.turn(to, Input::Received(id, &bytes));
                        }
                    }
                }
                None if tick > end => break,
                None => {
                    self.time = tick;
                    self.turn(place, Input::Tick);
                }
            }
        }
        self.time = end;
    }

    pub(super) fn turn(&mut self, place: usize, input: Input<'_>) {
        let now = self.now(place);
        self.nodes[place].host.input(now, input);
        self.nodes[place].host.input(now, Input::Flush);
        while let Some(action) = self.nodes[place].host.next_action() {
            let (delay, input) = match action {
                Action::Disk(lane, ticket, _) => {
                    (self.nodes[place].sync, Input::Durable(lane, ticket))
                }
                Action::Job(id, job) => (self.nodes[place].job, Input::Job(id, job.simulated())),
                Action::Connect(id, url) => (Duration::ZERO, self.connect((place, id), &url)),
                Action::Write(id) => {
                    self.write((place, id));
                    continue;
                }
                _ => continue,
            };
            self.schedule(self.time + delay, place, Event::Input(input));
        }
    }

    fn accept(&mut self, place: usize, listener: Listener) -> ConnectionId {
        self.serial += 1;
        let (connection, now) = (ConnectionId(self.serial * 2), self.now(place));
        let input =
            Input::Accepted { connection, listener, remote: "test", security: Security::Plain };
        self.nodes[place].host.input(now, input);
        connection
    }

    fn connect(&mut self, from: End, url: &str) -> Input<'static> {
        let place = self.urls.iter().position(|known| known == url);
        let Some(place) = place else { return Input::Closed(from.1) };
        let to = (place, self.accept(place, Listener::Peer));
        self.wires.extend([(from, (to, self.time)), (to, (from, self.time))]);
        Input::Connected(from.1)
    }

    fn write(&mut self, from @ (place, id): End) {
        loop {
            let (now, host) = (self.now(place), &mut self.nodes[place].host);
            let bytes = host.output(id).to_vec();
            if bytes.is_empty() {
                return;
            }
            host.written(now, id, bytes.len());
            let Some(&(to, last)) = self.wires.get(&from) else {
                self.answers.entry(from).or_default().extend(bytes);
                continue;
            };
            let Node { latency, congestion, .. } = self.nodes[to.0];
            let at =
                last.max(self.time + latency + congestion * u32::from(bytes.len() > SHORT_BYTES));
            self.wires.insert(from, (to, at));
            self.schedule(at, to.0, Event::Received(to.1, bytes));
        }
    }

    fn schedule(&mut self, at: Instant, place: usize, event: Event) {
        self.serial += 1;
        self.events.insert((at, self.serial), (place, event));
    }
}
