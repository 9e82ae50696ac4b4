use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use alloc::{format, vec};

use super::*;
use crate::raft::{Entry, EntryKind, Index, Position, Term};
use crate::store::command::{Body, Command, Identity};
use crate::store::{State, v3};

const CLUSTER: ClusterId = ClusterId(7);
const HOUR: i64 = 3_600_000_000_000;

/// A target in memory, and the cluster that writes to it. Entry N has the time N hours, and makes
/// revision N + 1.
struct Target {
    files: BTreeMap<String, Bytes>,
    series: Series,
    state: State,
    point: Point,
    term: Term,
    /// How many hours the leader's clock is ahead.
    skew: i64,
    last_full: Option<Piece>,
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

impl Target {
    fn new() -> Self {
        let series = Series { begun: WallTime(0), cluster: CLUSTER };
        Self {
            files: BTreeMap::new(),
            series,
            state: State::new(10),
            point: Point::default(),
            term: Term(1),
            skew: 0,
            last_full: None,
        }
    }

    fn full(&mut self) -> String {
        let at = Position { term: self.point.term, index: self.point.index };
        let mut writer = self.state.begin_checkpoint(at).expect("nothing is under way");
        let bytes = Vec::from_iter(core::iter::from_fn(|| writer.next_chunk(&mut self.state)));
        let bytes = Bytes::from(bytes.concat());
        let taken = WallTime(self.point.time.0 + self.skew * HOUR);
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
            let (stamp, body) = (hours(index.cast_signed()), Body::V3(v3::Write::Put(put)));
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

    fn obsolete(&self, retention: Retention) -> Vec<String> {
        self.catalog().obsolete(&self.last_full.expect("one was stored"), retention)
    }

    fn holes(&self) -> Vec<Hole> {
        let catalog = self.catalog();
        catalog.series().flat_map(|series| catalog.holes(series)).collect()
    }

    /// It may be interrupted after any file.
    fn prune(&mut self, retention: Retention) {
        for name in self.obsolete(retention) {
            assert!(self.files.remove(&name).is_some());
            assert_eq!(self.holes(), [], "after {name}");
        }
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
fn a_full_backup_counts_only_with_its_marker() {
    let mut target = Target::new();
    let full = target.full();
    target.files.remove(&format!("{full}.verified"));
    assert_eq!(target.restore(Goal::Latest), Err(RestoreError::TooEarly(None)));
    target.log(1);
    target.full();
    assert_eq!(target.obsolete(Retention::default())[1..], [full]);
}

#[test]
fn two_clusters_in_one_target_are_kept_apart() {
    let (mut target, mut other) = (Target::new(), Target::new());
    other.series.cluster = ClusterId(8);
    for writer in [&mut target, &mut other] {
        writer.full();
        writer.log(1);
        writer.full();
    }
    other.files.insert("notes.txt".into(), Bytes::new());
    target.files.extend(other.files.clone());
    assert!(matches!(target.restore(Goal::Latest), Err(RestoreError::Ambiguous(..))));
    target.prune(Retention::default());
    assert!(other.files.keys().all(|name| target.files.contains_key(name)));
    assert_eq!(target.files.len(), other.files.len() + 2);
}

#[test]
fn retention_keeps_its_window_and_one_backup_for_each_day_and_week() {
    let retention = Retention { window: Duration::from_secs(5 * 3_600), days: 3, weeks: 2 };
    let mut target = Target::new();
    for _ in 0..200 {
        target.log(2);
        target.full();
        target.prune(retention);
    }
    let spans = target.catalog().spans(target.series);
    let spans = Vec::from_iter(spans.iter().map(|it| (it.first.end.index.0, it.end.index.0)));
    assert_eq!(spans, vec![(168, 168), (336, 336), (360, 360), (384, 384), (394, 400)]);
    assert_eq!(target.restore(Goal::Time(hours(395))), Ok(395));
    assert_eq!(target.restore(Goal::Time(hours(370))).map_err(last_index), Err(Some(360)));
}

#[test]
fn a_series_outlives_a_long_outage_by_a_whole_window() {
    let retention = Retention { window: Duration::from_secs(5 * 3_600), days: 0, weeks: 0 };
    let mut target = Target::new();
    target.full();
    target.log(3);
    let lost = target.log(100);
    target.files.remove(&lost);
    target.series.begun = target.point.time;
    for _ in 0..5 {
        target.full();
        target.prune(retention);
        assert_eq!(target.restore(Goal::Time(hours(50))), Ok(3));
        target.log(1);
    }
    target.full();
    target.prune(retention);
    assert_eq!(Vec::from_iter(target.catalog().series()), [target.series]);
}

#[test]
fn a_backup_with_a_wrong_time_does_not_collapse_the_window() {
    let retention = Retention { window: Duration::from_secs(5 * 3_600), days: 0, weeks: 0 };
    for (skew, expected) in [(-15, [16, 17, 18, 20, 20, 21]), (10_000, [16, 17, 18, 19, 19, 21])] {
        let (mut target, mut starts) = (Target::new(), Vec::new());
        for hour in 1..=26 {
            target.log(1);
            target.skew = if hour == 20 { skew } else { 0 };
            target.full();
            if hour > 20 {
                target.prune(retention);
                starts.push(target.catalog().spans(target.series)[0].first.end.index.0);
            }
        }
        assert_eq!(starts, expected, "{skew} hours ahead");
    }
}

#[test]
fn the_series_of_the_present_leader_survives_a_former_leaders_clock() {
    let mut target = Target::new();
    (target.series.begun, target.skew) = (hours(10_000), 10_000);
    target.log(1);
    target.full();
    let former = target.last_full;
    (target.series.begun, target.skew, target.term) = (hours(2), 0, Term(2));
    target.log(1);
    target.full();
    target.log(1);
    for stored in [target.last_full, former] {
        target.last_full = stored;
        target.prune(Retention::default());
        assert_eq!(target.restore(Goal::Latest), Ok(3));
    }
}

#[test]
fn an_expired_series_is_deleted_from_its_end_and_a_late_upload_with_the_next_backup() {
    let mut target = Target::new();
    target.log(1);
    target.full();
    let [.., late] = [1, 1, 1].map(|count| target.log(count));
    let late = target.files.remove_entry(&late);
    target.series.begun = target.point.time;
    for expected_series in [2, 1] {
        target.full();
        target.prune(Retention::default());
        assert_eq!(target.catalog().series().count(), expected_series);
        target.log(1);
    }
    target.files.extend(late);
    assert_eq!((target.holes().len(), target.restore(Goal::Latest)), (1, Ok(6)));
    target.full();
    target.prune(Retention::default());
    assert_eq!(Vec::from_iter(target.catalog().series()), [target.series]);
}

#[test]
fn a_cluster_that_began_after_a_revision_does_not_make_it_ambiguous() {
    let (mut target, mut copy) = (Target::new(), Target::new());
    target.full();
    target.log(9);
    copy.series = Series { begun: hours(5), cluster: ClusterId(8) };
    copy.log(5);
    copy.full();
    copy.log(2);
    target.files.extend(copy.files);
    assert_eq!(target.restore(Goal::Revision(3)), Ok(2));
    assert!(matches!(target.restore(Goal::Revision(7)), Err(RestoreError::Ambiguous(..))));
}
