//! What a set of runs has reached: RPCs, request fields, errors, faults and rare events.
//!
//! The tables of RPCs, fields and errors are the API's own, so a new one counts as a gap until a
//! simulated client uses it. `tests/unreached.txt` lists the accepted gaps, each with its reason.
//!
//! A rule is a property that the simulator checks. It is "judged" when it is checked, and "excused" when the
//! check is waived. A world is a kind of simulation: the core world runs bare replicas, and the fleet runs
//! whole servers.

mod rules;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::LazyLock;

use bytes::Buf;
use prost::encoding::{WireType, decode_key, decode_varint};
use quorra_net::procedures::start::{Refusal, Step};
use quorra_net::proto::Declared;
use quorra_net::proto::schema::{Descriptor, Enumeration, FieldKind};

use crate::check::Rule;
use crate::exclusions;
use crate::faults::Fault;
use crate::options::World;

/// The request of each RPC, by its gRPC path.
static REQUESTS: LazyLock<BTreeMap<String, &'static Descriptor>> =
    LazyLock::new(|| quorra_net::api::v3::requests().collect());

/// The fixed start of each error text in the v3 API's table of errors.
static ERRORS: LazyLock<BTreeSet<&'static str>> = LazyLock::new(|| {
    let source = include_str!("../../net/src/api/v3/errors.rs");
    let literals =
        ["\"etcdserver: ", "\"auth: "].into_iter().flat_map(|it| source.match_indices(it));
    let texts = literals.filter_map(|(at, _)| source[at + 1..].split(['"', '{', '\\']).next());
    texts.map(str::trim_end).chain(["etcdserver: too many requests"]).collect()
});

/// Lists each event once, for the type and for [`Rare::ALL`].
macro_rules! rare {
    ($($(#[$doc:meta])* $event:ident,)*) => {
        /// An event that must happen in some run, because bugs hide around it.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Rare {
            $($(#[$doc])* $event,)*
        }

        impl Rare {
            const ALL: &[Self] = &[$(Self::$event),*];
        }
    };
}

rare! {
    /// A member crashes right after it has synced a vote.
    CrashAfterVote,
    /// A member crashes while it writes the first record of a WAL segment.
    CrashAtSegmentSwitch,
    /// A member crashes while it publishes or removes a file.
    CrashAtFileChange,
    /// A member crashes right after it has applied a membership change.
    CrashAfterMembershipChange,
    /// A leader's entries replace a follower's divergent tail on disk.
    TailReplaced,
    /// A member installs the leader's snapshot.
    SnapshotInstalled,
    /// A member starts from a snapshot.
    StartFromSnapshot,
    /// A leader reads entries back from its WAL for a follower.
    WalReadBack,
    /// A snapshot fails its verification after it was written.
    SnapshotRejected,
    /// Two members are leaders at once, of different terms.
    TwoLeaders,
    /// A leader steps down because its peers or its disk are silent.
    SteppedDown,
    /// A member learns that it has lost entries that it had acknowledged.
    LossNoticed,
    /// A member completes a self-repair.
    Repaired,
    /// A member restarts in the middle of a self-repair.
    RepairInterrupted,
    /// A damaged member refuses to start.
    RepairRefused,
    /// The retention policy deletes a file from the backup target.
    BackupPruned,
    /// A leader cannot continue a backup without a gap, and starts a new series with a full backup.
    BackupSeriesRestarted,
    /// A store reaches its quota, and an operator frees space.
    QuotaFreed,
    /// A response waits for a stream's flow-control window.
    StreamWindowExhausted,
    /// A response waits for the connection's flow-control window.
    ConnectionWindowExhausted,
    /// A watch ends because its revision was compacted.
    WatchCompacted,
    /// A watch delivers a previous value.
    WatchPreviousValue,
    /// A watch gets a progress notification.
    WatchProgress,
    /// A `RangeStream` takes several messages.
    LongRangeStream,
}

/// A long-running operation, which must coincide with each [`Hazard`] in some run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Activity {
    Import,
    Replace,
    Rejoin,
    Restore,
    Upgrade,
}

impl Activity {
    const ALL: [Self; 5] =
        [Self::Import, Self::Replace, Self::Rejoin, Self::Restore, Self::Upgrade];
}

/// What happens to some member during an [`Activity`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Hazard {
    /// It writes to a disk that has no free space.
    FullDisk,
    FailedSync,
    /// The member is paused when its event loop is due to run.
    Pause,
    /// The member uploads a backup file.
    Backup,
}

impl Hazard {
    const ALL: [Self; 4] = [Self::FullDisk, Self::FailedSync, Self::Pause, Self::Backup];
}

/// One thing that runs should reach, and one row of the coverage report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Item {
    /// An RPC, by its gRPC path.
    Rpc(&'static str),
    /// A request message and one of its fields, or an enum and one of its values.
    Field(&'static str, &'static str),
    /// An error of the v3 API, by its text.
    Error(&'static str),
    /// An error of the v2 API, by its code.
    V2Error(u64),
    /// A fault that has hit a member.
    Fault(Fault),
    /// A rare event that has happened.
    Rare(Rare),
}

impl Item {
    fn table(self) -> &'static str {
        match self {
            Self::Rpc(_) => "RPCs",
            Self::Field(..) => "request fields",
            Self::Error(_) | Self::V2Error(_) => "errors",
            Self::Fault(_) => "faults",
            Self::Rare(_) => "rare events",
        }
    }
}

impl fmt::Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Rpc(text) | Self::Error(text) => f.write_str(text),
            Self::Field(message, field) => write!(f, "{message}.{field}"),
            Self::V2Error(code) => write!(f, "v2 error {code}"),
            Self::Fault(fault) => write!(f, "{fault:?}"),
            Self::Rare(event) => write!(f, "{event:?}"),
        }
    }
}

