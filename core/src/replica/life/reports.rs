//! The reports that members exchange once a second: the cluster time, and state hashes that reveal
//! corruption.
//!
//! Members that have applied the same entries have the same state, whose hash is always available. **The
//! minority is wrong**: if a quorum of voters agrees on another hash at the same index, this member's state
//! was corrupted by memory, a disk or a bug. The member then *fences* itself: it stops applying and serving,
//! and keeps requesting a newer snapshot from the leader until one is installed. Its log is still valid, so
//! it may have to become the leader, but only to transfer leadership. If no hash has a quorum, the mismatch
//! is reported to the operator and no member is fenced.
//!
//! Members are seldom at the same index when they report. So for a few powers of two, each member keeps its
//! hash at the newest index that is a multiple of that power. In a quiet cluster the members' indexes
//! coincide for the small powers, in a busy one only for the large powers.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::disagreements::Disagreements;
use crate::identity::MemberId;
use crate::plant::Bug;
use crate::raft::{Index, Notice, Position, RoleName, Term};
use crate::replica::{Effect, Effects, Message, Replica};
use crate::store::command::Body;
use crate::time::{Duration, Instant, WallTime};

/// How often members report.
const INTERVAL: Duration = Duration::from_secs(1);
/// Hashes are kept at the newest multiple of each of these.
const DISTANCES: [u64; 4] = [1 << 9, 1 << 12, 1 << 15, 1 << 19];
/// A report has at most one hash per distance, plus the current hash.
const HASHES_MAX: usize = DISTANCES.len() + 1;

/// An applied index, and the hash of the state at that index.
type StateHash = (Index, u64);

/// A member's periodic report to its peers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The term of the last entry that its disk holds.
    pub last_term: Term,
    /// The index of that entry.
    pub last_index: Index,
    /// The cluster's time, if the member knows it.
    pub time: Option<WallTime>,
    /// Its state's hashes at some indexes, ascending.
    pub hashes: Vec<StateHash>,
    /// Set if the member is fenced: it requests a snapshot newer than this index from the leader.
    pub wants_behind: Option<Index>,
}

impl Report {
    fn last(&self) -> Position {
        Position { term: self.last_term, index: self.last_index }
    }
}

/// The newest hashes of this member's state.
#[derive(Debug, Default)]
pub(crate) struct Hashes {
    newest: [Option<StateHash>; DISTANCES.len()],
}

impl Hashes {
    /// Whether `index` is one of those at which a hash is kept, and its hash is not recorded yet.
    pub(crate) fn lack(&self, index: Index) -> bool {
        let [finest, ..] = self.newest;
        index.0.is_multiple_of(DISTANCES[0]) && finest.is_none_or(|(known, _)| known != index)
    }

    pub(crate) fn note(&mut self, index: Index, hash: u64) {
        for (distance, newest) in DISTANCES.iter().zip(&mut self.newest) {
            if index.0.is_multiple_of(*distance) {
                *newest = Some((index, hash));
            }
        }
    }

    /// The recorded hashes and the current one, in index order.
    pub(crate) fn with(&self, present: Option<StateHash>) -> Vec<StateHash> {
        let all: BTreeMap<Index, u64> = self.newest.into_iter().flatten().chain(present).collect();
        all.into_iter().collect()
    }
}

/// What the voters' hashes say of this member's state.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Judgement {
    /// A quorum agrees with this member. The listed voters have a different hash.
    Right(Vec<MemberId>),
    /// A quorum agrees on a different hash than this member's.
    Wrong,
    /// All voters have reported and no hash has a quorum, or this member is outvoted but all other voters are
    /// fenced.
    Undecided,
}

/// A peer's latest report.
struct Heard {
    hashes: Vec<StateHash>,
    /// The peer has fenced itself.
    is_fenced: bool,
}

/// # Invariants
/// - `heard` has members only.
#[derive(Default)]
pub(crate) struct Reports {
    due: Instant,
    heard: BTreeMap<MemberId, Heard>,
    /// The judgement that was last reported to the operator, and its index.
    told: Option<(Index, Judgement)>,
    disagreements: Disagreements,
}

impl Reports {
    /// When the next report is due.
    pub(crate) fn due(&self) -> Instant {
        self.due
    }

