//! The state of all members as this one sees it, from the *vitals* (periodic statistics) that each has sent
//! recently.

use quorra_core::identity::MemberId;
use quorra_core::raft::RoleName;
use quorra_core::store::membership::Member;
use quorra_core::time::{Duration, WallTime};

use crate::api::View;
use crate::statistics::{DiskHang, Heard, Vitals};

/// A member that has sent no vitals for this long is unreachable.
const SILENT_AFTER: Duration = Duration::from_secs(5);

/// What a member does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Leads,
    Follows,
    Learns,
    /// It asks for votes, or waits for a leader.
    Asks,
    /// It has been unreachable from this member since this time.
    Silent(WallTime),
}

/// A member and its vitals, which are the last known ones if it is unreachable.
#[derive(Debug)]
pub(super) struct Seen<'a> {
    pub(super) member: &'a Member,
    pub(super) role: Role,
    pub(super) vitals: Option<&'a Vitals>,
    /// Entries that it has yet to apply.
    pub(super) behind: u64,
    /// How far its clock is ahead of this member's, in nanoseconds.
    pub(super) ahead: i64,
    /// None if the member is unreachable, which is reported instead.
    pub(super) disk_hang: Option<DiskHang>,
}

/// All members, sorted by name.
#[derive(Debug)]
pub(super) struct Standing<'a> {
    pub(super) members: Vec<Seen<'a>>,
    pub(super) leader: Option<MemberId>,
    /// The recent commit rate, in entries per second.
    pub(super) entries: f64,
}

impl<'a> Standing<'a> {
    pub(super) fn of(view: View<'a>) -> Self {
        let (status, statistics) = (view.replica.status(), view.statistics);
        let entries = statistics.commit_rate as f64;
        let see = |member: &'a Member| {
            let up = match status.leader {
                Some(leader) if leader == member.id => Role::Leads,
                _ if member.is_learner => Role::Learns,
                Some(_) => Role::Follows,
                None => Role::Asks,
            };
            let disk_hang = statistics.trends.disk_hangs.get(&member.id).copied();
            if member.id == status.member {
                let behind = status.commit_index.0.saturating_sub(status.applied_index.0);
                let vitals = Some(&statistics.vitals);
                return Seen { member, role: up, vitals, behind, ahead: 0, disk_hang };
            }
            let peer = statistics.peers.get(&member.id);
            let heard = peer.map(|peer| &peer.heard);
            let last = heard.and_then(|heard| heard.last.as_ref());
            let is_heard = last.is_some_and(|(at, _)| view.now.monotonic.since(*at) < SILENT_AFTER);
            // A frozen member keeps its connections, so it counts as unreachable since its last vitals.
            let spoke = heard
                .zip(last)
                .map(|(heard, (_, said))| WallTime(said.wall.saturating_sub(heard.ahead)));
            let lost = heard.and_then(|heard| heard.lost).or(spoke).unwrap_or(statistics.started);
            let role = if is_heard && peer.is_some_and(|peer| peer.is_up) {
                up
            } else {
                Role::Silent(lost)
            };
            let Heard { behind, ahead, .. } = heard.cloned().unwrap_or_default();
            let vitals = last.map(|(_, vitals)| vitals);
            let missed = |last: &Vitals| status.commit_index.0.saturating_sub(last.applied.0);
            let behind = if role == up { behind } else { vitals.map_or(behind, missed) };
            Seen {
                member,
                role,
                vitals,
                behind,
                ahead,
                disk_hang: disk_hang.filter(|_| role == up),
            }
        };
        let mut members: Vec<_> = view.replica.membership().members.values().map(see).collect();
        members.sort_by_key(|seen| seen.name());
        Self { members, leader: status.leader, entries }
    }

    pub(super) fn voters(&self) -> usize {
        self.members.iter().filter(|seen| !seen.member.is_learner).count()
    }

    /// The number of reachable voters.
    pub(super) fn answering(&self) -> usize {
        let is_there = |seen: &&Seen<'_>| !seen.member.is_learner && !seen.is_silent();
        self.members.iter().filter(is_there).count()
    }

    /// The size of a quorum.
    pub(super) fn needed(&self) -> usize {
        self.voters() / 2 + 1
    }

    /// The reachable voters whose disk hangs.
    pub(super) fn hung(&self) -> impl Iterator<Item = &Seen<'a>> {
        self.members.iter().filter(|seen| !seen.member.is_learner && seen.disk_hang.is_some())
    }

    /// Voters that can store a write.
    pub(super) fn working(&self) -> usize {
        self.answering() - self.hung().count()
    }

    /// How many more failures the cluster tolerates.
    pub(super) fn margin(&self) -> usize {
        self.working().saturating_sub(self.needed())
    }

    /// The name of a member, or its id if it has none.
    pub(super) fn name(&self, id: MemberId) -> String {
        let known = self.members.iter().find(|seen| seen.member.id == id);
        known.map_or_else(|| id.to_string(), Seen::name)
    }

    /// A member's replication lag in seconds. Zero if the cluster commits almost nothing.
    pub(super) fn late(&self, seen: &Seen<'_>) -> f64 {
        if self.entries < 1.0 { 0.0 } else { seen.behind as f64 / self.entries }
    }

    /// How far a member's clock is ahead of the median of the reachable members, in nanoseconds.
    pub(super) fn skew(&self, seen: &Seen<'_>) -> i64 {
        let heard = self.members.iter().filter(|seen| !seen.is_silent());
        let mut clocks: Vec<_> = heard.map(|seen| seen.ahead).collect();
        clocks.sort_unstable();
        seen.ahead.saturating_sub(clocks.get(clocks.len() / 2).copied().unwrap_or(0))
    }

    /// When the leader was elected, by its own report.
    pub(super) fn led_since(&self) -> Option<i64> {
        let leader = self.members.iter().find(|seen| seen.role == Role::Leads)?;
        leader.vitals.map(|vitals| vitals.leads_since).filter(|since| *since > 0)
    }
}

impl Seen<'_> {
    pub(super) fn name(&self) -> String {
        match self.member.name.is_empty() {
            true => self.member.id.to_string(),
            false => self.member.name.clone(),
        }
    }

    pub(super) fn is_silent(&self) -> bool {
        matches!(self.role, Role::Silent(_))
    }
}

/// Whether this member is a candidate or a pre-candidate.
pub(super) fn campaigns(view: View<'_>) -> bool {
    matches!(view.replica.status().role, RoleName::PreCandidate | RoleName::Candidate)
}
