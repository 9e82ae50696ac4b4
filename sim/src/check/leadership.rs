//! Checks that leadership stops moving on a steady network.

use super::{Rule, Verdict};

/// Checks the sequence of leaders while the network did not change. Leadership only moves to a better placed
/// member, so no member may lead twice.
pub(crate) fn check_rests(leaders: &[usize]) -> Verdict {
    let returns = (1..leaders.len()).any(|place| leaders[..place].contains(&leaders[place]));
    Rule::LeaderRests
        .require(!returns, || format!("the leaders on a steady network were {leaders:?}"))
}
