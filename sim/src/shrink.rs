//! Looks for the smallest world in which a failing seed breaks the same rule.
//!
//! Each step drops a fault or a part of the world, or lowers the number of members, clients, calls or
//! milliseconds. That changes every later random choice, so a step is tried with several variants (random
//! streams). A case is a set of such overrides, and its size is the length of its `--brief` output. The
//! search is deterministic.

use std::collections::BTreeSet;

use crate::case::Case;
use crate::check::Rule;
use crate::faults::Swarm;
use crate::options::Options;
use crate::runner::{Report, run_seed};

/// How many variants of a step are tried in each pass. A pass is repeated until no step helps.
const PASSES: [u64; 3] = [2, 12, 60];
/// The search ends after so many runs.
const RUNS_MAX: u64 = 4_000;

struct Search<'a> {
    goes_on: &'a mut dyn FnMut(u64, usize) -> bool,
    is_stopped: bool,
    seed: u64,
    /// The options that replay the smallest case so far.
    options: Options,
    report: Report,
    runs: u64,
}

/// The options that replay the smallest case that was found; none if the seed breaks no rule.
#[must_use]
pub fn shrink(seed: u64, options: &Options) -> Option<Options> {
    shrink_while(seed, options, &mut |_, _| true)
}

/// Like [`shrink`], and ends early once `goes_on` returns false. After each run, `goes_on` gets the number of
/// runs and the length of the shortest trace.
pub fn shrink_while(
    seed: u64,
    options: &Options,
    goes_on: &mut dyn FnMut(u64, usize) -> bool,
) -> Option<Options> {
    let options =
        Options { brief: true, trace: false, twice: false, timeline: None, ..options.clone() };
    let report = run_seed(seed, &options);
    report.verdict.as_ref().err()?;
    let mut search = Search { goes_on, is_stopped: false, seed, options, report, runs: 0 };
    for variants in PASSES {
        while search.pass(variants) {}
    }
    Some(search.options)
}

impl Search<'_> {
    /// Tries every step once. Returns whether the trace got shorter.
    fn pass(&mut self, variants: u64) -> bool {
        let before = self.report.brief().len();
        let mut step = 0;
        while let Some(case) = steps(&self.options.case, &self.report.swarm).into_iter().nth(step) {
            let others = (1..=variants).map(|_| None);
            let is_taken = [Some(case.variant)].into_iter().chain(others).any(|variant| {
                self.attempt(Case { variant: variant.unwrap_or(self.runs + 1), ..case.clone() })
            });
            step += usize::from(!is_taken);
        }
        self.report.brief().len() < before
    }

    fn attempt(&mut self, case: Case) -> bool {
        if self.is_stopped || self.runs >= RUNS_MAX || case == self.options.case {
            return false;
        }
        self.runs += 1;
        let is_simpler = case != Case { variant: case.variant, ..self.options.case.clone() };
        let options = Options { case, ..self.options.clone() };
        let report = run_seed(self.seed, &options);
        let is_smaller = report.brief().len() < self.report.brief().len() + usize::from(is_simpler);
        let is_taken = is_smaller && identity(&report) == identity(&self.report);
        if is_taken {
            (self.options, self.report) = (options, report);
        }
        self.is_stopped = !(self.goes_on)(self.runs, self.report.brief().len());
        is_taken
    }
}

/// Identifies a failure, which a smaller case must reproduce: the broken rule and, for a panic, its message
/// without the numbers.
fn identity(report: &Report) -> Option<String> {
    let (rule, observed) = report.verdict.as_ref().err()?.parts();
    let is_panic = rule == Some(Rule::NoPanic.sentence());
    Some(if is_panic { observed.replace(char::is_numeric, "") } else { rule?.to_owned() })
}

/// The cases that are one step smaller, those that drop most first. The last is `case` itself, so that its
/// other variants are tried too.
fn steps(case: &Case, swarm: &Swarm) -> Vec<Case> {
    let millis = |time: std::time::Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let (time, pause) = (millis(swarm.trouble), millis(swarm.think_max));
    let mut steps = Vec::new();
    let faults: BTreeSet<_> = swarm.faults.keys().copied().collect();
    steps.extend(subsets(&faults).map(|faults| Case { faults: Some(faults), ..case.clone() }));
    steps.extend(subsets(&swarm.parts).map(|parts| Case { parts: Some(parts), ..case.clone() }));
    let times = [time / 2, time * 4 / 5].into_iter().filter(|_| time > 50);
    steps.extend(times.map(|time| Case { time: Some(time), ..case.clone() }));
    let clients = [0, 1, 2, 4].into_iter().filter(|clients| *clients < swarm.clients as u64);
    steps.extend(clients.map(|clients| Case { clients: Some(clients), ..case.clone() }));
    let voters = [1, 3, 5].into_iter().filter(|voters| *voters < swarm.voters as u64);
    steps.extend(voters.map(|voters| Case { voters: Some(voters), ..case.clone() }));
    let pauses = [pause * 4, pause * 3 / 2].into_iter().filter(|pause| *pause <= time);
    steps.extend(pauses.map(|pause| Case { pause: Some(pause), ..case.clone() }));
    steps.push(case.clone());
    steps
}

/// The empty set, and then the set without each of its items.
fn subsets<T: Copy + Ord>(set: &BTreeSet<T>) -> impl Iterator<Item = BTreeSet<T>> {
    let without = |dropped: &T| set.iter().copied().filter(|item| item != dropped).collect();
    (set.len() > 1).then(BTreeSet::new).into_iter().chain(set.iter().map(without))
}
