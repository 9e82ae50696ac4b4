//! Checks that leadership stops moving on a steady network.

use super::{Rule, Verdict};

/// Checks the sequence of leaders while the network did not change. A leader then transfers leadership only
/// to a better candidate (by priority, connectivity or latency), so no member may lead twice.
pub(crate) fn check_rests(leaders: &[usize]) -> Verdict {
    let returns = (1..leaders.len()).any(|place| leaders[..place].contains(&leaders[place]));
    Rule::LeaderRests
        .require(!returns, || format!("the leaders on a steady network were {leaders:?}"))
}