    /// Makes the next report due at once, as when a peer connects or this member becomes the leader.
    pub(crate) fn hurry(&mut self) {
        self.due = Instant(0);
    }

    /// Forgets earlier findings after a snapshot has replaced the state, so that a new mismatch is reported.
    pub(crate) fn begin_anew(&mut self) {
        (self.told, self.disagreements) = Default::default();
    }

    fn says_fenced(&self, member: MemberId) -> bool {
        self.heard.get(&member).is_some_and(|heard| heard.is_fenced)
    }

    /// Compares this member's hash with the voters' at the newest index where that is possible. None if too
    /// few hashes are known.
    fn judge(
        &self,
        me: MemberId,
        own: &[StateHash],
        voters: &BTreeSet<MemberId>,
    ) -> Option<(Index, Judgement)> {
        let majority = voters.len() / 2 + 1;
        let is_last_hope = voters.iter().all(|voter| *voter == me || self.says_fenced(*voter));
        for &(index, hash) in own.iter().rev() {
            let said = |voter: &MemberId| match *voter == me {
                true => Some(hash),
                false => {
                    let hashes = &self.heard.get(voter)?.hashes;
                    hashes.iter().find(|at| at.0 == index).map(|at| at.1)
                }
            };
            let votes: Vec<(MemberId, u64)> =
                voters.iter().filter_map(|voter| Some((*voter, said(voter)?))).collect();
            let count = |hash| votes.iter().filter(|vote| vote.1 == hash).count();
            if let Some((_, chosen)) = votes.iter().find(|vote| count(vote.1) >= majority) {
                let others = votes.iter().filter(|vote| vote.1 != *chosen).map(|vote| vote.0);
                let judgement = match *chosen == hash {
                    true => Judgement::Right(others.collect()),
                    false if is_last_hope => Judgement::Undecided,
                    false => Judgement::Wrong,
                };
                return Some((index, judgement));
            }
            if votes.len() == voters.len() {
                return Some((index, Judgement::Undecided));
            }
        }
        None
    }
}

impl Replica {
    /// Whether there are no other members.
    pub(crate) fn is_alone(&self) -> bool {
        self.machine.state().membership().members.len() <= 1
    }

    /// When the next report is due. None in a single-member cluster.
    pub(crate) fn report_due(&self) -> Option<Instant> {
        (!self.is_alone()).then(|| self.reports.due())
    }

    /// Sends a report to all connected members if one is due.
    pub(crate) fn advance_reports(&mut self, effects: &mut Effects) {
        let now = self.now.monotonic;
        if self.is_alone() || now < self.reports.due {
            return;
        }
        self.reports.due = now.next_period(INTERVAL);
        if Bug::DivergentApply.is_planted() {
            self.spoil_state();
        }
        self.review_state(effects);
        let last = self.raft.last_durable().unwrap_or_default();
        let report = Report {
            last_term: last.term,
            last_index: last.index,
            time: self.clock.known(now),
            hashes: self.machine.hashes(),
            wants_behind: self.raft.fenced_at().map(|_| self.machine.applied().index),
        };
        let members = &self.machine.state().membership().members;
        for peer in members.keys().filter(|peer| self.peers.is_connected(**peer)) {
            effects.push(Effect::Send(*peer, Message::Report(report.clone())));
        }
    }

    /// Handles a peer's report. Reports from non-members are ignored, except for the cluster time while this
    /// member does not know the membership yet.
    pub(crate) fn on_report(&mut self, from: MemberId, report: Report, effects: &mut Effects) {
        let members = &self.machine.state().membership().members;
        if !members.contains_key(&from) || report.hashes.len() > HASHES_MAX {
            // A member that is joining or repairing itself may become the leader before the next report.
            if let Some(time) = report.time.filter(|_| !members.contains_key(&self.member)) {
                self.clock.on_rumour(self.now.monotonic, time, report.last());
            }
            return;
        }
        self.reports.heard.retain(|member, _| members.contains_key(member));
        self.remember_durable(from, report.last());
        let (now, is_leader) = (self.now.monotonic, self.raft.leader() == Some(from));
        match report.time.filter(|_| self.raft.role() != RoleName::Leader) {
            Some(time) if is_leader => self.clock.on_leader_report(now, time, report.last()),
            Some(time) => self.clock.on_peer_report(now, time, report.last(), self.raft.last()),
            None => {}
        }
        let (hashes, is_fenced) = (report.hashes, report.wants_behind.is_some());
        let disagreements = &mut self.reports.disagreements;
        disagreements.compare(now, from, &self.machine.hashes(), &hashes);
        // Forget a mismatch with a fenced peer, because that peer is going to replace its state.
        disagreements.retain(|peer| self.peers.is_connected(peer) && !(is_fenced && peer == from));
        self.reports.heard.insert(from, Heard { hashes, is_fenced });
        self.review_state(effects);
        if let Some(behind) = report.wants_behind {
            self.renew_state(from, behind, effects);
        }
    }

