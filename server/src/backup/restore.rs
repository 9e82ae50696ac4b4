//! `quorractl restore`: loads a restore point into memory, and makes a member of it.
//!
//! The IDs of the new cluster are derived from the restored state. Members that were restored to
//! different points, or that still have the old data, therefore cannot form a cluster together.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use quorra_core::backup::{self, Catalog, Goal, Piece, RestoreError, Series};
use quorra_core::identity::ClusterId;
use quorra_core::limits::{CHECKPOINT_CHUNK_BYTES, SLICE_KEYS};
use quorra_core::replica::Bootstrap;
use quorra_core::store::State;
use quorra_core::store::checkpoint::{self, Loader};
use quorra_core::store::membership::Membership;
use quorra_core::time::WallTime;

use super::explanation::{describe, describe_damage, describe_end, start_time};
use super::{Location, Target};
use crate::data_dir::{Contents, DataDir, Paths, install};
use crate::flags::{Config, InitialState};
use crate::{bootstrap, etcd};

/// A restore skips at least this many revisions, to a multiple of it.
const REVISION_STEP: u64 = 1_000_000_000;

/// What is to be restored.
#[derive(Clone, Debug)]
pub struct Wanted {
    /// A backup target, or a snapshot file.
    pub source: Location,
    /// `--backup-key-file`
    pub key_file: Option<PathBuf>,
    /// The name of the only series to consider.
    pub series: Option<String>,
    /// The point.
    pub goal: Goal,
    /// Is told the piece that is being read, and how much of it was read.
    pub on_progress: fn(&Piece, u64),
}

/// A restore point, in memory.
#[derive(Debug)]
pub struct Point {
    /// It is newer than `revision` if it comes from a snapshot file that is newer than the goal.
    pub state: State,
    /// The v3 revision to restore.
    pub revision: i64,
    /// When its last write was made, if that is known.
    pub time: Option<WallTime>,
    /// False if the backup ends before the wanted time, so that writes may be missing.
    pub is_exact: bool,
    /// What the operator should know.
    pub warnings: Vec<String>,
    /// No revision in the source is higher.
    revision_bound: i64,
}

/// Whose series are considered, if several clusters have written to a target.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Clusters {
    All,
    Except(ClusterId),
    Preferring(ClusterId),
}

impl Wanted {
    /// Reads and verifies all that the point needs.
    ///
    /// # Errors
    /// What is damaged or missing, and the last point that can be restored.
    pub fn load(&self) -> Result<Point, String> {
        self.load_among(Clusters::All)
    }

    /// The same from this cluster's own series, if they go back far enough.
    ///
    /// # Errors
    /// See [`Self::load`].
    pub fn load_preferring(&self, cluster: ClusterId) -> Result<Point, String> {
        self.load_among(Clusters::Preferring(cluster))
    }

    fn load_among(&self, clusters: Clusters) -> Result<Point, String> {
        if let Location::Directory(path) = &self.source
            && path.is_file()
        {
            let point = self.read_file(path).and_then(|state| rewound(state, self.goal));
            return point.map_err(|reason| format!("{}: {reason}", path.display()));
        }
        let named = |reason: String| format!("{}: {reason}", self.source);
        let mut target = self.target(&self.source)?;
        let (mut catalog, _) = target.list().map_err(named)?;
        catalog.retain(|series| clusters != Clusters::Except(series.cluster));
        let revision_bound = catalog.revision_bound();
        self.select_series(&mut catalog).map_err(named)?;
        let preferred = match clusters {
            Clusters::Preferring(cluster) => choose_own(&catalog, self.goal, cluster),
            Clusters::All | Clusters::Except(_) => None,
        };
        let series = preferred.map_or_else(|| choose(&catalog, self.goal), Ok);
        let series = series.map_err(|error| named(describe(&error)))?;
        let choice = catalog.series().any(|other| other.cluster != series.cluster).then(|| {
            format!(
                "several clusters have written to this backup, and the series {series} was chosen. \
                 To choose another one, see \"quorractl backup list\", and give --series"
            )
        });
        let note = choice.as_ref().map(|it| format!(". Note that {it}")).unwrap_or_default();
        let backup::Restored { state, point, is_exact, damaged } =
            backup::restore(&catalog, series, self.goal, &mut target)
                .map_err(|error| named(describe(&error) + &note))?;
        let mut warnings =
            Vec::from_iter(damaged.iter().map(|damage| {
                format!("{}. Other pieces hold the same data", describe_damage(damage))
            }));
        warnings.extend(choice);
        warnings.extend((!is_exact).then(|| describe_end(&catalog, series, point.time)));
        Ok(Point {
            revision: state.revision(),
            state,
            time: Some(point.time).filter(|time| time.0 > 0),
            is_exact,
            warnings,
            revision_bound,
        })
    }

