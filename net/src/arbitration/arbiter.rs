//! One member's part: it keeps its profile and its record up to date, and applies the decisions.

use std::collections::BTreeMap;

use quorra_core::history::{Conflict, HistoryId};
use quorra_core::identity::MemberId;
use quorra_core::replica::Replica;
use quorra_core::time::{Duration, Instant, Now, WallTime};

use super::continuity::Continuity;
use super::decision::{self, Contact, Decision, RECENT, Reason, Verdict};
use super::profile::{Announcement, Past, Profile, Service};
use super::{DISPUTES_MAX, Encounter, Explanation, Outcome, Record, RecordStore, Route, Settings};
use crate::peer::Links;

/// Members redial each other within 1.5 seconds.
const LISTEN_TIME: Duration = Duration::from_secs(2);
/// A history that has not been heard for so long has gone.
const SILENCE: Duration = Duration::from_secs(4);
/// Two histories that still serve after so long are not about to decide.
const DECISION_TIME: Duration = Duration::from_secs(3);
const REVIEW_INTERVAL: Duration = Duration::from_millis(250);
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(2);
/// A connected peer announces itself within this time.
const LEARN_TIME: Duration = Duration::from_millis(2_500);
/// More than a cluster has members.
const EARLY_MAX: usize = 32;

const YIELDED: &str = "this member serves no clients, because it has met another history of its \
                       cluster. Run quorractl doctor";
const LISTENING: &str = "this member is new, and checks whether another cluster expects it";

/// Another history that this process has heard.
#[derive(Debug)]
struct Sighting {
    rival: Profile,
    verdict: Option<Verdict>,
    first: Instant,
    last: Instant,
    suspends: bool,
}

#[derive(Default)]
pub(crate) struct Arbiter {
    record: Record,
    stored: Record,
    store: Option<Box<dyn RecordStore>>,
    /// `--overrule-history`, until it has taken effect.
    overrule: Option<HistoryId>,
    continuity: Continuity,
    sightings: BTreeMap<HistoryId, Sighting>,
    /// What its peers announced before this member knew its history.
    early: BTreeMap<MemberId, Announcement>,
    /// A snapshot does not show the age of its history, which would then count as established. So a new
    /// member announces and decides nothing until this time, or until a peer has reported the age.
    learns_until: Option<Instant>,
    started: WallTime,
    last_suspended: Instant,
    listens_until: Option<Instant>,
    next_review: Instant,
    next_announcement: Instant,
}

impl Arbiter {
    pub(crate) fn new(
        settings: Settings,
        store: Option<Box<dyn RecordStore>>,
        replica: &Replica,
        now: Now,
    ) -> Self {
        let (stored, mut record) = (settings.record.clone(), settings.record);
        if let Some(history) = replica.state().history().filter(|_| settings.is_forced) {
            let was_forced = record.past.began != record.past.root_began;
            let is_unintended = was_forced && record.had_force_flag;
            let past =
                Past { began: Some(now.wall), is_written: false, is_unintended, ..record.past };
            record.begin(history.id, past);
        }
        record.awaits_confirmation |= settings.join.is_none()
            && replica.standing().is_restored()
            && replica.state().history().is_none();
        // An earlier version has run here, and the history's age is unknown.
        if let Some(own) = describe(replica).filter(|it| record.history != Some(it.id)) {
            record.begin(own.id, Past::default());
        }
        record.had_force_flag = settings.has_force_flag;
        record.overruled.take_if(|it| Some(*it) != settings.overrule);
        let listens = (settings.may_be_wiped || record.was_suspended) && is_alone(replica);
        Self {
            overrule: settings.overrule.filter(|_| record.overruled.is_none()),
            record,
            stored,
            store,
            started: now.wall,
            last_suspended: now.monotonic,
            listens_until: listens.then(|| now.monotonic + LISTEN_TIME),
            ..Self::default()
        }
    }

