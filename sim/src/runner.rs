//! Runs many seeds in one process. Each gets a fresh thread, so that seeds share no thread-local state.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::thread;

use crate::backup_world::BackupWorld;
use crate::check::memory::{self, Healed};
use crate::check::{Rule, Under, Verdict, Violation};
use crate::core_world::CoreWorld;
use crate::coverage::Coverage;
use crate::describe::Time;
use crate::faults::Swarm;
use crate::options::{Options, World};
#[cfg(madsim)]
use crate::presets::Preset;
use crate::story::Story;
use crate::timeline::Timeline;
use crate::trace::{Counts, Struck, Trace};

/// The result of running one seed.
#[derive(Debug)]
pub struct Report {
    /// The seed that was run.
    pub seed: u64,
    /// The rule that broke, if one did. A panic counts as one.
    pub verdict: Verdict,
    /// The hash of all steps. Identical runs have the same hash.
    pub hash: u64,
    /// How many steps were recorded.
    pub steps: u64,
    /// How often each fault struck.
    pub struck: Struck,
    /// How often each kind of response or event was counted.
    pub counts: Counts,
    /// One line for each step, with `--trace`.
    pub lines: Vec<String>,
    /// The timeline, with `--timeline`. It ends early if a broken rule stopped the run.
    pub timeline: Option<Timeline>,
    /// The main events of the run, with `--brief` or `--timeline`.
    pub story: Option<Story>,
    /// When the rule was broken, or else the run ended, in virtual nanoseconds.
    pub ended: u64,
    /// The cluster, settings and faults that the seed chose.
    pub swarm: Swarm,
    /// The RPCs, errors, faults and rare events that the run reached.
    pub coverage: Coverage,
}

impl Report {
    /// The output of `--brief`, up to the broken rule. Empty if `story` was not recorded.
    #[must_use]
    pub fn brief(&self) -> Vec<String> {
        self.story.iter().flat_map(|story| story.lines(self.ended)).collect()
    }

    /// The calls that the failure message mentions, one on each line. Empty if `story` was not recorded.
    #[must_use]
    pub fn calls_involved(&self) -> Vec<String> {
        let (Some(story), Err(violation)) = (&self.story, &self.verdict) else { return Vec::new() };
        let calls = story.mentioned(&violation.0).into_iter();
        calls.map(|(number, call)| call.summary(number, self.ended)).collect()
    }
}

/// Runs all seeds, with one worker per CPU. `each` receives the reports in the order of the seeds.
pub fn run(options: &Options, mut each: impl FnMut(Report)) {
    let workers = thread::available_parallelism().map_or(1, usize::from);
    let next = AtomicU64::new(options.seeds.start);
    let (sender, receiver) = mpsc::channel();
    thread::scope(|scope| {
        for _ in 0..workers {
            let (sender, next) = (sender.clone(), &next);
            scope.spawn(move || {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= options.seeds.end || sender.send(run_seed(seed, options)).is_err() {
                        return;
                    }
                }
            });
        }
        drop(sender);
        let mut early = std::collections::BTreeMap::new();
        let mut expected = options.seeds.start;
        for report in receiver {
            early.insert(report.seed, report);
            while let Some(report) = early.remove(&expected) {
                expected += 1;
                each(report);
            }
        }
    });
}

/// Runs one seed, or the same one twice, on fresh threads.
#[must_use]
pub fn run_seed(seed: u64, options: &Options) -> Report {
    #[cfg(feature = "plants")]
    quorra_core::plant::choose(match options.plant {
        Some(crate::options::Plant::Code(bug)) => Some(bug),
        _ => None,
    });
    let once = || {
        let options = options.clone();
        let run = thread::spawn(move || live(seed, &options));
        run.join().unwrap_or_else(|panic| resume_unwind(panic))
    };
    let mut report = once();
    if options.twice && report.verdict.is_ok() {
        let is_equal = once().hash == report.hash;
        report.verdict =
            Rule::Deterministic.require(is_equal, || "two runs of the seed differ".into());
        report.coverage.count_rules();
    }
    report
}

