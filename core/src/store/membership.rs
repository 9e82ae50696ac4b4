//! The cluster's members and their URLs, and the rules for membership changes.
//!
//! This is the only source of the membership. A change takes effect when its entry is applied, and `raft`
//! allows one change at a time. The ID of a removed member is never reused.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::hash;
use crate::identity::{ClusterId, MemberId};
use crate::raft::Configuration;

/// One member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Derived from its first URLs; never reused.
    pub id: MemberId,
    /// Empty until the member has started.
    pub name: String,
    /// Where other members reach it. Sorted.
    pub peer_urls: Vec<String>,
    /// Where clients reach it. Empty until the member has started.
    pub client_urls: Vec<String>,
    /// Receives the log, but counts in no quorum.
    pub is_learner: bool,
}

/// A change of the membership, as an operator asks for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// A new member, or a new learner.
    Add(Member),
    /// Removes a member. Its ID can never be used again.
    Remove(MemberId),
    /// New peer URLs.
    Update(MemberId, Vec<String>),
    /// A learner becomes a voter.
    Promote(MemberId),
    /// Adds a learner, unless the cluster already has the given number of learners. The limit is part of the
    /// entry, so that all members reach the same result even if their flags differ or have changed.
    AddLearner(Member, u64),
}

impl Change {
    /// Attaches the proposing member's learner limit, if the change adds a learner and the limit is not the
    /// default.
    #[must_use]
    pub fn with_learners_max(self, learners_max: u64) -> Self {
        match self {
            Self::Add(member) if member.is_learner && learners_max != LEARNERS_DEFAULT => {
                Self::AddLearner(member, learners_max)
            }
            other => other,
        }
    }
}

/// Why a change is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MembershipError {
    /// The id is, or was, in use.
    IdExists,
    /// Another member has one of the peer URLs.
    PeerUrlExists,
    /// No such member.
    NotFound,
    /// The member was removed before.
    Removed,
    /// Only learners can be promoted.
    NotLearner,
    /// The learner's log is too far behind.
    LearnerNotReady,
    /// The cluster already has the maximum number of learners.
    TooManyLearners,
    /// Too few started members would remain (`--strict-reconfig-check`).
    NotEnoughStarted,
    /// Some member has not been connected for long enough (`--strict-reconfig-check`).
    Unhealthy,
}

/// The replicated membership.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// Fixed when the cluster was formed.
    pub cluster: ClusterId,
    /// The current members, by ID.
    pub members: BTreeMap<MemberId, Member>,
    /// The IDs of removed members, which cannot be reused.
    pub removed: BTreeSet<MemberId>,
}

/// The maximum number of learners, as in etcd, unless a change carries another limit.
pub const LEARNERS_DEFAULT: u64 = 1;

impl Membership {
    /// Carries out a change, or refuses it and changes nothing.
    ///
    /// # Errors
    /// See [`MembershipError`].
    pub fn change(&mut self, change: Change) -> Result<(), MembershipError> {
        match change {
            Change::Add(member) => self.add(member, LEARNERS_DEFAULT),
            Change::AddLearner(member, learners_max) => self.add(member, learners_max),
            Change::Remove(id) => self.remove(id),
            Change::Update(id, peer_urls) => self.update(id, peer_urls),
            Change::Promote(id) => self.promote(id),
        }
    }

    fn add(&mut self, member: Member, learners_max: u64) -> Result<(), MembershipError> {
        if self.members.contains_key(&member.id) || self.removed.contains(&member.id) {
            return Err(MembershipError::IdExists);
        }
        if self.has_peer_url(None, &member.peer_urls) {
            return Err(MembershipError::PeerUrlExists);
        }
        let learners = self.members.values().filter(|member| member.is_learner).count();
        if member.is_learner && learners as u64 >= learners_max {
            return Err(MembershipError::TooManyLearners);
        }
        self.members.insert(member.id, member);
        Ok(())
    }

    fn remove(&mut self, id: MemberId) -> Result<(), MembershipError> {
        self.known(id)?;
        let voters = self.members.values().filter(|member| !member.is_learner).count();
        if voters == 1 && !self.members[&id].is_learner {
            return Err(MembershipError::NotEnoughStarted);
        }
        self.members.remove(&id);
        self.removed.insert(id);
        Ok(())
    }

    fn update(&mut self, id: MemberId, mut peer_urls: Vec<String>) -> Result<(), MembershipError> {
        self.known(id)?;
        if self.has_peer_url(Some(id), &peer_urls) {
            return Err(MembershipError::PeerUrlExists);
        }
        peer_urls.sort();
        self.members.get_mut(&id).ok_or(MembershipError::NotFound)?.peer_urls = peer_urls;
        Ok(())
    }