    /// Why this member serves no clients, if so.
    pub(crate) fn refusal(&self) -> Option<&'static str> {
        self.is_withdrawn().then_some(YIELDED).or_else(|| self.listens_until.map(|_| LISTENING))
    }

    /// Whether it has yielded, or is suspended.
    pub(crate) fn is_withdrawn(&self) -> bool {
        self.service() != Service::Serving
    }

    pub(crate) fn has_yielded(&self) -> bool {
        self.record.has_yielded()
    }

    fn service(&self) -> Service {
        match self.sightings.values().any(|it| it.suspends) {
            _ if self.record.has_yielded() => Service::Yielded,
            true => Service::Suspended,
            false => Service::Serving,
        }
    }

    /// Whether [`Self::advance`] is due. An idle member is not woken for that.
    pub(crate) fn is_due(&self, now: Instant) -> bool {
        now >= self.next_review
    }

    /// When the member may serve or decide again.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let is_waiting = self.listens_until.or(self.learns_until).is_some()
            || self.service() == Service::Suspended;
        is_waiting.then_some(self.next_review)
    }

    /// Takes what the links have heard, decides, and gives them this member's announcement.
    pub(crate) fn advance(&mut self, now: Now, replica: &Replica, links: &mut Links) {
        self.pass_time(now.monotonic);
        let heard = links.quorum_heard(now.monotonic).map(|it| now.wall - now.monotonic.since(it));
        let has_leader = replica.raft().leader().is_some();
        if self.has_yielded() {
            // A quorum that serves no clients must not outlast another one later.
            self.continuity = Continuity::default();
        }
        self.continuity.observe(now.wall, heard, has_leader, replica.election_timeout());
        let mut ours = self.profile(now, replica);
        if let Some(own) = ours.as_ref().filter(|_| !self.early.is_empty()) {
            for early in std::mem::take(&mut self.early).values() {
                self.learn(now.wall, own, early);
            }
            ours = self.profile(now, replica);
        }
        while let Some(mut encounter) = links.next_encounter() {
            encounter.announcement = encounter.announcement.received(now.wall);
            let is_from_peer = encounter.is_trusted && encounter.route != Route::Call;
            match &ours {
                None => self.meet_without_history(now.monotonic, encounter, replica, links),
                Some(own) if own.id != encounter.announcement.profile.id => {
                    if self.learns_until.is_none() {
                        self.meet(now, own, encounter, replica);
                    }
                }
                Some(own) if is_from_peer => self.learn(now.wall, own, &encounter.announcement),
                Some(_) => {}
            }
            ours = self.profile(now, replica);
        }
        self.apply_overrule();
        let has_news = self.save();
        let Some(ours) = ours.filter(|_| self.learns_until.is_none()) else { return };
        let profile = Profile { service: self.service(), ..ours };
        let disputes = self.record.disputes.clone();
        links.set_announcement(
            &Announcement { sent: now.wall, profile, disputes },
            self.has_yielded(),
        );
        if has_news || now.monotonic >= self.next_announcement {
            self.next_announcement = now.monotonic + ANNOUNCE_INTERVAL;
            links.announce(now.monotonic);
        }
    }

    fn pass_time(&mut self, now: Instant) {
        self.next_review = now + REVIEW_INTERVAL;
        self.listens_until.take_if(|until| *until <= now);
        self.learns_until.take_if(|until| *until <= now);
        self.sightings.retain(|_, it| now < it.last + RECENT);
        self.sightings.values_mut().for_each(|it| it.suspends &= now < it.last + SILENCE);
        self.record.was_suspended &= now < self.last_suspended + RECENT;
    }

    /// Stores the record. Returns whether it has changed.
    fn save(&mut self) -> bool {
        let has_changed = self.record != self.stored;
        if has_changed {
            self.stored.clone_from(&self.record);
            self.store.iter_mut().for_each(|store| store.store(&self.record));
        }
        has_changed
    }

    /// Updates what is known about this member's history, and returns it.
    fn profile(&mut self, now: Now, replica: &Replica) -> Option<Profile> {
        let profile = describe(replica)?;
        if self.record.history != Some(profile.id) {
            // A key without a foundation was drawn by an upgraded cluster, which is older than it.
            let age = profile.standing.foundation().and_then(|_| replica.since_cluster_key(now));
            let is_from_snapshot = age.is_none() && profile.standing.foundation().is_some();
            self.learns_until = is_from_snapshot.then(|| now.monotonic + LEARN_TIME);
            let root_began = age.map(|age| now.wall - age);
            let began = root_began.filter(|_| profile.id == profile.root());
            self.record.begin(profile.id, Past { began, root_began, ..Past::default() });
        }
        let last_write = replica.since_client_write(now).map(|idle| now.wall - idle);
        let is_disputed = self.record.was_suspended || self.record.has_yielded();
        let past = &mut self.record.past;
        // The log of a forced history begins with its parent's writes. Any other may be written before its key.
        let inherited_until = past.began.filter(|_| profile.id != profile.root());
        past.is_written |= past.began.is_some() && last_write > inherited_until;
        past.is_established |= !is_disputed
            && profile.has_data
            && past.root_began.is_some_and(|began| began + RECENT <= now.wall);
        let (past, quorum, service) = (*past, self.continuity.quorum(), self.service());
        Some(Profile { past, last_write, quorum, service, ..profile })
    }

    /// A restored member accepts a history that has had a quorum since this start. A host that the
    /// restore has missed has none.
    fn meet_without_history(
        &mut self,
        now: Instant,
        encounter: Encounter,
        replica: &Replica,
        links: &mut Links,
    ) {
        let theirs = &encounter.announcement.profile;
        if theirs.cluster != replica.membership().cluster {
            return;
        }
        let conflict = replica.standing().conflict(&theirs.standing);
        let is_running = theirs.quorum.is_some_and(|it| it.heard > self.started)
            && theirs.service == Service::Serving;
        // Without any key, a member has to believe those that call in its cluster's name.
        let is_believed = encounter.is_trusted || !(links.has_key() || links.has_confirmed());
        if conflict == Some(Conflict::Unconfirmed) && is_running && is_believed {
            links.confirm_history(now, theirs.root());
        }
        let may_be_own = matches!(conflict, None | Some(Conflict::Unconfirmed));
        if may_be_own && encounter.is_trusted && encounter.route != Route::Call {
            self.early.insert(theirs.member, encounter.announcement);
            if self.early.len() > EARLY_MAX {
                self.early.pop_last();
            }
        }
    }

    /// Takes over what a peer of the same history knows.
    fn learn(&mut self, now: WallTime, ours: &Profile, announcement: &Announcement) {
        if announcement.profile.id != ours.id {
            return;
        }
        self.record.past.merge(announcement.profile.past);
        self.learns_until.take_if(|_| self.record.past.root_began.is_some());
        self.continuity.merge(announcement.profile.quorum);
        for dispute in &announcement.disputes {
            let verdict = match self.record.verdict(dispute.rival.id) {
                Some(_) => dispute.verdict,
                None => decision::review(dispute.verdict, ours, &dispute.rival, now),
            };
            self.record.add(&dispute.rival, verdict);
        }
    }

    fn meet(&mut self, now: Now, ours: &Profile, encounter: Encounter, replica: &Replica) {
        let Encounter { announcement, route, is_trusted } = encounter;
        let (theirs, disputes) = (announcement.profile, announcement.disputes);
        let held = self.record.verdict(theirs.id);
        let offered = disputes.iter().find(|it| it.rival.id == ours.id).map(|it| it.verdict);
        let offered = offered.filter(|it| decision::binds(*it, ours, &theirs));
        let fresh = decision::decide(ours, &theirs, contact(route, &theirs, replica), now.wall);
        let mut verdict = match (held, offered, fresh) {
            (Some(_), _, _) => held.max(offered.filter(|_| is_trusted)),
            (None, Some(offered), _) => Some(decision::review(offered, ours, &theirs, now.wall)),
            (None, None, Decision::Verdict(verdict)) => Some(verdict),
            (None, None, Decision::Suspend | Decision::Open) => None,
        };
        // Only the side that dials can see that the two are related.
        if let (Some(verdict), Decision::Verdict(fresh)) = (&mut verdict, fresh) {
            verdict.is_related |= fresh.is_related;
        }
        let before = self.sightings.remove(&theirs.id);
        // A call says nothing about where the caller runs, so it changes no earlier result.
        let was_suspended = before.as_ref().is_some_and(|it| it.suspends);
        let lacks_quorum = is_trusted && fresh == Decision::Suspend
            || was_suspended && ours.quorum.is_none() && theirs.quorum.is_some();
        let suspends = match verdict {
            Some(verdict) if is_trusted => {
                self.record.add(&theirs, verdict);
                // The other history rejects an old verdict while its winner has no quorum.
                verdict.winner == ours.id
                    && !decision::binds(verdict, &theirs, ours)
                    && theirs.service == Service::Serving
                    && lacks_quorum
            }
            Some(verdict) => {
                let may_be_mistake = ours.is_young()
                    || ours.is_new()
                        && matches!(verdict.reason, Reason::Outlasted | Reason::Overruled(_));
                held.is_none() && verdict.winner == theirs.id && may_be_mistake && is_alone(replica)
            }
            None => lacks_quorum,
        };
        let last = now.monotonic;
        if suspends {
            (self.record.was_suspended, self.last_suspended) = (true, last);
        }
        let first = before.filter(|it| last < it.last + SILENCE).map_or(last, |it| it.first);
        self.sightings
            .insert(theirs.id, Sighting { rival: theirs, verdict, first, last, suspends });
        if self.sightings.len() > DISPUTES_MAX {
            let oldest = self.sightings.values().min_by_key(|it| (it.suspends, it.last));
            let oldest = oldest.map(|it| it.rival.id);
            self.sightings.retain(|id, _| Some(*id) != oldest);
        }
    }

    /// Reverses every verdict against this history, if the operator has named one of the winners.
    fn apply_overrule(&mut self) {
        let Some((named, own)) = self.overrule.zip(self.record.history) else { return };
        let stored = self.record.disputes.iter().filter(|it| it.is_lost());
        let mut lost = Vec::from_iter(stored.map(|it| (it.rival.clone(), it.verdict)));
        // A history that is suspended for its lack of quorum has no verdict yet.
        let implied = Verdict { reason: Reason::FewerVoters, winner: named, is_related: true };
        let suspending = self.sightings.get(&named).filter(|it| it.suspends);
        lost.extend(suspending.map(|it| (it.rival.clone(), it.verdict.unwrap_or(implied))));
        if lost.iter().any(|(rival, _)| rival.id == named) {
            lost.iter().for_each(|(rival, verdict)| self.record.add(rival, verdict.overruled(own)));
            self.sightings.remove(&named);
            (self.record.overruled, self.record.was_suspended) = (self.overrule.take(), false);
        }
    }

    /// One explanation for each other history that the operator must know of, the most urgent first.
    pub(crate) fn explanations(
        &self,
        now: Instant,
        replica: &Replica,
    ) -> Vec<(HistoryId, Explanation)> {
        let is_quiet = self.sightings.is_empty() && !self.has_yielded();
        let Some(ours) = (!is_quiet).then(|| describe(replica)).flatten() else {
            return Vec::new();
        };
        let ours = Profile { quorum: self.continuity.quorum(), service: self.service(), ..ours };
        let mut all = Vec::new();
        for Sighting { rival, verdict, first, last, .. } in self.sightings.values() {
            let mut explanation =
                Explanation::new(&ours, rival, self.record.verdict(rival.id).or(*verdict));
            explanation.is_over = now >= *last + SILENCE;
            let is_reported = match explanation.outcome {
                Outcome::Won => true,
                Outcome::Lost => !explanation.is_over,
                Outcome::Split => !explanation.is_over && *last >= *first + DECISION_TIME,
            };
            all.extend(is_reported.then_some((rival.id, explanation)));
        }
        if all.iter().all(|(_, it)| it.outcome != Outcome::Lost) {
            let lost = self.record.disputes.iter().rfind(|it| it.is_lost());
            all.extend(lost.map(|it| it.rival.id).zip(explain(&self.record, replica)));
        }
        all.sort_by_key(|(_, it)| (it.is_over, it.outcome != Outcome::Lost));
        all
    }
}

