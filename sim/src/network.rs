//! The network between members: which links are cut, how slow they are, and which messages they lose.
//!
//! Members are identified by their seats (machine indexes). Each direction between two members is a separate
//! link, so that partitions can be one-way. Connections are up or down independently of links: a connection
//! that is up over a cut link is half-open, which only a timeout reveals.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::chance::{Chance, nanos};

/// The delay, loss, duplication and bandwidth of links that are not cut.
#[derive(Clone, Debug)]
pub struct Weather {
    /// The shortest and the longest one-way delay.
    pub delay: (Duration, Duration),
    /// Messages in 1,000 that are lost.
    pub loss: u64,
    /// Messages in 1,000 that come twice, the second time late.
    pub duplicates: u64,
    /// Whether messages of one link may overtake each other.
    pub reorders: bool,
    /// The bandwidth of one direction of a connection, or `None` if it is unlimited.
    pub bytes_per_second: Option<u64>,
}

/// The shape of a network partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Partition {
    /// Two groups that cannot reach each other.
    Halves,
    /// Messages between two groups are dropped in one direction only.
    OneWay,
    /// Two groups that are separated, except for one member that reaches both.
    Bridge,
    /// One member is isolated.
    Single,
    /// Each member reaches only its two neighbors in a ring.
    Ring,
}

/// All kinds of partition.
pub const PARTITIONS: [Partition; 5] =
    [Partition::Halves, Partition::OneWay, Partition::Bridge, Partition::Single, Partition::Ring];

type Link = (usize, usize);

/// The links between the seats of a world.
#[derive(Debug)]
pub struct Network {
    /// The current behavior of links that are not cut.
    pub weather: Weather,
    cut: BTreeSet<Link>,
    slow: BTreeMap<Link, Duration>,
    connected: BTreeSet<Link>,
    newest: BTreeMap<Link, u64>,
    /// The last arrival of a message that was sent while the link was slow, or of its duplicate.
    delayed_until: BTreeMap<Link, u64>,
    chance: Chance,
}

impl Network {
    /// A network with no cut links and no connections.
    #[must_use]
    pub fn new(weather: Weather, chance: Chance) -> Self {
        Self {
            weather,
            cut: BTreeSet::new(),
            slow: BTreeMap::new(),
            connected: BTreeSet::new(),
            newest: BTreeMap::new(),
            delayed_until: BTreeMap::new(),
            chance,
        }
    }

    /// When a message that is sent now arrives: never, once, or twice.
    pub fn deliveries(&mut self, now: u64, from: usize, to: usize, repeatable: bool) -> Vec<u64> {
        let link = (from, to);
        if !self.is_connected(from, to)
            || self.cut.contains(&link)
            || self.chance.per_mille(self.weather.loss)
        {
            return Vec::new();
        }
        let (low, high) = self.weather.delay;
        let extra = self.slow.get(&link).copied().unwrap_or_default();
        let mut arrival = now + nanos(self.chance.time(low, high) + extra);
        let newest = self.newest.entry(link).or_default();
        if !(self.weather.reorders && repeatable) {
            arrival = arrival.max(*newest + 1);
        }
        *newest = arrival.max(*newest);
        let mut arrivals = vec![arrival];
        if repeatable && self.chance.per_mille(self.weather.duplicates) {
            arrivals.push(arrival + self.chance.between(1, 2_000_000_000));
        }
        if !extra.is_zero() {
            let until = self.delayed_until.entry(link).or_default();
            *until = arrivals.iter().copied().fold(*until, u64::max);
        }
        arrivals
    }

    /// Whether a message that a slow link has delayed is still on its way from or to this seat.
    pub(crate) fn has_delayed_message(&self, now: u64, seat: usize) -> bool {
        let mut links = self.delayed_until.iter();
        links.any(|(&(from, to), until)| *until > now && (from == seat || to == seat))
    }

