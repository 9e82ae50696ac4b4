mod upkeep;

use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use alloc::{format, vec};

use super::audit::{Audit, Audited, Stall};
use super::note::{Branch, Fact, Heartbeat, Jump, Label, Note, Parent};
use super::*;
use crate::history::HistoryId;
use crate::raft::{Entry, EntryKind, Index, Position, Term};
use crate::store::command::{Body, Command, Identity};
use crate::store::{State, v3};

const CLUSTER: ClusterId = ClusterId(7);
const HOUR: i64 = 3_600_000_000_000;

/// An in-memory backup target, and the cluster that writes to it. Entry N is dated N hours, and creates
/// revision N + 1.
struct Target {
    files: BTreeMap<String, Bytes>,
    series: Series,
    state: State,
    point: Point,
    term: Term,
    in_term_from: Option<Index>,
    stall: Option<Stall>,
    /// How many hours the leader's clock is ahead.
    skew: i64,
    last_full: Option<Piece>,
    label: Label,
    /// The number of upcoming log reads that fail. `paused` sums the time spent in backoff.
    outages: usize,
    paused: Duration,
}

impl Fetch for Target {
    fn fetch(&mut self, piece: &Piece, take: Take<'_>) -> Result<(), Fault> {
        if piece.taken().is_none() && self.outages > 0 {
            self.outages -= 1;
            return Err(Fault::Unavailable("SlowDown".into()));
        }
        take(self.files.get(&piece.to_string()).ok_or(Fault::Missing)?.clone())
            .map_err(Fault::Damaged)
    }

    fn pause(&mut self, time: Duration) {
        self.paused += time;
    }
}

impl Store for Target {
    fn reload_keys(&mut self) -> Result<KeyRing, String> {
        Ok(KeyRing::default())
    }

    fn prepare(&mut self) -> Result<(), Fault> {
        Ok(())
    }

    fn files(&mut self) -> Result<Listing, Fault> {
        Ok(self.files.iter().map(|(name, bytes)| (name.clone(), bytes.len() as u64)).collect())
    }

    fn write(&mut self, _: &Piece, _: Parts<'_>) -> Result<(), Fault> {
        unreachable!("these tests store their pieces themselves")
    }

    fn inspect(&mut self, _: &Piece) -> Result<u64, Fault> {
        unreachable!("nothing is encrypted")
    }

    fn touch(&mut self, name: &str) -> Result<(), Fault> {
        self.files.insert(name.into(), Bytes::new());
        Ok(())
    }

    fn peek(&mut self, name: &str) -> Result<(), Fault> {
        self.files.get(name).map(drop).ok_or(Fault::Missing)
    }

    /// Deletes a file. The backup must be valid after each deletion, because retention may be interrupted
    /// there.
    fn delete(&mut self, name: &str) -> Result<(), Fault> {
        let before = self.losses().len();
        assert!(self.files.remove(name).is_some(), "{name}");
        assert!(self.losses().len() <= before, "after {name}: {:?}", self.losses());
        Ok(())
    }
}

impl Source for Target {
    fn read(
        &mut self,
        piece: &Piece,
        take: &mut dyn FnMut(Bytes) -> Result<(), String>,
    ) -> Result<(), String> {
        take(self.files[&piece.to_string()].clone())
    }
}

fn hours(count: i64) -> WallTime {
    WallTime(count * HOUR)
}

fn label(history: u8) -> Label {
    let branch = Branch { history: HistoryId(history.into()), number: 0 };
    Label { branch, born: hours(1), parent: None }
}

fn keeping(hours: u64, days: usize, weeks: usize) -> Retention {
    Retention { window: Duration::from_secs(hours * 3_600), days, weeks }
}

impl Target {
    fn new() -> Self {
        let series = Series { begun: WallTime(0), cluster: CLUSTER };
        Self {
            files: BTreeMap::new(),
            series,
            state: State::new(10),
            point: Point::default(),
            term: Term(1),
            in_term_from: None,
            stall: None,
            skew: 0,
            last_full: None,
            label: label(1),
            outages: 0,
            paused: Duration::ZERO,
        }
    }

