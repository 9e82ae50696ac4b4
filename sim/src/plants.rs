//! The simulator's own test: each bug that can be planted is found by a seed.
//!
//! `tests/seeds.txt` records a seed for each. Worlds change with the members' every step, so one
//! that finds nothing any more is no failure: then the seeds from 0 on are tried, up to a budget.
//!
//! The invariant: a seed counts only if it breaks a rule with the bug, and none without it.

use crate::check::Violation;
use crate::options::{Options, Plant, World, plant_of, world_of};
use crate::runner::run_seed;

/// Where a bug is looked for.
#[derive(Clone, Copy, Debug)]
pub struct Search {
    /// The bug.
    pub plant: Plant,
    /// The world that shows it.
    pub world: World,
    /// The seed that found it last.
    pub recorded: u64,
    /// A seed below this one must find it.
    pub budget: u64,
}

impl Search {
    /// One for each bug: the lines `plant NAME WORLD SEED BUDGET`.
    pub fn all() -> impl Iterator<Item = Self> {
        let lines = include_str!("../tests/seeds.txt").lines();
        let plants = lines.filter_map(|line| line.strip_prefix("plant "));
        plants.map(|line| Self::parse(line).unwrap_or_else(|| panic!("{line} is no search")))
    }

    fn parse(line: &str) -> Option<Self> {
        let mut words = line.split_whitespace();
        Some(Self {
            plant: plant_of(words.next()?).ok()?,
            world: world_of(words.next()?).ok()?,
            recorded: words.next()?.parse().ok()?,
            budget: words.next()?.parse().ok()?,
        })
    }

    /// A seed that finds the bug, and the rule that breaks; none if the budget has no such seed.
    #[must_use]
    pub fn run(self) -> Option<(u64, Violation)> {
        let verdict = |seed, plant| {
            let (seeds, world) = (seed..seed + 1, self.world);
            let options =
                Options { seeds, world, trace: false, timeline: None, twice: false, plant };
            run_seed(seed, &options).verdict
        };
        [self.recorded].into_iter().chain(0..self.budget).find_map(|seed| {
            let violation = verdict(seed, Some(self.plant)).err()?;
            verdict(seed, None).is_ok().then_some((seed, violation))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorra_core::plant::Bug;

    #[test]
    fn every_bug_is_looked_for_but_the_one_that_members_heal() {
        let is_missing = |plant: &Plant| Search::all().all(|search| search.plant != *plant);
        let missing: Vec<Plant> = Plant::all().filter(is_missing).collect();
        assert_eq!(missing, [Plant::Code(Bug::DivergentApply)]);
        assert!(Search::all().all(|search| search.recorded < search.budget));
    }
}