/// Turns a panic's message into a verdict. The panic hook prints the source location to stderr.
fn panicked(panic: Box<dyn Any + Send>) -> Verdict {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
    Err(Rule::NoPanic.broken(&text.unwrap_or("a panic without a message").replace('\n', " ")))
}

/// Runs a seed. Some seeds then also run the backup or the memory simulation, which need a run of their own.
fn live(seed: u64, options: &Options) -> Report {
    let mut report = live_in(options.world, seed, options);
    let sequel = match options.world {
        World::Core if seed % 10 == 3 => Some(World::Backup),
        World::Fleet if seed % 200 == 199 => Some(World::Memory),
        _ => None,
    };
    if let Some(world) = sequel.filter(|_| report.verdict.is_ok()) {
        let second = live_in(world, seed, options);
        if second.verdict.is_err() {
            return second;
        }
        report.hash ^= second.hash;
        report.counts.extend(second.counts);
        report.coverage.add(&second.coverage);
    }
    report
}

fn live_in(world: World, seed: u64, options: &Options) -> Report {
    let mut trace = Trace::new(options.trace);
    trace.timeline = options.timeline.is_some().then(Timeline::default);
    trace.story = (options.brief || options.timeline.is_some()).then(Story::default);
    // The rest of the world is dropped here, before the memory of its members is measured.
    let (verdict, swarm, trace, healed) = match world {
        World::Core => {
            let mut world = CoreWorld::of_case(seed, options.plant, &options.case, trace);
            let verdict = in_madsim(seed, async { world.run() });
            (verdict, world.swarm().clone(), world.trace, world.healed)
        }
        World::Backup => {
            let mut world = BackupWorld::of_case(seed, &options.case, trace);
            let verdict = in_madsim(seed, async { world.run() });
            (verdict, world.swarm, world.trace, Vec::new())
        }
        #[cfg(madsim)]
        _ => {
            let mut preset = Preset::draw(world, seed, options, trace);
            let verdict = in_madsim(seed, preset.run());
            let (fleet, healed) = preset.into_parts();
            (verdict, fleet.swarm, fleet.trace, healed)
        }
        #[cfg(not(madsim))]
        _ => unreachable!("{NEEDS_MADSIM}"),
    };
    let weigh = |healed: Vec<Healed>| healed.into_iter().try_for_each(memory::check);
    let verdict = verdict.under(Rule::Protocol);
    report(seed, verdict.and_then(|()| weigh(healed).under(Rule::Bounded)), swarm, trace)
}

/// Runs a world as madsim's main task. A panic in any task becomes its verdict.
#[cfg(madsim)]
fn in_madsim(seed: u64, world: impl Future<Output = Verdict>) -> Verdict {
    Rule::NoPanic.judge();
    catch_unwind(AssertUnwindSafe(|| crate::tasks::run(seed, world))).unwrap_or_else(panicked)
}

#[cfg(not(madsim))]
const NEEDS_MADSIM: &str = "the simulator needs --cfg madsim";

#[cfg(not(madsim))]
fn in_madsim(_: u64, _: impl Future<Output = Verdict>) -> Verdict {
    panic!("{NEEDS_MADSIM}")
}

fn report(seed: u64, verdict: Verdict, swarm: Swarm, mut trace: Trace) -> Report {
    trace.coverage.count_rules();
    let ended = verdict.as_ref().err().and_then(Violation::time).unwrap_or_else(|| trace.now());
    let verdict = verdict.map_err(|violation| {
        let (rule, observed) = violation.parts();
        let time =
            violation.time().map_or_else(|| format!("At {}: ", Time(ended)), |_| String::new());
        Violation(format!("{}\n{time}{}", rule.unwrap_or_default(), trace.with_names(observed)))
    });
    if let Some(mut story) = trace.story.take() {
        story.moments.iter_mut().for_each(|moment| moment.text = trace.with_names(&moment.text));
        trace.story = Some(story);
    }
    Report {
        seed,
        verdict,
        hash: trace.hash(),
        steps: trace.steps(),
        struck: trace.struck().clone(),
        counts: trace.counts().clone(),
        timeline: trace.timeline.take(),
        story: trace.story.take(),
        coverage: std::mem::take(&mut trace.coverage),
        ended,
        swarm,
        lines: trace.into_lines(),
    }
}