    fn promote(&mut self, id: MemberId) -> Result<(), MembershipError> {
        self.known(id)?;
        let member = self.members.get_mut(&id).ok_or(MembershipError::NotFound)?;
        if !member.is_learner {
            return Err(MembershipError::NotLearner);
        }
        member.is_learner = false;
        Ok(())
    }

    fn known(&self, id: MemberId) -> Result<(), MembershipError> {
        match self.members.contains_key(&id) {
            true => Ok(()),
            false if self.removed.contains(&id) => Err(MembershipError::Removed),
            false => Err(MembershipError::NotFound),
        }
    }

    fn has_peer_url(&self, except: Option<MemberId>, urls: &[String]) -> bool {
        let others = self.members.values().filter(|member| Some(member.id) != except);
        others.flat_map(|member| &member.peer_urls).any(|url| urls.contains(url))
    }

    /// The Raft configuration: the IDs of voters and learners.
    #[must_use]
    pub fn configuration(&self) -> Configuration {
        let ids = |learners: bool| {
            let members = self.members.values().filter(move |m| m.is_learner == learners);
            members.map(|member| member.id).collect()
        };
        Configuration { voters: ids(false), learners: ids(true) }
    }

    /// The hash of the members, equal on every member of the cluster at the same log index.
    #[must_use]
    pub fn hash(&self) -> u64 {
        let encoded = bincode::serde::encode_to_vec(self, bincode::config::standard())
            .expect("numbers, texts and ordered maps can be encoded");
        hash::of_block(&encoded)
    }

    /// Panics if an invariant is broken.
    pub fn check(&self) {
        let back = self.members.keys().find(|id| self.removed.contains(id));
        assert!(back.is_none(), "a removed id never comes back");
        let mut keys = self.members.iter();
        assert!(keys.all(|(id, member)| *id == member.id), "members lie under their own id");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString;
    use alloc::vec;

    fn member(id: u64, url: &str, is_learner: bool) -> Member {
        Member {
            id: MemberId(id),
            name: String::new(),
            peer_urls: vec![url.to_string()],
            client_urls: Vec::new(),
            is_learner,
        }
    }

    fn two() -> Membership {
        let mut membership = Membership::default();
        membership.change(Change::Add(member(1, "http://a:1", false))).expect("it is the first");
        membership.change(Change::Add(member(2, "http://b:1", false))).expect("it is another");
        membership
    }

    #[test]
    fn a_refused_change_changes_nothing() {
        let rows = [
            (Change::Add(member(1, "http://c:1", false)), MembershipError::IdExists),
            (Change::Add(member(3, "http://b:1", false)), MembershipError::PeerUrlExists),
            (Change::Remove(MemberId(9)), MembershipError::NotFound),
            (
                Change::Update(MemberId(1), vec!["http://b:1".to_string()]),
                MembershipError::PeerUrlExists,
            ),
            (Change::Update(MemberId(9), Vec::new()), MembershipError::NotFound),
            (Change::Promote(MemberId(1)), MembershipError::NotLearner),
        ];
        for (change, refusal) in rows {
            let mut membership = two();
            assert_eq!(membership.change(change), Err(refusal));
            assert_eq!(membership, two());
        }
    }

    #[test]
    fn a_removed_id_never_comes_back_and_the_last_voter_stays() {
        let mut membership = two();
        assert_eq!(membership.change(Change::Remove(MemberId(2))), Ok(()));
        assert_eq!(membership.change(Change::Remove(MemberId(2))), Err(MembershipError::Removed));
        let again = Change::Add(member(2, "http://b:2", false));
        assert_eq!(membership.change(again), Err(MembershipError::IdExists));
        assert_eq!(
            membership.change(Change::Remove(MemberId(1))),
            Err(MembershipError::NotEnoughStarted)
        );
        membership.check();
    }

    #[test]
    fn one_learner_at_a_time_becomes_a_voter() {
        let mut membership = two();
        assert_eq!(membership.change(Change::Add(member(3, "http://c:1", true))), Ok(()));
        let second = Change::Add(member(4, "http://d:1", true));
        assert_eq!(membership.change(second), Err(MembershipError::TooManyLearners));
        assert_eq!(membership.configuration().learners.len(), 1);
        assert_eq!(membership.change(Change::Promote(MemberId(3))), Ok(()));
        assert_eq!(membership.configuration().voters.len(), 3);
    }
}
