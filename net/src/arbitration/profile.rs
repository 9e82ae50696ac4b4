//! What a member reports about its history. The [parent module](super) defines the terms.
//!
//! Version 0.4.0 reads a [`Profile`] from the network and from the disk, so its fields are fixed. Newer
//! facts are in the [`Evidence`].

use quorra_core::history::{DescentMarkers, HistoryId, Stage, Standing};
use quorra_core::identity::{ClusterId, MemberId};
use quorra_core::replica::Replica;
use quorra_core::time::Duration;
use serde::{Deserialize, Serialize};

use super::record::{DISPUTES_MAX, Dispute, Successor, Verdict};

/// The limit on the members in an announcement, and separately on the removed members.
pub(super) const MEMBERS_MAX: usize = 64;
/// Longer names and URLs are cut.
const TEXT_CHARS_MAX: usize = 256;
const URLS_MAX: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Service {
    Serving,
    /// Paused while another history keeps responding or calling.
    Suspended,
    /// Stopped until an operator decides otherwise.
    Yielded,
}

/// Only version 0.4.0 uses these fields. Empty, they describe an established history of unknown age.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Past {
    began: Option<i64>,
    root_began: Option<i64>,
    is_established: bool,
    is_written: bool,
    is_unintended: bool,
}

/// A quorum of the voters is connected. The times are nanoseconds on the scale of [`Announcement::sent`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Quorum {
    since: i64,
    heard: i64,
    led: i64,
}

impl Quorum {
    /// Version 0.4.0 ignores a forced history whose quorum is recent, so `since` is always long ago.
    pub(super) fn heard(ago: Duration) -> Self {
        let heard = -i64::try_from(ago.as_nanos()).unwrap_or(i64::MAX);
        Self { since: i64::MIN / 8, heard, led: heard }
    }
}

/// One member's view of its history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Profile {
    pub(crate) id: HistoryId,
    pub(crate) standing: Standing,
    pub(crate) parent: Option<HistoryId>,
    pub(crate) cluster: ClusterId,
    pub(crate) member: MemberId,
    pub(crate) name: String,
    pub(crate) peer_url: String,
    pub(crate) client_urls: Vec<String>,
    pub(crate) voters: usize,
    pub(crate) has_data: bool,
    past: Past,
    last_write: Option<i64>,
    pub(crate) quorum: Option<Quorum>,
    pub(crate) service: Service,
}

impl Profile {
    /// A `Standing` is all that version 0.3.0 sends. The history ID is zero until the member knows it.
    pub(crate) fn of_standing(
        standing: Standing,
        cluster: ClusterId,
        member: MemberId,
        peer_urls: &[String],
    ) -> Self {
        let id = if let Stage::Member { id, .. } = standing.stage { id } else { None };
        Self {
            id: id.unwrap_or(HistoryId(0)),
            standing,
            parent: None,
            cluster,
            member,
            name: member.to_string(),
            peer_url: peer_urls.first().cloned().unwrap_or_default(),
            client_urls: Vec::new(),
            voters: 0,
            has_data: standing.revision > 1,
            past: Past::default(),
            last_write: None,
            quorum: None,
            service: Service::Serving,
        }
    }

    pub(super) fn of(replica: &Replica) -> Self {
        let (state, membership, own) = (replica.state(), replica.membership(), replica.member());
        let urls = own.map_or(&[][..], |own| &own.peer_urls);
        let mut profile =
            Self::of_standing(replica.standing(), membership.cluster, replica.id(), urls);
        if let Some(own) = own.filter(|own| !own.name.is_empty()) {
            profile.name.clone_from(&own.name);
            profile.client_urls.clone_from(&own.client_urls);
        }
        profile.parent = state.history().and_then(|it| it.parent).map(|it| it.id);
        profile.voters = membership.members.values().filter(|it| !it.is_learner).count();
        profile.has_data =
            replica.is_loading_snapshot() || !state.is_unused() || replica.has_unapplied_writes();
        // A sole member may have been wiped. It claims to be new, so that no cluster of 0.4.0 yields to it.
        let began_with_data = profile.is_forced() || profile.standing.is_restored();
        profile.past.root_began = (membership.members.len() == 1 && !began_with_data).then_some(0);
        profile.sanitize();
        profile
    }

    /// The history that generated the cluster key. A forced start keeps the key.
    pub(crate) fn root(&self) -> HistoryId {
        if let Stage::Member { root, .. } = self.standing.stage { root.id() } else { self.id }
    }

    pub(super) fn is_forced(&self) -> bool {
        self.id != self.root()
    }

    /// Limits its texts, and makes them safe to print. Some become part of a command.
    fn sanitize(&mut self) {
        let is_plain = |it: &char| it.is_alphanumeric() || "+-./:[]_%".contains(*it);
        self.client_urls.truncate(URLS_MAX);
        for text in self.client_urls.iter_mut().chain([&mut self.name, &mut self.peer_url]) {
            *text = text.chars().filter(is_plain).take(TEXT_CHARS_MAX).collect();
        }
    }
}