    /// A deliberate bug for the simulator: repeatedly corrupts the state of the member with the lowest ID
    /// during the first five seconds of its monotonic clock.
    fn spoil_state(&mut self) {
        let first = self.machine.state().membership().members.keys().next();
        let is_young = self.now.monotonic < Instant(0) + INTERVAL * 5;
        if first == Some(&self.member)
            && is_young
            && !self.state().is_placeholder()
            && self.raft.commit_index() > Index(40)
        {
            self.machine.state_mut().spoil();
        }
    }

    /// Whether clients may read the applied state. It must not be known to be corrupt, predate the member's
    /// joining, or be older than what the member served before its restart.
    pub(crate) fn shows_state(&self) -> bool {
        self.has_caught_up() && self.machine.has_caught_up()
    }

    /// A connected peer whose state differs from this member's at this index, while no quorum says which
    /// of them is right.
    #[must_use]
    pub fn disagreement(&self) -> Option<(MemberId, Index)> {
        let mut lasting = self.reports.disagreements.lasting(self.now.monotonic);
        lasting.find(|(peer, _)| self.peers.is_connected(*peer) && self.raft.fenced_at().is_none())
    }

    /// Compares this member's state with the others'.
    fn review_state(&mut self, effects: &mut Effects) {
        let voters = self.machine.state().configuration().voters;
        let found = self.reports.judge(self.member, &self.machine.hashes(), &voters);
        if let Some((index, judgement)) = found {
            if judgement != Judgement::Undecided {
                self.reports.disagreements.resolve(index);
            }
            match judgement {
                Judgement::Wrong => self.raft.fence(index),
                // The hashes that caused the fence were false, or no voter is left that could supply a better
                // state.
                _ if self.raft.fenced_at().is_some_and(|wrong| index >= wrong) => {
                    self.raft.lift_fence();
                    self.machine.state_mut().v3_mut().hit_all();
                }
                _ => {}
            }
            self.tell_operator(index, judgement, effects);
        }
        if let Some((_, index)) = self.disagreement() {
            self.tell_operator(index, Judgement::Undecided, effects);
        }
        if self.raft.fenced_at().is_some() && self.raft.role() == RoleName::Leader {
            self.hand_over(&voters);
        }
    }

    /// Transfers leadership away from a fenced leader. Among the active voters that are not fenced, it
    /// prefers one that is fit to lead, and then the highest match index.
    fn hand_over(&mut self, voters: &BTreeSet<MemberId>) {
        let now = self.now.monotonic;
        let others = voters.iter().copied().filter(|voter| *voter != self.member);
        let fit = others
            .filter(|voter| self.raft.is_active(now, *voter) && !self.reports.says_fenced(*voter));
        if let Some(best) = fit.max_by_key(|it| (self.raft.is_fit(*it), self.raft.match_index(*it)))
        {
            // A failed transfer is retried at the next review, possibly with another voter.
            let _ = self.raft.transfer(now, Some(best), &mut self.out);
        }
    }

