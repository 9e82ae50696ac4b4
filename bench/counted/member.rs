//! A single member whose disk and socket I/O completes at once.

#[path = "../../net/src/host/tests/setup.rs"]
mod setup;

use quorra_core::identity::{ClusterId, Incarnation, MemberId};
use quorra_core::replica::{self, AutoCompaction, Bootstrap, Recovery, RecoveryStep, Replica};
use quorra_core::store::membership;
use quorra_core::time::{Duration, Now};
use quorra_core::{limits, raft};
use quorra_net::host::{
    Action, ConnectionId, Host, Input, Listener, Machine, Options, Security, Ui, V3Options,
};

/// The member at `place` of a new cluster with these peer URLs.
pub(crate) fn host(urls: &[String], place: usize) -> Host {
    let options = Options { name: format!("m{place}"), connections_max: 100, ..setup::options() };
    Host::new(options, setup::replica(urls, place, |_| {}), Now::default())
}

pub(crate) struct Member {
    host: Host,
    now: Now,
    pub(crate) response_bytes: usize,
}

impl Member {
    pub(crate) fn started() -> Self {
        let host = host(&["http://127.0.0.1:2380".to_owned()], 0);
        let mut member = Self { host, now: Now::default(), response_bytes: 0 };
        (0..300).for_each(|_| member.run(10));
        member
    }

    /// Grows by one with each write of either API.
    pub(crate) fn writes(&self) -> u64 {
        let header = self.host.replica().header();
        header.revision.cast_unsigned() + header.v2_index
    }

    pub(crate) fn connect(&mut self, connection: ConnectionId) {
        let (listener, security) = (Listener::Client, Security::Plain);
        self.host
            .input(self.now, Input::Accepted { connection, listener, remote: "client", security });
    }

    pub(crate) fn send(&mut self, connection: ConnectionId, bytes: &[u8]) {
        self.host.input(self.now, Input::Received(connection, bytes));
        self.run(1);
    }

    /// Advances the time, and runs the event loop until it is idle.
    fn run(&mut self, milliseconds: u32) {
        self.now.monotonic = self.now.monotonic + Duration::from_millis(milliseconds.into());
        self.now.wall.0 += i64::from(milliseconds) * 1_000_000;
        let mut completed = Vec::new();
        loop {
            let is_due = self.host.deadline() <= self.now.monotonic;
            for input in completed.drain(..).chain(is_due.then_some(Input::Tick)) {
                self.host.input(self.now, input);
            }
            self.host.input(self.now, Input::Flush);
            while let Some(action) = self.host.next_action() {
                match action {
                    Action::Disk(lane, ticket, _) => completed.push(Input::Durable(lane, ticket)),
                    Action::Job(id, job) => completed.push(Input::Job(id, job.simulated())),
                    Action::Write(connection) => self.drain(connection),
                    Action::Close { .. } | Action::Stop(_) => panic!("unexpected {action:?}"),
                    _ => {}
                }
            }
            if completed.is_empty() && self.host.deadline() > self.now.monotonic {
                return;
            }
        }
    }

    fn drain(&mut self, connection: ConnectionId) {
        while let bytes @ 1.. = self.host.output(connection).len() {
            self.response_bytes += bytes;
            self.host.written(self.now, connection, bytes);
        }
    }
}
