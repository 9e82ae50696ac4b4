//! Recovers the membership of an etcd cluster.
//!
//! Since etcd 3.6, the database is authoritative. Before that, the v2 store is: after a snapshot restore, the
//! database may still list the old cluster's members. Each member publishes its own name and client URLs when
//! it starts.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorra_core::identity::MemberId;
use quorra_core::store::import::{Message, Metadata, Release};
use quorra_core::store::membership::Member;
use serde::Deserialize;

use super::entry::member_id;
use super::v2_snapshot::Node;

/// A removal deletes the member's v2 node and creates one below `/0/removed_members`.
pub(super) const REMOVAL_V2_INDICES: usize = 2;

/// Types of changes.
mod kind {
    pub(super) const ADD: u64 = 0;
    pub(super) const REMOVE: u64 = 1;
    pub(super) const UPDATE: u64 = 2;
    pub(super) const ADD_LEARNER: u64 = 3;
}

/// A member as etcd describes it.
#[derive(Deserialize)]
struct Described {
    #[serde(default)]
    id: u64,
    #[serde(default, rename = "peerURLs")]
    peer_urls: Option<Vec<String>>,
    #[serde(default, rename = "isLearner")]
    is_learner: bool,
    /// The change only promotes a learner to a voter.
    #[serde(default, rename = "isPromote")]
    is_promoted: bool,
}

impl Described {
    fn read(text: &[u8]) -> Result<Self, String> {
        serde_json::from_slice(text).map_err(|error| format!("a malformed member record: {error}"))
    }

    fn member(self, id: MemberId) -> Member {
        let mut peer_urls = self.peer_urls.unwrap_or_default();
        peer_urls.sort();
        Member {
            id,
            name: String::new(),
            peer_urls,
            client_urls: Vec::new(),
            is_learner: self.is_learner,
        }
    }
}

/// The membership of an etcd cluster at one index.
#[derive(Clone, Debug, Default)]
pub(super) struct Members {
    pub(super) current: BTreeMap<MemberId, Member>,
    pub(super) removed: BTreeSet<MemberId>,
}

impl Members {
    /// The membership in the database.
    pub(super) fn of_database(database: &Metadata) -> Result<Self, String> {
        let mut members = Self::default();
        for text in &database.members {
            let described = Described::read(text)?;
            let id = MemberId(described.id);
            members.current.insert(id, described.member(id));
        }
        for id in &database.removed_members {
            members.removed.insert(member_id(id)?);
        }
        members.removed.retain(|id| !members.current.contains_key(id));
        Ok(members)
    }

    /// The membership in the v2 store.
    pub(super) fn of_v2_store(root: &Node) -> Result<Self, String> {
        let nodes = |name| {
            let directory = root.child("0").and_then(|cluster| cluster.child(name));
            directory.into_iter().flat_map(|directory| directory.children.iter().flatten())
        };
        let mut members = Self::default();
        for (name, node) in nodes("members") {
            let Some(attributes) = node.child("raftAttributes") else { continue };
            let id = member_id(name.as_bytes())?;
            members.current.insert(id, Described::read(attributes.value.as_bytes())?.member(id));
        }
        for (name, _) in nodes("removed_members") {
            members.removed.insert(member_id(name.as_bytes())?);
        }
        Ok(members)
    }

    /// Whether `member` commits entries without asking any other.
    pub(super) fn is_only_voter(&self, member: MemberId) -> bool {
        self.current.values().filter(|it| !it.is_learner).map(|it| it.id).eq([member])
    }

    /// Whether a `raftpb.ConfChange` removes `member`.
    pub(super) fn is_removal_of(change: &Bytes, member: MemberId) -> bool {
        Message::read(change.clone())
            .is_ok_and(|change| (change.number(2), change.number(3)) == (kind::REMOVE, member.0))
    }

    /// Applies a `raftpb.ConfChange`, and returns how many v2 indices etcd spends on it. etcd validates a
    /// change only when it applies it, so the WAL also holds changes that were rejected.
    ///
    /// etcd's limit on learners is a flag, which its files do not record. So the addition of a second learner
    /// counts as accepted only if `database` lists that learner as a current or removed member.
    pub(super) fn apply(
        &mut self,
        change: &Bytes,
        release: Release,
        database: &Self,
    ) -> Result<usize, String> {
        let change = Message::read(change.clone())?;
        let (kind, id) = (change.number(2), MemberId(change.number(3)));
        if self.removed.contains(&id) {
            return Ok(0);
        }
        if kind == kind::REMOVE {
            return Ok(if self.remove(id) { REMOVAL_V2_INDICES } else { 0 });
        }
        let described = Described::read(&change.text(4))?;
        let is_promotion = described.is_promoted;
        let new = described.member(id);
        let mut others = self.current.values().filter(|member| member.id != id);
        let is_url_taken =
            others.clone().flat_map(|it| &it.peer_urls).any(|url| new.peer_urls.contains(url));
        let is_one_learner_too_many = new.is_learner
            && others.any(|member| member.is_learner)
            && !(database.current.contains_key(&id) || database.removed.contains(&id));
        match (kind, self.current.get_mut(&id)) {
            (kind::UPDATE, Some(member)) if !is_url_taken => {
                member.peer_urls = new.peer_urls;
                // etcd 3.4 overwrites the learner flag along with the URLs.
                member.is_learner &= release >= Release::V3_5;
            }
            (kind::ADD | kind::ADD_LEARNER, Some(member)) if is_promotion && member.is_learner => {
                member.is_learner = false;
            }
            (kind::ADD | kind::ADD_LEARNER, None)
                if !(is_promotion || is_url_taken || is_one_learner_too_many) =>
            {
                self.current.insert(id, new);
            }
            _ => return Ok(0),
        }
        Ok(1)
    }

    /// Removes a member. Returns whether it existed.
    pub(super) fn remove(&mut self, id: MemberId) -> bool {
        self.current.remove(&id).is_some() && self.removed.insert(id)
    }
}
