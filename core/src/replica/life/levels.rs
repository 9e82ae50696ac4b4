//! Which [format level](crate::format) each member supports, and when the cluster may use it.
//!
//! The leader raises the level to [`Level::AUTOMATIC`] as soon as all members support that. A higher level
//! *finalizes* the upgrade: a rollback to the previous version becomes impossible. So it also needs one of
//! three reasons:
//!
//! - The cluster is new: this version bootstrapped it empty, and no older one has taken part.
//! - An operator has asked a member to finalize the upgrade.
//! - Every member has run this version for as long as the most cautious member demands.
//!
//! None of this can be replicated state, because the previous version must still read the log. Each member
//! keeps its own [`Tenure`] (how long it has run this version, and whether the cluster is new) on disk, and
//! sends its [`Readiness`] to the others once a second.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::tenure::{Provenance, Tenure};
use crate::format::Level;
use crate::identity::MemberId;
use crate::plant::Bug;
use crate::raft::{Raft, Term};
use crate::replica::clients::proposals;
use crate::replica::{Effect, Effects, Failure, Message, Replica, RequestId, Response};
use crate::store::State;
use crate::store::command::Body;
use crate::time::{Duration, Instant};

/// The default of `--upgrade-finalize-after`.
pub const FINALIZE_AFTER_DEFAULT: Duration = Duration::from_secs(72 * 60 * 60);
/// How often a member sends its [`Readiness`].
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The running time is written to disk at least this often. A restart loses the time since the last write.
const NOTE_INTERVAL_MAX: Duration = Duration::from_secs(60);

/// What a member reports while the cluster uses a lower level than the member supports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Readiness {
    provenance: Provenance,
    /// For how long it has run this version.
    pub running_time: Duration,
    /// Its `--upgrade-finalize-after`. None is never.
    pub finalize_after: Option<Duration>,
    /// A client of this member waits for the upgrade to be finalized.
    is_requested: bool,
}

/// The levels of this member and its peers.
#[derive(Debug)]
pub struct Levels {
    member: MemberId,
    supported: Level,
    /// What the connected peers have reported. A peer that is down is forgotten, because it may come back as
    /// an older version.
    reported: BTreeMap<MemberId, (Level, Option<Readiness>)>,
    /// The last raise that this member put into its log, and in which term.
    proposed: Option<(Term, Level)>,
    /// `tenure.running_time` covers only earlier starts, without the current one.
    tenure: Tenure,
    started: Instant,
    finalize_after: Option<Duration>,
    report_due: Instant,
    /// The requests to finalize, and when each times out.
    requests: Vec<(RequestId, Instant)>,
}

impl Levels {
    pub(crate) fn new(member: MemberId, tenure: Tenure, now: Instant) -> Self {
        Self {
            member,
            supported: Level::CURRENT,
            reported: BTreeMap::new(),
            proposed: None,
            tenure,
            started: now,
            finalize_after: Some(FINALIZE_AFTER_DEFAULT),
            report_due: now,
            requests: Vec::new(),
        }
    }

    /// The highest level that this member supports.
    #[must_use]
    pub fn supported(&self) -> Level {
        self.supported
    }

    /// The highest level that a member is known to support. It is 1 until the member reports more.
    #[must_use]
    pub fn of(&self, member: MemberId) -> Level {
        self.reported_by(member).unwrap_or_default()
    }

    /// The highest level that a member supports, or None if the member is unreachable.
    #[must_use]
    pub fn reported_by(&self, member: MemberId) -> Option<Level> {
        match member == self.member {
            true => Some(self.supported),
            false => self.reported.get(&member).map(|(level, _)| *level),
        }
    }

    /// What a member has last reported. None if it is unreachable or runs an older version.
    #[must_use]
    pub fn readiness_of(&self, member: MemberId, now: Instant) -> Option<Readiness> {
        if member != self.member {
            return self.reported.get(&member)?.1;
        }
        (self.supported > Level::AUTOMATIC).then(|| Readiness {
            provenance: self.tenure.provenance,
            running_time: self.tenure.running_time.saturating_add(now.since(self.started)),
            finalize_after: self.finalize_after,
            is_requested: !self.requests.is_empty(),
        })
    }

