//! Checks that leadership stops moving on a steady network.

use std::collections::BTreeSet;

use super::{Rule, Verdict};

/// Checks the sequence of leaders while the network did not change. A leader then transfers leadership only
/// to a better candidate (by priority, connectivity or latency), so no member may lead twice. The
/// positions in `excused` may repeat an earlier leader.
pub(crate) fn check_rests(leaders: &[usize], excused: &BTreeSet<usize>) -> Verdict {
    let mut judged = (1..leaders.len()).filter(|place| !excused.contains(place));
    let returns = judged.any(|place| leaders[..place].contains(&leaders[place]));
    Rule::LeaderRests
        .require(!returns, || format!("the leaders on a steady network were {leaders:?}"))
}
