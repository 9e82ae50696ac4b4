//! What a member reports about its history.
//!
//! Times are in the wall clock of the member that holds the value. An [`Announcement`] carries its
//! sender's clock, and the receiver shifts every time by the difference, so clocks need not agree.

use quorra_core::history::{Foundation, HistoryId, Stage, Standing};
use quorra_core::identity::{ClusterId, MemberId};
use quorra_core::time::WallTime;
use serde::{Deserialize, Serialize};

use super::continuity::Quorum;
use super::record::{DISPUTES_MAX, Dispute};

/// Longer names and URLs are cut.
const TEXT_CHARS_MAX: usize = 256;
const CLIENT_URLS_MAX: usize = 4;

/// Whether a member serves clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Service {
    Serving,
    /// Not while another history keeps responding or calling.
    Suspended,
    /// Not until an operator decides otherwise.
    Yielded,
}

/// What the members of a history know about its past. They store it, and complete it for each other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Past {
    /// When it was bootstrapped, restored or forced. Versions before 0.4.0 did not record that.
    pub(crate) began: Option<WallTime>,
    /// The same, but a forced start keeps the parent's value.
    pub(crate) root_began: Option<WallTime>,
    /// It has been seen with data at an age of ten minutes. A clock that is set back does not undo that.
    pub(crate) is_established: bool,
    /// A client has written to it since it began.
    pub(crate) is_written: bool,
    /// It was forced by a flag that had been left on, so no operator has given up its parent.
    pub(crate) is_unintended: bool,
}

impl Past {
    pub(super) fn merge(&mut self, other: Self) {
        self.began = self.began.or(other.began);
        self.root_began = self.root_began.or(other.root_began);
        self.is_established |= other.is_established;
        self.is_written |= other.is_written;
        self.is_unintended |= other.is_unintended;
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
    pub(crate) past: Past,
    /// The newest write of a client that this member knows of.
    pub(crate) last_write: Option<WallTime>,
    pub(crate) quorum: Option<Quorum>,
    pub(crate) service: Service,
}

impl Profile {
    /// What follows from a standing alone, which is all that version 0.3.0 sends. None if the member
    /// does not know its history yet.
    pub(crate) fn of_standing(
        standing: Standing,
        cluster: ClusterId,
        member: MemberId,
        peer_urls: &[String],
    ) -> Option<Self> {
        let Stage::Member { id: Some(id), .. } = standing.stage else { return None };
        Some(Self {
            id,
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
        })
    }

    /// The history that drew the cluster key. A forced start keeps the key.
    pub(crate) fn root(&self) -> HistoryId {
        match self.standing.stage {
            Stage::Member { root, .. } => root.id(),
            _ => self.id,
        }
    }

    /// Whether it was bootstrapped or restored less than ten minutes ago, or has had no data since.
    pub(super) fn is_new(&self) -> bool {
        self.past.root_began.is_some() && !self.past.is_established
    }

    /// Whether it is new, and began empty.
    pub(super) fn is_young(&self) -> bool {
        self.is_new() && self.standing.foundation() == Some(Foundation::EMPTY)
    }

    /// Limits its texts, and makes them safe to print. The peer URL becomes part of a command.
    pub(super) fn sanitized(mut self) -> Self {
        let is_plain = |it: &char| it.is_alphanumeric() || "+-./:[]_%".contains(*it);
        self.client_urls.truncate(CLIENT_URLS_MAX);
        for text in self.client_urls.iter_mut().chain([&mut self.name, &mut self.peer_url]) {
            *text = text.chars().filter(is_plain).take(TEXT_CHARS_MAX).collect();
        }
        self
    }

    fn received(mut self, offset: i64) -> Self {
        let quorum =
            self.quorum.iter_mut().flat_map(|it| [&mut it.since, &mut it.heard, &mut it.led]);
        let others = [&mut self.past.began, &mut self.past.root_began, &mut self.last_write];
        for time in others.into_iter().flatten().chain(quorum) {
            time.0 = time.0.saturating_add(offset);
        }
        self.sanitized()
    }
}

/// What a member sends in each handshake, and to its own peers from time to time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Announcement {
    pub(crate) sent: WallTime,
    pub(crate) profile: Profile,
    pub(crate) disputes: Vec<Dispute>,
}

impl Announcement {
    /// Converts it to the receiver's clock, and applies the limits.
    pub(super) fn received(self, now: WallTime) -> Self {
        let offset = now.0.saturating_sub(self.sent.0);
        let disputes = self.disputes.into_iter().take(DISPUTES_MAX);
        let disputes = disputes.map(|it| Dispute { rival: it.rival.received(offset), ..it });
        Self { sent: now, profile: self.profile.received(offset), disputes: disputes.collect() }
    }
}

impl From<Profile> for Announcement {
    fn from(profile: Profile) -> Self {
        Self { sent: WallTime(0), profile, disputes: Vec::new() }
    }
}