    /// Reports a changed judgement to the operator. A judgement at an older index than the last one is
    /// ignored.
    fn tell_operator(&mut self, index: Index, judgement: Judgement, effects: &mut Effects) {
        let told = self.reports.told.as_ref();
        if told.is_some_and(|(newest, _)| index < *newest) {
            return;
        }
        let told = told.map(|(_, told)| told);
        let mut tell = |notice| effects.push(Effect::Notice(notice));
        match &judgement {
            same if told == Some(same) => {}
            Judgement::Right(wrong) => {
                let known =
                    |member| matches!(told, Some(Judgement::Right(all)) if all.contains(member));
                let news = wrong.iter().filter(|member| !known(member));
                news.for_each(|member| tell(Notice::Diverged { member: *member, index }));
            }
            Judgement::Wrong => tell(Notice::Diverged { member: self.member, index }),
            Judgement::Undecided => tell(Notice::Undecided { index }),
        }
        self.reports.told = Some((index, judgement));
    }

    /// On the leader: sends a fenced member a snapshot newer than `behind`. Until such a checkpoint exists,
    /// each report of that member repeats the request.
    fn renew_state(&mut self, to: MemberId, behind: Index, effects: &mut Effects) {
        let can_help = self.raft.role() == RoleName::Leader && self.raft.fenced_at().is_none();
        if !can_help || self.storage.send_newer(self.now.monotonic, to, behind) {
            return;
        }
        if self.machine.applied().index <= behind {
            // A newer checkpoint needs a newer entry, so propose a harmless one.
            self.write_own(Body::V2Sync, effects);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    const ME: MemberId = MemberId(1);

    /// Indexes and hashes, by member.
    type Said<'a> = &'a [(u64, &'a [(u64, u64)])];

    fn judge(
        own: &[(u64, u64)],
        heard: Said<'_>,
        voters: u64,
        fenced: &[u64],
    ) -> Option<(Index, Judgement)> {
        let hashes = |list: &[(u64, u64)]| list.iter().map(|at| (Index(at.0), at.1)).collect();
        let said = |(id, list): &(u64, &[(u64, u64)])| {
            (MemberId(*id), Heard { hashes: hashes(list), is_fenced: fenced.contains(id) })
        };
        let reports = Reports { heard: heard.iter().map(said).collect(), ..Reports::default() };
        let own: Vec<StateHash> = hashes(own);
        reports.judge(ME, &own, &(1..=voters).map(MemberId).collect())
    }

    #[test]
    fn the_minority_is_wrong() {
        let own = &[(128, 7), (130, 8)][..];
        let right = |at, wrong: &[u64]| {
            Some((Index(at), Judgement::Right(wrong.iter().copied().map(MemberId).collect())))
        };
        let (wrong, undecided) =
            (Some((Index(130), Judgement::Wrong)), Some((Index(130), Judgement::Undecided)));
        let rows: [(Said<'_>, u64, _); 8] = [
            (&[], 3, None),
            (&[(2, &[(128, 7), (140, 9)])], 3, right(128, &[])),
            (&[(2, &[(130, 8)]), (3, &[(130, 9)])], 3, right(130, &[3])),
            (&[(2, &[(130, 9)]), (3, &[(130, 9)])], 3, wrong.clone()),
            (&[(2, &[(130, 9)]), (3, &[(130, 10)])], 3, undecided.clone()),
            (&[(2, &[(130, 9)])], 2, undecided.clone()),
            (&[(2, &[(130, 9)]), (3, &[(130, 9)])], 5, None),
            (&[(2, &[(130, 9)]), (9, &[(130, 9)])], 3, None),
        ];
        for (heard, voters, expected) in rows {
            assert_eq!(judge(own, heard, voters, &[]), expected, "{heard:?} of {voters}");
        }
        assert_eq!(judge(own, &[], 1, &[]), right(130, &[]));
        // There is no verdict against this member if all the others are fenced, because none could repair it.
        let others = &[(2, &[(130, 9)][..]), (3, &[(130, 9)])][..];
        assert_eq!(judge(own, others, 3, &[2]), wrong);
        assert_eq!(judge(own, others, 3, &[2, 3]), undecided);
    }

    #[test]
    fn busy_members_share_the_coarser_indexes() {
        let mut hashes = Hashes::default();
        for index in 1..=70_000 {
            if hashes.lack(Index(index)) {
                hashes.note(Index(index), index);
            }
        }
        let kept = hashes.with(Some((Index(70_000), 5)));
        let indexes: Vec<u64> = kept.iter().map(|at| at.0.0).collect();
        assert_eq!(indexes, vec![65_536, 69_632, 70_000]);
        assert!(!hashes.lack(Index(69_632)));
    }
}