    /// A target for a cluster whose log has the history ID `history`, and which has stored a full backup
    /// after `entries` entries.
    fn labelled(history: u8, entries: u64) -> Self {
        let mut target = Self { label: label(history), ..Self::new() };
        target.begin_series(entries);
        target
    }

    /// Skips `entries` entries without backing them up, and then begins a new series (a chain of backups
    /// without gaps).
    fn begin_series(&mut self, entries: u64) {
        let gap = self.log(entries);
        self.files.remove(&gap);
        self.series.begun = WallTime(self.point.time.0 + self.label.branch.history.0 as i64);
        self.full();
        self.note(Fact::Label(self.label));
        self.note(Fact::Floor(self.point.index));
        self.heartbeat(0);
    }

    fn note(&mut self, fact: Fact) {
        self.files.insert(Note { series: self.series, fact }.to_string(), Bytes::new());
    }

    /// Stores a heartbeat: a file that records that the backup was still complete `seconds` after the last
    /// entry.
    fn heartbeat(&mut self, seconds: u64) {
        let Point { index, term, time: stamp } = self.point;
        let (uptime, time) =
            (1_000 * (3_600 * index.0 + seconds), stamp + Duration::from_secs(seconds));
        self.note(Fact::Heartbeat(Heartbeat {
            term,
            uptime,
            index,
            stamp,
            time,
            key: None,
            applied: index,
        }));
    }

    /// An hour passes with one write, a full backup and retention.
    fn live(&mut self, retention: Retention) -> Audited {
        self.log(1);
        self.full();
        self.heartbeat(0);
        self.audit(retention)
    }

    fn audit(&mut self, retention: Retention) -> Audited {
        let Self { series, label, term, last_full: latest, .. } = *self;
        let (tip, failed, expected) = (self.point.index, [].into(), [].into());
        let audit = Audit {
            series,
            label,
            term,
            in_term_from: self.in_term_from,
            tip,
            latest,
            retention: Some(retention),
            has_new_loss: false,
            failed,
            expected,
            stall: self.stall,
        };
        audit.run(self).expect("the target answers")
    }

    /// The log index that a restore request for `goal` resolves to.
    fn request(&mut self, goal: Goal) -> Result<u64, Refusal> {
        Request::new(goal).restore(self).map(|it| it.restored.point.index.0)
    }

    /// The log indexes of the alternatives that a refused restore offers, each requested by its printed name.
    fn follow_offers(&mut self, goal: Goal) -> Vec<u64> {
        let refused = Request::new(goal).restore_or_offer(self).expect_err("it is refused");
        let names = refused.offers.iter().filter_map(|it| PointName::parse(&it.to_string()));
        names.map(|name| self.request(Goal::Point(name)).expect("it was offered")).collect()
    }

    /// The first and last index of each restorable range.
    fn spans(&self) -> Vec<(u64, u64)> {
        let catalog = self.catalog();
        let spans = catalog.series().flat_map(|series| catalog.spans(series));
        spans.map(|span| (span.first.end.index.0, span.end.index.0)).collect()
    }

    fn full(&mut self) -> String {
        let at = Position { term: self.point.term, index: self.point.index };
        let mut writer = self.state.begin_checkpoint(at).expect("nothing is under way");
        let bytes = Vec::from_iter(core::iter::from_fn(|| writer.next_chunk(&mut self.state)));
        let bytes = Bytes::from(bytes.concat());
        let taken = self.point.time;
        let piece = Piece::of_checkpoint(self.series, taken, &bytes).expect("intact");
        self.last_full = Some(piece);
        self.files.extend([(piece.to_string(), bytes), (piece.marker(), Bytes::new())]);
        piece.to_string()
    }