/// In how many runs each item was reached.
#[derive(Clone, Debug, Default)]
pub struct Coverage {
    runs: BTreeMap<Item, u64>,
    met: BTreeMap<(Activity, Hazard), u64>,
    /// The counts for each step that a starting member can take, and each reason for refusing to start.
    starts: BTreeMap<String, u64>,
    /// In how many runs a successful request set two fields together, by message name and field names.
    options: BTreeMap<[&'static str; 3], u64>,
    /// How often each rule was judged and excused, in all runs together.
    rules: BTreeMap<String, [u64; 2]>,
}

impl Coverage {
    pub(crate) fn reach(&mut self, item: Item) {
        self.runs.entry(item).or_insert(1);
    }

    pub(crate) fn meet(&mut self, activity: Activity, hazard: Hazard) {
        self.met.insert((activity, hazard), 1);
    }

    pub(crate) fn start(&mut self, step_or_refusal: String) {
        self.starts.insert(step_or_refusal, 1);
    }

    /// Records the pairs of fields that are set in a request that succeeded and was compared with the model.
    pub(crate) fn success(&mut self, request: &dyn Declared) {
        let (descriptor, mut sent) = (request.descriptor(), Self::default());
        sent.fields(descriptor, &request.protobuf());
        let is_sent = |field| sent.runs.contains_key(&Item::Field(descriptor.name, field));
        let pairs = option_pairs(descriptor).filter(|&[_, a, b]| is_sent(a) && is_sent(b));
        self.options.extend(pairs.map(|pair| (pair, 1)));
    }

    /// Collects how often each rule was judged and excused in this run.
    pub(crate) fn count_rules(&mut self) {
        self.rules.extend(Rule::take_tallies().map(|(rule, it)| (format!("{rule:?}"), it)));
    }

    /// A client has sent this message to the RPC of this path.
    pub(crate) fn request(&mut self, path: &str, message: &[u8]) {
        if let Some((path, descriptor)) = REQUESTS.get_key_value(path) {
            self.reach(Item::Rpc(path));
            self.fields(descriptor, message);
        }
    }

    /// Marks the fields of an encoded message as reached. Returns `None` if the message is malformed.
    fn fields(&mut self, descriptor: &'static Descriptor, mut message: &[u8]) -> Option<()> {
        while !message.is_empty() {
            let (number, wire_type) = decode_key(&mut message).ok()?;
            let length = match wire_type {
                WireType::Varint => message.iter().position(|byte| *byte < 0x80)? + 1,
                WireType::LengthDelimited => decode_varint(&mut message).ok()?.try_into().ok()?,
                WireType::SixtyFourBit => 8,
                _ => return None,
            };
            let mut value = message.get(..length)?;
            message.advance(length);
            let field = descriptor.fields.iter().find(|field| field.number == number)?;
            self.reach(Item::Field(descriptor.name, field.name));
            match field.kind {
                FieldKind::Message(inner) => self.fields(inner(), value)?,
                FieldKind::Enum(values) => {
                    while let Ok(number) = decode_varint(&mut value) {
                        let name = values.name_of(number.try_into().ok()?)?;
                        self.reach(Item::Field(values.name, name));
                    }
                }
                _ => {}
            }
        }
        Some(())
    }

