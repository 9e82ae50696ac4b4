//! Which version each member runs, and the operator who upgrades them, rolls them back and finalizes.
//!
//! The format level is the version of the data formats that a cluster uses. Finalizing an upgrade raises it,
//! which rules out a rollback. A seat is a machine's index.
//!
//! An old version is this code limited to format level 1, 2 or 3. Three rules are checked: no member of the
//! cluster applies a level, and none is sent a message, that its version does not support; and an upgrade is
//! not finalized unless a request or a deadline asks for it.

use std::collections::BTreeMap;

use quorra_core::format::Level;
use quorra_core::identity::MemberId;
use quorra_core::replica::{Message, Replica};
use quorra_core::time::Duration;

use crate::chance::Chance;
use crate::check::{Rule, Verdict};

/// The binary on each machine.
#[derive(Debug)]
pub(crate) struct Versions {
    /// For each seat, the format level of the binary that was started last.
    supported: Vec<Level>,
    /// For each seat, the format level of the binary for the next start.
    installed: Vec<Level>,
    /// The highest level that any member has applied.
    in_use: Level,
    /// `--upgrade-finalize-after`
    finalize_after: Option<Duration>,
    /// When each member first ran a version that has to be finalized.
    upgraded_at: BTreeMap<MemberId, Duration>,
    is_requested: bool,
    has_rolled_back: bool,
    chance: Chance,
}

/// What the operator does next.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Operation {
    /// Restarts the member, on whose machine a newer version is now installed.
    Upgrade(usize),
    /// Restarts the member, on whose machine the previous version is now installed.
    RollBack(usize),
    /// Asks a member to finalize the upgrade, if [`Versions::request_finalization`] agrees.
    Finalize,
}

impl Versions {
    /// Whether upgraded members record for how long they have run the new version, so that the cluster can
    /// finalize the upgrade automatically after `finalize_after`.
    pub(crate) fn is_counting_down(&self) -> bool {
        self.finalize_after.is_some() && self.in_use < Level::CURRENT
    }

    /// Old and new versions at random if `mixed`, else only the current one.
    pub(crate) fn draw(seats: usize, mixed: bool, mut chance: Chance) -> Self {
        let oldest = if mixed {
            chance.pick(&[Level::One, Level::Two, Level::Three])
        } else {
            Level::CURRENT
        };
        let draw = |_| match chance.per_mille(700) {
            true => oldest,
            false => chance.pick(&[Level::Two, Level::CURRENT]).max(oldest),
        };
        let installed: Vec<_> = (0..seats).map(draw).collect();
        let wait = chance.time(Duration::ZERO, Duration::from_secs(2));
        Self {
            supported: installed.clone(),
            installed,
            in_use: Level::One,
            finalize_after: (mixed && chance.per_mille(400)).then_some(wait),
            upgraded_at: BTreeMap::new(),
            is_requested: false,
            has_rolled_back: false,
            chance,
        }
    }

    /// Gives a starting member the version of its machine. A member that joins a cluster gets one
    /// that the cluster accepts.
    pub(crate) fn start(&mut self, seat: usize, replica: &mut Replica) {
        if replica.raft().last().index.0 == 0 {
            self.installed[seat] = self.installed[seat].max(self.in_use);
        }
        self.supported[seat] = self.installed[seat];
        replica.limit_level(self.supported[seat]);
        replica.finalize_upgrade_after(self.finalize_after);
    }

    /// The next start on this machine is of the current version.
    pub(crate) fn install_current(&mut self, seat: usize) {
        self.installed[seat] = Level::CURRENT;
    }

    /// Chooses the operator's next step among these machines, and installs the version for it.
    pub(crate) fn operate(&mut self, seats: &[usize]) -> Operation {
        let is_current = |seat: &usize| self.installed[*seat] == Level::CURRENT;
        let (new, old): (Vec<usize>, Vec<usize>) = seats.iter().copied().partition(is_current);
        if self.is_held() && !new.is_empty() && self.chance.per_mille(300) {
            let seat = self.chance.pick(&new);
            (self.installed[seat], self.has_rolled_back) = (self.in_use, true);
            return Operation::RollBack(seat);
        }
        if old.is_empty() || self.chance.per_mille(50) {
            return Operation::Finalize;
        }
        let seat = self.chance.pick(&old);
        let stops_at_two = self.installed[seat] == Level::One && self.chance.per_mille(300);
        self.installed[seat] = if stops_at_two { Level::Two } else { Level::CURRENT };
        Operation::Upgrade(seat)
    }

