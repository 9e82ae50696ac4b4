//! `cargo sim`: lives through seeds, and tells which of them broke a rule.

use std::process::ExitCode;

use quorra_sim::options::Options;
use quorra_sim::plants::Search;
use quorra_sim::runner;
use quorra_sim::trace::{Counts, Struck};

fn main() -> ExitCode {
    if !cfg!(madsim) {
        eprintln!("the simulator needs --cfg madsim: RUSTFLAGS has replaced .cargo/config.toml's");
        return ExitCode::from(2);
    }
    if cfg!(feature = "plants") && std::env::args().skip(1).eq(["--all"]) {
        return find_plants();
    }
    let options = match Options::parse(std::env::args().skip(1)) {
        Ok(options) => options,
        Err(misuse) => {
            eprintln!("{misuse}");
            return ExitCode::from(2);
        }
    };
    std::panic::set_hook(Box::new(|panic| eprintln!("{panic}")));
    let (mut passed, mut failed, mut struck) = (0, 0, Struck::new());
    let mut counts = Counts::new();
    let mut timeline = None;
    runner::run(&options, |report| {
        report.lines.iter().for_each(|line| println!("{line}"));
        if options.trace {
            println!("{} steps, trace hash {:016x}", report.steps, report.hash);
        }
        timeline = report.timeline.map(|timeline| {
            let world = format!("{:?}", options.world).to_lowercase();
            let end = report
                .verdict
                .as_ref()
                .map_or_else(|broken| &*broken.0, |()| "every rule was kept");
            timeline.into_json(&format!("seed {} of the {world} world; {end}", report.seed))
        });
        for (fault, times) in report.struck {
            *struck.entry(fault).or_default() += times;
        }
        for (kind, times) in report.counts {
            *counts.entry(kind).or_default() += times;
        }
        match report.verdict {
            Ok(()) => passed += 1,
            Err(violation) => {
                failed += 1;
                println!("seed {}: {violation}", report.seed);
                println!("  {}", options.replay(report.seed));
            }
        }
    });
    let struck: Vec<String> =
        struck.iter().map(|(fault, times)| format!("{fault:?} {times}")).collect();
    println!("faults: {}", if struck.is_empty() { "none".into() } else { struck.join(", ") });
    if !counts.is_empty() {
        let counts: Vec<String> =
            counts.iter().map(|(kind, times)| format!("{kind} {times}")).collect();
        println!("v3 services: {}", counts.join(", "));
    }
    println!("{passed} passed, {failed} failed");
    if let Some((file, timeline)) = options.timeline.zip(timeline)
        && let Err(error) = std::fs::write(&file, format!("{timeline}\n"))
    {
        eprintln!("cannot write {}: {error}", file.display());
        return ExitCode::from(2);
    }
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Prints which seed finds each bug, in the columns of `tests/seeds.txt`, and the rule that breaks.
fn find_plants() -> ExitCode {
    // The table tells what a panic said.
    std::panic::set_hook(Box::new(|_| {}));
    let (mut found, mut missed) = (0, 0);
    println!("{:<26} world  seed budget", "");
    for search in Search::all() {
        let outcome = search.run();
        *(if outcome.is_some() { &mut found } else { &mut missed }) += 1;
        let (seed, rule) = match outcome {
            Some((seed, violation)) => (seed.to_string(), violation.0),
            None => ("-".into(), "NOT FOUND".into()),
        };
        let (name, world) = (search.plant.name(), format!("{:?}", search.world).to_lowercase());
        println!("plant {name:<20} {world} {seed:>6} {:>6}  {rule:.100}", search.budget);
    }
    println!("{found} found, {missed} not found");
    if missed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