    fn log(&mut self, count: u64) -> String {
        let start = self.point;
        let entries = Vec::from_iter((1..=count).map(|step| {
            let index = start.index.0 + step;
            let (key, value) = (Bytes::from(format!("{index}")), Some(Bytes::new()));
            let put = v3::Put { key, value, lease: Some(None), previous: false };
            let (stamp, body) =
                (hours(index.cast_signed() + self.skew), Body::V3(v3::Write::Put(put)));
            let command =
                Command { identity: Identity::default(), stamp, user: Bytes::new(), body };
            let entry = Entry::new(self.term, Index(index), EntryKind::Command, command.encode());
            self.state.apply(&entry).expect("it is a command");
            entry
        }));
        let (piece, bytes) = log_piece::encode(self.series, start, &entries);
        self.point = piece.end;
        self.files.insert(piece.to_string(), bytes);
        piece.to_string()
    }

    fn catalog(&self) -> Catalog {
        Catalog::of(self.files.keys().map(String::as_str))
    }

    /// The index that a goal is restored to.
    fn restore(&mut self, goal: Goal) -> Result<u64, RestoreError> {
        let catalog = self.catalog();
        let restored = restore(&catalog, catalog.choose(goal)?, goal, self)?;
        assert_eq!(restored.state.v3().live_keys() as u64, restored.point.index.0);
        Ok(restored.point.index.0)
    }

    fn losses(&self) -> Vec<String> {
        let catalog = self.catalog();
        catalog.all_series().into_iter().flat_map(|series| catalog.losses(series)).collect()
    }
}

fn last_index(error: RestoreError) -> Option<u64> {
    let RestoreError::Unreached { last, .. } = error else { panic!("{error:?}") };
    last.map(|(point, _)| point.index.0)
}

#[test]
fn names_and_bytes_keep_their_format() {
    let mut target = Target::new();
    let names = [target.log(1), target.full()];
    let series = "quorra-0000000000000007-0";
    assert_eq!(names[0], format!("{series}-log-000000000001-1-{HOUR}-0.log"));
    assert_eq!(names[1], format!("{series}-full-000000000001-1-{HOUR}-2-{HOUR}.snap"));
    let bytes = &target.files[&names[0]];
    assert_eq!((bytes.len(), crc32c::crc32c(&bytes[..bytes.len() - 4])), (92, 2_297_472_819));
    for name in names {
        let encrypted = Piece::parse(&format!("{name}.age")).expect("it is a name");
        assert!(encrypted.is_encrypted && encrypted.to_string().starts_with(&name));
        for other in [format!("{name}.bak"), format!("x{name}"), name.replace("-0", "-00")] {
            assert_eq!(Piece::parse(&other), None, "{other}");
        }
    }
}

#[test]
fn every_time_and_revision_is_restored() {
    let mut target = Target::new();
    target.log(2);
    for _ in 0..2 {
        target.full();
        target.log(3);
        target.log(2);
    }
    assert_eq!(target.restore(Goal::Latest), Ok(12));
    for index in 2..=12 {
        let time = hours(index) + Duration::from_secs(1);
        assert_eq!(target.restore(Goal::Time(time)), Ok(index.cast_unsigned()));
        assert_eq!(target.restore(Goal::Revision(index + 1)), Ok(index.cast_unsigned()));
    }
    assert!(matches!(target.restore(Goal::Time(hours(1))), Err(RestoreError::TooEarly(Some(_)))));
    assert_eq!(target.restore(Goal::Revision(14)).map_err(last_index), Err(Some(12)));
    assert_eq!(target.catalog().revision_bound(), 13);
}

#[test]
fn every_flipped_bit_is_found() {
    let mut target = Target::new();
    for name in [target.log(2), target.full()] {
        let (piece, intact) = (Piece::parse(&name).expect("a name"), target.files[&name].clone());
        assert_eq!(verify(&piece, &mut target), Ok(()));
        for bit in 0..8 * intact.len() {
            let mut bytes = intact.to_vec();
            bytes[bit / 8] ^= 1 << (bit % 8);
            target.files.insert(name.clone(), bytes.into());
            assert!(verify(&piece, &mut target).is_err(), "bit {bit} of {name}");
        }
    }
}

