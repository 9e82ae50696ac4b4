//! The command line.
//!
//! A "whole host" is a complete server with its wire protocols, whereas a replica is only Raft, the WAL and
//! the stores.

use std::fmt;
use std::ops::Range;
use std::path::PathBuf;

use quorra_core::plant::Bug;

use crate::case::Case;

/// Which simulation to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum World {
    /// Replicas that exchange messages, without any wire format.
    Core,
    /// Whole hosts that exchange bytes over simulated connections.
    Host,
    /// Whole hosts under an operator who runs the production procedures.
    Operator,
    /// Several clusters on one backup target.
    Backup,
    /// A live import from one cluster of whole hosts into another.
    Import,
    /// One whole host under generated requests.
    Api,
    /// A cluster of whole hosts under generated requests and faults.
    Requests,
    /// One whole host at its memory limit.
    Memory,
    /// The workloads of whole hosts, combined by the seed.
    Fleet,
}

impl World {
    /// What `--world` calls it.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Core => "core",
            Self::Host => "host",
            Self::Operator => "operator",
            Self::Backup => "backup",
            Self::Import => "import",
            Self::Api => "api",
            Self::Requests => "requests",
            Self::Memory => "memory",
            Self::Fleet => "fleet",
        }
    }
}

/// A bug that the simulator puts into the cluster, to show that it would be found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plant {
    /// The disk acknowledges a write before it has synced it.
    AckBeforeSync,
    /// A crash loses the newest vote, even if it was durable.
    VoteNotPersisted,
    /// A member that lost its disk comes back under its old ID.
    WipedReturns,
    /// Clocks run twice as fast as the checkers assume.
    HastyClocks,
    /// Members forget v2 events one index too early.
    ShortHistory,
    /// A bug in the members' own code. It needs the feature `plants`, and applies to the whole process.
    Code(Bug),
}

impl Plant {
    /// Every bug that can be planted, including those that need the Cargo feature `plants`.
    pub fn all() -> impl Iterator<Item = Self> {
        let around = [
            Self::AckBeforeSync,
            Self::VoteNotPersisted,
            Self::WipedReturns,
            Self::HastyClocks,
            Self::ShortHistory,
        ];
        around.into_iter().chain(Bug::ALL.iter().copied().map(Self::Code))
    }

    /// What `--plant` calls it: `ack-before-sync`.
    #[must_use]
    pub fn name(self) -> String {
        let variant = match self {
            Self::Code(bug) => format!("{bug:?}"),
            _ => format!("{self:?}"),
        };
        let mut name = String::new();
        for letter in variant.chars() {
            if letter.is_uppercase() && !name.is_empty() {
                name.push('-');
            }
            name.push(letter.to_ascii_lowercase());
        }
        name
    }
}

/// The parsed command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// The seeds to run. The end is exclusive.
    pub seeds: Range<u64>,
    /// Which simulation to run.
    pub world: World,
    /// Print every step.
    pub trace: bool,
    /// Record and print the main events of the run: calls, faults, restarts and elections.
    pub brief: bool,
    /// Where to write the timeline: a page if the name ends in `.html`, else JSON for the dashboard.
    pub timeline: Option<PathBuf>,
    /// Run every seed twice and compare.
    pub twice: bool,
    /// The bug to plant, if any.
    pub plant: Option<Plant>,
    /// Overrides for what the seed draws, from `--case`.
    pub case: Case,
    /// Look for a smaller case that breaks the same rule.
    pub shrink: bool,
    /// After this many seconds, shrinking stops with the best case so far.
    pub shrink_seconds: u64,
    /// List the RPCs, errors, faults and rare events that the runs reached, and fail if a required one is
    /// missing.
    pub coverage: bool,
}

/// What is wrong with a command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Misuse(String);

impl fmt::Display for Misuse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n\n{}", self.0, Options::usage())
    }
}

const USAGE: &str = "usage: cargo sim --seeds A..B [--coverage] [--twice]
       cargo sim --seed N [--case CASE] [--shrink] [--brief | --trace] [--timeline FILE.html]
       cargo plants ...    the same, with bugs planted in the members' code
       cargo plants --all  find a seed for every planted bug
       cargo plants --find BUG...  the same for these bugs

  --world WORLD      core: replicas and messages (default); backup: restores and forks, which core
                     seeds that end in 3 run as well; fleet: whole servers, with workloads that the
                     seed combines; host, operator, import, api, requests, memory: one of its workloads
  --plant BUG        plant one of the bugs below
  --coverage         list what was reached, what has met, and what each rule judged; fail on a gap
  --twice            run each seed twice, and compare the runs
  --shrink           find a smaller case that breaks the same rule
  --shrink-seconds N print the best case so far after N seconds (default: 60)
  --case CASE        replay a case that --shrink has printed
  --brief            print the calls, faults, restarts and elections
  --trace            print every step
  --timeline FILE    write the run as a page (FILE.html), or as JSON for the dashboard
";

impl Options {
    /// The text of `--help`.
    #[must_use]
    pub fn usage() -> String {
        format!("{USAGE}\nbugs:  {}", Vec::from_iter(Plant::all().map(Plant::name)).join(", "))
    }

    /// Runs these seeds, and nothing else.
    #[must_use]
    pub fn new(world: World, seeds: Range<u64>) -> Self {
        Self {
            seeds,
            world,
            trace: false,
            brief: false,
            timeline: None,
            twice: false,
            plant: None,
            case: Case::default(),
            shrink: false,
            shrink_seconds: 60,
            coverage: false,
        }
    }