    fn target(&self, location: &Location) -> Result<Target, String> {
        let mut target = Target::new(location, self.key_file.as_deref())?;
        target.on_progress = Box::new(self.on_progress);
        Ok(target)
    }

    fn select_series(&self, catalog: &mut Catalog) -> Result<(), String> {
        let Some(name) = &self.series else { return Ok(()) };
        catalog.retain(|series| series.to_string() == *name);
        match catalog.pieces() {
            [] => Err(format!("there is no series {name}. \"quorractl backup list\" shows them")),
            _ => Ok(()),
        }
    }

    /// Reads a full backup, a checkpoint, or etcd's snapshot file.
    fn read_file(&self, path: &Path) -> Result<State, String> {
        if let Some(piece) = path.file_name().and_then(|name| Piece::parse(name.to_str()?)) {
            if piece.taken().is_none() {
                return Err("a log piece cannot be restored alone. Give its directory".into());
            }
            let directory = Location::Directory(path.with_file_name(""));
            return backup::load(&piece, &mut self.target(&directory)?);
        }
        let mut file = File::open(path).map_err(|error| error.to_string())?;
        let mut next = || {
            let mut bytes = Vec::new();
            let read = file.by_ref().take(CHECKPOINT_CHUNK_BYTES as u64).read_to_end(&mut bytes);
            read.map(|_| bytes).map_err(|error| error.to_string())
        };
        let (mut bytes, mut loader) = (next()?, Loader::new(SLICE_KEYS));
        if bytes.starts_with(b"age-encryption.org/") {
            return Err("it is encrypted and was renamed. Decrypt it with \"age -d\" first".into());
        }
        if checkpoint::summary(&bytes).is_err() {
            return etcd::load(path);
        }
        while !bytes.is_empty() {
            loader.feed(bytes.into()).map_err(|error| error.rule)?;
            bytes = next()?;
        }
        let (_, mut state) = loader.finish().map_err(|error| error.rule)?;
        state.finish_work();
        Ok(state)
    }
}

/// The series for a goal. A time before the backup must not select the empty state of a new cluster.
fn choose(catalog: &Catalog, goal: Goal) -> Result<Series, RestoreError> {
    let series = catalog.choose(goal)?;
    let oldest = catalog.series().flat_map(|it| catalog.fulls(it)).min_by_key(|it| start_time(it));
    match (goal, oldest) {
        (Goal::Time(time), Some(full)) if time < start_time(full) => {
            Err(RestoreError::TooEarly(Some(*full)))
        }
        _ => Ok(series),
    }
}

/// The same among one cluster's series. None if its backup began after the goal.
fn choose_own(catalog: &Catalog, goal: Goal, cluster: ClusterId) -> Option<Series> {
    let mut own = catalog.clone();
    own.retain(|series| series.cluster == cluster);
    let begun = own.series().next()?.begun;
    choose(&own, goal).ok().filter(|_| !matches!(goal, Goal::Time(time) if time < begun))
}

/// A goal within the history of a snapshot file.
fn rewound(state: State, goal: Goal) -> Result<Point, String> {
    let (oldest, newest) = (state.v3().compact_revision().max(1), state.revision());
    let time = |revision| state.v3().authorship(revision).map(|it| it.time).filter(|it| it.0 > 0);
    let revision = match goal {
        Goal::Latest => newest,
        Goal::Revision(revision) if (oldest..=newest).contains(&revision) => revision,
        Goal::Revision(_) => return Err(format!("it holds the revisions {oldest} to {newest}")),
        Goal::Time(wanted) => (oldest..=newest)
            .rfind(|revision| time(*revision).is_some_and(|time| time <= wanted))
            .ok_or("it has no timestamps, or none that old. Use --at-revision")?,
    };
    let warning = "only the v3 keys go back. Users, leases and v2 keys are as in the file, and keys \
                   whose lease has ended since are left out";
    let warnings = Vec::from_iter((revision < newest).then(|| warning.into()));
    Ok(Point {
        time: time(revision),
        revision,
        is_exact: true,
        warnings,
        revision_bound: newest,
        state,
    })
}