    /// When all messages that have been sent will have arrived, apart from duplicates.
    pub(crate) fn drained_at(&self) -> u64 {
        self.newest.values().copied().max().unwrap_or(0)
    }

    /// Whether a connection is up between two seats.
    #[must_use]
    pub fn is_connected(&self, a: usize, b: usize) -> bool {
        self.connected.contains(&(a.min(b), a.max(b)))
    }

    /// Marks a connection as up or down. Returns whether that is a change.
    pub fn connect(&mut self, a: usize, b: usize, up: bool) -> bool {
        let pair = (a.min(b), a.max(b));
        if up { self.connected.insert(pair) } else { self.connected.remove(&pair) }
    }

    /// Whether neither direction between two seats is cut.
    #[must_use]
    pub fn is_whole(&self, a: usize, b: usize) -> bool {
        !self.cut.contains(&(a, b)) && !self.cut.contains(&(b, a))
    }

    /// Whether the link in this direction is not cut.
    #[must_use]
    pub fn carries(&self, from: usize, to: usize) -> bool {
        !self.cut.contains(&(from, to))
    }

    /// Whether a link from or to this seat is cut or delayed.
    pub(crate) fn hinders(&self, seat: usize) -> bool {
        self.cut.iter().chain(self.slow.keys()).any(|(from, to)| *from == seat || *to == seat)
    }

    /// Which of the first `members` seats cannot reach each other, in words; empty if all can.
    #[must_use]
    pub fn describe(&self, members: usize) -> String {
        let links = self.cut.iter().filter(|(from, to)| *from < members && *to < members);
        let cuts = links.filter_map(|&(from, to)| match self.carries(to, from) {
            true => Some(format!("m{from} to m{to} (one way)")),
            false => (from < to).then(|| format!("m{from}-m{to}")),
        });
        let cuts = cuts.collect::<Vec<_>>().join(", ");
        if cuts.is_empty() { cuts } else { format!("network partition, cut links: {cuts}") }
    }

    /// The delay of one piece of a byte stream, in nanoseconds. A loss adds a retransmission delay.
    pub fn latency(&mut self, from: usize, to: usize) -> u64 {
        let (low, high) = self.weather.delay;
        let extra = self.slow.get(&(from, to)).copied().unwrap_or_default();
        let lost = self.chance.per_mille(self.weather.loss);
        let again = if lost { self.chance.between(50_000_000, 300_000_000) } else { 0 };
        nanos(self.chance.time(low, high) + extra) + again
    }

    /// How long a sender is busy with so many bytes of a byte stream.
    #[must_use]
    pub fn sending_time(&self, bytes: usize) -> u64 {
        let second = 1_000_000_000;
        self.weather.bytes_per_second.map_or(0, |carried| bytes as u64 * second / carried)
    }

    /// Replaces the current partition with one of this shape, with the seats in random groups.
    pub fn part(&mut self, partition: Partition, seats: usize) {
        let mut order: Vec<usize> = (0..seats).collect();
        self.chance.shuffle(&mut order);
        let split = self.chance.index(seats) + 1;
        let links = |apart: &dyn Fn(usize, usize) -> bool| {
            let mut cut = BTreeSet::new();
            for (i, a) in order.iter().enumerate() {
                for (j, b) in order.iter().enumerate() {
                    if i != j && apart(i, j) {
                        cut.insert((*a, *b));
                    }
                }
            }
            cut
        };
        let across = |i: usize, j: usize| (i < split) != (j < split);
        self.cut = match partition {
            Partition::Halves => links(&across),
            Partition::OneWay => links(&|i, j| i < split && j >= split),
            Partition::Bridge => links(&|i, j| i != 0 && j != 0 && across(i, j)),
            Partition::Single => links(&|i, j| i == 0 || j == 0),
            Partition::Ring => links(&|i, j| {
                let distance = i.abs_diff(j);
                distance != 1 && distance != seats - 1
            }),
        };
    }

