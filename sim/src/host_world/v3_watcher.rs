//! Clients that watch v3's keys, over the JSON gateway: a few watches on one stream.
//!
//! What each of them is told is compared with what the committed log changes: from its first
//! revision on every change of its keys, in order, none twice, none missing, and no revision in
//! parts. Whoever is told how far he has come has heard of everything up to there. Whoever still listens
//! when all is well again hears of everything there is. A client that lost its connection goes on
//! behind what it heard last, at any member, however far that one is; what was compacted meanwhile it
//! is told to have missed.

use quorra_core::store::v3::Interval;
use quorra_net::host::Listener;
use quorra_net::proto::{
    Event, EventType, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchRequestKind,
    WatchResponse,
};

use super::listening::{Ear, Told as Heard};
use super::step::Step;
use super::talk::Call;
use super::v3::{Form, ends, gateway_refusal, record, revision, text};
use super::{Guest, HostWorld};
use crate::chance::Chance;
use crate::check::{Verdict, Violation, require};
use crate::model::v3::{Change, holds};

/// How many worlds of 1,000 have such clients.
const WORLDS: u64 = 500;

/// What one watch was told.
#[derive(Clone, Debug)]
pub(super) struct Record {
    interval: Interval,
    /// The revision that it asked to begin with; zero for whatever comes next.
    start: i64,
    /// The newest revision when it began.
    opened: Option<i64>,
    told: Vec<Told>,
    /// It was told that everything below this revision is gone, and ended.
    compacted: Option<i64>,
}

/// One answer.
#[derive(Clone, Debug)]
enum Told {
    Changes(Vec<Change>),
    /// Nothing is missing up to this revision.
    Progress(i64),
}

#[derive(Debug)]
struct Line {
    ear: Ear,
    /// By their numbers on the stream.
    watches: Vec<Record>,
}

/// A client that watches.
#[derive(Debug, Default)]
pub(super) struct Watcher {
    line: Option<Line>,
    /// Where it goes on.
    resume: Vec<Record>,
}

impl Watcher {
    pub(super) fn ear(&mut self) -> Option<&mut Ear> {
        self.line.as_mut().map(|line| &mut line.ear)
    }

    /// Those of a seed; none in many worlds.
    pub(super) fn all_of(seed: u64) -> Vec<Self> {
        let mut chance = Chance::new(seed ^ 0x7761_7463_6865_7233);
        let count = if chance.per_mille(WORLDS) { chance.between(1, 3) } else { 0 };
        (0..count).map(|_| Self::default()).collect()
    }
}

impl HostWorld {
    fn v3_watcher(&mut self, guest: usize) -> &mut Watcher {
        match &mut self.guests[guest] {
            Guest::V3Watcher(watcher) => watcher,
            _ => unreachable!("guests keep their kind"),
        }
    }

    pub(super) fn on_v3_watcher(&mut self, guest: usize) -> Verdict {
        if !self.troubled {
            return Ok(());
        }
        if self.v3_watcher(guest).line.is_none() {
            let mut watches = std::mem::take(&mut self.v3_watcher(guest).resume);
            if watches.is_empty() || self.chance.per_mille(200) {
                watches = (0..self.chance.between(1, 3)).map(|_| self.draw_v3_watch()).collect();
            }
            let seat = self.chance.index(self.members.len());
            self.begin_v3_watches(guest, seat, watches);
        } else if self.chance.per_mille(300) {
            self.end_v3_watches(guest, true);
        }
        let next = self.now + self.chance.between(50_000_000, 2_000_000_000);
        self.wait(guest, next);
        self.listen(guest)
    }

    fn begin_v3_watches(&mut self, guest: usize, seat: usize, watches: Vec<Record>) {
        let wire = self.call_up(guest, seat, Listener::Client);
        let mut ear = Ear::new(wire);
        ear.ask(0, &call(&watches));
        self.v3_watcher(guest).line = Some(Line { ear, watches });
    }

    /// One more client comes, and wants all that ever happened: more than one answer holds.
    pub(super) fn watch_whole_past(&mut self, seat: usize) {
        self.guests.push(Guest::V3Watcher(Watcher::default()));
        self.epochs.push(0);
        let everything = Record::new(Interval::From("key".into()), 1);
        self.begin_v3_watches(self.guests.len() - 1, seat, vec![everything; 3]);
    }

    fn draw_v3_watch(&mut self) -> Record {
        let mut key = || format!("key{:02}", self.chance.between(1, self.swarm.keys)).into();
        let (first, second) = (key(), key());
        let interval = match self.chance.between(0, 3) {
            0 => Interval::From(first),
            1 if first < second => Interval::Between(first, second),
            _ => Interval::Key(first),
        };
        let start = self.chance.pick(&[0, 0, 1, 5, 20, 60]);
        Record::new(interval, start)
    }

