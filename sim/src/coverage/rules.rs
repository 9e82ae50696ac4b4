//! The coverage gate for rules: each must be checked ("judged") often, and waived ("excused") rarely.
//!
//! A rule is a property that the simulator checks. CI runs two simulations: the core world (bare replicas)
//! and the fleet (whole servers). Each rule belongs to one of them, which must check it often enough. The
//! limit on waivers applies to both.

use crate::check::Rule;
use crate::options::World;

const JUDGED_MIN: u64 = 100;

/// The rules that the core world must check, counting the backup simulation that runs along with it. All
/// other rules belong to the fleet.
const OF_CORE: &[Rule] = &[
    Rule::OneVote,
    Rule::SetAside,
    Rule::BackupHealth,
    Rule::BackupSchedule,
    Rule::Encrypted,
    Rule::LastUpload,
    Rule::Fair,
    Rule::Prompt,
    Rule::SlowDisks,
    Rule::StableLeader,
    Rule::Failover,
    Rule::LeaderRests,
];

const EXEMPT: &[(Rule, &str)] = &[(
    Rule::Deterministic,
    "It needs each seed to run twice, which CI does in a step of its own.",
)];
const _: () = assert!(EXEMPT.len() <= 3, "narrow the rule's excuses, or give it more occasions");

/// Adds a line for each rule that this world has counted or must judge. Returns how many miss the gate.
pub(super) fn list(
    world: World,
    tally: impl Fn(Rule) -> [u64; 2],
    lines: &mut Vec<String>,
) -> usize {
    let mut gaps = 0;
    for &rule in Rule::ALL {
        let [judged, excused] = tally(rule);
        let is_home = world == if OF_CORE.contains(&rule) { World::Core } else { World::Fleet };
        if !is_home && judged + excused == 0 {
            continue;
        }
        let remark = if let Some((_, reason)) = EXEMPT.iter().find(|it| it.0 == rule) {
            format!(", exempt: {reason}")
        } else if is_home && judged < JUDGED_MIN {
            gaps += 1;
            format!(", NOT REACHED: it must be judged {JUDGED_MIN} times")
        } else if matches!(world, World::Core | World::Fleet) && 4 * excused > judged + excused {
            gaps += 1;
            ", NOT REACHED: at most a quarter may be excused".into()
        } else {
            String::new()
        };
        lines.push(format!("{:<15} {rule:?}: {judged} judged, {excused} excused{remark}", "rules"));
    }
    gaps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_rule_escapes_both_worlds() {
        for &rule in Rule::ALL.iter().filter(|rule| EXEMPT.iter().all(|it| it.0 != **rule)) {
            let gaps = |own: [u64; 2]| {
                let tally = |it| if it == rule { own } else { [JUDGED_MIN, 0] };
                list(World::Core, tally, &mut Vec::new())
                    + list(World::Fleet, tally, &mut Vec::new())
            };
            assert_eq!([[0, 0], [99, 0], [102, 34], [102, 35]].map(gaps), [1, 1, 0, 2], "{rule:?}");
        }
    }
}