/// A member's ID, and the checksum of one of its peer URLs, which can be too long for a handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Address(pub(crate) MemberId, u32);

impl Address {
    pub(crate) fn new(member: MemberId, url: &str) -> Self {
        Self(member, crc32c::crc32c(url.as_bytes()))
    }
}

/// An entry of the sender's member list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Listed {
    pub(super) id: MemberId,
    pub(super) addresses: Vec<Address>,
    /// It has published itself in this history.
    pub(crate) has_started: bool,
    /// It is the sender, or connected to it.
    pub(super) is_running: bool,
}

impl Listed {
    pub(super) fn new(id: MemberId, urls: &[String], has_started: bool, is_running: bool) -> Self {
        let addresses = urls.iter().map(|url| Address::new(id, url)).collect();
        Self { id, addresses, has_started, is_running }
    }
}

/// The facts that decisions need besides a [`Profile`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Evidence {
    pub(super) members: Vec<Listed>,
    /// The removed members, and the inherited markers. Those that the sender has heard of in another history
    /// come first, so that they survive truncation.
    pub(crate) removed: Vec<MemberId>,
    pub(super) markers: DescentMarkers,
    /// The number of v2 and v3 key writes.
    pub(super) writes: u64,
    pub(super) holds_keys: bool,
    /// See [`Record::successors`](super::Record::successors).
    pub(crate) successors: Vec<Successor>,
    /// The disputes that may rest on an outdated member list. Version 0.4.0 would adopt them for good.
    pub(crate) unconfirmed: Vec<Dispute>,
}

/// What a member sends in each handshake, and to its own peers from time to time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Announcement {
    /// The sender's present time. Only differences count, so this version sends zero.
    sent: i64,
    pub(crate) profile: Profile,
    pub(crate) disputes: Vec<Dispute>,
    /// It is sent as a field of its own after the others, because version 0.4.0 has none.
    #[serde(skip)]
    pub(crate) evidence: Evidence,
    #[serde(skip)]
    pub(crate) is_from_0_4_0: bool,
}

impl Announcement {
    /// Applies the limits, before it is sent and after it is received.
    pub(super) fn sanitize(&mut self) {
        self.disputes.truncate(DISPUTES_MAX);
        self.evidence.members.truncate(MEMBERS_MAX);
        self.evidence.removed.truncate(MEMBERS_MAX);
        self.evidence.successors.truncate(DISPUTES_MAX);
        self.evidence.members.iter_mut().for_each(|it| it.addresses.truncate(URLS_MAX));
        self.disputes.iter_mut().for_each(|it| it.rival.sanitize());
        self.profile.sanitize();
    }

    /// Whether the sender serves, and had heard a quorum of its voters less than `time` ago.
    pub(crate) fn has_served_within(&self, time: Duration) -> bool {
        let ago = |it: Quorum| u64::try_from(self.sent.saturating_sub(it.heard)).unwrap_or(0);
        self.profile.service == Service::Serving
            && self.profile.quorum.is_some_and(|it| Duration::from_nanos(ago(it)) < time)
    }

    pub(super) fn verdict(&self, rival: HistoryId) -> Option<Verdict> {
        self.disputes.iter().find(|it| it.rival.id == rival).map(|it| it.verdict)
    }

    /// The IDs that the sender looks for among the removed members of another history.
    pub(super) fn ids(&self) -> impl Iterator<Item = MemberId> {
        let markers = self.evidence.markers.ids().chain([self.profile.id.marker()]);
        self.evidence.members.iter().map(|it| it.id).chain(markers)
    }

    /// The sender's members, and those whose forced start may have separated it from `ancestor`.
    pub(super) fn members_since(&self, ancestor: &Self) -> Vec<MemberId> {
        let forced = self.evidence.markers.forced_member(&ancestor.evidence.markers);
        let members = self.evidence.members.iter().map(|it| it.id).chain(forced);
        let is_direct = forced.is_some() && self.profile.parent == Some(ancestor.profile.id);
        let is_known = is_direct || members.clone().any(|id| ancestor.listed(id).is_some());
        let removed = self.evidence.removed.iter().chain(&ancestor.evidence.removed);
        members.chain(removed.copied().filter(|_| !is_known)).collect()
    }

    pub(crate) fn listed(&self, id: MemberId) -> Option<&Listed> {
        self.evidence.members.iter().find(|it| it.id == id)
    }

    pub(super) fn listed_at(&self, address: Address) -> Option<&Listed> {
        self.listed(address.0).filter(|it| it.addresses.contains(&address))
    }
}

impl From<Profile> for Announcement {
    /// Approximates the evidence, for a sender of an earlier version.
    fn from(profile: Profile) -> Self {
        let urls = std::slice::from_ref(&profile.peer_url);
        let evidence = Evidence {
            members: vec![Listed::new(profile.member, urls, true, true)],
            writes: u64::try_from(profile.standing.revision.saturating_sub(1)).unwrap_or(0),
            holds_keys: profile.has_data,
            ..Evidence::default()
        };
        Self { sent: 0, evidence, profile, disputes: Vec::new(), is_from_0_4_0: false }
    }
}
