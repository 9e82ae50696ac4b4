//! Connections between members, and the messages on them.

use quorra_core::format::Level;
use quorra_core::identity::Incarnation;
use quorra_core::identity::MemberId;
use quorra_core::raft::{self, EntryKind};
use quorra_core::replica::{Input, Message, Replica};

use super::CoreWorld;
use super::event::Event;
use super::figure_8::Heard;
use super::step::{Summary, Traffic};
use crate::check::{Rule, Verdict, Violation};

/// The interval of `Event::Dial`, in nanoseconds.
const DIAL_INTERVAL: u64 = 20_000_000;

impl CoreWorld {
    pub(super) fn send(&mut self, from: usize, to: MemberId, message: Message) -> Verdict {
        let Some(&to_seat) = self.seats.get(&to) else {
            return Err(Violation(format!("m{from} speaks to {to}, who is nobody")));
        };
        if self.members[to_seat].id() != to {
            return Ok(());
        }
        self.versions.check_message(from, to_seat, &message)?;
        if let Message::Raft(message) = &message {
            self.consensus.sent(self.members[from].id(), to, message)?;
            let receiver = self.members[to_seat].replica().map(Replica::raft);
            self.shared.durability.sent((self.members[from].id(), to), message, receiver)?;
            self.check_claim(from, to, message)?;
            self.check_size(from, message)?;
        }
        let heard = self.overhear(from, to_seat, &message);
        let abdicates = matches!(message, Message::Raft(raft::Message::TimeoutNow { .. }));
        let repeatable = matches!(message, Message::Raft(_));
        let is_chunk = matches!(message, Message::Raft(raft::Message::Chunk { .. }));
        let changes = matches!(&message, Message::Raft(raft::Message::Append { entries, .. })
            if entries.iter().any(|entry| entry.kind == EntryKind::Configuration));
        let arrivals = self.network.deliveries(self.now, from, to_seat, repeatable);
        let copies = arrivals.len();
        let step = Traffic::Sent { from, to: to_seat, message: Summary::of(&message), copies };
        self.trace.record(self.now, &step);
        let incarnation = self.members[to_seat].incarnation;
        let sender = (from, self.members[from].id());
        for arrival in arrivals {
            let message = message.clone();
            let event = Event::Deliver { sender, to: to_seat, incarnation, message };
            self.queue.push(arrival, event);
        }
        if heard == Heard::Stake {
            self.silence(from);
        }
        if abdicates && copies > 0 {
            self.on_abdication(from);
        }
        if changes {
            self.on_change_sent(from);
        }
        if is_chunk {
            self.on_chunk_sent(from);
        }
        Ok(())
    }

    /// Checks a message's size, because a large one delays the heartbeats behind it. An append may exceed
    /// `append_bytes_target` only if it has a single entry.
    fn check_size(&self, from: usize, message: &raft::Message) -> Verdict {
        let (bytes, limit) = match message {
            raft::Message::Append { entries, .. } if entries.len() > 1 => (
                entries.iter().map(|it| it.payload.len()).sum(),
                self.swarm.knobs.append_bytes_target,
            ),
            raft::Message::Chunk { chunk, .. } => {
                (chunk.bytes.len(), self.swarm.knobs.snapshot_part_bytes)
            }
            _ => return Ok(()),
        };
        Rule::Bounded.require(bytes <= limit, || {
            format!("m{from} sends a message with {bytes} bytes, and the limit is {limit}")
        })
    }

    pub(super) fn on_delivery(
        &mut self,
        (from, id): (usize, MemberId),
        to: usize,
        incarnation: u64,
        mut message: Message,
    ) {
        // An earlier version skips the messages that it does not know.
        let supported = self.members[to].replica().map(|it| it.levels().supported());
        if message.level() == Level::Four && supported < Some(Level::Four) {
            return;
        }
        if let Some(divergence) = self.divergence {
            divergence.distort(to, &mut message);
        }
        let step = Traffic::Arrived { from, to, message: Summary::of(&message) };
        self.trace.record(self.now, &step);
        let input = Input::Peer(id, message);
        self.tell(to, incarnation, |inbox| &mut inbox.peers, input);
    }

    /// Connects running members that can reach each other, and breaks connections over a cut link after a
    /// random time. Also drives the operator's periodic work.
    pub(super) fn on_dial(&mut self) -> Verdict {
        self.queue.push(self.now + DIAL_INTERVAL, Event::Dial);
        for a in 0..self.members.len() {
            for b in 0..a {
                let run = self.members[a].process.is_some() && self.members[b].process.is_some();
                let whole = self.network.is_whole(a, b);
                let connected = self.network.is_connected(a, b);
                if run && whole {
                    self.tell_removed(a, b);
                    self.tell_removed(b, a);
                }
                if run && whole && !connected {
                    self.connect(a, b, true);
                } else if connected && !whole && self.chance.per_mille(20) {
                    self.connect(a, b, false);
                }
            }
        }
        self.start_added();
        self.advance_figure_8();
        self.replace_wiped();
        self.free_space();
        self.begin_history();
        Ok(())
    }

    /// Simulates the handshake in which `by` rejects a peer that it knows to be removed, and reports why.
    fn tell_removed(&mut self, seat: usize, by: usize) {
        let (id, by) = (self.members[seat].id(), &self.members[by]);
        if by.replica().is_some_and(|by| by.membership().removed.contains(&id)) {
            let (input, incarnation) = (Input::Removed(by.id()), self.members[seat].incarnation);
            self.tell(seat, incarnation, |inbox| &mut inbox.peers, input);
        }
    }

    pub(super) fn connect(&mut self, a: usize, b: usize, up: bool) {
        if !self.network.connect(a, b, up) {
            return;
        }
        self.trace.record(self.now, &Traffic::Connected { a, b, up });
        for (seat, other) in [(a, b), (b, a)] {
            let (id, peer) = (self.members[seat].id(), self.members[other].id());
            // A real handshake closes the connections of the peer's earlier process. So an acknowledgement of
            // entries that the peer has lost cannot arrive after it.
            if up && self.members[other].replica().is_some_and(Replica::is_repairing) {
                self.queue.cancel(|it| {
                    matches!(it, Event::Deliver { sender, to, .. } if (sender.0, *to) == (other, seat))
                });
            }
            let remembered = self.members[other].replica().map(|peer| peer.acknowledged_by(id));
            let input = match remembered {
                Some(acknowledged) if up => Input::Connected { peer, acknowledged },
                _ => Input::Disconnected(peer),
            };
            let incarnation = self.members[seat].incarnation;
            self.tell(seat, incarnation, |inbox| &mut inbox.peers, input);
            if let Some(replica) = self.members[other].replica().filter(|_| up) {
                let level = Input::Level(peer, replica.levels().supported());
                self.tell(seat, incarnation, |inbox| &mut inbox.peers, level);
                let theirs = Incarnation(self.members[other].incarnation);
                if let Some(process) = &mut self.members[seat].process {
                    process.replica.note_incarnation(peer, theirs);
                }
            }
        }
    }
}