    /// Whether the cluster must stay at its format level, because neither a request nor a deadline finalizes
    /// the upgrade.
    ///
    /// This concerns only upgraded clusters: a new cluster skips the levels that wait for finalization.
    fn is_held(&self) -> bool {
        (Level::AUTOMATIC..Level::CURRENT).contains(&self.in_use)
            && !self.is_requested
            && self.finalize_after.is_none()
    }

    fn are_all_current(&self) -> bool {
        self.supported.iter().chain(&self.installed).all(|level| *level == Level::CURRENT)
    }

    /// Returns whether the caller may request finalization now. If so, it must send that request.
    ///
    /// An operator does not ask in the middle of a rollback, because peers learn of a member's restart only
    /// after a delay.
    pub(crate) fn request_finalization(&mut self) -> bool {
        let awaits_deadline = self.finalize_after.is_some() && self.chance.per_mille(950);
        let may_ask = !awaits_deadline && (!self.has_rolled_back || self.are_all_current());
        self.is_requested |= may_ask;
        may_ask
    }

    /// Checks the format level that a member has applied. A removed member need not support that level.
    /// `now` is the time by the fastest clock.
    pub(crate) fn observe(&mut self, seat: usize, replica: &Replica, now: Duration) -> Verdict {
        let (level, supported) = (replica.state().level(), replica.levels().supported());
        Rule::FormatLevel.require(level <= self.in_use || !self.is_held(), || {
            format!("m{seat} has applied format level {level}, and nobody asked to finalize")
        })?;
        // The simulated level 3 version records its running time as if it were the current version.
        if supported > Level::AUTOMATIC && self.is_counting_down() {
            self.upgraded_at.entry(replica.id()).or_insert(now);
            if level > self.in_use && self.in_use >= Level::AUTOMATIC {
                self.check_deadline(replica, now)?;
            }
        }
        self.in_use = self.in_use.max(level);
        Rule::FormatLevel.require(level <= supported || replica.member().is_none(), || {
            format!("m{seat} supports format level {supported}, and has applied level {level}")
        })
    }

    /// Checks that, without a request, an upgrade is finalized only when every member has run the new version
    /// for `finalize_after`.
    fn check_deadline(&self, replica: &Replica, now: Duration) -> Verdict {
        let Some(wait) = self.finalize_after.filter(|_| !self.is_requested) else { return Ok(()) };
        let members = &replica.membership().members;
        self.upgraded_at.iter().filter(|(id, _)| members.contains_key(id)).try_for_each(
            |(id, since)| {
                let time = now.saturating_sub(*since);
                Rule::FormatLevel.require(time >= wait, || {
                    format!(
                        "the upgrade is finalized when {id} has run it for {time:?} of {wait:?}"
                    )
                })
            },
        )
    }

    /// Whether every machine has the current version, and the level should still rise by itself.
    pub(crate) fn is_raise_due(&self, leader: &Replica) -> bool {
        let goal = if self.finalize_after.is_some() { Level::CURRENT } else { Level::AUTOMATIC };
        self.are_all_current() && leader.state().level() < goal
    }

    /// Checks that the receiver's version supports a message.
    ///
    /// After a rollback, the sender may not know the receiver's version yet. Newer status messages are then
    /// allowed, because from level 2 on a member skips those that it does not know.
    pub(crate) fn check_message(&self, from: usize, to: usize, message: &Message) -> Verdict {
        let is_skipped = self.has_rolled_back
            && (matches!(message, Message::Readiness(_) | Message::Backup(_))
                || message.level() == Level::Four);
        let needed = if is_skipped { Level::Two } else { message.level() };
        Rule::FormatLevel.require(needed <= self.supported[to], || {
            format!("m{from} sends m{to} a message of a format level that it does not support")
        })
    }
}
