//! Compares the events that watchers receive with a model's list of all events.

use super::*;
use alloc::format;
use proptest::prelude::*;
use std::collections::BTreeMap as Map;

/// A watch event: the revision, the key, the value (None for a deletion) and the previous value.
type Told = (i64, Bytes, Option<Bytes>, Option<Bytes>);

/// An action that is applied to both the store and the model.
#[derive(Clone, Debug)]
enum Step {
    /// One transaction's puts and range deletions, on keys that do not overlap.
    Write(Vec<(u8, Option<u8>)>),
    /// A slice of long work.
    Work,
    /// An event-loop iteration ends, and every notified watcher reads its events.
    Hear,
    /// Opens a watch that starts this many revisions in the past.
    Watch(Interval, i64),
    /// Cancels the oldest watcher.
    Leave,
    /// Cancels all watchers of the oldest stream.
    LeaveAll,
}

fn key(number: u8) -> Bytes {
    Bytes::from(format!("{number:02}"))
}

fn interval() -> impl Strategy<Value = Interval> {
    prop_oneof![
        (0..20_u8).prop_map(|only| Interval::Key(key(only))),
        (0..20_u8, 0..20_u8).prop_map(|(start, end)| Interval::Between(key(start), key(end))),
        (0..20_u8).prop_map(|start| Interval::From(key(start))),
    ]
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => prop::collection::vec((0..20_u8, prop::option::weighted(0.7, any::<u8>())), 1..4)
            .prop_map(Step::Write),
        3 => Just(Step::Work),
        2 => Just(Step::Hear),
        2 => (interval(), 0..9_i64).prop_map(|(interval, back)| Step::Watch(interval, back)),
        1 => Just(Step::Leave),
        1 => Just(Step::LeaveAll),
    ]
}

/// The client-side state of a watcher.
struct Cursor {
    interval: Interval,
    first: i64,
    /// All events before this revision were delivered.
    next: i64,
    /// The revision from which the watcher has events to read, if any.
    start: Option<i64>,
    told: Vec<Told>,
}

impl Cursor {
    fn read(&mut self, store: &Store) {
        while let Some(start) = self.start {
            let mut visits = 2;
            match store.next_change(&self.interval, start, &mut visits) {
                Reached::Nothing(next) if next > store.shown_revision() => {
                    (self.next, self.start) = (next, None);
                }
                Reached::Nothing(next) => self.start = Some(next),
                Reached::Change(revision) => {
                    let count = store.changes(&self.interval, revision, 0).count();
                    // Resume after each event, as if every slice ended there.
                    for told in 0..count {
                        let change = store.changes(&self.interval, revision, told).next();
                        let change = change.expect("there are more");
                        let value = Bytes::copy_from_slice(change.record.value());
                        let key = Bytes::copy_from_slice(change.record.key());
                        let before = store.previous(change);
                        let before = before.map(|it| Bytes::copy_from_slice(it.value()));
                        let value = (!change.is_removal).then_some(value);
                        self.told.push((revision, key, value, before));
                    }
                    (self.next, self.start) = (revision + 1, Some(revision + 1));
                }
            }
        }
    }
}

struct World {
    store: Store,
    alive: Map<Bytes, Bytes>,
    happened: Vec<Told>,
    cursors: Map<Watcher, Cursor>,
    watchers: i64,
    writes: u64,
}

impl World {
    fn write(&mut self, ops: Vec<(u8, Option<u8>)>) {
        while self.store.is_blocked() {
            self.store.work();
        }
        let revision = self.store.revision() + 1;
        let mut txn = Txn::default();
        let mut behind: Option<Bytes> = None;
        for (from, value) in ops {
            if behind.as_ref().is_some_and(|behind| key(from) <= behind) {
                continue;
            }
            if let Some(value) = value {
                let value = Bytes::from(vec![value]);
                txn.success.push(Op::Put(Put {
                    key: key(from),
                    value: Some(value.clone()),
                    lease: Some(None),
                    previous: false,
                }));
                let before = self.alive.insert(key(from), value.clone());
                self.happened.push((revision, key(from), Some(value), before));
                behind = Some(key(from));
            } else {
                let interval = Interval::Between(key(from), key(from + 9));
                txn.success.push(Op::DeleteRange(delete(interval)));
                for (gone, value) in self.alive.extract_if(key(from)..key(from + 9), |_, _| true) {
                    self.happened.push((revision, gone, None, Some(value)));
                }
                behind = Some(key(from + 8));
            }
        }
        self.writes += 1;
        self.store.apply(Write::Txn(txn), WorkId(self.writes));
        while self.store.is_blocked() {
            self.store.work();
        }
    }

