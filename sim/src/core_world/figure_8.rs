//! Stages Figure 8 of the Raft paper, which random faults produce too rarely. The script (the "scene") has
//! these phases ("acts"):
//!
//! `Stake`: the leader is partitioned into a group one member short of a quorum. It appends an entry, the
//! "stake", that only this old group receives.
//!
//! `Usurper`: the other members elect a leader, the "usurper", which is isolated before its first append.
//!
//! `Restoration`: a member of the old group wins again, and sends the stake to one more member. A quorum then
//! holds the stake, but no entry of the new term. This leader's further messages to the other group are
//! dropped (`Silence`).
//!
//! `Fall`: the old group is partitioned again. The usurper's last entry has a higher term than the stake, so
//! it may win and overwrite the stake.
//!
//! A leader that commits the stake because a quorum holds it thus loses a committed entry. The scene only
//! cuts links. If the members behave differently, it ends early.

use std::time::Duration;

use quorra_core::raft::{self, Position};
use quorra_core::replica::{Message, Request};

use super::{CoreWorld, Waiting};
use crate::chance::nanos;
use crate::world::World;

/// The time allowed for a response, in addition to the worst network and disk latencies.
const ANSWER_TIME: Duration = Duration::from_millis(60);
/// The time limit of each act, in election timeouts.
const PATIENCE: u32 = 10;

/// The state of the scene while it runs.
#[derive(Debug)]
pub(super) struct Figure8 {
    act: Act,
    /// When the present act ends at the latest.
    until: u64,
    /// The members in the old leader's group, leader first. The group is one member short of a quorum.
    old: Vec<usize>,
    /// The other voters.
    new: Vec<usize>,
    /// The old leader's last entry before the scene.
    before: Position,
}

#[derive(Clone, Copy, Debug)]
enum Act {
    Stake,
    Usurper { stake: Position },
    Restoration { stake: Position, usurper: usize },
    Silence,
    Fall,
}

impl CoreWorld {
    /// Begins the scene if there is a leader and an odd number of voters, at least three, that all run.
    /// Returns whether it began.
    pub(super) fn begin_figure_8(&mut self) -> bool {
        let Some(leader) = self.leader() else { return false };
        let Some(replica) = self.members[leader].replica() else { return false };
        let before = replica.raft().last();
        let voters = replica.membership().configuration().voters;
        let running = self.running();
        let mut seats: Vec<usize> = voters.iter().map(|voter| self.seats[voter]).collect();
        if seats.len() < 3
            || seats.len().is_multiple_of(2)
            || seats.iter().any(|s| !running.contains(s))
        {
            return false;
        }
        seats.retain(|seat| *seat != leader);
        self.chance.shuffle(&mut seats);
        let new = seats.split_off(seats.len() / 2 - 1);
        let old = [vec![leader], seats].concat();
        self.network.separate(&old, &new);
        self.network.separate(&new, &old);
        let until = self.act_ends();
        self.figure_8 = Some(Figure8 { act: Act::Stake, until, old, new, before });
        let publish = Request::Publish { name: "stake".into(), client_urls: Vec::new() };
        self.ask(leader, publish, Waiting::Nemesis);
        true
    }

    fn act_ends(&self) -> u64 {
        self.now + nanos(self.swarm.knobs.election_timeout * PATIENCE)
    }

    /// Advances the scene, or ends it if the current act has timed out. Called periodically.
    pub(super) fn advance_figure_8(&mut self) {
        let Some(play) = &self.figure_8 else { return };
        let (act, late) = (play.act, self.now >= play.until);
        match act {
            Act::Stake if !late => self.look_for_stake(),
            Act::Silence if late => self.begin_fall(),
            _ if late || !self.troubled => self.end_figure_8(),
            _ => {}
        }
    }

    fn end_figure_8(&mut self) {
        self.figure_8 = None;
        self.network.heal();
    }

    /// Begins the next act once the whole old group has the stake, and no other voter has it.
    fn look_for_stake(&mut self) {
        let Some(play) = &self.figure_8 else { return };
        let last = |seat: &usize| self.members[*seat].replica().map(|r| r.raft().last());
        let Some(stake) = last(&play.old[0]).filter(|last| *last > play.before) else { return };
        let theirs = play.old.iter().all(|seat| last(seat) == Some(stake));
        let only_theirs = play.new.iter().all(|seat| last(seat).is_some_and(|l| l < stake));
        if theirs && only_theirs {
            self.play(Act::Usurper { stake });
        }
    }

    fn play(&mut self, act: Act) {
        let until = self.act_ends();
        if let Some(play) = &mut self.figure_8 {
            (play.act, play.until) = (act, until);
        }
    }

    /// Inspects a message before it is sent. Isolates the usurper before its first append, and detects the
    /// append that brings the stake to a quorum.
    pub(super) fn overhear(&mut self, from: usize, to: usize, message: &Message) -> Heard {
        let Some(play) = &self.figure_8 else { return Heard::Nothing };
        let Message::Raft(raft::Message::Append { entries, .. }) = message else {
            return Heard::Nothing;
        };
        match play.act {
            Act::Usurper { stake } if play.new.contains(&from) => {
                self.network.isolate(from, None, self.members.len());
                self.play(Act::Restoration { stake, usurper: from });
                Heard::Nothing
            }
            Act::Restoration { stake, usurper }
                if play.old.contains(&from) && play.new.contains(&to) && to != usurper =>
            {
                match entries.last() {
                    Some(last) if last.index == stake.index => Heard::Stake,
                    _ => Heard::Nothing,
                }
            }
            _ => Heard::Nothing,
        }
    }

    /// Drops further messages from the stake's sender to the other group. The sender still receives the
    /// acknowledgement.
    pub(super) fn silence(&mut self, speaker: usize) {
        let Some(play) = &mut self.figure_8 else { return };
        let (_, slowest) = self.swarm.weather.delay;
        let (_, disk) = self.swarm.disk_latency;
        play.act = Act::Silence;
        play.until = self.now + nanos(ANSWER_TIME + slowest * 2 + disk * 2);
        self.network.separate(&[speaker], &play.new);
    }

    fn begin_fall(&mut self) {
        let Some(play) = &self.figure_8 else { return };
        let (old, new) = (play.old.clone(), play.new.clone());
        self.network.heal();
        self.network.separate(&old, &new);
        self.network.separate(&new, &old);
        self.play(Act::Fall);
    }
}

/// What `overhear` has found in a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Heard {
    /// The caller has nothing more to do.
    Nothing,
    /// The message brings the stake to a quorum, so the caller must call `silence` after sending it.
    Stake,
}