#[test]
fn a_restore_stops_before_a_damaged_or_missing_piece() {
    let mut target = Target::new();
    target.full();
    target.log(2);
    let (full, middle) = (target.full(), target.log(2));
    target.log(2);
    target.files.insert(full, Bytes::from("damaged"));
    assert_eq!(target.restore(Goal::Latest), Ok(6), "the older full backup stands in");
    target.files.insert(middle.clone(), Bytes::from("damaged"));
    assert_eq!(target.restore(Goal::Latest).map_err(last_index), Err(Some(2)));
    assert_eq!(target.catalog().holes(target.series), []);
    target.files.remove(&middle);
    assert_eq!(target.restore(Goal::Time(hours(3))).map_err(last_index), Err(Some(2)));
    assert_eq!(target.restore(Goal::Time(hours(2))), Ok(2));
    let holes = target.catalog().holes(target.series);
    assert_eq!(Vec::from_iter(holes.iter().map(|it| (it.after.index.0, it.last.0))), [(2, 4)]);
    assert_eq!(target.catalog().tip(CLUSTER), None, "a broken series is not continued");
}

#[test]
fn notes_keep_their_names() {
    let mut target = Target::labelled(1, 10);
    let extent = target.catalog().extent(target.series);
    let parent = Some(Parent { history: HistoryId(1), revision: 11, extent });
    target.note(Fact::Label(Label { parent, ..label(2) }));
    target.note(Fact::Clock(Index(10), Jump { from: WallTime(-1), to: WallTime(255) }));
    let names = Vec::from_iter(target.files.keys().filter(|name| Note::parse(name).is_some()));
    let [one, two] = [1, 2].map(HistoryId);
    let expected = [
        "clock-a-ffffffffffffffff-ff".into(),
        "floor-a".into(),
        "heartbeat-00000001-0002255100-a-20bde7364000-20bde7364000-0-a".into(),
        format!("history-{one}-0-34630b8a000"),
        format!("history-{two}-0-34630b8a000-{one}-b-a-1-2255100"),
    ];
    let expected = expected.map(|rest: String| format!("{}-{rest}.meta", target.series));
    assert_eq!(names, Vec::from_iter(&expected));
    assert!(names.iter().all(|name| Piece::parse(name).is_none()));
}

#[test]
fn a_full_backup_without_its_marker_replaces_nothing() {
    let mut target = Target::labelled(1, 1);
    target.log(1);
    let full = target.full();
    target.files.remove(&format!("{full}.verified"));
    target.audit(Retention::default());
    assert_eq!(target.spans(), [(1, 2)]);
    target.live(Retention::default());
    assert_eq!((target.spans(), target.files.contains_key(&full)), (vec![(3, 3)], false));
}

#[test]
fn histories_with_one_cluster_id_are_kept_apart() {
    let (mut target, mut lost) = (Target::labelled(1, 1), Target::labelled(2, 1));
    lost.log(19);
    lost.files.insert("notes.txt".into(), Bytes::new());
    target.files.extend(lost.files.clone());
    let Err(Refusal::Ambiguous(all)) = target.request(Goal::Latest) else { panic!("it chose") };
    assert_eq!(Vec::from_iter(all.iter().map(|it| it.end)), [Some((2, 1)), Some((21, 20))]);
    assert_eq!(target.request(Goal::Revision(9)), Ok(8), "only one has that revision");
    for _ in 0..30 {
        assert_eq!(target.live(Retention::default()).rivals, [lost.series]);
    }
    assert!(lost.files.keys().all(|name| target.files.contains_key(name)));
    assert!(matches!(target.request(Goal::Revision(9)), Err(Refusal::Ambiguous(_))));
}

#[test]
fn a_child_is_followed_until_its_idle_parent_shows_that_it_runs() {
    let (mut target, mut child) = (Target::labelled(1, 1), Target::new());
    target.log(3);
    let extent = target.catalog().extent(target.series);
    let parent = Some(Parent { history: HistoryId(1), revision: 5, extent });
    child.label = Label { parent, born: hours(6), ..label(2) };
    child.begin_series(6);
    target.files.extend(child.files);
    assert_eq!(target.request(Goal::Latest), Ok(6));
    assert_eq!(target.request(Goal::Time(hours(3))), Ok(3));
    assert_eq!(target.request(Goal::Revision(4)), Ok(3));
    target.heartbeat(10);
    assert!(matches!(target.request(Goal::Latest), Err(Refusal::Ambiguous(_))));
}

