//! Decides whether this member may serve clients: it collects announcements, applies module `decision` to
//! each, and stores the verdicts. The [parent module](super) defines these terms.

use std::collections::BTreeMap;

use quorra_core::history::HistoryId;
use quorra_core::identity::MemberId;
use quorra_core::replica::Replica;
use quorra_core::time::{Duration, Instant};

use super::decision::{Cause, Decision, decide};
use super::profile::{Announcement, Listed, MEMBERS_MAX, Profile, Quorum, Service};
use super::record::{Dispute, Successor};
use super::{
    Contacts, DISPUTES_MAX, Encounter, Explanation, Outcome, Record, RecordStore, Route, Settings,
};

/// How long a sole voter that may have been wiped, or was paused, waits for peers to connect before it
/// serves. Members redial each other within 1.5 seconds.
const LISTEN_TIME: Duration = Duration::from_secs(2);
/// A member that has not been heard for so long has gone.
const SILENCE: Duration = Duration::from_secs(4);
/// Two histories that still serve after so long are reported.
const DECISION_TIME: Duration = Duration::from_secs(3);
/// A member that has yielded soon exits. `doctor` keeps showing how to rejoin it for this long.
const REPORT_TIME: Duration = Duration::from_secs(600);
const REVIEW_INTERVAL: Duration = Duration::from_millis(250);
const SIGHTINGS_MAX: usize = 64;

const YIELDED: &str = "this member serves no clients, because it has met another history of its \
                       cluster. Run quorractl doctor";
const LISTENING: &str = "this member is new, and checks whether another cluster expects it";

/// The last announcement of a member, of any history.
#[derive(Debug)]
struct Sighting {
    encounter: Encounter,
    first: Instant,
    last: Instant,
    pauses: Option<Cause>,
}

impl Sighting {
    fn profile(&self) -> &Profile {
        &self.encounter.announcement.profile
    }

    fn is_current(&self, now: Instant) -> bool {
        now < self.last + SILENCE
    }
}

#[derive(Default)]
pub(crate) struct Arbiter {
    record: Record,
    stored: Record,
    store: Option<Box<dyn RecordStore>>,
    /// `--overrule-history`, until it has taken effect.
    overrule: Option<HistoryId>,
    /// The key has the route and the trust, so that no caller can displace a response from a dialed address.
    sightings: BTreeMap<(HistoryId, MemberId, Route, bool), Sighting>,
    /// This member, as of the last review.
    own: Option<Profile>,
    has_serving_peer: bool,
    pub(crate) started: Instant,
    listens_until: Option<Instant>,
    /// When [`Self::advance`] is due. An idle member is not woken for that.
    pub(crate) next_review: Instant,
}

impl Arbiter {
    pub(crate) fn new(
        settings: Settings,
        store: Option<Box<dyn RecordStore>>,
        replica: &Replica,
        now: Instant,
    ) -> Self {
        let (stored, mut record) = (settings.record.clone(), settings.record);
        if replica.standing().is_final() {
            record.describe(Profile::of(replica).id);
        }
        // A guess of version 0.4.0 in this history's favor must not outweigh a proof.
        record.disputes.retain(|it| it.is_lost() || it.verdict.is_operators());
        record.awaits_confirmation |= settings.join.is_none()
            && replica.standing().is_restored()
            && replica.state().history().is_none();
        record.had_force_flag = settings.has_force_flag;
        record.overruled.take_if(|it| Some(*it) != settings.overrule);
        let is_alone = replica.raft().configuration().is_sole_voter(replica.id());
        let listens = (settings.may_be_wiped || record.was_suspended) && is_alone;
        Self {
            overrule: settings.overrule.filter(|_| record.overruled.is_none()),
            record,
            stored,
            store,
            started: now,
            listens_until: listens.then(|| now + LISTEN_TIME),
            ..Self::default()
        }
    }