    /// A gRPC call has failed with this text.
    pub(crate) fn error(&mut self, text: &str) {
        // One known text can be a prefix of another. The last match in sort order is the longest.
        if let Some(known) = ERRORS.iter().rfind(|known| text.starts_with(**known)) {
            self.reach(Item::Error(known));
        }
    }

    /// Moves the items that one part of this run has reached into `self`.
    pub(crate) fn absorb(&mut self, part: &mut Self) {
        std::mem::take(&mut part.runs).into_keys().for_each(|item| self.reach(item));
    }

    /// Adds what another run has reached.
    pub fn add(&mut self, other: &Self) {
        for (item, runs) in &other.runs {
            *self.runs.entry(*item).or_default() += runs;
        }
        other.met.iter().for_each(|(it, runs)| *self.met.entry(*it).or_default() += runs);
        other
            .starts
            .iter()
            .for_each(|(it, runs)| *self.starts.entry(it.clone()).or_default() += runs);
        other.options.iter().for_each(|(it, runs)| *self.options.entry(*it).or_default() += runs);
        for (rule, [judged, excused]) in &other.rules {
            let sum = self.rules.entry(rule.clone()).or_default();
            *sum = [sum[0] + judged, sum[1] + excused];
        }
    }

    /// One line: how much of each table was reached.
    #[must_use]
    pub fn summary(&self, world: World) -> String {
        let items: Vec<Item> = items(world).into_iter().collect();
        let tables = items.chunk_by(|a, b| a.table() == b.table()).map(|table| {
            let reached = table.iter().filter(|item| self.runs.contains_key(item)).count();
            format!("{reached} of {} {}", table.len(), table[0].table())
        });
        format!("reached: {}", tables.collect::<Vec<_>>().join(", "))
    }

    /// A line for each item and rule, and how many were not reached without an accepted reason.
    #[must_use]
    pub fn details(&self, world: World) -> (Vec<String>, usize) {
        let (mut lines, mut gaps) = (Vec::new(), 0);
        for item in items(world) {
            let status = match (self.runs.get(&item), reason(world, item)) {
                (Some(runs), _) => format!("{runs} runs"),
                (None, Some(reason)) => format!("not reached: {reason}"),
                (None, None) => {
                    gaps += 1;
                    "NOT REACHED".into()
                }
            };
            lines.push(format!("{:<15} {item}: {status}", item.table()));
        }
        if world == World::Fleet {
            gaps += self.list_pairs(&mut lines) + self.list_starts(&mut lines);
            lines.extend(exclusions::describe().map(|it| format!("{:<15} {it}", "excluded")));
        }
        let tally = |rule| self.rules.get(&format!("{rule:?}")).copied().unwrap_or_default();
        gaps += rules::list(world, tally, &mut lines);
        (lines, gaps)
    }

    /// Lists the steps of a member's startup and its reasons for refusing to start. Returns how many of them
    /// no run has reached, without an accepted reason.
    fn list_starts(&self, lines: &mut Vec<String>) -> usize {
        let steps = Step::ALL.iter().map(|it| ("start steps", format!("{it:?}")));
        let refusals = Refusal::<()>::KINDS.iter().map(|it| ("start refusals", it.to_string()));
        let mut gaps = 0;
        for (table, name) in steps.chain(refusals) {
            let status = match (self.starts.get(&name), reason(World::Fleet, &name)) {
                (Some(runs), _) => format!("{runs} runs"),
                (None, Some(reason)) => format!("not reached: {reason}"),
                (None, None) => {
                    gaps += 1;
                    "NOT REACHED".into()
                }
            };
            lines.push(format!("{table:<15} {name}: {status}"));
        }
        gaps
    }

