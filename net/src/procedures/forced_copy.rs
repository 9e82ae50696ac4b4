//! What a member remembers of its original cluster after it was forced as a copy.
//!
//! A copy at an unlisted peer URL may always be forced, because the original cluster never reaches it. That
//! no longer holds if the data directory later moves to a listed URL, so the check is made then.
//!
//! A *history* is one line of committed log entries, begun by a bootstrap, a restore or
//! `--force-new-cluster`.

use quorra_core::history::HistoryId;
use quorra_core::identity::MemberId;
use quorra_core::raft::Index;
use quorra_core::replica::Former;
use quorra_core::store::membership::Membership;
use serde::{Deserialize, Serialize};

use super::peers::{HISTORY, ROOT};
use super::{Answer, Found, HttpAnswer, PeerSurvey};

/// How many of a copy's own histories are remembered.
const HISTORIES_MAX: usize = 8;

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
        self.survey_of_stored_urls(advertised).with_both_schemes(&[])
    }

    fn survey_of_stored_urls(&self, advertised: Vec<String>) -> PeerSurvey {
        let stored = Vec::from_iter(self.membership.members.values().cloned());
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
}

/// A directory that was forced as a copy. It is stored as JSON, so the names of its fields must not change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ForcedCopy {
    /// The cluster that it was copied from.
    pub original: Original,
    /// `--initial-advertise-peer-urls` in the forced start.
    advertised: Vec<String>,
    /// The histories with which the copy has started since, oldest first. It gets another if it is forced again.
    pub(super) histories: Vec<HistoryId>,
    /// A start was refused for a conflict with the original cluster. Without this, a service manager would repeat
    /// the start until the other side happens to be down.
    pub is_contested: bool,
    /// The copy has already started at a listed URL, although some of the original members did not respond.
    pub(super) has_waited: bool,
}

impl ForcedCopy {
    /// `is_contested` says that the original cluster is already known to continue without this member.
    #[must_use]
    pub fn new(original: Original, advertised: Vec<String>, is_contested: bool) -> Self {
        Self { original, advertised, histories: Vec::new(), is_contested, has_waited: false }
    }

    pub(super) fn add_history(&mut self, history: HistoryId) {
        if !self.histories.contains(&history) && self.original.history != Some(history) {
            self.histories.push(history);
            self.histories.drain(..self.histories.len().saturating_sub(HISTORIES_MAX));
        }
    }

    /// Like [`Original::survey`]. A copy may have kept its original's flags, so a URL that it has advertised from
    /// the beginning does not show that it has moved.
    #[must_use]
    pub fn survey(&self, mut advertised: Vec<String>) -> PeerSurvey {
        advertised.retain(|it| !self.advertised.contains(it));
        self.original.survey_of_stored_urls(advertised).with_both_schemes(&self.advertised)
    }

    /// Corrects what a forced start would have `found` in this response to `GET /members`. If there is a
    /// correction, the response's member list must not be used.
    ///
    /// Only the original cluster's own members say which URLs are listed. A successor may descend from the copy,
    /// and then lists the URL at which the copy has always run.
    #[must_use]
    pub fn correct(&self, found: Found, result: &Result<HttpAnswer, String>) -> Option<Found> {
        match (found, Answer::read(result)) {
            // A proxy may respond for a member that is down.
            (Found::Other, Answer::Unknown(_)) => Some(Found::Nothing),
            (Found::Intact | Found::Successor, _) if self.has_member(result) => Some(Found::Other),
            (Found::Successor, _) => Some(found),
            // A Quorra cannot be a member of an etcd cluster, so it has taken that cluster's place.
            (Found::Intact, Answer::Member(it))
                if self.original.etcd.is_some() && it.applied.is_some() =>
            {
                Some(Found::Successor)
            }
            _ => None,
        }
    }

    /// Whether the sender was added to the copy, and may have been forced since. Such a member can have the address
    /// of an original one.
    fn has_member(&self, result: &Result<HttpAnswer, String>) -> bool {
        let (Ok(answer), Answer::Member(running)) = (result, Answer::read(result)) else {
            return false;
        };
        match answer.history(HISTORY) {
            Some(history) => {
                // Below format level 3 there is no parent. The root is the copy's own only after a takeover.
                let lineage = [Some(history), running.parent.map(|it| it.id), answer.history(ROOT)];
                lineage.iter().flatten().any(|it| self.histories.contains(it))
            }
            // Version 0.3.0 does not name its history. Unlike etcd, it reports its applied index.
            None => {
                running.applied.is_some()
                    && !running.members.iter().any(|it| self.original.has_peer(it.id))
            }
        }
    }
}