    /// Makes one direction between two seats slow.
    pub fn slow_down(&mut self, from: usize, to: usize, extra: Duration) {
        self.slow.insert((from, to), extra);
    }

    /// Replaces the current partition with one that isolates `seat` from all seats except `companion`.
    pub fn isolate(&mut self, seat: usize, companion: Option<usize>, seats: usize) {
        self.cut.clear();
        let others = (0..seats).filter(|other| *other != seat && Some(*other) != companion);
        self.cut.extend(others.flat_map(|other| [(seat, other), (other, seat)]));
    }

    /// Cuts every link from a seat in `from` to a seat in `to`.
    pub fn separate(&mut self, from: &[usize], to: &[usize]) {
        self.cut.extend(from.iter().flat_map(|from| to.iter().map(|to| (*from, *to))));
    }

    /// Whether a link has been cut or slowed since the network last healed.
    pub(crate) fn is_impaired(&self) -> bool {
        !self.cut.is_empty() || !self.slow.is_empty()
    }

    /// Restores all cut and slowed links. `weather` still applies.
    pub fn heal(&mut self) {
        self.cut.clear();
        self.slow.clear();
    }

    /// From now on nothing is lost, repeated, overtaken or late.
    pub fn calm(&mut self) {
        self.heal();
        let (low, _) = self.weather.delay;
        let low = low.min(Duration::from_millis(5));
        let delay = (low, low + Duration::from_millis(1));
        let (loss, duplicates, reorders, bytes_per_second) = (0, 0, false, None);
        self.weather = Weather { delay, loss, duplicates, reorders, bytes_per_second };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn network(loss: u64, duplicates: u64, reorders: bool) -> Network {
        let delay = (Duration::ZERO, Duration::from_millis(10));
        let weather = Weather { delay, loss, duplicates, reorders, bytes_per_second: None };
        let mut network = Network::new(weather, Chance::new(5));
        for a in 0..5 {
            assert!((0..a).all(|b| network.connect(a, b, true)));
        }
        network
    }

    #[test]
    fn an_ordered_link_keeps_its_order_and_an_unordered_one_does_not() {
        for reorders in [false, true] {
            let mut network = network(0, 0, reorders);
            let arrivals: Vec<u64> =
                (0..100).flat_map(|now| network.deliveries(now, 0, 1, true)).collect();
            assert_eq!(arrivals.len(), 100);
            assert_eq!(arrivals.is_sorted(), !reorders);
        }
    }

    #[test]
    fn loss_and_duplicates_happen_as_often_as_said() {
        let mut network = network(500, 500, true);
        let mut counts = [0; 3];
        for now in 0..1_000 {
            counts[network.deliveries(now, 0, 1, true).len()] += 1;
        }
        assert!(counts.iter().all(|count| *count > 150), "{counts:?}");
        assert!((0..100).all(|now| network.deliveries(now, 0, 1, false).len() < 2));
    }

    #[test]
    fn each_partition_has_its_shape() {
        let cut = |partition| {
            let mut network = network(0, 0, false);
            network.part(partition, 5);
            let links = (0..5).flat_map(|a| (0..5).map(move |b| (a, b))).filter(|(a, b)| a != b);
            let cut: BTreeSet<Link> =
                links.filter(|(a, b)| network.deliveries(0, *a, *b, true).is_empty()).collect();
            network.heal();
            assert!(network.is_whole(0, 1));
            cut
        };
        let symmetric = |cut: &BTreeSet<Link>| cut.iter().all(|(a, b)| cut.contains(&(*b, *a)));
        assert_eq!(cut(Partition::Single).len(), 8);
        assert_eq!(cut(Partition::Ring).len(), 10);
        assert!(symmetric(&cut(Partition::Halves)));
        assert!(symmetric(&cut(Partition::Bridge)));
        let one_way = cut(Partition::OneWay);
        assert!(one_way.is_empty() || !symmetric(&one_way));
    }
}
