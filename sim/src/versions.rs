//! Which version each member runs, and the operator who upgrades them.
//!
//! An old version is this code limited to format level 1. Two rules are checked: no member of the
//! cluster applies a level, and none is sent a message, that its version does not support.

use quorra_core::format::Level;
use quorra_core::replica::{Message, Replica};

use crate::chance::Chance;
use crate::check::{Rule, Verdict};

/// The binary on each machine.
#[derive(Debug)]
pub(crate) struct Versions {
    supported: Vec<Level>,
    /// The highest level that any member has applied.
    in_use: Level,
}

impl Versions {
    /// Old and new versions at random if `mixed`, else only the current one.
    pub(crate) fn draw(seats: usize, mixed: bool, mut chance: Chance) -> Self {
        let draw = |_| if mixed && chance.per_mille(700) { Level::One } else { Level::CURRENT };
        Self { supported: (0..seats).map(draw).collect(), in_use: Level::One }
    }

    /// Gives a starting member the version of its machine. A member that joins a cluster gets one
    /// that the cluster accepts.
    pub(crate) fn start(&mut self, seat: usize, replica: &mut Replica) {
        if replica.raft().last().index.0 == 0 {
            self.supported[seat] = self.supported[seat].max(self.in_use);
        }
        replica.limit_level(self.supported[seat]);
    }

    /// Installs the current version on one of these machines that has an old one, for its next start.
    pub(crate) fn upgrade_one(&mut self, seats: &[usize]) -> Option<usize> {
        let seat = seats.iter().copied().find(|seat| self.supported[*seat] < Level::CURRENT)?;
        self.supported[seat] = Level::CURRENT;
        Some(seat)
    }

    /// Checks what a member has applied. One that was removed no longer counts for the level.
    pub(crate) fn observe(&mut self, seat: usize, replica: &Replica) -> Verdict {
        let (level, supported) = (replica.state().level(), replica.levels().supported());
        self.in_use = self.in_use.max(level);
        Rule::FormatLevel.require(level <= supported || replica.member().is_none(), || {
            format!("m{seat} supports format level {supported}, and has applied level {level}")
        })
    }

    /// Whether every machine has the current version, and the cluster does not use its level yet.
    pub(crate) fn is_raise_due(&self, leader: &Replica) -> bool {
        self.supported.iter().all(|level| *level == Level::CURRENT)
            && leader.state().level() < Level::AUTOMATIC
    }

    /// Checks a message before it is sent.
    pub(crate) fn check_message(&self, from: usize, to: usize, message: &Message) -> Verdict {
        Rule::FormatLevel.require(message.level() <= self.supported[to], || {
            format!("m{from} sends m{to} a message of a format level that it does not support")
        })
    }
}
