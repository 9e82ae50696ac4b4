//! The record of what has disturbed which member, and when.
//!
//! A timeout, refusal, warning or election is a *symptom*. Its [`Need`] lists the causes that fit it, and the
//! members that they must have affected. A cause counts while it lasts, and for a bounded time after that.
//!
//! `survey` reads most causes from the state of the world, so a new fault that cuts links, slows disks or ends
//! processes needs no code here. Actors report the other causes with [`World::disturb`].

mod cause;
mod elections;
mod survey;

use std::collections::BTreeMap;

use crate::chance::nanos;
use crate::check::{Rule, Verdict};
use crate::describe::Time;
use crate::fleet::machine::address_of;
use crate::world::World;
pub(crate) use cause::{Cause, Causes, DELAYS};
pub(crate) use survey::{after_turn, survey, survey_if_due};

/// The members that a cause must have affected, as seen from the member with the symptom.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Scope {
    Own,
    /// The member, a recent leader, or enough voters that the rest have no quorum.
    Service,
    /// The member itself, any member in its member list, or its leader. The leader may be missing from the
    /// list if it was removed and is still transferring leadership.
    Listed,
    /// The member itself or a recent leader, also a removed one, whose response may still be under way.
    RecentLeader,
    /// Any machine, also one of another cluster.
    Any,
}

/// What can explain a symptom.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Need<'a> {
    pub(crate) rule: Rule,
    /// The possible causes, each with the members that it must have affected. One match is enough.
    pub(crate) causes: &'a [(Scope, &'a [Cause])],
    /// How long the product may take to report the symptom, in nanoseconds.
    pub(crate) delay: u64,
}

/// When a disturbance was first and last seen.
#[derive(Clone, Copy, Debug)]
struct Span {
    from: u64,
    until: u64,
}

/// What has happened to one machine.
#[derive(Debug, Default)]
struct Record {
    /// Symptoms are judged when they occur, so only the newest span of each cause matters.
    spans: BTreeMap<Cause, Span>,
    /// The causes that stay active until the simulated client or operator that began them ends them.
    lasting: Causes,
    led_until: Option<u64>,
    progress: survey::Progress,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Disturbances {
    records: BTreeMap<usize, Record>,
    /// The elections of each history (a group of members that share one Raft log).
    elections: BTreeMap<usize, elections::Elections>,
    surveyed_at: u64,
}

impl Disturbances {
    fn of(&mut self, seat: usize) -> &mut Record {
        self.records.entry(seat).or_default()
    }

    /// Records that `cause` affects the member on machine `seat` now.
    pub(crate) fn note(&mut self, now: u64, cause: Cause, seat: usize) {
        let previous = self.surveyed_at;
        let span = self.of(seat).spans.entry(cause).or_insert(Span { from: now, until: now });
        *span = Span { from: if span.until < previous { now } else { span.from }, until: now };
    }

    /// Begins or ends a cause that the state of the world does not show.
    pub(crate) fn set(&mut self, now: u64, cause: Cause, seat: usize, is_on: bool) {
        if is_on || self.of(seat).lasting.has(cause) {
            self.note(now, cause, seat);
        }
        self.of(seat).lasting.set(cause, is_on);
    }

    /// When the cause last affected this member.
    fn last(&self, cause: Cause, seat: usize) -> Option<u64> {
        Some(self.records.get(&seat)?.spans.get(&cause)?.until)
    }

    /// Lists the newest disturbances of the kinds in `need`, for a failure message.
    fn describe(&self, need: &Need<'_>) -> String {
        let fits = |cause| need.causes.iter().any(|(_, causes)| causes.contains(cause));
        let mut spans = Vec::new();
        for (seat, record) in &self.records {
            spans.extend(record.spans.iter().filter(|it| fits(it.0)).map(|it| (seat, it.0, it.1)));
        }
        spans.sort_by_key(|(.., span)| span.until);
        let texts = spans.iter().rev().take(12).map(|(seat, cause, span)| {
            format!("{cause:?} at m{seat} from {} to {}", Time(span.from), Time(span.until))
        });
        if spans.is_empty() { "none".into() } else { Vec::from_iter(texts).join(", ") }
    }
}

/// Requires a cause for a symptom at this member. `since` is when the request was sent, or else the present.
pub(crate) fn explain(
    world: &mut impl World,
    (seat, since): (usize, u64),
    need: &Need<'_>,
    symptom: impl FnOnce() -> String,
) -> Verdict {
    let found = find_cause(world, (seat, since), need);
    need.rule.require_unless(found == Found::OnlyWeather, found == Found::Cause, || {
        let newest = world.stage().disturbances.describe(need);
        format!("{}. Nothing explains that. Disturbances of a fitting kind: {newest}", symptom())
    })
}

/// What explains a symptom.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Found {
    #[default]
    Nothing,
    OnlyWeather,
    Cause,
}

fn find_cause(world: &mut impl World, symptom: (usize, u64), need: &Need<'_>) -> Found {
    survey(world);
    if is_met(world, symptom, need, Some(Cause::Weather)) {
        Found::Cause
    } else if is_met(world, symptom, need, None) {
        Found::OnlyWeather
    } else {
        Found::Nothing
    }
}

/// Whether any disturbance meets this need, even if only `Weather` (a generally poor network or disk).
pub(crate) fn has_cause(world: &mut impl World, symptom: (usize, u64), need: &Need<'_>) -> bool {
    find_cause(world, symptom, need) != Found::Nothing
}

fn is_met<W: World>(
    world: &mut W,
    (seat, since): (usize, u64),
    need: &Need<'_>,
    ignored: Option<Cause>,
) -> bool {
    let (stage, member) = world.at(seat);
    let (all, timeout) = (&*stage.disturbances, nanos(stage.swarm.knobs.election_timeout));
    let members = member.replica.into_iter().flat_map(|it| it.membership().members.values());
    let listed = Vec::from_iter(
        members.filter_map(|it| Some((address_of(it.peer_urls.first()?)?.0, !it.is_learner))),
    );
    let leader = member.history.and_then(|it| all.elections.get(&it)?.leader);
    let is_recent = |cause: Cause, until: Option<u64>| {
        let aftermath = cause.aftermath(timeout, W::RECONNECTION).map_or(0, |it| it + need.delay);
        Some(cause) != ignored && until.is_some_and(|until| since <= until + aftermath)
    };
    let has_led = |at| is_recent(Cause::Down, all.records.get(&at).and_then(|it| it.led_until));
    need.causes.iter().any(|(scope, causes)| {
        let is_hit = |at: usize| causes.iter().any(|it| is_recent(*it, all.last(*it, at)));
        let voters = || listed.iter().filter(|(_, votes)| *votes).map(|(at, _)| *at);
        is_hit(seat)
            || match scope {
                Scope::Own => false,
                Scope::Service => {
                    let hit = voters().filter(|at| is_hit(*at)).count();
                    2 * hit >= voters().count().max(1)
                        || listed.iter().any(|(at, _)| has_led(*at) && is_hit(*at))
                }
                // A response can be judged after its member has stopped, when the member list is gone.
                Scope::Listed
                    if listed.is_empty() && all.last(Cause::Down, seat) >= Some(since) =>
                {
                    all.records.keys().any(|at| is_hit(*at))
                }
                Scope::Listed => listed.iter().map(|(at, _)| *at).chain(leader).any(is_hit),
                Scope::RecentLeader => all.records.keys().any(|at| has_led(*at) && is_hit(*at)),
                Scope::Any => all.records.keys().any(|at| is_hit(*at)),
            }
    })
}
