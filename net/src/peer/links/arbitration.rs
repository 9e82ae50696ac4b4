//! Gives the arbiter, which resolves split brains, access to the peer connections. Each method calls the
//! inherent one of the same name.

use quorra_core::identity::MemberId;
use quorra_core::replica::Replica;
use quorra_core::time::{Duration, Instant};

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

    fn review_restore(
        &mut self,
        now: Instant,
        it: &Encounter,
        replica: &Replica,
        uptime: Duration,
    ) {
        Self::review_restore(self, now, it, replica, uptime);
    }
}