    /// Why this member serves no clients, if so.
    pub(crate) fn refusal(&self) -> Option<&'static str> {
        self.is_withdrawn().then_some(YIELDED).or_else(|| self.listens_until.map(|_| LISTENING))
    }

    /// Whether it has yielded, or is paused.
    pub(crate) fn is_withdrawn(&self) -> bool {
        self.service() != Service::Serving
    }

    /// Whether this member must not change data as the leader. A heuristic verdict of version 0.4.0 is exempt
    /// while peers still serve, because their clients need leases to expire.
    pub(crate) fn is_frozen(&self) -> bool {
        self.is_withdrawn() && !(self.has_serving_peer && self.record.has_only_guessed())
    }

    /// Whether this member must give no quorum to its peers, which do not hear why it has paused.
    pub(crate) fn abstains(&self) -> bool {
        self.service() == Service::Suspended && self.has_serving_peer
    }

    fn service(&self) -> Service {
        match self.sightings.values().any(|it| it.pauses.is_some()) {
            _ if self.record.has_yielded() => Service::Yielded,
            true => Service::Suspended,
            false => Service::Serving,
        }
    }

    /// The next review, if the member is paused or still listening for peers, and so may begin to serve then.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        (self.listens_until.is_some() || self.record.was_suspended).then_some(self.next_review)
    }

    /// Decides whether to serve, and returns this member's announcement.
    pub(crate) fn advance(
        &mut self,
        now: Instant,
        replica: &Replica,
        peers: &Contacts,
    ) -> Announcement {
        self.next_review = now + REVIEW_INTERVAL;
        self.listens_until.take_if(|until| *until <= now);
        self.sightings.retain(|_, it| {
            it.is_current(now)
                || it.profile().service == Service::Yielded && now < it.last + REPORT_TIME
        });
        let mut ours = self.describe(now, replica, peers);
        if ours.profile.standing.is_final() {
            self.record.describe(ours.profile.id);
        }
        self.review(now, &ours, peers.has_peer_secret);
        self.apply_overrule(&ours.profile);
        ours.profile.service = self.service();
        self.record.was_suspended = ours.profile.service == Service::Suspended
            || self.record.was_suspended && now < self.started + SILENCE;
        // A blank or damaged record makes the next start listen again, so it stays until this one has listened.
        let keeps_blank = self.stored.history.is_none() && self.refusal() == Some(LISTENING);
        if self.record != self.stored && !keeps_blank {
            self.stored.clone_from(&self.record);
            self.store.iter_mut().for_each(|store| store.store(&self.record));
        }
        let own = self.own.insert(ours.profile.clone());
        let is_ahead = |it: &Profile| it.id == own.id && it.standing.applied > own.standing.applied;
        let may_lag =
            own.quorum.is_none() || self.sightings.values().any(|it| is_ahead(it.profile()));
        self.record.announce(&mut ours, may_lag);
        ours.sanitize();
        ours
    }

    pub(crate) fn remember(&mut self, now: Instant, mut encounter: Encounter) {
        encounter.announcement.disputes.append(&mut encounter.announcement.evidence.unconfirmed);
        encounter.announcement.sanitize();
        let theirs = &encounter.announcement.profile;
        let key = (theirs.id, theirs.member, encounter.route, encounter.is_trusted);
        let earlier = self.sightings.get(&key).filter(|it| it.is_current(now));
        let first = earlier.map_or(now, |it| it.first);
        self.sightings.insert(key, Sighting { encounter, first, last: now, pauses: None });
        let ranks = self.sightings.iter().map(|(key, it)| (it.encounter.is_trusted, it.last, *key));
        if ranks.len() > SIGHTINGS_MAX {
            self.sightings.remove(&ranks.min().map_or(key, |(.., key)| key));
        }
    }

    /// This member's announcement, before it has decided anything.
    fn describe(&self, now: Instant, replica: &Replica, peers: &Contacts) -> Announcement {
        let (mut ours, state) = (Announcement::from(Profile::of(replica)), replica.state());
        ours.profile.quorum = peers.quorum_heard.map(|heard| Quorum::heard(now.since(heard)));
        ours.evidence.members = Vec::from_iter(state.membership().members.values().map(|it| {
            let is_running = peers.running.contains(&it.id);
            Listed::new(it.id, &it.peer_urls, !it.client_urls.is_empty(), is_running)
        }));
        let heard =
            self.sightings.values().flat_map(|it| it.encounter.announcement.ids()).collect();
        ours.evidence.removed = state.removed_and_markers(&heard).take(MEMBERS_MAX).collect();
        ours.evidence.markers = state.descent_markers();
        ours.evidence.writes = replica.key_writes();
        ours.evidence.holds_keys = replica.holds_keys();
        ours
    }

    /// Takes over the verdicts of peers and of the operator, and decides about each other history.
    fn review(&mut self, now: Instant, ours: &Announcement, has_secret: bool) {
        let (own, record) = (&ours.profile, &mut self.record);
        let believes_callers = ours.evidence.members.len() == 1 && !own.is_forced() && !has_secret;
        self.has_serving_peer = false;
        for sighting in self.sightings.values_mut() {
            sighting.pauses = None;
            let Encounter { announcement: ref theirs, route, is_trusted } = sighting.encounter;
            let is_same_cluster = theirs.profile.cluster == own.cluster;
            // Until this member knows its history, any history with the same cluster ID could be its own.
            let is_undecidable = is_same_cluster && !own.standing.is_final();
            if !sighting.is_current(now) || is_undecidable || !(is_trusted || believes_callers) {
                continue;
            }
            if theirs.profile.id == own.id {
                // A caller may run on a copy of a member's data, with verdicts from a recovery drill.
                if is_trusted && !matches!(route, Route::Call(_)) {
                    if route == Route::Link && theirs.profile.service == Service::Serving {
                        self.has_serving_peer = true;
                        record.drop_outdated(ours, theirs);
                    }
                    adopt_verdicts(record, ours, theirs);
                }
                continue;
            }
            let (rival, held) = (&theirs.profile, record.verdict(theirs.profile.id));
            let offered = theirs.verdict(own.id).filter(|it| {
                let binds =
                    it.winner == own.id || is_same_cluster && rival.service != Service::Yielded;
                it.is_operators() && binds && Some(*it) > held
            });
            match (offered, decide(ours, theirs, route)) {
                (Some(verdict), _) if is_trusted => record.add(rival, verdict),
                _ if held.is_some_and(|it| it.is_operators()) => {}
                (Some(verdict), _) if verdict.winner != own.id => {
                    sighting.pauses = Some(Cause::Overruled);
                }
                (_, Decision::Stop(found_at)) if is_trusted => {
                    let (id, applied) = (rival.id, own.standing.applied);
                    let members = theirs.members_since(ours);
                    record.add_successor(rival, Successor { id, found_at, members, applied });
                }
                (_, Decision::Pause(cause)) => sighting.pauses = Some(cause),
                _ => {}
            }
        }
    }

    /// Reverses every verdict against this history, if `--overrule-history` names one that it gives way to.
    fn apply_overrule(&mut self, own: &Profile) {
        let Some(named) = self.overrule.filter(|_| own.standing.is_final()) else { return };
        let stored = self.record.disputes.iter().filter(|it| it.is_lost());
        let mut winners = Vec::from_iter(stored.map(|it| (it.rival.clone(), None)));
        let pausing = self.sightings.values().filter(|it| it.pauses.is_some());
        let theirs = pausing.map(|it| &it.encounter.announcement).find(|it| it.profile.id == named);
        winners.extend(theirs.map(|it| (it.profile.clone(), it.verdict(own.id))));
        if winners.iter().any(|(rival, _)| rival.id == named) {
            winners.iter().for_each(|(rival, offered)| self.record.overrule(own, rival, *offered));
        }
        // Mark the flag as used even if a peer with the same flag has reversed the verdict first. Otherwise
        // it could undo a later decision.
        if self.record.verdict(named).is_some_and(|it| it.winner == own.id) {
            self.record.overruled = self.overrule.take();
        }
    }

    /// One explanation for each other history that the operator must know of, the most urgent first.
    pub(crate) fn explanations(&self, now: Instant) -> Vec<(HistoryId, Explanation)> {
        let Some(own) = &self.own else { return Vec::new() };
        let others = self.sightings.values().filter(|it| it.profile().id != own.id);
        let others = others.filter(|it| own.standing.is_final() || it.pauses.is_some());
        let (others, mut all) = (Vec::from_iter(others), Vec::new());
        for side in others.chunk_by(|one, other| one.profile().id == other.profile().id) {
            let members = side.chunk_by(|a, b| a.profile().member == b.profile().member);
            let newest = members.filter_map(|same| same.iter().max_by_key(|it| it.last));
            let theirs = Vec::from_iter(newest.map(|it| &it.encounter.announcement));
            let cause = side.iter().find_map(|it| it.pauses);
            let mut explanation = Explanation::new(own, &theirs, &self.record, cause);
            explanation.is_over = side.iter().all(|it| !it.is_current(now));
            let has_lasted = side.iter().any(|it| it.last >= it.first + DECISION_TIME);
            let is_settled = explanation.outcome == Outcome::Lost || has_lasted;
            let is_reported =
                explanation.outcome == Outcome::Won || is_settled && !explanation.is_over;
            all.extend(is_reported.then_some((side[0].profile().id, explanation)));
        }
        if all.iter().all(|(_, it)| it.outcome != Outcome::Lost) {
            all.extend(explain_defeat(&self.record, own));
        }
        all.sort_by_key(|(_, it)| (it.is_over, it.outcome != Outcome::Lost));
        all.truncate(DISPUTES_MAX);
        all
    }
}

/// Adopts a peer's proven verdicts and operator decisions, but not the heuristic verdicts of version 0.4.0.
fn adopt_verdicts(record: &mut Record, ours: &Announcement, peer: &Announcement) {
    for Dispute { rival, verdict } in &peer.disputes {
        let proof = peer.evidence.successors.iter().find(|it| it.id == rival.id);
        if verdict.is_operators() {
            record.add(rival, *verdict);
        } else if let Some(proof) = proof.filter(|it| !it.is_outdated(ours)) {
            record.add_successor(rival, proof.clone());
        }
    }
}

/// Why the member with this record and this data serves no clients, if its history has yielded.
#[must_use]
pub fn explain(record: &Record, replica: &Replica) -> Option<Explanation> {
    let own = Profile::of(replica);
    explain_defeat(record, &own).filter(|_| record.history == Some(own.id)).map(|(_, it)| it)
}

fn explain_defeat(record: &Record, own: &Profile) -> Option<(HistoryId, Explanation)> {
    let rival = &record.disputes.iter().rfind(|it| it.is_lost())?.rival;
    Some((rival.id, Explanation::new(own, &[&rival.clone().into()], record, None)))
}
