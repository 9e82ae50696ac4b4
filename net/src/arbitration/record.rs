//! What a member stores about its [history](super), and about the others that it has met.
//!
//! The file is one line of JSON, and a line with its CRC-32C. It is local to the member, so it does not
//! depend on the cluster's format level.

use quorra_core::history::HistoryId;
use quorra_core::identity::MemberId;
use quorra_core::replica::Replica;
use serde::{Deserialize, Serialize};

use super::profile::{Address, Announcement, Profile};

/// How many other histories a member keeps track of.
pub const DISPUTES_MAX: usize = 8;

/// Why a history has yielded. Version 0.4.0 chose among the first four by heuristics. Such a *guess* binds
/// only the member that has stored it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Reason {
    FewerVoters,
    Young,
    /// The other history was forced from it. That is proved if it is among [`Record::successors`].
    Succeeded,
    Outlasted,
    /// An operator's decision. Each later decision about the same two histories has a higher number.
    Overruled(u32),
}

/// The decision between two histories. Of two verdicts, every member keeps the greater one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Verdict {
    pub(super) reason: Reason,
    pub(super) winner: HistoryId,
    /// Both have the same cluster ID. Otherwise version 0.4.0 does not accept the verdict from its winner.
    is_related: bool,
}

impl Verdict {
    pub(super) fn is_operators(self) -> bool {
        matches!(self.reason, Reason::Overruled(_))
    }
}

/// Another history, as it was when the verdict was reached.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Dispute {
    pub(crate) rival: Profile,
    pub(crate) verdict: Verdict,
}

impl Dispute {
    pub(super) fn is_lost(&self) -> bool {
        self.verdict.winner == self.rival.id
    }
}

/// A history that was proved to have been forced from this one, and to respond at a member's address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Successor {
    pub(super) id: HistoryId,
    pub(crate) found_at: Address,
    pub(crate) members: Vec<MemberId>,
    /// The applied index of the member list that had this address.
    pub(crate) applied: u64,
}

impl Successor {
    /// Whether this member has a later member list, which lacks the address or has removed one of `members`.
    pub(super) fn is_outdated(&self, member: &Announcement) -> bool {
        let lacks_one = member.listed_at(self.found_at).is_none()
            || self.members.iter().any(|id| member.evidence.removed.contains(id));
        lacks_one && member.profile.standing.applied > self.applied
    }
}

/// The content of the file `member/history`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    /// The history that the other fields describe.
    pub(super) history: Option<HistoryId>,
    /// The oldest first.
    pub(crate) disputes: Vec<Dispute>,
    /// The proofs for the rivals in `disputes` that were forced from this history.
    pub(crate) successors: Vec<Successor>,
    /// The member has paused serving because it hears another history. That is not a verdict: the next start
    /// only listens for peers briefly before it serves, and accepts `--join-history`.
    pub(super) was_suspended: bool,
    /// The `--overrule-history` that has taken effect. A flag that is left on does so only once.
    pub(super) overruled: Option<HistoryId>,
    /// The last start had `--force-new-cluster`.
    pub(crate) had_force_flag: bool,
    /// The member was restored, and has started without `--join-history`. Only a flag that is added
    /// afterwards confirms a history: one that was left on is about an earlier restore.
    pub(crate) awaits_confirmation: bool,
}

/// A stored [`Record`] cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("its checksum or its content is invalid")]
#[non_exhaustive]
pub struct CorruptRecord;

impl Record {
    /// The text of the file.
    #[must_use]
    pub fn encode(&self) -> String {
        let json = serde_json::to_string(self).expect("plain data can be encoded");
        format!("{json}\n{:08x}\n", crc32c::crc32c(json.as_bytes()))
    }

    /// Reads what [`Self::encode`] wrote.
    ///
    /// # Errors
    /// If it is damaged.
    pub fn decode(bytes: &[u8]) -> Result<Self, CorruptRecord> {
        let text = std::str::from_utf8(bytes).map_err(|_| CorruptRecord)?;
        let (json, checksum) = text.split_once('\n').ok_or(CorruptRecord)?;
        if u32::from_str_radix(checksum.trim(), 16) != Ok(crc32c::crc32c(json.as_bytes())) {
            return Err(CorruptRecord);
        }
        serde_json::from_str(json).map_err(|_| CorruptRecord)
    }

    /// The history that it describes.
    #[must_use]
    pub fn history(&self) -> Option<HistoryId> {
        self.history
    }

    /// Whether the replica is alone in a forced history that this record does not describe yet. That is so
    /// after a forced start that was interrupted once its entries were durable.
    #[must_use]
    pub fn predates_forced_start(&self, replica: &Replica) -> bool {
        let history = replica.state().history().map(|it| it.id);
        history != replica.state().cluster_key().map(HistoryId::of_key)
            && history != self.history
            && replica.membership().members.keys().eq([&replica.id()])
    }