    pub(super) fn on_v3_told(&mut self, guest: usize, heard: Heard) -> Verdict {
        let now = self.now;
        let Some(line) = &mut self.v3_watcher(guest).line else { return Ok(()) };
        match heard {
            Heard::Head(..) => {}
            Heard::Line(text) => {
                for change in line.on_answer(&text)? {
                    let key = String::from_utf8_lossy(change.record.key());
                    let index = change.record.mod_revision().unsigned_abs();
                    self.trace.record(now, &Step::Heard { client: guest, index, key: &key });
                }
            }
            Heard::End => self.end_v3_watches(guest, true),
            Heard::Over => self.end_v3_watches(guest, false),
        }
        Ok(())
    }

    /// The client's connection is over; what was heard is kept, and says where it goes on.
    pub(super) fn end_v3_watches(&mut self, guest: usize, leaves: bool) {
        let Some(line) = self.v3_watcher(guest).line.take() else { return };
        match leaves {
            true => drop(self.disconnect(line.ear.wire)),
            false => self.wires.close(line.ear.wire, 0),
        }
        self.v3_watcher(guest).resume = line.watches.iter().map(Record::resumed).collect();
        self.v3_watched.extend(line.watches);
    }

    /// A watch of a member that runs, which has not heard of all that has happened.
    pub(super) fn unaware_watch(&self, changes: &[Change]) -> Option<&Record> {
        let watchers = self.guests.iter().filter_map(|guest| match guest {
            Guest::V3Watcher(Watcher { line: Some(line), .. }) => Some(line),
            _ => None,
        });
        let served = watchers.filter(|line| self.is_served(line.ear.wire));
        served.flat_map(|line| &line.watches).find(|watch| watch.is_unaware(changes))
    }
}

/// Begins all of these, and asks how far they have come.
fn call(watches: &[Record]) -> Call {
    let creations = watches.iter().map(|watch| {
        let ((key, range_end), start_revision) = (ends(&watch.interval), watch.start);
        let create = WatchCreateRequest { key, range_end, start_revision, ..Default::default() };
        WatchRequestKind::Create(create)
    });
    let requests = creations.chain([WatchRequestKind::Progress(WatchProgressRequest {})]);
    let body: Vec<u8> = requests.flat_map(|it| text(&WatchRequest { request: Some(it) })).collect();
    let (target, media) = ("/v3/watch".to_owned(), "application/json");
    Call { method: "POST", target, media, authorization: None, body: body.into() }
}

impl Line {
    /// One line of the answer; what it says has changed.
    fn on_answer(&mut self, text: &[u8]) -> Result<Vec<Change>, Violation> {
        let result = text.trim_ascii_end().strip_prefix(b"{\"result\":");
        let Some(result) = result.and_then(|rest| rest.strip_suffix(b"}")) else {
            return gateway_refusal(text).map(|_| Vec::new());
        };
        let result: WatchResponse = Form::Json.read(result).map_err(Violation)?;
        let (id, revision) = (result.watch_id, revision(result.header.clone()));
        if id == -1 {
            let open = self.watches.iter_mut().filter(|watch| watch.compacted.is_none());
            open.for_each(|watch| watch.told.push(Told::Progress(revision)));
            return Ok(Vec::new());
        }
        let watch = usize::try_from(id).ok().and_then(|id| self.watches.get_mut(id));
        let watch = watch.ok_or_else(|| Violation(format!("nobody has watch {id}: {result:?}")))?;
        require(watch.compacted.is_none(), || {
            format!("a watch that has ended goes on: {result:?}")
        })?;
        if result.canceled {
            watch.compacted = Some(result.compact_revision);
        }
        if result.created {
            require(watch.opened.is_none(), || format!("a watch begins twice: {result:?}"))?;
            watch.opened = Some(revision);
        }
        let changes: Vec<Change> = result.events.into_iter().map(change).collect();
        if !changes.is_empty() {
            watch.told.push(Told::Changes(changes.clone()));
        }
        Ok(changes)
    }
}

fn change(event: Event) -> Change {
    Change {
        is_removal: event.kind == EventType::DELETE,
        record: record(&event.kv.unwrap_or_default()),
    }
}

impl Record {
    fn new(interval: Interval, start: i64) -> Self {
        Self { interval, start, opened: None, told: Vec::new(), compacted: None }
    }

    /// The same watch, from behind what it has heard, or what there is.
    fn resumed(&self) -> Self {
        let next = self.next(self.told.len());
        Self::new(
            self.interval.clone(),
            self.compacted.map_or(next, |compacted| next.max(compacted)),
        )
    }

