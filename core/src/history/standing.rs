//! Which members belong to one history, and may therefore exchange entries, votes and state.
//!
//! A *history* is a cluster's log since a bootstrap, a restore or `--force-new-cluster`. Its first leader
//! generates a random *cluster key* and commits it to the log. A member *has a history* once it has applied
//! that key. An *initial member* is one that the cluster was bootstrapped or restored with.
//!
//! Each member states its [`Standing`] in the peer handshake.
//!
//! | one member | the other | may talk |
//! | --- | --- | --- |
//! | has a history | has a history | if it is the same |
//! | initial member without a history | the same | if both began with the same state |
//! | the same, began empty | has a history | if that began empty |
//! | the same, was restored | has a history | if that began with the same state, and either its key is in the member's log or the member has confirmed it |
//! | has data of an older version, and no key | the same, or has a history that an older version began | yes |
//! | the same | initial member | if that began empty, and has not proposed a key of its own |
//! | joins or repairs itself | any | yes: it has nothing to lose |
//!
//! The rule for restored members excludes a host that was left out of a restore. The restored members ignore
//! that host, so it cannot win their first election, and it has no quorum alone. A host that is restored late
//! *confirms* (accepts) the new history once a quorum reports it, or when the operator names it. The members
//! that committed the key have it in their logs, so they need no confirmation and never wait for each other.

use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use super::HistoryId;
use crate::peer_key::{KEY_BYTES, PeerKey};
use crate::plant::Bug;
use crate::raft::Term;

/// The random part of a cluster key. The rest describes its history: see [`Root::stamp`].
const SECRET_BYTES: usize = 16;
/// The length of the first three fields of a cluster key: the random part, the `Foundation` and the term. A
/// checksum follows them.
const STAMPED_BYTES: usize = SECRET_BYTES + 8 + 4;

/// The state that a history began with, as its hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Foundation(pub(crate) u64);

impl Foundation {
    /// The foundation of a cluster that was bootstrapped empty.
    pub const EMPTY: Self = Self(0);

    /// The foundation of a cluster that was restored from a state with this hash.
    #[must_use]
    pub fn restored(hash: u64) -> Self {
        Self(hash.max(1))
    }
}

/// What a cluster key says about its history, without the secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Root {
    id: HistoryId,
    /// The foundation, and the low bits of the term in which the key was generated. None if the leader did
    /// not know the foundation, or ran a version before 0.3.0.
    beginning: Option<(Foundation, u32)>,
}

impl Root {
    /// Makes a cluster key by overwriting the second half of `random` with `foundation`, `term` and a
    /// checksum.
    ///
    /// Older versions store and replicate the key unchanged, so this also works during an upgrade from before
    /// 0.3.0.
    #[must_use]
    pub fn stamp(random: &PeerKey, foundation: Foundation, term: Term) -> PeerKey {
        let mut bytes = Vec::from(&random.as_bytes()[..SECRET_BYTES]);
        bytes.extend(foundation.0.to_le_bytes());
        bytes.extend((term.0 as u32).to_le_bytes());
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        PeerKey::new(&bytes).expect("the parts add up to a key")
    }

    /// Reads a key.
    #[must_use]
    pub fn of(key: &PeerKey) -> Self {
        fn field<const N: usize>(bytes: &[u8; KEY_BYTES], at: usize) -> [u8; N] {
            *bytes[at..].first_chunk().expect("the field is inside the key")
        }
        let bytes = key.as_bytes();
        let checksum = u32::from_le_bytes(field(bytes, STAMPED_BYTES));
        let beginning = (checksum == crc32c::crc32c(&bytes[..STAMPED_BYTES])).then(|| {
            let foundation = Foundation(u64::from_le_bytes(field(bytes, SECRET_BYTES)));
            (foundation, u32::from_le_bytes(field(bytes, SECRET_BYTES + 8)))
        });
        Self { id: HistoryId::of_key(key), beginning }
    }

    /// The ID of the history that the key began.
    #[must_use]
    pub fn id(&self) -> HistoryId {
        self.id
    }

    /// The state that the history began with, if the key says so.
    pub(crate) fn foundation(self) -> Option<Foundation> {
        self.beginning.map(|(foundation, _)| foundation)
    }

    /// Whether the two keys must belong to different histories. A leader proposes only one key, so a history
    /// cannot have two from the same term.
    fn excludes(self, other: Self) -> bool {
        self.id != other.id && self.beginning.is_some() && self.beginning == other.beginning
    }
}

