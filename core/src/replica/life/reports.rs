//! What members tell each other of themselves once a second: the cluster's time, and what their
//! states amount to.
//!
//! Whoever has applied the same entries holds the same state, and the hash of it is always at hand.
//! **The minority is wrong**: where a majority of voters has another hash at the same index, memory,
//! a disk or a bug has spoilt this member's state. Then it *fences* itself: it applies nothing, shows
//! nothing, and asks the leader for a state newer than its own, until that is in place, however long
//! it takes. Its log is right: it may even have to lead, but only to hand over. When no hash has a
//! majority, nobody can say who is right: operators are told, and nobody is fenced.
//!
//! Members are seldom at the same index when they speak. So each keeps its hashes at the newest
//! multiples of a few powers of two: in a quiet cluster the small ones coincide, in a busy one the
//! large ones.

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
/// Hashes of one report: those, and the present one.
const HASHES_MAX: usize = DISTANCES.len() + 1;

/// The hash of a state, and the index of the entry that made it so.
type StateHash = (Index, u64);

/// What a member tells of itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The term of the last entry that its disk holds.
    pub last_term: Term,
    /// And its index.
    pub last_index: Index,
    /// The cluster's time, if the member knows it.
    pub time: Option<WallTime>,
    /// Its state's hashes at some indexes, ascending.
    pub hashes: Vec<StateHash>,
    /// Its state is wrong: the leader is to send one from behind this index.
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
    /// Whether the hash at an index is wanted, and not known yet.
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

    /// Those that are known, and the present one, ascending.
    pub(crate) fn with(&self, present: Option<StateHash>) -> Vec<StateHash> {
        let all: BTreeMap<Index, u64> = self.newest.into_iter().flatten().chain(present).collect();
        all.into_iter().collect()
    }
}

/// What the voters' hashes say of this member's state.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Judgement {
    /// A majority agrees with this member, and these do not.
    Right(Vec<MemberId>),
    /// A majority agrees on another state than this member's.
    Wrong,
    /// All have spoken, and no state has a majority; or all others say that theirs are wrong.
    Undecided,
}

/// What another member said last.
struct Heard {
    hashes: Vec<StateHash>,
    /// Its state is wrong, as it knows itself.
    is_fenced: bool,
}

/// # Invariants
/// - `heard` has members only.
#[derive(Default)]
pub(crate) struct Reports {
    due: Instant,
    heard: BTreeMap<MemberId, Heard>,
    /// What operators were told last, and of which index.
    told: Option<(Index, Judgement)>,
    disagreements: Disagreements,
}

impl Reports {
    /// When the next report is due.
    pub(crate) fn due(&self) -> Instant {
        self.due
    }

    /// Somebody is there who should hear at once, or this member has become the leader.
    pub(crate) fn hurry(&mut self) {
        self.due = Instant(0);
    }

    /// Another state is in place: what is found of it is news.
    pub(crate) fn begin_anew(&mut self) {
        (self.told, self.disagreements) = Default::default();
    }

    fn says_fenced(&self, member: MemberId) -> bool {
        self.heard.get(&member).is_some_and(|heard| heard.is_fenced)
    }

    /// Judges by the newest index that the hashes can be compared at; none if too few are known.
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

    /// When this member is to report next; never if there is nobody to hear it.
    pub(crate) fn report_due(&self) -> Option<Instant> {
        (!self.is_alone()).then(|| self.reports.due())
    }

    /// Reports to everybody, if it is time.
    pub(crate) fn advance_reports(&mut self, effects: &mut Effects) {
        let now = self.now.monotonic;
        if self.is_alone() || now < self.reports.due {
            return;
        }
        self.reports.due = now + INTERVAL;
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

    /// A peer has reported. Members only are believed.
    pub(crate) fn on_report(&mut self, from: MemberId, report: Report, effects: &mut Effects) {
        let members = &self.machine.state().membership().members;
        if !members.contains_key(&from) || report.hashes.len() > HASHES_MAX {
            return;
        }
        self.reports.heard.retain(|member, _| members.contains_key(member));
        self.remember_durable(from, report.last());
        let (now, is_leader) = (self.now.monotonic, self.raft.leader() == Some(from));
        let is_behind = !is_leader && report.last() < self.raft.last();
        match report.time.filter(|_| self.raft.role() != RoleName::Leader) {
            // It may not know yet that the time was corrected.
            Some(time) if is_behind => self.clock.on_rumour(now, time, report.last()),
            Some(time) => self.clock.on_told(now, time, is_leader),
            None => {}
        }
        let (hashes, is_fenced) = (report.hashes, report.wants_behind.is_some());
        let disagreements = &mut self.reports.disagreements;
        disagreements.compare(now, from, &self.machine.hashes(), &hashes);
        // A fenced peer is going to replace its state.
        disagreements.retain(|peer| self.peers.is_connected(peer) && !(is_fenced && peer == from));
        self.reports.heard.insert(from, Heard { hashes, is_fenced });
        self.review_state(effects);
        if let Some(behind) = report.wants_behind {
            self.renew_state(from, behind, effects);
        }
    }

    /// One member's state goes wrong again and again, while its clock is young.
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

    /// Whether what is applied here may be read: it is right as far as anybody knows, and no older
    /// than the member itself, or than what it showed before its restart.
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
                // The proof was forged, or nobody is left who could know better.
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

    /// A leader whose state is wrong makes way for the voter that holds most of the log, of those who
    /// do not say the same of theirs.
    fn hand_over(&mut self, voters: &BTreeSet<MemberId>) {
        let now = self.now.monotonic;
        let others = voters.iter().copied().filter(|voter| *voter != self.member);
        let fit = others
            .filter(|voter| self.raft.is_active(now, *voter) && !self.reports.says_fenced(*voter));
        if let Some(best) = fit.max_by_key(|it| (self.raft.is_fit(*it), self.raft.match_index(*it)))
        {
            // If it cannot take over, somebody else can when this is tried again.
            let _ = self.raft.transfer(now, Some(best), &mut self.out);
        }
    }

    /// Tells what was not told before. Hashes of older entries say nothing new.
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

    /// Leader: a member's state is wrong since some entry up to `behind`. It is sent a newer
    /// checkpoint; until there is one, each of its reports asks again.
    fn renew_state(&mut self, to: MemberId, behind: Index, effects: &mut Effects) {
        let can_help = self.raft.role() == RoleName::Leader && self.raft.fenced_at().is_none();
        if !can_help || self.storage.send_newer(self.now.monotonic, to, behind) {
            return;
        }
        if self.machine.applied().index <= behind {
            // Nothing has happened since. An entry that changes nothing makes the next state.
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
        // Nobody heals a member if all others want to be healed as well.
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