    /// The time until the upgrade is finalized automatically. None if a member is unreachable, runs an older
    /// version, or has disabled automatic finalization.
    #[must_use]
    pub fn time_left(&self, state: &State, now: Instant) -> Option<Duration> {
        let all = self.readiness_of_all(state, now)?;
        let longest_wait =
            all.iter().try_fold(Duration::ZERO, |wait, it| Some(wait.max(it.finalize_after?)))?;
        Some(longest_wait.saturating_sub(all.iter().map(|it| it.running_time).min()?))
    }

    /// Whether the cluster was upgraded or restored, and the upgrade is not finalized.
    #[must_use]
    pub fn awaits_finalization(&self, state: &State) -> bool {
        let is_new = state.level() == Level::One && !self.is_upgraded();
        self.is_pending(state) && !is_new
    }

    /// Whether an older version has taken part in the cluster, or it began with restored data.
    pub(crate) fn is_upgraded(&self) -> bool {
        self.tenure.provenance == Provenance::Upgraded
    }

    fn readiness_of_all(&self, state: &State, now: Instant) -> Option<Vec<Readiness>> {
        state.membership().members.keys().map(|id| self.readiness_of(*id, now)).collect()
    }

    pub(crate) fn report(&mut self, peer: MemberId, level: Level) {
        if self.reported_by(peer) != Some(level) {
            self.reported.insert(peer, (level, None));
            self.hurry();
        }
        if level < self.supported {
            self.tenure.provenance = Provenance::Upgraded;
        }
    }

    pub(crate) fn report_readiness(&mut self, peer: MemberId, readiness: Readiness) {
        if let Some((_, known)) = self.reported.get_mut(&peer) {
            *known = Some(readiness);
            self.tenure.provenance = self.tenure.provenance.max(readiness.provenance);
        }
    }

    /// Makes the next report due at once.
    pub(crate) fn hurry(&mut self) {
        self.report_due = Instant(0);
    }

    pub(crate) fn forget(&mut self, peer: MemberId) {
        self.reported.remove(&peer);
    }

    /// Returns the error for a command that needs a higher format level than the cluster uses.
    pub(crate) fn refuse(&self, body: &Body, state: &State) -> Option<Failure> {
        let needed = body.level();
        (needed > state.level())
            .then(|| Failure::FormatLevel { needed, lagging: self.lagging(needed, state) })
    }

    /// A member that is not known to support this level.
    pub(crate) fn lagging(&self, needed: Level, state: &State) -> Option<MemberId> {
        state.membership().members.keys().copied().find(|id| self.of(*id) < needed)
    }

    /// The level that a leader should raise the cluster to now. It waits while a membership change
    /// is in the log, because that may add a member of an older version.
    pub(crate) fn due(&self, now: Instant, raft: &Raft, state: &State) -> Option<Level> {
        if state.level() >= self.supported || raft.is_changing() {
            return None;
        }
        let common = match Bug::UngatedLevel.is_planted() {
            true => self.supported.min(Level::AUTOMATIC),
            false => state.membership().members.keys().map(|id| self.of(*id)).min()?,
        };
        let is_held = common > Level::AUTOMATIC && !self.may_finalize(now, state)?;
        let level = if is_held { Level::AUTOMATIC } else { common };
        let is_proposed = self.proposed.is_some_and(|it| it >= (raft.term(), level));
        (level > state.level() && !is_proposed).then_some(level)
    }

    /// Whether one of the module's three reasons holds. None until all members have reported.
    fn may_finalize(&self, now: Instant, state: &State) -> Option<bool> {
        let all = self.readiness_of_all(state, now)?;
        let is_new = state.level() == Level::One
            && all.iter().map(|it| it.provenance).max() == Some(Provenance::New);
        let is_requested = all.iter().any(|it| it.is_requested);
        let is_overdue = self.time_left(state, now) == Some(Duration::ZERO);
        let has_waited =
            |it: &Readiness| it.finalize_after.is_some_and(|wait| it.running_time >= wait);
        assert!(
            !is_overdue || all.iter().all(has_waited),
            "every member has run this version for its wait"
        );
        Some(is_new || is_requested || is_overdue || Bug::UnaskedFinalize.is_planted())
    }

