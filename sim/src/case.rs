//! Overrides that make a seed's simulated run (its "world") smaller. `--shrink` prints them, and `--case`
//! replays them.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use crate::chance::Chance;
use crate::faults::{Fault, Part, Swarm};

/// What is changed about a seed's world. The default changes nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Case {
    /// Of the faults that the seed drew, only these strike.
    pub faults: Option<BTreeSet<Fault>>,
    /// Of the optional features of a run (leases, watchers and so on), only these may be used.
    pub parts: Option<BTreeSet<Part>>,
    /// The number of initial members.
    pub voters: Option<u64>,
    /// How many clients there are.
    pub clients: Option<u64>,
    /// The longest pause between a client's calls, in milliseconds.
    pub pause: Option<u64>,
    /// How long faults strike and clients call, in milliseconds.
    pub time: Option<u64>,
    /// If nonzero, reseeds the random choices during the run, but keeps the world's configuration.
    pub variant: u64,
}

impl Case {
    /// Draws the seed's configuration, and the source of all later choices. `adapt` adjusts the configuration
    /// for the calling workload, before this case overrides its faults and sizes.
    pub(crate) fn draw(&self, seed: u64, adapt: impl FnOnce(&mut Swarm)) -> (Swarm, Chance) {
        let mut chance = Chance::new(seed);
        let mut swarm = Swarm::draw(&mut chance);
        if let Some(parts) = &self.parts {
            swarm.parts.clone_from(parts);
        }
        adapt(&mut swarm);
        if let Some(faults) = &self.faults {
            swarm.faults.retain(|fault, _| faults.contains(fault));
        }
        let count = |count: u64| usize::try_from(count).unwrap_or(usize::MAX);
        swarm.voters = self.voters.map_or(swarm.voters, count);
        swarm.clients = self.clients.map_or(swarm.clients, count);
        swarm.think_max = self.pause.map_or(swarm.think_max, Duration::from_millis);
        swarm.trouble = self.time.map_or(swarm.trouble, Duration::from_millis);
        swarm.drop_missing_parts();
        if self.variant > 0 {
            chance = Chance::new(chance.bits() ^ self.variant);
        }
        (swarm, chance)
    }

    /// Reads what `Display` prints.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let mut case = Self::default();
        for setting in text.split(',') {
            let (name, value) = setting.split_once('=').unwrap_or((setting, ""));
            let number = |least: u64, most: u64| {
                let number = value.parse().ok().filter(|number| (least..=most).contains(number));
                number.ok_or_else(|| format!("{name} must be a number from {least} to {most}"))
            };
            match name {
                "faults" => case.faults = Some(parse_set(value, Fault::all)?),
                "parts" => case.parts = Some(parse_set(value, || Part::ALL.into_iter())?),
                "voters" => case.voters = Some(number(1, 7)?),
                "clients" => case.clients = Some(number(0, 64)?),
                "pause" => case.pause = Some(number(1, 60_000)?),
                "time" => case.time = Some(number(0, 600_000)?),
                "variant" => case.variant = number(0, u64::MAX)?,
                _ => return Err(format!("{name} is not a setting of a case")),
            }
        }
        Ok(case)
    }
}

fn parse_set<T: fmt::Debug + Ord, I: Iterator<Item = T>>(
    text: &str,
    all: impl Fn() -> I,
) -> Result<BTreeSet<T>, String> {
    let find = |name: &str| {
        all().find(|item| format!("{item:?}") == name).ok_or_else(|| format!("{name} is not known"))
    };
    text.split('+').filter(|name| !name.is_empty()).map(find).collect()
}

fn print_set<T: fmt::Debug>(set: &BTreeSet<T>) -> String {
    set.iter().map(|item| format!("{item:?}")).collect::<Vec<_>>().join("+")
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let number = |number: Option<u64>| number.map(|number| number.to_string());
        let settings = [
            ("faults", self.faults.as_ref().map(print_set)),
            ("parts", self.parts.as_ref().map(print_set)),
            ("voters", number(self.voters)),
            ("clients", number(self.clients)),
            ("pause", number(self.pause)),
            ("time", number(self.time)),
        ];
        for (name, value) in settings {
            value.map_or(Ok(()), |value| write!(f, "{name}={value},"))?;
        }
        write!(f, "variant={}", self.variant)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_printed_case_is_read_back() {
        let faults = Some([Fault::Kill, Fault::Partition].into());
        let parts = Some(BTreeSet::new());
        let case = Case { faults, parts, time: Some(800), variant: 3, ..Case::default() };
        assert_eq!(case.to_string(), "faults=Partition+Kill,parts=,time=800,variant=3");
        assert_eq!(Case::parse(&case.to_string()), Ok(case));
        assert_eq!(Case::parse("voters=0"), Err("voters must be a number from 1 to 7".into()));
        assert_eq!(Case::parse("faults=Flood"), Err("Flood is not known".into()));
    }
}
