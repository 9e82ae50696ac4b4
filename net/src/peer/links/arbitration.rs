//! Gives the arbiter, which resolves split brains, access to the peer connections. Each method calls the
//! inherent one of the same name.

use quorra_core::history::HistoryId;
use quorra_core::identity::MemberId;
use quorra_core::time::Instant;

use super::Links;
use crate::arbitration::{Announcement, Encounter, PeerLinks};

impl PeerLinks for Links {
    fn next_encounter(&mut self) -> Option<Encounter> {
        Self::next_encounter(self)
    }

    fn set_announcement(&mut self, now: Instant, announcement: &Announcement, has_yielded: bool) {
        Self::set_announcement(self, now, announcement, has_yielded);
    }

    fn announce(&mut self, now: Instant) {
        Self::announce(self, now);
    }

    fn abstain(&mut self, abstains: bool) {
        Self::abstain(self, abstains);
    }

    fn quorum_heard(&self, now: Instant) -> Option<Instant> {
        Self::quorum_heard(self, now)
    }

    fn is_running(&self, id: MemberId) -> bool {
        Self::is_running(self, id)
    }

    fn has_secret(&self) -> bool {
        Self::has_secret(self)
    }

    fn has_key(&self) -> bool {
        Self::has_key(self)
    }

    fn has_confirmed(&self) -> bool {
        Self::has_confirmed(self)
    }

    fn confirm_history(&mut self, now: Instant, root: HistoryId) {
        Self::confirm_history(self, now, root);
    }

    fn reject_history(&mut self, now: Instant, root: HistoryId) {
        Self::reject_history(self, now, root);
    }
}
