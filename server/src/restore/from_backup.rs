//! `quorractl restore`: loads a restore point into memory, and makes a member of it.
//!
//! The IDs of the new cluster are derived from the restored state. Members that were restored to
//! different points, or that still have the old data, therefore cannot form a cluster together.
//!
//! A *restore point* is the state at one log index. A *piece* is one file of a backup: a full backup, or a
//! run of log entries. A *series* is a sequence of pieces without gaps. A *history* is one line of committed
//! log entries, begun by a bootstrap, a restore or `--force-new-cluster`.

use std::path::PathBuf;

use quorra_core::backup::{
    Goal, Piece, PointName, Refusal, Request, RestoreError, Restored, Store,
};
use quorra_core::history::Fork;
use quorra_core::identity::ClusterId;
use quorra_core::raft::Index;
use quorra_core::replica::Bootstrap;
use quorra_core::store::State;
use quorra_core::store::membership::Membership;
use quorra_core::time::WallTime;

use super::revisions::{Raise, Revisions};
use super::snapshot_file::SnapshotFile;
use crate::bootstrap;
use crate::flags::{Config, InitialState};
use crate::jobs::backup::explanation::{Scope, describe, omitted_of_descendants, warnings};
use crate::jobs::backup::{Access, IMPORT_COPY_PREFIX, Location, Target};
use crate::restore::etcd;
use crate::storage::data_dir::{Contents, DataDir, Paths, install};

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
    /// Called with the piece that is being read, and the number of bytes read so far.
    pub on_progress: fn(&Piece, u64),
}

/// A restore point, in memory.
#[derive(Debug)]
pub struct Point {
    /// The loaded state. From a snapshot file, it can include revisions after `revision`.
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
    /// Its cluster had a continuous backup.
    was_backed_up: bool,
    /// Its exact name. None if it comes from a snapshot file.
    pub name: Option<PointName>,
    /// The time up to which it has every write. None if it comes from a snapshot file.
    pub complete_until: Option<WallTime>,
}

impl Wanted {
    /// Reads and verifies all that the point needs.
    ///
    /// # Errors
    /// If that exact point cannot be restored. The message says why, and which points can.
    pub fn load(&self) -> Result<Point, String> {
        self.load_with(&Access::default(), None)
    }

    /// Like `load`, but prefers the series that `cluster` wrote, unless the wanted point is older than those
    /// series.
    ///
    /// This is used to restore v3 keys into that cluster, so errors suggest `--at-revision`.
    ///
    /// # Errors
    /// See [`Self::load`].
    pub fn load_preferring(&self, cluster: ClusterId) -> Result<Point, String> {
        self.load_with(&Access::default(), Some(cluster))
    }

    /// Like `load` or `load_preferring`, with a choice of how credentials may be obtained.
    ///
    /// # Errors
    /// See [`Self::load`].
    pub fn load_with(&self, access: &Access, prefer: Option<ClusterId>) -> Result<Point, String> {
        let mut request = self.request();
        request.prefer = prefer;
        self.read(&request, access).map_err(|reason| format!("{}: {reason}", self.source))
    }

    fn request(&self) -> Request {
        let mut request = Request::new(self.goal);
        request.series.clone_from(&self.series);
        request
    }

    fn read(&self, request: &Request, access: &Access) -> Result<Point, String> {
        if matches!(&self.source, Location::Directory(path) if path.is_file()) {
            return self.read_file(access)?.ok_or_else(|| "it does not exist".into());
        }
        let mut target = self.target(&self.source, access)?;
        let is_bucket = !matches!(self.source, Location::Directory(_));
        let scope = if request.prefer.is_some() { Scope::V3Keys } else { Scope::Everything };
        let empty = Refusal::Incomplete(RestoreError::TooEarly(None));
        let recovered = match request.restore_or_offer(&mut target) {
            // No backup exists below this bucket URL, so it may name a single snapshot file instead.
            Err(refused) if is_bucket && *refused.refusal == empty => {
                return self.read_file(access)?.ok_or_else(|| describe(&refused, scope));
            }
            // The bucket cannot be listed, but a single snapshot file can be read without that permission.
            Err(refused)
                if is_bucket
                    && matches!(*refused.refusal, Refusal::Unlisted(_))
                    && self.is_readable_file(access) =>
            {
                return self.read_file(access)?.ok_or_else(|| describe(&refused, scope));
            }
            result => result.map_err(|refused| describe(&refused, scope))?,
        };
        let mut warnings = warnings(&recovered, target.has_key());
        // Warn about omitted writes of histories that descend from the restored one. The default point needs
        // no such warning: it is the end of the newest history, which has no descendants.
        if scope == Scope::Everything && (request.goal != Goal::Latest || request.series.is_some())
        {
            warnings.extend(omitted_of_descendants(&mut target, recovered.series, request.except));
        }
        let Restored { state, point, is_exact, .. } = recovered.restored;
        Ok(Point {
            revision: state.revision(),
            state,
            time: Some(point.time).filter(|time| time.0 > 0),
            is_exact,
            warnings,
            revision_bound: recovered.revision_bound,
            was_backed_up: true,
            complete_until: Some(recovered.complete_until),
            name: Some(PointName::new(recovered.series, point.index)),
        })
    }