    /// Parses the arguments after the binary's name.
    ///
    /// # Errors
    /// When the arguments are invalid. The error includes the usage text.
    pub fn parse(arguments: impl IntoIterator<Item = String>) -> Result<Self, Misuse> {
        let mut options = Self::new(World::Core, 0..0);
        let mut arguments = arguments.into_iter();
        while let Some(argument) = arguments.next() {
            let mut value =
                || arguments.next().ok_or_else(|| Misuse(format!("{argument} needs a value")));
            match argument.as_str() {
                "--seeds" => options.seeds = range(&value()?)?,
                "--seed" => {
                    let seed = number(&value()?)?;
                    options.seeds = seed..seed.saturating_add(1);
                }
                "--world" => options.world = world_of(&value()?)?,
                "--plant" => options.plant = Some(plant_of(&value()?)?),
                "--case" => options.case = Case::parse(&value()?).map_err(Misuse)?,
                "--timeline" => options.timeline = Some(PathBuf::from(value()?)),
                "--trace" => options.trace = true,
                "--brief" => options.brief = true,
                "--twice" => options.twice = true,
                "--shrink" => options.shrink = true,
                "--shrink-seconds" => {
                    let wrong = |_| Misuse("--shrink-seconds needs a whole number".into());
                    options.shrink_seconds = value()?.parse().map_err(wrong)?;
                }
                "--coverage" => options.coverage = true,
                _ => return Err(Misuse(format!("{argument} is not known"))),
            }
        }
        if options.seeds.is_empty() {
            return Err(Misuse("no seeds are given".into()));
        }
        let of_one_seed = [
            ("--trace", options.trace),
            ("--brief", options.brief),
            ("--shrink", options.shrink),
            ("--timeline", options.timeline.is_some()),
        ];
        let is_one = options.seeds.end - options.seeds.start == 1;
        if let Some((flag, _)) = of_one_seed.iter().find(|(_, is_given)| *is_given && !is_one) {
            return Err(Misuse(format!("{flag} needs a single seed")));
        }
        if matches!(options.plant, Some(Plant::Code(_))) && !cfg!(feature = "plants") {
            return Err(Misuse("this bug takes `cargo plants`".into()));
        }
        Ok(options)
    }

    /// The command that replays one seed.
    #[must_use]
    pub fn replay(&self, seed: u64) -> String {
        let world = match self.world {
            World::Core => String::new(),
            other => format!(" --world {}", other.name()),
        };
        let alias = if matches!(self.plant, Some(Plant::Code(_))) { "plants" } else { "sim" };
        let plant = self.plant.map_or(String::new(), |plant| format!(" --plant {}", plant.name()));
        let is_whole = self.case == Case::default();
        let case = if is_whole { String::new() } else { format!(" --case {}", self.case) };
        format!("cargo {alias} --seed {seed} --brief{world}{plant}{case}")
    }
}

fn number(text: &str) -> Result<u64, Misuse> {
    text.parse().map_err(|_| Misuse(format!("{text} is not a seed")))
}

fn range(text: &str) -> Result<Range<u64>, Misuse> {
    let ends = text.split_once("..").ok_or_else(|| Misuse(format!("{text} is not A..B")))?;
    let range = number(ends.0)?..number(ends.1)?;
    if range.is_empty() { Err(Misuse(format!("{text} holds no seed"))) } else { Ok(range) }
}

pub(crate) fn world_of(name: &str) -> Result<World, Misuse> {
    match name {
        "core" => Ok(World::Core),
        "host" => Ok(World::Host),
        "operator" => Ok(World::Operator),
        "backup" => Ok(World::Backup),
        "import" => Ok(World::Import),
        "api" => Ok(World::Api),
        "requests" => Ok(World::Requests),
        "memory" => Ok(World::Memory),
        "fleet" => Ok(World::Fleet),
        _ => Err(Misuse(format!("{name} is not a world"))),
    }
}

pub(crate) fn plant_of(name: &str) -> Result<Plant, Misuse> {
    let plant = Plant::all().find(|plant| plant.name() == name);
    plant.ok_or_else(|| Misuse(format!("{name} is not a known bug")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Options, Misuse> {
        Options::parse(line.split_whitespace().map(String::from))
    }

    #[test]
    fn lines_are_read_and_a_failure_can_be_replayed() {
        let options = parse("--seeds 3..9 --world host").expect("it is a good line");
        assert_eq!((options.seeds.clone(), options.world), (3..9, World::Host));
        assert_eq!(options.replay(4), "cargo sim --seed 4 --brief --world host");
        let again = parse("--seed 4 --trace --world host").expect("it is a good line");
        assert_eq!(again.seeds, 4..5);
    }

    #[test]
    fn nonsense_is_refused_with_a_reason() {
        for (line, reason) in [
            ("", "no seeds are given"),
            ("--seeds 5", "5 is not A..B"),
            ("--seeds 5..5", "5..5 holds no seed"),
            ("--seeds 0..9 --trace", "--trace needs a single seed"),
            ("--seeds 0..9 --timeline file", "--timeline needs a single seed"),
            ("--seed", "--seed needs a value"),
            ("--seed 1 --world moon", "moon is not a world"),
            ("--seed 1 --plant tree", "tree is not a known bug"),
            ("--fast", "--fast is not known"),
        ] {
            let misuse = parse(line).expect_err("it is nonsense").to_string();
            assert!(misuse.starts_with(reason), "{misuse}");
        }
    }
}
