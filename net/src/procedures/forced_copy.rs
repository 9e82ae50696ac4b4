//! What a member remembers of its original cluster after it was forced as a copy.
//!
//! A copy at an unlisted peer URL may always be forced, because the original cluster never reaches it. That
//! no longer holds if the data directory later moves to a listed URL, so the check is made up for then.
//!
//! A *history* is one line of committed log entries, begun by a bootstrap, a restore or
//! `--force-new-cluster`.

use quorra_core::history::HistoryId;
use quorra_core::identity::MemberId;
use quorra_core::raft::Index;
use quorra_core::replica::Former;
use quorra_core::store::membership::Membership;
use serde::{Deserialize, Serialize};

use super::peers::HISTORY;
use super::{Answer, HttpAnswer, PeerSurvey};

/// The cluster that `--force-new-cluster` leaves, as the member's data described it before. It is stored as
/// JSON, so the names of its fields must not change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Original {
    /// The member that the data belongs to.
    pub member: MemberId,
    /// The members, including that one.
    pub membership: Membership,
    /// Set if the data was etcd's.
    pub etcd: Option<EtcdData>,
    /// The member list has every change up to this index.
    pub(super) committed: Index,
    pub(super) history: Option<HistoryId>,
    /// The history in which the cluster key was generated.
    pub(super) root: Option<HistoryId>,
}

/// What a takeover has found in etcd's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct EtcdData {
    /// Whether its v3 store had been written to.
    pub has_v3_writes: bool,
}

impl Original {
    /// The cluster of an etcd member whose data is taken over.
    #[must_use]
    pub fn of_etcd(member: MemberId, membership: Membership, has_v3_writes: bool) -> Self {
        let etcd = Some(EtcdData { has_v3_writes });
        Self { member, membership, etcd, committed: Index(0), history: None, root: None }
    }

    pub(super) fn of(former: Former) -> Self {
        let Former { member, membership, committed, history, root, .. } = former;
        Self { member, membership, etcd: None, committed, history, root }
    }

    /// A survey of its peer URLs, before any request. `advertised` is `--initial-advertise-peer-urls`.
    #[must_use]
    pub fn survey(&self, advertised: Vec<String>) -> PeerSurvey {
        let stored = self.membership.members.values().cloned().collect();
        PeerSurvey::new(self.member, stored, advertised).with_committed(self.committed)
    }

    /// Whether it has no other member.
    #[must_use]
    pub fn is_alone(&self) -> bool {
        self.membership.members.len() == 1
    }

    /// Whether `id` is one of its other members.
    pub(super) fn has_peer(&self, id: MemberId) -> bool {
        id != self.member && self.membership.members.contains_key(&id)
    }

    /// Whether this response to `GET /members` is from a member that was added to the copy, whose history is
    /// `current`. Such a member can have the address of an original one.
    #[must_use]
    pub fn is_from_copy(
        &self,
        current: Option<HistoryId>,
        result: &Result<HttpAnswer, String>,
    ) -> bool {
        match result.as_ref().ok().and_then(|it| it.history(HISTORY)) {
            Some(history) => Some(history) == current,
            // Version 0.3.0 does not name its history. Unlike etcd, it reports its applied index.
            None => Answer::read(result).running().is_some_and(|it| {
                it.applied.is_some() && !it.members.iter().any(|member| self.has_peer(member.id))
            }),
        }
    }
}

/// What a forced copy finds at the peer URLs of its [`Original`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CopyCheck {
    /// This process runs at none of them.
    Elsewhere,
    /// It runs at one of them, and `--force-new-cluster` would take effect there.
    Clear,
    /// It runs at one of them, and the original cluster continues. The text says how.
    Conflict(String),
    /// It runs at one of them, and a peer has not shown whether it continues that cluster. The text names it.
    Inconclusive(String),
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::procedures::{APPLIED, CLUSTER, founder};

    #[test]
    fn a_member_of_the_copy_is_told_from_an_original_one() {
        let peer = founder(&[], [&vec!["http://peer".to_owned()]], "").member;
        let entry = serde_json::json!({"id": peer.0, "peerURLs": ["http://peer"]});
        let mut membership = Membership::default();
        membership.members.insert(peer, crate::procedures::peers::member(&entry).expect("valid"));
        let original = Original::of_etcd(MemberId(1), membership, true);
        let is_from_copy = |header: (&str, &str), listed: MemberId| {
            let headers = [(CLUSTER, "1"), header].map(|(name, it)| (name.into(), it.into()));
            let body = format!(r#"[{{"id":1}},{{"id":{}}}]"#, listed.0).into();
            let answer = HttpAnswer { status: 200, headers: headers.into(), body };
            original.is_from_copy(Some(HistoryId(7)), &Ok(answer))
        };
        assert!(is_from_copy((HISTORY, "7"), MemberId(2)));
        assert!(!is_from_copy((HISTORY, "8"), MemberId(2)));
        assert!(is_from_copy((APPLIED, "9"), MemberId(2)));
        assert!(!is_from_copy((APPLIED, "9"), peer));
        assert!(!is_from_copy(("Server", "etcd"), MemberId(2)));
        assert!(!original.is_from_copy(None, &Err("refused".into())));
    }
}