#[test]
fn a_child_with_a_slow_clock_does_not_replace_its_parent_for_a_time_at_which_that_ran() {
    let (mut target, mut child) = (Target::labelled(1, 1), Target::new());
    target.log(5);
    let extent = target.catalog().extent(target.series);
    let parent = Some(Parent { history: HistoryId(1), revision: 7, extent });
    // By its own clock, the child has begun four hours before its parent ended.
    child.label = Label { parent, born: hours(2), ..label(2) };
    child.begin_series(2);
    child.log(6);
    target.files.extend(child.files);
    assert_eq!(target.request(Goal::Time(hours(1))), Ok(1));
    for hour in 3..=6 {
        assert!(matches!(target.request(Goal::Time(hours(hour))), Err(Refusal::Ambiguous(_))));
    }
    assert_eq!(target.request(Goal::Time(hours(7))), Ok(7));
}

#[test]
fn a_history_begins_with_its_earliest_series_even_if_that_one_ends_last() {
    let (mut target, mut short) = (Target::labelled(1, 1), Target::new());
    target.log(5);
    short.label.born = hours(3);
    short.begin_series(3);
    let mut other = Target::new();
    other.label = Label { born: hours(9), ..label(2) };
    other.begin_series(9);
    // Without its first heartbeat, only the name and the label of the first series show when it began.
    target.files.retain(|name, _| !name.contains("heartbeat"));
    target.files.extend(short.files.into_iter().chain(other.files));
    assert_eq!(target.request(Goal::Time(hours(2))), Ok(2));
}

#[test]
fn a_time_is_restored_only_as_far_as_the_heartbeats_reach() {
    let mut target = Target::labelled(1, 1);
    let last = target.log(1);
    target.heartbeat(10);
    let until = hours(2) + Duration::from_secs(10);
    assert_eq!(target.request(Goal::Time(until)), Ok(2));
    assert_eq!(
        target.request(Goal::Time(hours(3))),
        Err(Refusal::Uncovered { until, revision: 3 })
    );
    target.files.remove(&last);
    assert!(matches!(target.request(Goal::Latest), Err(Refusal::Incomplete(_))));
    assert_eq!(target.losses(), ["the log piece with the entries 2 to 2 is missing"]);
}

#[test]
fn a_time_that_the_clock_has_passed_twice_gives_a_choice_of_revisions() {
    let mut target = Target::labelled(1, 1);
    for (skew, count) in [(0, 2), (100, 1), (0, 3)] {
        target.skew = skew;
        target.log(count);
    }
    let refusal = target.request(Goal::Time(hours(6)));
    let Err(Refusal::ClockJump(offers)) = refusal else { panic!("{refusal:?}") };
    assert_eq!(Vec::from_iter(offers.iter().map(|(_, revision)| *revision)), [4, 7]);
    assert_eq!(target.follow_offers(Goal::Time(hours(6))), [3, 6]);
    assert_eq!(target.request(Goal::Time(hours(2))), Ok(2));
}

#[test]
fn an_unreadable_piece_is_waited_for_and_then_named() {
    let mut target = Target::labelled(1, 1);
    target.log(2);
    target.outages = 3;
    assert_eq!((target.request(Goal::Latest), target.paused.as_millis()), (Ok(3), 1_750));
    target.outages = usize::MAX;
    assert!(matches!(target.request(Goal::Latest), Err(Refusal::Unreadable(_))));
}