/// How far a member is in finding its history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Stage {
    /// The member is joining, is repairing itself, or has no data to lose. It may talk to any peer.
    #[default]
    Open,
    /// An initial member that has not applied a cluster key yet.
    Initial {
        /// What it began with.
        foundation: Foundation,
        /// The first key in its log, which may not be committed.
        proposed: Option<Root>,
        /// The history that has been reported to have a quorum, or that the operator has named.
        confirmed: Option<HistoryId>,
    },
    /// It has applied a cluster key.
    Member {
        /// What that key says about the history.
        root: Root,
        /// The history's ID, which differs from the root's after `--force-new-cluster`. None while the member
        /// catches up for the first time, because it may still be replaying entries from before the fork.
        id: Option<HistoryId>,
    },
    /// It has data of a version before 0.3.0, and has not applied a cluster key yet.
    Upgraded {
        /// The first key in its log, which may not be committed.
        proposed: Option<Root>,
    },
}

/// What a member tells its peers about its data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Standing {
    /// Which history it has.
    pub stage: Stage,
    /// Its v3 revision, for the operator.
    pub revision: i64,
    /// Its applied index, for the operator.
    pub applied: u64,
}

/// Why two members must not talk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Conflict {
    /// They were bootstrapped or restored separately.
    Separate,
    /// One was started with `--force-new-cluster`.
    Forked,
    /// One member was restored and has no history yet, and no quorum has reported the other member's history
    /// to it. The conflict ends if a quorum does.
    Unconfirmed,
}

impl Standing {
    /// A member's standing.
    #[must_use]
    pub fn new(stage: Stage, revision: i64, applied: u64) -> Self {
        Self { stage, revision, applied }
    }

    /// Why two members must not talk, if so. Both reach the same result.
    #[must_use]
    pub fn conflict(&self, other: &Self) -> Option<Conflict> {
        use Stage::{Initial, Member, Open, Upgraded};
        match (self.stage, other.stage) {
            _ if Bug::HistoriesMix.is_planted() => None,
            (Open, _) | (_, Open) | (Upgraded { .. }, Upgraded { .. }) => None,
            (_, Upgraded { .. }) => other.conflict(self),
            (Upgraded { proposed }, Member { root, .. }) => {
                (root.beginning.is_some() && proposed != Some(root)).then_some(Conflict::Separate)
            }
            (Upgraded { proposed: own }, Initial { foundation, proposed, .. }) => {
                let is_new = proposed.is_some_and(|it| it.beginning.is_some());
                let is_shared = own.is_some() && own == proposed;
                (!is_shared && (is_new || foundation != Foundation::EMPTY))
                    .then_some(Conflict::Separate)
            }
            (Initial { foundation: one, .. }, Initial { foundation: another, .. }) => {
                (one != another).then_some(Conflict::Separate)
            }
            (Member { root: one, .. }, Member { root: another, .. }) if one != another => {
                Some(Conflict::Separate)
            }
            (Member { id: one, .. }, Member { id: another, .. }) => {
                one.zip(another).filter(|(one, another)| one != another).map(|_| Conflict::Forked)
            }
            (Member { .. }, Initial { .. }) => other.conflict(self),
            (Initial { proposed, .. }, Member { root, .. }) if proposed == Some(root) => None,
            (Initial { foundation, proposed, confirmed }, Member { root, .. }) => {
                // A key that names no foundation counts as having begun empty. It may belong to the old
                // cluster that a restore replaces, whose log must never be applied to the restored state.
                let began_otherwise = root.foundation().unwrap_or(Foundation::EMPTY) != foundation;
                if began_otherwise || proposed.is_some_and(|proposed| proposed.excludes(root)) {
                    return Some(Conflict::Separate);
                }
                let is_accepted = foundation == Foundation::EMPTY || confirmed == Some(root.id);
                (!is_accepted).then_some(Conflict::Unconfirmed)
            }
        }
    }

    /// The state that its history began with, if that is known.
    #[must_use]
    pub fn foundation(&self) -> Option<Foundation> {
        match self.stage {
            Stage::Open | Stage::Upgraded { .. } => None,
            Stage::Initial { foundation, .. } => Some(foundation),
            Stage::Member { root, .. } => root.foundation(),
        }
    }

    /// Whether its history is known to have begun with a restore.
    #[must_use]
    pub fn is_restored(&self) -> bool {
        self.foundation().is_some_and(|it| it != Foundation::EMPTY)
    }

    /// Whether the stage will not change any more.
    #[must_use]
    pub fn is_final(&self) -> bool {
        matches!(self.stage, Stage::Member { id: Some(_), .. })
    }
}