/// What a forced copy finds at the peer URLs of its [`Original`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CopyCheck {
    /// This process runs at none of them.
    Elsewhere,
    /// It runs at one of them, and `--force-new-cluster` would take effect there. These URLs have not responded.
    Clear(Vec<String>),
    /// It runs at one of them, and the original cluster continues. The text says how.
    Conflict(String),
    /// It runs at one of them, and a peer has not shown whether it continues that cluster. The text names it.
    Inconclusive(String),
}

impl CopyCheck {
    /// The result of a survey at a listed URL that has found no other conflict.
    #[must_use]
    pub fn of_votes(survey: &PeerSurvey) -> Self {
        match survey.urls(&[Found::Intact]).filter(|_| survey.has_running_majority()) {
            Some(urls) => Self::Conflict(format!("most of the other voters still run, at {urls}")),
            None => Self::Clear(survey.unreachable().into_iter().flatten().cloned().collect()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::procedures::peers::member;
    use crate::procedures::{APPLIED, CLUSTER};

    /// The copy of member 1, whose peer was member 3.
    fn copy() -> ForcedCopy {
        let mut membership = Membership::default();
        for id in [1, 3] {
            let entry = serde_json::json!({"id": id, "peerURLs": [format!("http://{id}")]});
            membership.members.insert(MemberId(id), member(&entry).expect("it is valid"));
        }
        ForcedCopy::new(Original::of_etcd(MemberId(1), membership, true), Vec::new(), false)
    }

    #[test]
    fn a_member_of_the_copy_is_told_from_an_original_one() {
        let (mut copy, peer) = (copy(), MemberId(3));
        [7, 9, 7].into_iter().for_each(|it| copy.add_history(HistoryId(it)));
        let is_from_copy = |header: (&str, &str), listed: MemberId| {
            let headers = [(CLUSTER, "1"), header].map(|(name, it)| (name.into(), it.into()));
            let body = format!(r#"[{{"id":1}},{{"id":{}}}]"#, listed.0).into();
            let answer = HttpAnswer { status: 200, headers: headers.into(), body };
            copy.has_member(&Ok(answer))
        };
        assert!(is_from_copy((HISTORY, "7"), MemberId(2)));
        assert!(!is_from_copy((HISTORY, "8"), MemberId(2)));
        assert!(is_from_copy((APPLIED, "9"), MemberId(2)));
        assert!(!is_from_copy((APPLIED, "9"), peer));
        assert!(!is_from_copy(("Server", "etcd"), MemberId(2)));
        assert!(!copy.has_member(&Err("refused".into())));

        let headers = [(CLUSTER, "1"), (HISTORY, "8"), (ROOT, "7")]
            .map(|(name, it)| (name.into(), it.into()));
        let forced =
            HttpAnswer { status: 200, headers: headers.into(), body: r#"[{"id":2}]"#.into() };
        assert!(copy.has_member(&Ok(forced)));

        (10..17).for_each(|it| copy.add_history(HistoryId(it)));
        assert!(copy.histories.iter().map(|it| it.0).eq(9..17));
    }

    #[test]
    fn the_page_of_a_proxy_counts_as_no_response() {
        let page = HttpAnswer { status: 503, headers: Vec::new(), body: "no upstream".into() };
        assert_eq!(copy().correct(Found::Other, &Ok(page)), Some(Found::Nothing));
    }

    #[test]
    fn the_original_is_contacted_with_both_schemes_except_where_the_copy_was_forced() {
        let both = ["http://1", "http://3", "https://1", "https://3"];
        let contacted = |survey: PeerSurvey| survey.uncontacted().expect("there are members");
        let (secure, original) = (|| vec!["https://1".to_owned()], copy().original);
        assert_eq!(contacted(original.survey(secure())), both);
        assert_eq!(contacted(copy().survey(secure())), both);
        assert_eq!(contacted(copy().survey(vec!["http://elsewhere".into()])), both[..2]);

        let forced_with_tls = ForcedCopy::new(original, secure(), false);
        for advertised in ["https://1", "https://name", "http://1"] {
            let urls = contacted(forced_with_tls.survey(vec![advertised.into()]));
            assert_eq!(urls, ["http://1", "http://3", "https://3"]);
        }
    }
}
