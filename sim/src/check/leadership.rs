//! Checks that leadership stops moving on a steady network.

use super::{Rule, Verdict};

/// Checks the seats that have led, in order, while the network did not change. Each move is to a
/// better member, so none leads twice.
pub(crate) fn check_rests(leaders: &[usize]) -> Verdict {
    let returns = (1..leaders.len()).any(|place| leaders[..place].contains(&leaders[place]));
    Rule::LeaderRests
        .require(!returns, || format!("the leaders on a steady network were {leaders:?}"))
}
