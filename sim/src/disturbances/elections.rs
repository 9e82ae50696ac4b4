//! Checks that each election after the first is explained by a disturbance, such as an injected fault.
//!
//! An election lasts from the first candidate until there is a leader again, however many terms that takes.

use quorra_core::raft::Term;
use quorra_core::replica::LeaderReason;

use super::{Cause, DELAYS, Found, Need, Scope, find_cause, has_cause};
use crate::check::view::View;
use crate::check::{Rule, Verdict};
use crate::world::World;

/// The disturbances that explain an election. Delays at a minority of the other followers do not.
const CAMPAIGN: Need<'_> = Need {
    rule: Rule::Quiet,
    causes: &[
        (Scope::Service, DELAYS),
        (Scope::Any, &[Cause::Membership, Cause::Transfer]),
        (Scope::Own, &[Cause::Priority]),
    ],
    delay: 0,
};

/// The disturbances that explain an automatic leadership transfer to a voter that reaches more members.
const PLACEMENT: Need<'_> = Need { causes: &[(Scope::Listed, DELAYS)], ..CAMPAIGN };
/// The disturbances that explain an automatic leadership transfer to a voter that seems to have much lower
/// latency to the members.
const DISTANCE: Need<'_> =
    Need { causes: &[(Scope::Own, &[Cause::Drift, Cause::Latency])], ..CAMPAIGN };

/// The elections of one history, that is, of the members that share one Raft log.
#[derive(Debug, Default)]
pub(super) struct Elections {
    term: Term,
    /// The newest leader. It may have failed since.
    pub(super) leader: Option<usize>,
    /// That leader's incarnation when it won.
    leader_incarnation: u64,
    pub(super) is_open: bool,
    /// When the election in progress began, and at which candidate.
    began: (u64, usize),
    /// That candidate's incarnation.
    incarnation: u64,
    found: Found,
    /// The first term of the election in progress, if an automatic transfer had a cause when it began.
    placement_term: Option<Term>,
}

pub(super) fn observe(world: &mut impl World, seat: usize, view: View) -> Verdict {
    let (stage, member) = world.at(seat);
    let (Some(history), Some(replica)) = (member.history, member.replica) else { return Ok(()) };
    let (now, reason, incarnation) = (stage.now, replica.leader_reason(), member.incarnation);
    let known = stage.disturbances.elections.entry(history).or_default();
    let begins = view.term > known.term && !known.is_open && known.leader.is_some();
    known.term = known.term.max(view.term);
    let wins = view.leads && view.term == known.term;
    if wins && known.leader.is_none() {
        (known.leader, known.leader_incarnation) = (Some(seat), incarnation);
    }
    let ends = wins && (begins || known.is_open);
    if begins {
        // Late duplicates of a leader's heartbeats can delay the election until seconds after its restart.
        let (leader, won_in) = (known.leader, known.leader_incarnation);
        let found = match leader.is_some_and(|it| world.at(it).1.incarnation != won_in) {
            true => Found::Cause,
            false => find_cause(world, (seat, now), &CAMPAIGN),
        };
        let may_be_placement = has_cause(world, (seat, now), &PLACEMENT)
            || reason == LeaderReason::Distance && has_cause(world, (seat, now), &DISTANCE);
        let known = world.stage().disturbances.elections.entry(history).or_default();
        (known.is_open, known.placement_term) = (true, may_be_placement.then_some(view.term));
        (known.began, known.incarnation, known.found) = ((now, seat), incarnation, found);
    }
    if !ends {
        return Ok(());
    }
    // If the network reorders messages, the reason for a transfer may arrive after `TimeoutNow`, so the new
    // leader may not know it.
    let may_be_closer = reason == LeaderReason::Distance || world.stage().swarm.weather.reorders;
    let is_closer = has_cause(world, (seat, now), &DISTANCE) && may_be_closer;
    let known = world.stage().disturbances.elections.entry(history).or_default();
    let old = known.leader.replace(seat).unwrap_or(seat);
    (known.is_open, known.leader_incarnation) = (false, incarnation);
    // If a leadership transfer fails, the winner does not know that a transfer started the election. So its
    // `reason` is ignored. It can even win the same term, if the target crashed before that was durable.
    let is_target = (known.began.1, known.incarnation) == (seat, incarnation);
    let is_placement = known.placement_term.is_some_and(|first| {
        first < view.term
            || !is_target
            || matches!(reason, LeaderReason::Reach | LeaderReason::Distance)
    });
    if known.found == Found::OnlyWeather {
        Rule::Quiet.excuse();
        return Ok(());
    }
    let (began, candidate) = known.began;
    Rule::Quiet.require_at(began, known.found == Found::Cause || is_placement || is_closer, || {
        format!(
            "m{candidate} begins an election, although nothing has disturbed it, its leader m{old} or a \
             quorum. Then m{seat} leads because {}",
            reason.describe()
        )
    })
}