/// A member that is ready to be written.
#[derive(Debug)]
pub struct Member {
    /// Its state has the revision that the member starts with.
    pub point: Point,
    /// Its IDs.
    pub bootstrap: Bootstrap,
}

impl Member {
    /// Whether a member with these settings would bootstrap a new cluster.
    #[must_use]
    pub fn is_new(config: &Config) -> bool {
        config.initial_state == InitialState::New && check_unused(config).is_ok()
    }

    /// Checks the flags and the data directory, and loads the point. Nothing is written.
    ///
    /// # Errors
    /// In the operator's words.
    pub fn prepare(
        wanted: &Wanted,
        config: &Config,
        keeps_revisions: bool,
    ) -> Result<Self, String> {
        bootstrap::restored(config, "")?;
        check_unused(config)?;
        // Members that were restored before this one may have started, and written backups of their own.
        if let Some(running) = bootstrap::running_cluster(config)
            && let Ok(member) = wanted
                .load_among(Clusters::Except(running))
                .and_then(|it| Self::of(it, config, keeps_revisions))
            && member.bootstrap.cluster == running
        {
            return Ok(member);
        }
        Self::of(wanted.load()?, config, keeps_revisions)
    }

    fn of(mut point: Point, config: &Config, keeps_revisions: bool) -> Result<Self, String> {
        if point.state.is_importing() {
            return Err("the source holds a live import that was not finished".into());
        }
        if !keeps_revisions {
            let next = (point.revision_bound.unsigned_abs() + REVISION_STEP)
                .next_multiple_of(REVISION_STEP);
            if !point.state.skip_to_revision(next.cast_signed(), point.revision) {
                return Err("the revision is too large to be raised. Use --keep-revisions".into());
            }
        } else if point.revision < point.state.revision() {
            return Err("--keep-revisions cannot be used to go back within a snapshot file".into());
        }
        let hash = point.state.hash().expect("a loaded state has no unfinished work");
        let bootstrap = bootstrap::restored(config, &format!("-restored-{hash:x}"))?;
        let members = bootstrap.members.iter().map(|member| (member.id, member.clone())).collect();
        point.state.renew_cluster(Membership {
            cluster: bootstrap.cluster,
            members,
            removed: [].into(),
        });
        Ok(Self { point, bootstrap })
    }

    /// Creates the data directory.
    ///
    /// # Errors
    /// Then it holds no member.
    pub fn write(self, config: &Config) -> Result<(), String> {
        let paths = Paths::new(&config.data_dir, config.wal_dir.as_deref());
        if check_unused(config)? {
            install::discard(&paths)?;
        }
        let mut directory = DataDir::lock(&config.data_dir, config.wal_dir.as_deref())?;
        // An empty `member/` would pass for a new member.
        etcd::install_state(&mut directory, &self.bootstrap, self.point.state)
            .inspect_err(|_| drop(std::fs::remove_dir(&paths.member)))?;
        Ok(())
    }
}

/// Whether the directory holds the remains of an interrupted restore.
///
/// # Errors
/// If it holds anything else.
fn check_unused(config: &Config) -> Result<bool, String> {
    let (root, paths) = (&config.data_dir, Paths::new(&config.data_dir, config.wal_dir.as_deref()));
    match Contents::of(root, &paths) {
        Ok(Contents::Empty) => Ok(false),
        Err(_) if install::is_staged(&paths) => Ok(true),
        Err(error) => Err(error.into()),
        Ok(_) => Err(format!(
            "{} already holds a member, and nothing was changed. Stop the member and move that \
             directory away, or use another --data-dir",
            root.display()
        )),
    }
}