    /// Whether it should have heard more by now.
    fn is_unaware(&self, changes: &[Change]) -> bool {
        let next = self.next(self.told.len());
        let is_due = |change: &Change| change.record.mod_revision() >= next && self.hears(change);
        let hears_all = self.opened.is_some() && !changes.iter().any(is_due);
        !hears_all && self.compacted.is_none()
    }

    fn hears(&self, change: &Change) -> bool {
        holds(&self.interval, &change.record.key().to_vec().into())
    }

    /// The revision that follows after so many answers.
    fn next(&self, answers: usize) -> i64 {
        let first = match (self.start, self.opened) {
            (0, Some(newest)) => newest + 1,
            (start, _) => start,
        };
        let last = self.told[..answers].iter().map(|told| match told {
            Told::Changes(changes) => changes.last().map_or(0, |it| it.record.mod_revision()),
            Told::Progress(revision) => *revision,
        });
        last.max().map_or(first, |last| first.max(last + 1))
    }

    /// Compares what was told with all that has ever changed, in order, and up to where it was compacted.
    ///
    /// # Errors
    /// When something is wrong, doubled, out of order, missing, or told in parts.
    fn check(&self, changes: &[Change], compactions: &[i64]) -> Verdict {
        if let Some(compacted) = self.compacted {
            let is_right =
                compactions.contains(&compacted) && self.next(self.told.len()) < compacted;
            require(is_right, || format!("{self:?} ends, of the compactions {compactions:?}"))?;
        }
        require(self.opened.is_some() || self.told.is_empty(), || {
            format!("{:?} hears something before it has begun", self.interval)
        })?;
        for (place, told) in self.told.iter().enumerate() {
            let (heard, last) = match told {
                Told::Changes(heard) => (&heard[..], self.next(place + 1) - 1),
                Told::Progress(revision) => (&[][..], *revision),
            };
            let next = self.next(place);
            let is_due = |change: &&Change| {
                (next..=last).contains(&change.record.mod_revision()) && self.hears(change)
            };
            let due: Vec<&Change> = changes.iter().filter(is_due).collect();
            require(heard.iter().eq(due.iter().copied()), || {
                format!("{:?} hears {told:?} from {next} on, and not {due:?}", self.interval)
            })?;
        }
        Ok(())
    }
}

/// Judges everything that watches were told.
///
/// # Errors
/// At the first that was told wrongly.
pub(super) fn check(
    records: &[Record],
    (changes, compactions): &(Vec<Change>, Vec<i64>),
) -> Verdict {
    records.iter().try_for_each(|record| record.check(changes, compactions))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorra_core::store::v3::Record as Pair;

    fn put(revision: i64, key: &str) -> Change {
        let record = Pair::new(revision, revision, 1, 0, key.as_bytes(), b"");
        Change { is_removal: false, record }
    }

    #[test]
    fn gaps_doubles_halves_and_early_progress_are_caught() {
        let all = [(2, "a"), (3, "a"), (3, "b"), (4, "x"), (5, "a"), (6, "b")]
            .map(|(revision, key)| put(revision, key));
        let changes = |of: &[usize]| Told::Changes(of.iter().map(|at| all[*at].clone()).collect());
        let told = |told: &[Told]| {
            let began = Record::new(Interval::Between("a".into(), "c".into()), 0);
            Record { opened: Some(2), told: told.to_vec(), ..began }
        };
        let check = |heard: &[Told]| told(heard).check(&all, &[]).is_ok();
        assert!(check(&[changes(&[1, 2]), Told::Progress(4), changes(&[4, 5])]));
        assert!(check(&[changes(&[1, 2, 4]), changes(&[5])]) && check(&[]));
        assert!(!check(&[changes(&[1, 2]), changes(&[5])]), "a gap");
        assert!(!check(&[changes(&[1, 2]), changes(&[1, 2])]), "a double");
        assert!(!check(&[changes(&[1]), changes(&[2])]), "a revision in parts");
        assert!(!check(&[changes(&[2, 1])]), "out of order");
        assert!(!check(&[changes(&[0, 1, 2])]), "from before the watch");
        assert!(!check(&[changes(&[1, 2, 3])]), "a stranger");
        assert!(!check(&[Told::Progress(3), changes(&[1, 2])]), "progress before events");
        assert!(!check(&[Told::Progress(3)]), "progress instead of events");
        assert!(told(&[changes(&[1, 2])]).is_unaware(&all), "silence");
        assert!(!told(&[changes(&[1, 2]), changes(&[4]), changes(&[5])]).is_unaware(&all));
        for (compacted, is_right) in [(4, false), (5, true), (6, false)] {
            let ended = Record { compacted: Some(compacted), ..told(&[changes(&[1, 2])]) };
            assert_eq!(ended.check(&all, &[4, 5]).is_ok(), is_right, "{compacted}");
        }
    }
}