#[test]
fn retention_keeps_its_window_and_one_backup_for_each_day_and_week() {
    let mut target = Target::labelled(1, 1);
    for _ in 1..400 {
        assert!(target.live(keeping(5, 3, 2)).losses.is_empty());
    }
    assert_eq!(target.spans(), [(168, 168), (336, 336), (360, 360), (384, 384), (395, 400)]);
    assert_eq!(target.request(Goal::Time(hours(396))), Ok(396));
    assert_eq!(target.restore(Goal::Time(hours(370))).map_err(last_index), Err(Some(360)));
    assert!(target.files.len() < 49, "{:#?}", target.files.keys());
}

#[test]
fn a_wrong_clock_costs_no_restore_point() {
    for skews in [[-15; 9], [10_000; 9], [24, 48, 72, 96, 120, 144, 168, 192, 216]] {
        let mut target = Target::labelled(1, 1);
        for skew in [0; 50].into_iter().chain(skews) {
            target.skew = skew;
            target.live(keeping(5, 2, 0));
        }
        for index in [24, 48, 55, 56, 57, 58, 59, 60] {
            assert_eq!(target.request(Goal::Revision(index + 1)), Ok(index as u64), "{skews:?}");
        }
    }
}

#[test]
fn a_series_outlives_a_long_outage_by_a_whole_window() {
    let mut target = Target::labelled(1, 1);
    target.log(3);
    target.begin_series(100);
    for _ in 0..4 {
        target.live(keeping(5, 0, 0));
        assert_eq!(target.request(Goal::Time(hours(3))), Ok(3));
        assert!(matches!(target.request(Goal::Time(hours(50))), Err(Refusal::Incomplete(_))));
    }
    target.live(keeping(5, 0, 0));
    target.live(keeping(5, 0, 0));
    assert_eq!(Vec::from_iter(target.catalog().series()), [target.series]);
}

#[test]
fn an_expired_full_backup_is_a_loss_until_the_window_has_passed_it() {
    let mut target = Target::labelled(1, 1);
    target.files.retain(|name, _| !name.contains("-full-"));
    let losses = [(); 5].map(|()| target.live(keeping(3, 0, 0)).losses.len());
    assert_eq!((losses[0], losses[2], losses[4]), (1, 1, 0));
}

#[test]
fn a_leader_that_goes_on_after_a_takeover_shows_that_one_of_the_two_is_a_copy() {
    let mut target = Target::labelled(1, 1);
    let original = target.point;
    let found = target.catalog().extent(target.series);
    target.note(Fact::Takeover(Term(2), found));
    target.heartbeat(10);
    target.term = Term(2);
    target.log(1);
    target.full();
    assert_eq!(target.request(Goal::Latest), Ok(2), "that heartbeat was only late");
    target.point = original;
    target.heartbeat(20);
    assert_eq!(target.request(Goal::Latest), Err(Refusal::Contested(target.series)));
    assert!(target.audit(Retention::default()).is_contested);
    assert_eq!(target.request(Goal::Revision(2)), Ok(1));
}

#[test]
fn an_unrelated_cluster_does_not_stand_in_for_the_preferred_one() {
    let (mut target, mut own) = (Target::labelled(1, 1), Target::new());
    target.log(9);
    (own.series.cluster, own.label) = (ClusterId(8), Label { born: hours(6), ..label(2) });
    own.begin_series(6);
    target.files.extend(own.files);
    let request = Request { prefer: Some(ClusterId(8)), ..Request::new(Goal::Time(hours(3))) };
    assert!(matches!(request.restore(&mut target), Err(Refusal::Ambiguous(_))));
}

#[test]
fn a_clock_that_was_ahead_for_a_whole_term_puts_that_term_in_doubt() {
    let mut target = Target::labelled(1, 1);
    (target.term, target.skew) = (Term(2), 100);
    target.log(1);
    target.heartbeat(0);
    let own = (CLUSTER, crate::history::History { id: HistoryId(1), parent: None });
    let found = survey::survey(&mut target, KeyRing::default(), own, false).expect("it answers");
    let jumps = [3, 102].map(|now| found.candidates[0].jump_to(hours(now)));
    assert_eq!(jumps, [Some(Jump { from: hours(1), to: hours(102) }), None]);
}