    /// Records that an entry that raises the level is in the log. It commits in this term, or the next leader
    /// decides again.
    pub(crate) fn proposed(&mut self, term: Term, level: Level) {
        self.proposed = Some((term, level));
    }

    /// Whether this member supports a level that the cluster can reach only by finalizing the upgrade.
    fn is_pending(&self, state: &State) -> bool {
        self.supported > Level::AUTOMATIC.max(state.level())
    }

    /// The tenure to persist now. The running time is rounded down, so that an idle member seldom writes.
    fn tenure(&self, now: Instant) -> Tenure {
        let step = self.finalize_after.map_or(NOTE_INTERVAL_MAX, |wait| wait / 32);
        let step = step.clamp(REPORT_INTERVAL, NOTE_INTERVAL_MAX).as_secs();
        let seconds = now.since(self.started).as_secs() / step * step;
        let running_time = self.tenure.running_time.saturating_add(Duration::from_secs(seconds));
        Tenure { running_time, ..self.tenure }
    }

    /// When the next report is due, or a request times out.
    pub(crate) fn deadline(&self, state: &State) -> Option<Instant> {
        let request = self.requests.first().map(|(_, until)| *until);
        self.is_pending(state).then(|| self.report_due.or_earlier(&[request]))
    }

    /// How many requests to finalize wait.
    pub(crate) fn waiting(&self) -> usize {
        self.requests.len()
    }

    pub(crate) fn cancel(&mut self, id: RequestId) {
        self.requests.retain(|(waiting, _)| *waiting != id);
    }
}

impl Replica {
    /// Makes the member behave like an older version that supports only this format level. The
    /// simulator and tests call it before the first step.
    pub fn limit_level(&mut self, supported: Level) {
        self.levels.supported = supported;
        if supported < Level::CURRENT {
            self.storage.note_tenure(None);
        }
    }

    /// Sets `--upgrade-finalize-after`. None is never. A driver calls it before the first step.
    pub fn finalize_upgrade_after(&mut self, wait: Option<Duration>) {
        self.levels.finalize_after = wait;
    }

    /// An operator asks to finalize the upgrade. The reply follows once the level is applied here.
    pub(crate) fn finalize_upgrade(&mut self, id: RequestId, effects: &mut Effects) {
        let (needed, state) = (self.levels.supported, self.machine.state());
        if state.level() >= needed {
            return self.reply(id, Ok(Response::Done), effects);
        }
        let lagging = self.levels.lagging(needed, state);
        if lagging.is_some() || !self.levels.is_pending(state) {
            return self.reply(id, Err(Failure::FormatLevel { needed, lagging }), effects);
        }
        self.levels.requests.push((id, proposals::deadline(self.now, &self.options)));
        self.levels.hurry();
    }

    /// Replies to the finalize requests that have succeeded or timed out, and reports to the peers.
    pub(crate) fn advance_upgrade(&mut self, effects: &mut Effects) {
        let now = self.now.monotonic;
        if !self.levels.is_pending(self.machine.state()) {
            for (id, _) in core::mem::take(&mut self.levels.requests) {
                self.reply(id, Ok(Response::Done), effects);
            }
            return;
        }
        let late = Vec::from_iter(self.levels.requests.extract_if(.., |(_, until)| *until <= now));
        for (id, _) in late {
            self.levels.hurry();
            self.reply(id, Err(Failure::Timeout), effects);
        }
        self.storage.note_tenure(Some(self.levels.tenure(now)));
        if now < self.levels.report_due {
            return;
        }
        self.levels.report_due = now + REPORT_INTERVAL;
        let Some(readiness) = self.levels.readiness_of(self.member, now) else { return };
        for peer in self.machine.state().membership().members.keys() {
            if self.peers.is_connected(*peer) && self.levels.of(*peer) > Level::AUTOMATIC {
                effects.push(Effect::Send(*peer, Message::Readiness(readiness)));
            }
        }
    }
}