    /// Lists pairs of an activity and a hazard, and returns how many never coincided. Pairs of request
    /// options are listed too, but are never gaps, because some options exclude each other.
    fn list_pairs(&self, lines: &mut Vec<String>) -> usize {
        for activity in Activity::ALL {
            for hazard in Hazard::ALL {
                let runs = self.met.get(&(activity, hazard));
                let status = runs.map_or_else(|| "NOT REACHED".into(), |it| format!("{it} runs"));
                lines.push(format!("{:<15} {activity:?} and {hazard:?}: {status}", "met"));
            }
        }
        let requests = ["Range", "Put", "DeleteRange", "Txn"]
            .map(|it| REQUESTS[&format!("/etcdserverpb.KV/{it}")]);
        for pair @ [message, a, b] in requests.into_iter().flat_map(option_pairs) {
            let runs = self.options.get(&pair).unwrap_or(&0);
            lines.push(format!("{:<15} {message}.{a} and {b}: {runs} runs", "options"));
        }
        Activity::ALL.len() * Hazard::ALL.len() - self.met.len()
    }
}

fn option_pairs(descriptor: &'static Descriptor) -> impl Iterator<Item = [&'static str; 3]> {
    let names = || descriptor.fields.iter().map(|field| field.name).filter(|it| *it != "key");
    names().flat_map(move |a| names().filter(move |b| a < *b).map(move |b| [descriptor.name, a, b]))
}

/// Everything that a world should reach. The core world has no API.
fn items(world: World) -> BTreeSet<Item> {
    if matches!(world, World::Backup | World::Api | World::Memory) {
        return BTreeSet::new();
    }
    if matches!(world, World::Import | World::Operator | World::Requests) {
        return Fault::drawn()
            .filter(|it| exclusions::allows(world, *it))
            .map(Item::Fault)
            .collect();
    }
    let faults = Fault::all().map(Item::Fault);
    let rare = Rare::ALL.iter().filter(|it| world != World::Core || **it <= Rare::QuotaFreed);
    let mut items: BTreeSet<Item> = faults.chain(rare.copied().map(Item::Rare)).collect();
    if world != World::Core {
        for (path, descriptor) in REQUESTS.iter() {
            items.insert(Item::Rpc(path));
            add_fields(descriptor, &mut items);
        }
        items.extend(ERRORS.iter().copied().map(Item::Error));
        items.extend(v2_error_codes().map(Item::V2Error));
    }
    items
}

fn add_fields(descriptor: &'static Descriptor, items: &mut BTreeSet<Item>) {
    for field in descriptor.fields {
        let is_new = items.insert(Item::Field(descriptor.name, field.name));
        match field.kind {
            FieldKind::Message(inner) if is_new => add_fields(inner(), items),
            FieldKind::Enum(Enumeration { name, values, .. }) => {
                // Protobuf omits an enum value of zero unless the field is repeated, so it cannot be seen
                // elsewhere.
                let sent = values.iter().filter(|(_, number)| *number != 0 || field.is_repeated);
                items.extend(sent.map(|(value, _)| Item::Field(name, value)));
            }
            _ => {}
        }
    }
}

/// The accepted gaps: world, item and reason.
fn accepted() -> impl Iterator<Item = [&'static str; 3]> {
    let lines = include_str!("../tests/unreached.txt").lines().filter(|it| !it.starts_with('#'));
    lines.filter_map(|line| line.split(" | ").map(str::trim).collect::<Vec<_>>().try_into().ok())
}

fn reason(world: World, item: impl fmt::Display) -> Option<&'static str> {
    let (world, item) = (world.name(), item.to_string());
    // The host workload is one of the workloads that run on the fleet, so the fleet's accepted gaps apply to
    // it too.
    let applies = |known| known == world || (known, world) == ("fleet", "host");
    accepted().find(|[known, name, _]| applies(*known) && *name == item).map(|[.., reason]| reason)
}

/// The codes in the v2 API's own table of errors.
fn v2_error_codes() -> impl Iterator<Item = u64> {
    let source = include_str!("../../net/src/api/v2/errors.rs");
    source.lines().filter_map(|line| line.trim().split_once(" => \"")?.0.parse().ok())
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use quorra_net::proto::{FilterType, WatchCreateRequest, WatchRequest, WatchRequestKind};

    use super::*;

    #[test]
    fn nested_fields_and_enum_values_count_as_reached() {
        let filters = vec![FilterType::NOPUT];
        let create = WatchCreateRequest { prev_kv: true, filters, ..Default::default() };
        let request = WatchRequest { request: Some(WatchRequestKind::Create(create)) };
        let mut coverage = Coverage::default();
        coverage.request("/etcdserverpb.Watch/Watch", &request.encode_to_vec());
        coverage.error("etcdserver: request timed out, possibly due to connection lost");
        let reached: Vec<String> = coverage.runs.keys().map(Item::to_string).collect();
        let expected = [
            "/etcdserverpb.Watch/Watch",
            "WatchCreateRequest.filters",
            "WatchCreateRequest.prev_kv",
            "WatchCreateRequest.FilterType.NOPUT",
            "WatchRequest.create_request",
            "etcdserver: request timed out, possibly due to connection lost",
        ];
        assert_eq!(reached, expected);
        assert!(coverage.runs.keys().all(|item| items(World::Host).contains(item)));
    }

    #[test]
    fn every_accepted_gap_names_an_item() {
        for [world, name, _] in accepted() {
            let world = crate::options::world_of(world).expect("a line begins with a world");
            let is_item = items(world).iter().any(|item| item.to_string() == name);
            assert!(is_item || Refusal::<()>::KINDS.contains(&name), "{name}");
        }
    }
}