impl fmt::Display for Standing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { stage, revision, applied } = *self;
        match stage {
            Stage::Initial { foundation: Foundation::EMPTY, .. } => {
                return f.write_str("no data, and was started as a member of a new cluster");
            }
            Stage::Initial { foundation: Foundation(hash), .. } => {
                return write!(f, "a restored state (revision {revision}, hash {hash:x})");
            }
            Stage::Open => f.write_str("data without a history ID")?,
            Stage::Upgraded { .. } => f.write_str("data of a version before 0.3.0")?,
            Stage::Member { root, id } => {
                let began = match root.beginning {
                    _ if id.is_some_and(|id| id != root.id) => "begun by --force-new-cluster, ",
                    Some((Foundation::EMPTY, _)) => "bootstrapped empty, ",
                    Some(_) => "restored, ",
                    None => "",
                };
                let id = id.unwrap_or(root.id);
                return write!(f, "history {id} ({began}revision {revision}, log index {applied})");
            }
        }
        write!(f, " (revision {revision}, log index {applied})")
    }
}

#[cfg(test)]
mod tests {
    use super::Conflict::{Forked, Separate, Unconfirmed};
    use super::*;

    const SAVED: Foundation = Foundation(7);

    fn root(secret: &str, foundation: Foundation, term: u64) -> Root {
        Root::of(&Root::stamp(&PeerKey::of_text(secret.as_bytes()), foundation, Term(term)))
    }

    fn member(root: Root) -> Stage {
        Stage::Member { root, id: Some(root.id) }
    }

    fn initial(foundation: Foundation, proposed: Option<Root>, confirmed: Option<Root>) -> Stage {
        Stage::Initial { foundation, proposed, confirmed: confirmed.map(|it| it.id) }
    }

    #[test]
    fn a_key_says_how_its_history_began_unless_an_older_version_drew_it() {
        assert_eq!(root("a", SAVED, 2).beginning, Some((SAVED, 2)));
        assert_eq!(Root::of(&PeerKey::of_text(b"a")).beginning, None);
    }

    #[test]
    fn only_members_of_one_history_may_talk() {
        let empty = Foundation::EMPTY;
        let (first, second, later) =
            (root("a", empty, 2), root("b", empty, 2), root("c", empty, 3));
        let (restored, again) = (root("d", SAVED, 2), root("e", SAVED, 2));
        let upgraded = Root::of(&PeerKey::of_text(b"f"));
        let forced = Stage::Member { root: first, id: Some(HistoryId(1)) };
        let keyless = Stage::Upgraded { proposed: None };
        let rows = [
            (keyless, keyless, None),
            (keyless, member(upgraded), None),
            (keyless, member(first), Some(Separate)),
            (keyless, member(restored), Some(Separate)),
            (keyless, initial(empty, None, None), None),
            (keyless, initial(empty, Some(first), None), Some(Separate)),
            (keyless, initial(SAVED, None, None), Some(Separate)),
            (Stage::Upgraded { proposed: Some(first) }, member(first), None),
            (member(first), member(first), None),
            (member(first), member(second), Some(Separate)),
            (member(first), forced, Some(Forked)),
            (Stage::Member { root: first, id: None }, forced, None),
            (Stage::Open, member(restored), None),
            (initial(empty, None, None), member(first), None),
            (initial(empty, Some(first), None), member(later), None),
            (initial(empty, Some(first), None), member(second), Some(Separate)),
            (initial(empty, None, None), member(restored), Some(Separate)),
            (initial(empty, None, None), initial(SAVED, None, None), Some(Separate)),
            (initial(SAVED, None, None), initial(SAVED, Some(again), None), None),
            (initial(SAVED, None, Some(first)), member(first), Some(Separate)),
            (initial(SAVED, None, None), member(restored), Some(Unconfirmed)),
            (initial(SAVED, None, Some(upgraded)), member(upgraded), Some(Separate)),
            (initial(SAVED, Some(upgraded), None), member(upgraded), None),
            (initial(empty, None, None), member(upgraded), None),
            (initial(SAVED, None, Some(again)), member(restored), Some(Unconfirmed)),
            (initial(SAVED, None, Some(restored)), member(restored), None),
            (initial(SAVED, Some(restored), None), member(restored), None),
        ];
        for (one, other, expected) in rows {
            let [one, other] = [one, other].map(|stage| Standing::new(stage, 1, 1));
            assert_eq!(
                (one.conflict(&other), other.conflict(&one)),
                (expected, expected),
                "{one:?}"
            );
        }
    }
}
