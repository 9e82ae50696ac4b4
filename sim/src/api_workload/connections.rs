//! The clients' connections to the member. They have no latency, so a response is checked right after the
//! turn (event-loop iteration) that has produced it.

use quorra_core::replica::{Bearer, Job, JobResult, Replica};
use quorra_net::host::{Identity, Input, Security};

use super::peer::{Peer, clock};
use super::tokens::{jwt, read_jwt};
use crate::check::{Rule, Verdict, Violation};
use crate::fleet::{Fleet, MILLISECOND, News, Workload};
use crate::http::protocol::Talk;
use crate::http::talk::Heard;
use crate::wires::{Read, WireId};

pub(super) struct Connection {
    pub(super) peer: Peer,
    pub(super) talk: Talk,
    /// The client reads nothing before this time.
    pub(super) stalled_until: u64,
    /// Whether the member may close this connection. Otherwise, closing it fails the run.
    pub(super) may_close: bool,
    pub(super) is_closed: bool,
    wire: WireId,
}

/// The only member of the simulation (`fleet`), and the clients' connections to it.
pub(crate) struct Server {
    pub(crate) fleet: Fleet,
    pub(super) connections: Vec<Connection>,
    token_ttl: u64,
    has_taken_turn: bool,
}

impl Workload for Server {
    fn fleet(&mut self) -> &mut Fleet {
        &mut self.fleet
    }

    fn on_news(&mut self, news: News) -> Verdict {
        match news {
            News::Turn(_) => self.has_taken_turn = true,
            // Jobs are delayed, so that users and roles can change while a password is hashed or a JWT
            // is read.
            News::Job(seat, incarnation, id, job) => {
                let (result, delay) = (
                    self.work(*job, self.fleet.now),
                    self.fleet.chance.pick(&[0, 1, 10]) * MILLISECOND,
                );
                self.fleet.finish_job((seat, incarnation, id), result, delay);
            }
            _ => {}
        }
        Ok(())
    }
}

impl Server {
    pub(super) fn new(fleet: Fleet, token_ttl: u64) -> Self {
        Self { fleet, connections: Vec::new(), token_ttl, has_taken_turn: false }
    }

    pub(super) fn replica(&self) -> &Replica {
        self.fleet.machines[0].replica().expect("the member runs during a session")
    }

    /// Gives the member an input with its next turn.
    pub(super) fn signal(&mut self, input: Input<'static>) {
        self.fleet.tell(0, self.fleet.machines[0].incarnation, input);
    }

    pub(super) fn connect(&mut self, talk: Talk, certificate: Option<&'static str>) {
        let peer = Peer { connection: self.connections.len(), certificate };
        let security = certificate.map_or(Security::Plain, |name| {
            let (dns_names, addresses) = Default::default();
            Security::Tls(Some(Identity {
                common_name: name.into(),
                dns_names,
                addresses,
                is_first_hand: true,
            }))
        });
        let wire = self.fleet.connect_directly(0, peer.address(), security);
        self.connections.push(Connection {
            peer,
            talk,
            stalled_until: 0,
            may_close: false,
            is_closed: false,
            wire,
        });
    }

    pub(super) fn disconnect_all(&mut self) {
        self.connections.drain(..).for_each(|it| self.fleet.wires.close(it.wire, 0));
    }

    /// Whether neither the member nor a client has anything to do right now.
    pub(super) fn is_idle(&mut self) -> bool {
        let Self { fleet, connections, .. } = self;
        fleet.work_due(0) > fleet.now
            && connections.iter_mut().all(|it| {
                it.stalled_until < fleet.now
                    && (it.talk.output().is_empty() || fleet.wires.is_readable(it.wire, 1))
            })
    }

    /// Runs the fleet up to the member's next turn, and returns what the clients have received in it.
    /// Returns none if the time reaches `limit` first.
    pub(super) fn turn(&mut self, limit: u64) -> Result<Option<Vec<Heard>>, Violation> {
        self.send();
        while !std::mem::take(&mut self.has_taken_turn) {
            let mut next = u64::MAX;
            for Connection { wire, stalled_until, .. } in &self.connections {
                let is_stalled = *stalled_until > self.fleet.now;
                self.fleet.wires.set_stalled(*wire, is_stalled);
                if is_stalled {
                    next = next.min(*stalled_until);
                }
            }
            self.react()?;
            if self.fleet.next_time() <= next.min(limit) {
                self.step()?;
            } else {
                self.fleet.advance_to(next.min(limit));
                if next > limit {
                    return Ok(None);
                }
            }
        }
        self.receive().map(Some)
    }

    /// Each client writes a chunk of its pending output, once the member has read the previous chunk.
    fn send(&mut self) {
        for Connection { talk, wire, .. } in &mut self.connections {
            if let Talk::Http2(talk) = talk {
                talk.pump();
            }
            let output = talk.output();
            if !output.is_empty() && !self.fleet.wires.is_readable(*wire, 1) {
                let most = self.fleet.chance.pick(&[7, 150, 64 << 10, 64 << 10, 64 << 10]);
                self.fleet.wires.write(*wire, 0, &output.split_to(most.min(output.len())));
            }
        }
    }

    fn receive(&mut self) -> Result<Vec<Heard>, Violation> {
        let mut heard = Vec::new();
        for Connection { talk, wire, may_close, is_closed, .. } in &mut self.connections {
            match self.fleet.wires.read(*wire, 0, usize::MAX) {
                Read::Bytes(bytes) => {
                    heard.extend(talk.hear_counting(&bytes, &mut self.fleet.trace.coverage)?);
                }
                Read::Nothing => {}
                Read::End | Read::Broken if *may_close => *is_closed = true,
                Read::End | Read::Broken => {
                    return Err(Rule::Answered.broken("m0 closes a connection"));
                }
            }
        }
        Ok(heard)
    }

    fn work(&self, job: Job, time: u64) -> JobResult {
        match job {
            Job::SignToken { user, revision } => JobResult::Token(Some(jwt(&user, revision, time))),
            Job::ReadToken(text) => {
                let valid = read_jwt(&text).filter(|(.., signed)| time < signed + self.token_ttl);
                JobResult::Bearer(valid.map(|(user, revision, signed)| Bearer {
                    user: user.into(),
                    revision,
                    end: clock(signed + self.token_ttl).wall,
                }))
            }
            other => other.simulated(),
        }
    }
}