    fn target(&self, location: &Location, access: &Access) -> Result<Target, String> {
        let mut target = Target::with_access(location, self.key_file.as_deref(), access)?;
        target.on_progress = Box::new(self.on_progress);
        Ok(target)
    }

    fn is_readable_file(&self, access: &Access) -> bool {
        self.source.split_file().is_some_and(|(parent, name)| {
            self.target(&parent, access).is_ok_and(|mut parent| parent.peek(&name).is_ok())
        })
    }

    /// Finds in this backup the point `fork`, to which the other members were restored.
    fn name_of(&self, fork: Fork, access: &Access) -> Option<PointName> {
        let index = Some(fork.index).filter(|index| *index > Index(0))?;
        let (catalog, _) = self.target(&self.source, access).ok()?.catalog().ok()?;
        let series = catalog.series_of(fork.id).into_iter().rfind(|series| {
            self.series.as_ref().is_none_or(|name| *name == series.to_string())
                && catalog.fulls(*series).any(|full| full.end.index <= index)
        });
        Some(PointName::new(series?, index))
    }

    /// None if the source is not a file.
    fn read_file(&self, access: &Access) -> Result<Option<Point>, String> {
        let Some((parent, name)) = self.source.split_file() else { return Ok(None) };
        let file = SnapshotFile::read(&self.source, &mut self.target(&parent, access)?, &name)?;
        let Some(mut file) = file else { return Ok(None) };
        let was_loading = file.state.has_partial_import();
        if name.starts_with(IMPORT_COPY_PREFIX) {
            file.state.detach_import();
        }
        let partial =
            was_loading.then(|| "the import may not have loaded all keys of this copy".into());
        let (revision, newest) = (file.revision_at(self.goal)?, file.state.revision());
        let warning = "only the v3 keys go back. Users, leases and v2 keys are as in the file, and keys \
                       whose lease has ended since are left out";
        Ok(Some(Point {
            time: file.time_of(revision),
            revision,
            is_exact: true,
            warnings: (revision < newest)
                .then(|| warning.into())
                .into_iter()
                .chain(partial)
                .collect(),
            revision_bound: newest,
            was_backed_up: file.was_backed_up,
            name: None,
            complete_until: None,
            state: file.state,
        }))
    }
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
    /// If the flags are invalid, the data directory is in use, or the point cannot be restored.
    pub fn prepare(
        wanted: &Wanted,
        config: &Config,
        keeps_revisions: bool,
    ) -> Result<Self, String> {
        Self::prepare_with(wanted, &Access::default(), config, keeps_revisions)
    }

    /// Like `prepare`, with a choice of how credentials may be obtained.
    ///
    /// # Errors
    /// As for `prepare`.
    pub fn prepare_with(
        wanted: &Wanted,
        access: &Access,
        config: &Config,
        keeps_revisions: bool,
    ) -> Result<Self, String> {
        let revisions = if keeps_revisions { Revisions::Kept } else { Revisions::Raised };
        Self::prepare_with_revisions(wanted, access, config, revisions)
    }

