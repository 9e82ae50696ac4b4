//! The simulator's own test: each deliberate bug that can be switched on ("planted") must be found by a seed.
//!
//! Any change to the members' behavior changes what a seed does, so no seed is recorded. `tests/seeds.txt`
//! names the simulation ("world") and the number of seeds to try ("budget") for each bug, and seeds are tried
//! from 0 upwards.
//!
//! The invariant: a seed counts only if it breaks a rule with the bug, and none without it.

use crate::check::Violation;
use crate::options::{Options, Plant, World, plant_of, world_of};
use crate::runner::{run, run_seed};

/// Where a bug is looked for.
#[derive(Clone, Copy, Debug)]
pub struct Search {
    /// The bug.
    pub plant: Plant,
    /// The world that shows it.
    pub world: World,
    /// The first seed to try, which is always zero. The field is kept for programs written against 0.1.0.
    pub recorded: u64,
    /// A seed below this one must find it.
    pub budget: u64,
    /// Only seeds that end in this digit have the clients that can find it.
    ending: Option<u64>,
}

impl Search {
    /// One for each bug: the lines `plant NAME WORLD BUDGET [ENDING]`.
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
            recorded: 0,
            budget: words.next()?.parse().ok()?,
            ending: words.next().and_then(|digit| digit.parse().ok()),
        })
    }

    /// A seed that finds the bug, and the rule that breaks; none if the budget has no such seed.
    #[must_use]
    pub fn run(self) -> Option<(u64, Violation)> {
        // Run only as many seeds at once as there are CPUs, so that no further seed starts after the bug is
        // found.
        let batch = std::thread::available_parallelism().map_or(1, usize::from);
        let (start, step, count) = self.ending.map_or((0, batch, batch as u64), |it| (it, 10, 1));
        (start..self.budget).step_by(step).find_map(|first| {
            let plain = Options::new(self.world, first..self.budget.min(first + count));
            let mut failures = Vec::new();
            run(&Options { plant: Some(self.plant), ..plain.clone() }, |report| {
                failures.extend(report.verdict.err().map(|violation| (report.seed, violation)));
            });
            failures.into_iter().find(|(seed, _)| run_seed(*seed, &plain).verdict.is_ok())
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
    }
}