    /// Whether the member's history has yielded to another one.
    #[must_use]
    pub fn has_yielded(&self) -> bool {
        self.disputes.iter().any(Dispute::is_lost)
    }

    /// Whether `--join-history` may move the member's data to a separate directory, in order to join
    /// `target`. A flag that was left on must not do that to a member that serves.
    #[must_use]
    pub fn may_leave_for(&self, target: HistoryId) -> bool {
        let has_won = self.verdict(target).is_some_and(|it| it.winner != target);
        self.history != Some(target) && (self.has_yielded() || self.was_suspended && !has_won)
    }

    /// Whether it has yielded, and only by guesses of version 0.4.0.
    pub(super) fn has_only_guessed(&self) -> bool {
        let is_guess =
            |it: &Dispute| !it.verdict.is_operators() && self.proof(it.rival.id).is_none();
        self.has_yielded() && self.disputes.iter().filter(|it| it.is_lost()).all(is_guess)
    }

    pub(crate) fn has_yielded_to(&self, rival: HistoryId) -> bool {
        self.verdict(rival).is_some_and(|it| it.winner == rival)
    }

    pub(super) fn verdict(&self, rival: HistoryId) -> Option<Verdict> {
        self.disputes.iter().find(|it| it.rival.id == rival).map(|it| it.verdict)
    }

    /// Stores a verdict, unless a greater one about `rival` is stored. At the limit, the oldest dispute that
    /// this history has won is forgotten first.
    pub(super) fn add(&mut self, rival: &Profile, verdict: Verdict) {
        if self.verdict(rival.id) >= Some(verdict) {
            return;
        }
        self.disputes.retain(|it| it.rival.id != rival.id);
        self.disputes.push(Dispute { rival: rival.clone(), verdict });
        if self.disputes.len() > DISPUTES_MAX {
            self.disputes.remove(self.disputes.iter().position(|it| !it.is_lost()).unwrap_or(0));
        }
    }

    pub(super) fn proof(&self, rival: HistoryId) -> Option<&Successor> {
        self.successors.iter().find(|it| it.id == rival)
    }

    /// Keeps the proof that `rival` was forced from this history, unless there is one already.
    pub(super) fn add_successor(&mut self, rival: &Profile, proof: Successor) {
        self.add(rival, Verdict { reason: Reason::Succeeded, winner: rival.id, is_related: true });
        self.successors.extend(self.proof(rival.id).is_none().then_some(proof));
        self.successors.retain(|it| self.disputes.iter().any(|dispute| dispute.rival.id == it.id));
    }

    /// Forgets the verdicts that are outdated for this member and for a peer that serves. The member list
    /// alone is not enough, because a history that has yielded still commits a pending removal.
    pub(super) fn drop_outdated(&mut self, ours: &Announcement, peer: &Announcement) {
        let is_void = |it: &mut Successor| it.is_outdated(ours) && it.is_outdated(peer);
        for Successor { id, .. } in self.successors.extract_if(.., is_void) {
            self.disputes.retain(|it| it.rival.id != id || it.verdict.reason != Reason::Succeeded);
        }
    }

    /// Adds the verdicts to this member's announcement. `may_lag` says that it may have missed a removal.
    pub(super) fn announce(&self, ours: &mut Announcement, may_lag: bool) {
        let is_unconfirmed = |it: &Dispute| {
            let proof = self.proof(it.rival.id).filter(|_| !it.verdict.is_operators());
            proof.is_some_and(|proof| may_lag || proof.is_outdated(ours))
        };
        (ours.evidence.unconfirmed, ours.disputes) =
            self.disputes.iter().cloned().partition(is_unconfirmed);
        ours.evidence.successors.clone_from(&self.successors);
    }

    /// Keeps the operator's decision for this history. `offered` is the verdict that the rival holds.
    pub(super) fn overrule(&mut self, ours: &Profile, rival: &Profile, offered: Option<Verdict>) {
        let reason = match self.verdict(rival.id).max(offered).map(|it| it.reason) {
            Some(Reason::Overruled(number)) => Reason::Overruled(number.saturating_add(1)),
            _ => Reason::Overruled(1),
        };
        let is_related = ours.cluster == rival.cluster;
        self.add(rival, Verdict { reason, winner: ours.id, is_related });
    }

    /// Resets the record for `history`, unless it already describes that history.
    pub(super) fn describe(&mut self, history: HistoryId) {
        if self.history != Some(history) {
            let (overruled, had_force_flag) = (self.overruled, self.had_force_flag);
            *self = Self { history: Some(history), overruled, had_force_flag, ..Self::default() };
        }
    }
}