    /// Like `prepare_with`, with full control over the starting revision.
    ///
    /// # Errors
    /// As for `prepare`.
    pub fn prepare_with_revisions(
        wanted: &Wanted,
        access: &Access,
        config: &Config,
        revisions: Revisions,
    ) -> Result<Self, String> {
        bootstrap::restored(config, "")?;
        check_unused(config)?;
        let raise = |except| Raise::of(revisions, (&wanted.source, access), config, except);
        // Members that were restored before this one may have started, and written backups of their own.
        let running = bootstrap::running_cluster(config)?;
        if let Some(running) = &running {
            let mut request = wanted.request();
            request.except = Some(running.id);
            let fork = running.parent.filter(|_| running.awaits_member);
            let theirs = fork.and_then(|fork| wanted.name_of(fork, access));
            // Use the other members' point, because the backup may have grown since they were restored.
            if let (Goal::Latest, Some(name)) = (wanted.goal, theirs) {
                request.goal = Goal::Point(name);
            }
            let point = wanted.read(&request, access);
            match point.and_then(|it| Self::of(it, config, raise(request.except).as_ref())) {
                Ok(member) if running.forbids(member.bootstrap.cluster) => {
                    return Err(repeated(running.id));
                }
                Ok(member) if member.bootstrap.cluster == running.id => return Ok(member),
                _ if !running.awaits_member => {}
                Ok(_) => return Err(mismatch(running.id, theirs)),
                Err(reason) => return Err(format!("{}: {reason}", wanted.source)),
            }
        }
        let (point, raise) = (wanted.load_with(access, None)?, raise(None));
        let mut member = Self::of(point, config, raise.as_ref())?;
        member.point.warnings.extend(raise.and_then(|raise| raise.warning));
        member.point.warnings.extend(running.filter(|it| it.has_run_member).map(|old| {
            format!(
                "other members still run as the cluster {}, and this restore lacks all writes that they \
                 accept from now on. Stop or restore each of them next",
                old.id
            )
        }));
        Ok(member)
    }

    fn of(mut point: Point, config: &Config, raise: Option<&Raise>) -> Result<Self, String> {
        if point.state.is_importing() {
            return Err(format!(
                "this data holds a live import that was not finished. If it is a copy that an import has \
                 kept, its file name must begin with {IMPORT_COPY_PREFIX}"
            ));
        }
        point.state.leave_history(point.name.map_or(Index(0), |name| name.index), point.revision);
        if let Some(raise) = raise {
            let next = raise.above(point.revision_bound);
            if !next.is_some_and(|next| point.state.skip_to_revision(next, point.revision)) {
                return Err("the revision would be too large. Lower any --bump-revision, or use \
                            --keep-revisions"
                    .into());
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
    /// If the directory already holds a member, or cannot be locked or written.
    pub fn write(self, config: &Config) -> Result<(), String> {
        check_unused(config)?;
        let directory = DataDir::lock_for_restore(&config.data_dir, config.wal_dir.as_deref())?;
        Ok(etcd::install_restored(
            directory,
            &self.bootstrap,
            self.point.state,
            self.point.was_backed_up,
        )?)
    }
}

/// The error for restoring a member twice into one running cluster. With its old ID and without its log, the
/// member could help elect a leader that lacks acknowledged writes.
fn repeated(running: ClusterId) -> String {
    format!(
        "this member has already run in the restored cluster {running}, which is still running, so \
         nothing was written. Start it with its data, or with --rejoin-wiped if that is lost. To restore \
         the whole cluster again, stop all members first"
    )
}

/// The error for a restore whose cluster ID differs from that of the restored members that already run.
fn mismatch(running: ClusterId, theirs: Option<PointName>) -> String {
    let point = match theirs {
        Some(name) => format!("--at-point {name}"),
        None => "the point that their restore has printed".into(),
    };
    format!(
        "the other members already run as the restored cluster {running}, which this restore could not \
         join, so nothing was written. Use {point} with their source, member list, token, backup target \
         and revision flags. To restore something else, stop them first"
    )
}

/// Refuses a directory that holds more than the remains of an interrupted restore.
fn check_unused(config: &Config) -> Result<(), String> {
    let (root, paths) = (&config.data_dir, Paths::new(&config.data_dir, config.wal_dir.as_deref()));
    match Contents::of(root, &paths) {
        Ok(Contents::Empty) => Ok(()),
        Err(_) if install::is_staged(&paths) => Ok(()),
        Err(error) => Err(error.into()),
        Ok(_) => Err(format!(
            "{} already holds a member, and nothing was changed. Stop the member and move that \
             directory away, or use another --data-dir",
            root.display()
        )),
    }
}
