//! `cargo sim`: runs seeds, and reports those that break a rule.

use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use quorra_sim::coverage::Coverage;
use quorra_sim::options::Options;
use quorra_sim::plants::Search;
use quorra_sim::runner::{self, Report};
use quorra_sim::trace::{Counts, Struck};
use quorra_sim::{page, shrink};

fn main() -> ExitCode {
    if !cfg!(madsim) {
        eprintln!("the simulator needs --cfg madsim: RUSTFLAGS has replaced .cargo/config.toml's");
        return ExitCode::from(2);
    }
    let arguments = Vec::from_iter(std::env::args().skip(1));
    if arguments.iter().any(|it| it == "--help" || it == "-h") {
        println!("{}", Options::usage());
        return ExitCode::SUCCESS;
    }
    let result = match arguments.split_first().filter(|_| cfg!(feature = "plants")) {
        Some((flag, [])) if flag == "--all" => Ok(find_plants(Search::all().collect())),
        Some((flag, names @ [_, ..])) if flag == "--find" => {
            let search = |name: &String| {
                let found = Search::all().find(|it| it.plant.name() == *name);
                found.ok_or_else(|| format!("{name} is not a bug in sim/tests/seeds.txt"))
            };
            names.iter().map(search).collect::<Result<_, _>>().map(find_plants)
        }
        _ => Options::parse(arguments).map_err(|it| it.to_string()).and_then(simulate),
    };
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(2)
        }
    }
}

/// Runs the seeds. Returns whether all passed and, with `--coverage`, reached everything that they must.
fn simulate(mut options: Options) -> Result<bool, String> {
    if options.shrink {
        std::panic::set_hook(Box::new(|_| {}));
        let seed = options.seeds.start;
        let smallest = shrink_in_time(seed, &options);
        options.case =
            smallest.ok_or_else(|| format!("seed {seed} breaks no rule: nothing to shrink"))?.case;
        options.brief = !options.trace;
    }
    std::panic::set_hook(Box::new(|panic| eprintln!("{panic}")));
    let (mut passed, mut failed, mut written) = (0, 0, Ok(()));
    let (mut struck, mut counts, mut coverage) =
        (Struck::new(), Counts::new(), Coverage::default());
    runner::run(&options, |report| {
        print_run(&report, &options);
        *(if report.verdict.is_ok() { &mut passed } else { &mut failed }) += 1;
        report.struck.iter().for_each(|(fault, times)| *struck.entry(*fault).or_default() += times);
        report.counts.iter().for_each(|(kind, times)| *counts.entry(kind).or_default() += times);
        coverage.add(&report.coverage);
        if let Some(file) = &options.timeline {
            written = write_timeline(file, report, &options);
        }
    });
    let mut gaps = 0;
    if options.coverage {
        let lines;
        (lines, gaps) = coverage.details(options.world);
        lines.iter().for_each(|line| println!("{line}"));
    }
    if passed + failed > 1 {
        let struck =
            Vec::from_iter(struck.iter().map(|(fault, times)| format!("{fault:?} {times}")));
        println!("faults: {}", if struck.is_empty() { "none".into() } else { struck.join(", ") });
        if !counts.is_empty() {
            let counts =
                Vec::from_iter(counts.iter().map(|(kind, times)| format!("{kind} {times}")));
            println!("counted: {}", counts.join(", "));
        }
        println!("{}", coverage.summary(options.world));
    }
    if gaps > 0 {
        println!(
            "{gaps} NOT REACHED: extend the clients, or explain it in sim/tests/unreached.txt. \
             A rule needs more occasions or narrower excuses"
        );
    }
    println!("{passed} passed, {failed} failed");
    written.map(|()| failed == 0 && gaps == 0)
}

/// Searches for a smaller failing case until `--shrink-seconds` are over, and reports the progress on stderr.
fn shrink_in_time(seed: u64, options: &Options) -> Option<Options> {
    const INTERVAL: Duration = Duration::from_secs(2);
    let (start, mut next) = (Instant::now(), Duration::ZERO);
    shrink::shrink_while(seed, options, &mut |runs, lines| {
        let time = start.elapsed();
        if time >= next {
            next = time + INTERVAL;
            eprintln!("shrinking: {runs} runs in {} s, the best has {lines} lines", time.as_secs());
        }
        let has_time = time.as_secs() < options.shrink_seconds;
        if !has_time {
            eprintln!("the best case so far follows. For a smaller one, raise --shrink-seconds");
        }
        has_time
    })
}

fn print_run(report: &Report, options: &Options) {
    if options.trace {
        println!("{:?}", report.swarm);
        report.lines.iter().for_each(|line| println!("{line}"));
    }
    if options.brief {
        report.brief().iter().for_each(|line| println!("{line}"));
    }
    if options.trace || options.seeds.end - options.seeds.start == 1 {
        println!("{} steps, trace hash {:016x}", report.steps, report.hash);
    }
    let Err(violation) = &report.verdict else { return };
    println!("seed {}: {}", report.seed, violation.0.replace('\n', "\n  "));
    // Recording the calls (the "story") would slow every seed down, so a failed seed is run again to get
    // them.
    let with_story = Options { brief: true, trace: false, twice: false, ..options.clone() };
    let calls = match report.story {
        Some(_) => report.calls_involved(),
        None => runner::run_seed(report.seed, &with_story).calls_involved(),
    };
    calls.iter().for_each(|call| println!("  {call}"));
    println!("  {}", options.replay(report.seed));
}

fn write_timeline(file: &Path, report: Report, options: &Options) -> Result<(), String> {
    let text = if file.extension().is_some_and(|extension| extension == "html") {
        page::render(&report, &options.replay(report.seed))
    } else {
        let end = report.verdict.map_or_else(|broken| broken.0, |()| "every rule was kept".into());
        let title = format!("seed {} of the {} world; {end}", report.seed, options.world.name());
        format!("{}\n", report.timeline.unwrap_or_default().into_json(&title))
    };
    std::fs::write(file, text).map_err(|error| format!("cannot write {}: {error}", file.display()))
}

/// Prints the first seed that finds each bug, and the rule that breaks. Returns whether all are found.
fn find_plants(searches: Vec<Search>) -> bool {
    // Planted bugs are expected to panic. The table reports that as a broken rule.
    std::panic::set_hook(Box::new(|_| {}));
    let (mut found, mut missed) = (0, 0);
    println!("{:<20} world  seed budget", "");
    for search in searches {
        let outcome = search.run();
        *(if outcome.is_some() { &mut found } else { &mut missed }) += 1;
        let (seed, rule) = match &outcome {
            Some((seed, violation)) => (seed.to_string(), violation.parts().0.unwrap_or_default()),
            None => ("-".into(), "NOT FOUND"),
        };
        let (name, world) = (search.plant.name(), search.world.name());
        println!("{name:<20} {world} {seed:>6} {:>6}  {rule}", search.budget);
    }
    println!("{found} found, {missed} not found");
    missed == 0
}
