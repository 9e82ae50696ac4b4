//! Runs a fixed set of simulator seeds, and checks that the same seed always gives the same run.

use quorra_sim::options::{Options, Plant, World};
use quorra_sim::plants::Search;
use quorra_sim::runner::{self, Report};
use quorra_sim::{page, shrink};

fn options(world: World, plant: Option<Plant>) -> Options {
    Options { plant, ..Options::new(world, 0..1) }
}

fn passes(report: &Report, options: &Options) {
    if let Err(violation) = &report.verdict {
        panic!("seed {}: {violation}\n  {}", report.seed, options.replay(report.seed));
    }
}

/// Seeds that found a bug once: `world seed # what it found`.
fn remembered() -> impl Iterator<Item = (World, u64)> {
    let is_seed = |line: &&str| !line.starts_with('#') && !line.starts_with("plant ");
    include_str!("seeds.txt").lines().filter(is_seed).map(|line| {
        let mut words = line.split_whitespace();
        let world = match words.next() {
            Some("core") => World::Core,
            Some("host") => World::Host,
            Some("operator") => World::Operator,
            Some("backup") => World::Backup,
            Some("import") => World::Import,
            Some("api") => World::Api,
            Some("requests") => World::Requests,
            Some("fleet") => World::Fleet,
            other => panic!("{other:?} is not a world"),
        };
        let seed = words.next().and_then(|word| word.parse().ok());
        (world, seed.expect("a line names a seed"))
    })
}

#[test]
fn the_simulator_is_built_with_its_setting() {
    let set = cfg!(madsim);
    assert!(set, "the environment's RUSTFLAGS replaced --cfg madsim of .cargo/config.toml");
}

#[test]
fn the_core_world_keeps_every_rule() {
    let options = Options { seeds: 0..60, ..options(World::Core, None) };
    runner::run(&options, |report| passes(&report, &options));
}

#[test]
fn the_fleet_keeps_every_rule() {
    let options = Options { seeds: 0..44, ..options(World::Fleet, None) };
    runner::run(&options, |report| passes(&report, &options));
}

#[test]
fn seeds_that_found_a_bug_find_none_any_more() {
    for (world, seed) in remembered() {
        let options = options(world, None);
        passes(&runner::run_seed(seed, &options), &options);
    }
}

#[test]
fn a_seed_fixes_its_world() {
    for world in [World::Core, World::Backup, World::Fleet] {
        let options = Options { twice: true, ..options(world, None) };
        let reports: Vec<Report> = (0..11).map(|seed| runner::run_seed(seed, &options)).collect();
        reports.iter().for_each(|report| passes(report, &options));
        let differ = reports.windows(2).all(|pair| pair[0].hash != pair[1].hash);
        assert!(differ, "different seeds are different worlds");
    }
}

/// Returns the kinds of events in a seed's timeline. Also checks that recording a timeline does not change
/// the run, and that the timeline shows the same leaders as the trace.
fn kinds_in_timeline(world: World, seed: u64) -> Vec<String> {
    let plain = runner::run_seed(seed, &Options { trace: true, ..options(world, None) });
    let wanted = Options { timeline: Some("unwritten".into()), ..options(world, None) };
    let report = runner::run_seed(seed, &wanted);
    assert_eq!((report.hash, report.steps), (plain.hash, plain.steps));

    let told = report.timeline.expect("one was asked for").into_json("a test");
    let rows = |list: &str| told[list].as_array().expect("a list").iter();
    let mut compared = 0;
    for line in plain.lines.iter().filter(|line| line.contains(" commit=")) {
        let words: Vec<&str> = line.split_whitespace().collect();
        let millis = words[0].replace('.', "").parse::<u64>().ok().map(|micros| micros / 1_000);
        let mut own = rows("terms").filter(|it| it["leader"] == words[1]);
        if words[2] == "leads" {
            let term = own.find(|it| words[3] == format!("term={}", it["term"])).expect(line);
            assert!((term["from"].as_u64()..=term["to"].as_u64()).contains(&millis), "{line}");
            compared += 1;
        } else if words[2].starts_with("term=") {
            assert!(
                !own.any(|it| it["from"].as_u64() < millis && millis < it["to"].as_u64()),
                "{line}"
            );
        }
    }
    assert!(compared > 0);
    rows("events").map(|it| it["kind"].as_str().expect("a text").to_owned()).collect()
}

#[test]
fn a_timeline_has_the_leaders_of_the_trace_and_changes_nothing() {
    for world in [World::Core, World::Host] {
        let mut missing = vec!["away", "checkpoint", "members", "slow", "vote"];
        let has_all = (2..40).any(|seed| {
            let kinds = kinds_in_timeline(world, seed);
            missing.retain(|kind| !kinds.iter().any(|it| it == kind));
            missing.is_empty()
        });
        assert!(has_all, "no timeline of {world:?} has {missing:?}");
    }
}

/// Covers the deliberate bugs in the simulated environment, such as disks and clocks. Those in the members'
/// own code need a separate build: `cargo plants --all`.
#[test]
fn bugs_planted_around_the_members_are_found() {
    for search in Search::all().filter(|search| !matches!(search.plant, Plant::Code(_))) {
        assert!(search.run().is_some(), "{search:?} finds nothing");
    }
}

#[test]
fn a_failure_shrinks_to_a_case_that_replays_and_is_explained() {
    let planted = Options { brief: true, ..options(World::Core, Some(Plant::AckBeforeSync)) };
    let mut reports = (0..20).map(|seed| runner::run_seed(seed, &planted));
    let whole = reports.find(|report| report.verdict.is_err()).expect("the bug is found");
    let smallest = shrink::shrink(whole.seed, &planted).expect("the seed fails");
    let command = smallest.replay(whole.seed);
    let replay = Options::parse(command.split(' ').skip(2).map(String::from)).expect("it is valid");
    let small = runner::run_seed(whole.seed, &replay);
    assert!(small.brief().len() <= whole.brief().len().min(200));

    let [before, after] = [&whole, &small].map(|it| it.verdict.clone().expect_err("it fails"));
    let (rule, observed) = after.parts();
    assert_eq!(rule, before.parts().0);
    assert!(observed.starts_with("At ") && observed.contains(" m"), "{observed}");
    let page = page::render(&small, &command);
    assert!(page.contains(rule.expect("it names a rule")) && page.contains("rule broken"));
}