    fn watch(&mut self, interval: Interval, back: i64) {
        self.watchers += 1;
        let watcher = Watcher { stream: self.watchers as u64 / 3, number: -self.watchers };
        let first = (self.store.revision() + 1 - back).max(1);
        let (start, told) = ((back > 0).then_some(first), Vec::new());
        self.store.watch(watcher, interval.clone());
        self.cursors.insert(watcher, Cursor { interval, first, next: first, start, told });
    }

    fn hear(&mut self) {
        for Hit { watcher, revision } in self.store.take_hits() {
            // A watcher that was just canceled may get one more notification.
            let Some(cursor) = self.cursors.get_mut(&watcher) else { continue };
            cursor.start.get_or_insert_with(|| revision.max(cursor.next));
        }
        self.cursors.values_mut().for_each(|cursor| cursor.read(&self.store));
    }

    fn run(&mut self, step: Step) {
        match step {
            Step::Write(ops) => self.write(ops),
            Step::Work => drop(self.store.work()),
            Step::Hear => self.hear(),
            Step::Watch(interval, back) => self.watch(interval, back),
            Step::Leave => {
                if let Some((watcher, _)) = self.cursors.pop_first() {
                    self.store.unwatch(watcher);
                }
            }
            Step::LeaveAll => {
                if let Some(Watcher { stream, .. }) = self.cursors.keys().next().copied() {
                    self.store.unwatch_all(stream);
                    self.cursors.retain(|watcher, _| watcher.stream != stream);
                    self.watchers += 3;
                }
            }
        }
        self.store.check();
    }
}

proptest! {
    /// Each watcher receives every event in its range since its start revision, in order and exactly once,
    /// however deletions are sliced. A watcher that is not notified misses nothing.
    #[test]
    fn watchers_hear_everything_in_order_and_once(
        steps in prop::collection::vec(step(), 1..80),
        slice in 1..9_usize,
    ) {
        let mut world = World {
            store: Store::new(slice),
            alive: Map::new(),
            happened: Vec::new(),
            cursors: Map::new(),
            watchers: 0,
            writes: 0,
        };
        for step in steps {
            world.run(step);
        }
        while world.store.has_work() {
            world.store.work();
        }
        world.hear();
        prop_assert_eq!(world.store.take_hits(), Vec::new());
        prop_assert_eq!(world.store.watchers(), world.cursors.len());
        for cursor in world.cursors.values() {
            let concerns = |told: &&Told| {
                told.0 >= cursor.first && key_index::contains(&cursor.interval, &told.1)
            };
            let expected: Vec<Told> = world.happened.iter().filter(concerns).cloned().collect();
            prop_assert_eq!(&cursor.told, &expected, "{:?}", cursor.interval);
        }
    }
}

/// The tree of ranges stays balanced, and finds the same watchers as a linear scan.
#[test]
fn ranges_that_come_in_order_are_found_as_quickly() {
    let mut store = Store::new(100);
    for number in 0..2_000 {
        let (start, end) = (format!("{number:05}"), format!("{:05}", number + number % 7 + 1));
        let interval = Interval::Between(bytes(&start), bytes(&end));
        store.watch(Watcher { stream: 1, number }, interval);
        if number % 3 == 0 {
            store.unwatch(Watcher { stream: 1, number: number / 2 });
        }
    }
    store.check();
    store.take_hits();
    store.apply(Write::Put(put("01900", "v")), WorkId(0));
    let hit: Vec<i64> = store.take_hits().iter().map(|hit| hit.watcher.number).collect();
    let holds = |number: &i64| (*number..=number + number % 7).contains(&1_900);
    assert_eq!(hit, (0..2_000).filter(holds).collect::<Vec<_>>());
}

/// When a member installs a snapshot, its watchers continue from their positions.
#[test]
fn watchers_outlive_the_store_that_they_watched() {
    let mut before = store_of(&[("a", "1")]);
    let watcher = Watcher { stream: 7, number: 0 };
    before.watch(watcher, Interval::Key(bytes("a")));
    before.take_hits();
    let mut after = store_of(&[("a", "1"), ("a", "2"), ("b", "3")]);
    after.succeed(&mut before);
    assert_eq!(after.take_hits(), [Hit { watcher, revision: 3 }]);
    apply(&mut after, Write::Put(put("a", "4"))).expect("a put succeeds");
    assert_eq!(after.take_hits(), [Hit { watcher, revision: 5 }]);
}

#[test]
fn a_hit_without_a_change_leaves_nothing_to_read() {
    let mut store = store_of(&["a", "b", "b", "a", "b"].map(|key| (key, "v")));
    store.take_hits();
    for interval in [Interval::Key("a".into()), Interval::Between("a".into(), "b".into())] {
        let found = [2, 3, 5, 6, 7].map(|from| store.first_unread(&interval, from));
        assert_eq!(found, [Some(2), Some(5), Some(5), None, None]);
    }
}