/// Why the member with this record and this data serves no clients, if its history has yielded.
#[must_use]
pub fn explain(record: &Record, replica: &Replica) -> Option<Explanation> {
    let lost = record.disputes.iter().rfind(|it| it.is_lost())?;
    let ours = Profile { service: Service::Yielded, ..describe(replica)? };
    Some(Explanation::new(&ours, &lost.rival, Some(lost.verdict)))
}

/// The part of a profile that follows from the replica's state.
fn describe(replica: &Replica) -> Option<Profile> {
    let (state, membership, own) = (replica.state(), replica.membership(), replica.member());
    let urls = own.map_or(&[][..], |own| &own.peer_urls);
    let mut profile =
        Profile::of_standing(replica.standing(), membership.cluster, replica.id(), urls)?;
    if let Some(own) = own.filter(|own| !own.name.is_empty()) {
        profile.name.clone_from(&own.name);
        profile.client_urls.clone_from(&own.client_urls);
    }
    profile.parent = state.history().and_then(|it| it.parent).map(|it| it.id);
    profile.voters = membership.members.values().filter(|it| !it.is_learner).count();
    profile.has_data =
        replica.is_loading_snapshot() || !state.is_unused() || replica.has_unapplied_writes();
    Some(profile.sanitized())
}

fn is_alone(replica: &Replica) -> bool {
    replica.membership().members.len() == 1
}

fn contact(route: Route, theirs: &Profile, replica: &Replica) -> Contact {
    let Route::Address(id) = route else { return Contact::Incidental };
    let Some(listed) = replica.membership().members.get(&id) else { return Contact::Incidental };
    let has_same_id = theirs.member == id;
    let is_same_host =
        has_same_id || theirs.client_urls.iter().any(|url| listed.client_urls.contains(url));
    match listed.client_urls.is_empty() {
        true if has_same_id || !listed.is_learner => Contact::Unstarted { has_same_id },
        false if is_same_host => Contact::Replaced { has_same_name: theirs.name == listed.name },
        _ => Contact::Incidental,
    }
}
