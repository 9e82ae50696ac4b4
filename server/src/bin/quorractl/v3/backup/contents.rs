//! The subcommands that access the backup's directory or bucket (the *target*) directly: `backup list`,
//! `backup verify` and `backup prune`.
//!
//! A *piece* is one file: a full backup, or a run of log entries. A *series* is a full backup with the pieces
//! that continue it, and a *point* is a log index in a series. Each series belongs to a *history*: a
//! cluster's log from one bootstrap, restore or `--force-new-cluster` onwards. A restored cluster's history
//! is a *child* of the one that it was restored from.

use std::io::Write;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorra::jobs::backup::{Target, short_time, timestamp};
use quorra_core::backup::{
    self, Catalog, Content, Fault, Listing, Omitted, Piece, PointName, Series, Store,
};
use quorra_core::time::WallTime;
use serde_json::{Value, json};

use super::{BAD_ARGUMENTS, ERROR, failed};
use crate::failure::{Failure, Outcome};
use crate::flags::Flags;
use crate::go;
use crate::restore_point::{self, show, show_progress};

/// A series that was written so recently may belong to a running cluster.
const RECENTLY: Duration = Duration::from_secs(60);

/// A target, and its listing.
pub(super) struct Contents {
    source: String,
    target: Target,
    catalog: Catalog,
    sizes: Listing,
    /// The series that the cluster behind the endpoints writes to.
    running: Option<Series>,
    /// `--series`
    named: Option<Series>,
}

impl Contents {
    pub(super) fn read(
        source: String,
        running: &str,
        needs_key: bool,
        flags: &Flags<'_>,
    ) -> Result<Self, Failure> {
        let key_file = needs_key.then(|| restore_point::key_file(flags)).flatten();
        let (location, access) = (restore_point::location(&source)?, restore_point::access(flags)?);
        let failure = |reason| failed(ERROR, format!("{source}: {reason}"));
        let mut target =
            Target::with_access(&location, key_file.as_deref(), &access).map_err(failure)?;
        let (catalog, sizes) = target.catalog().map_err(failure)?;
        let find = |name: &str| catalog.all_series().into_iter().find(|it| it.to_string() == name);
        let unknown = || {
            failure("there is no series of that name. \"quorractl backup list\" shows them".into())
        };
        let named = flags.text("series").map(|name| find(name).ok_or_else(unknown)).transpose()?;
        Ok(Self { running: find(running), named, source, target, catalog, sizes })
    }

    fn failure(&self, reason: &str) -> Failure {
        failed(ERROR, format!("{}: {reason}", self.source))
    }

    /// The series that have pieces, or have lost some. With `--series`, only that one.
    fn series(&self) -> Vec<Series> {
        let all = self.catalog.all_series().into_iter();
        let matters =
            |it| !(self.catalog.pieces_of(it).is_empty() && self.catalog.losses(it).is_empty());
        all.filter(|it| self.named.is_none_or(|named| named == *it) && matters(*it)).collect()
    }

    fn some_series(&self) -> Result<Vec<Series>, Failure> {
        Some(self.series())
            .filter(|all| !all.is_empty())
            .ok_or_else(|| self.failure("there is no backup"))
    }

    fn is_own(&self, series: Series) -> bool {
        self.running.is_some_and(|running| self.catalog.related(running).contains(&series))
    }

    fn bytes<'a>(&self, pieces: impl IntoIterator<Item = &'a Piece>) -> u64 {
        pieces.into_iter().filter_map(|piece| self.sizes.get(&piece.to_string())).sum()
    }

    pub(super) fn list(&self, is_json: bool, out: &mut dyn Write) -> Outcome {
        if !is_json {
            return self.some_series()?.into_iter().try_for_each(|it| self.print_series(it, out));
        }
        let series = Value::from_iter(self.series().into_iter().map(|it| self.series_json(it)));
        Ok(writeln!(out, "{}", json!({ "source": self.source, "series": series }))?)
    }

    fn series_json(&self, series: Series) -> Value {
        let ranges = self.catalog.spans(series).into_iter().map(|span| {
            json!({ "from": timestamp(span.first.start_time()), "to": timestamp(span.until),
                    "first_index": span.first.end.index.0, "last_index": span.end.index.0,
                    "first_point": PointName::new(series, span.first.end.index).to_string(),
                    "last_point": PointName::new(series, span.end.index).to_string() })
        });
        let pieces = self.catalog.pieces_of(series).iter().map(|piece| {
            let kind = if piece.taken().is_some() { "full" } else { "log" };
            json!({ "name": piece.to_string(), "kind": kind, "time": timestamp(piece.end.time), "index": piece.end.index.0,
                    "point": PointName::new(series, piece.end.index).to_string(),
                    "revision": piece.revision(), "bytes": self.bytes([piece]), "encrypted": piece.is_encrypted })
        });
        let (history, parent) = self.catalog.history(series).unzip();
        let [history, parent] = [history, parent.flatten()].map(|id| id.map(|id| id.to_string()));
        json!({ "name": series.to_string(), "cluster_id": series.cluster.to_string(),
                "history": history, "parent": parent, "running": self.running == Some(series),
                "ranges": Value::from_iter(ranges), "pieces": Value::from_iter(pieces),
                "problems": self.catalog.losses(series) })
    }

    fn print_series(&self, series: Series, out: &mut dyn Write) -> Outcome {
        let mark = match self.running {
            Some(running) if running == series => " (the running cluster writes to it)",
            _ if self.is_own(series) => " (an earlier series of the running cluster)",
            _ => "",
        };
        writeln!(out, "Series {series}{mark}")?;
        for span in self.catalog.spans(series) {
            // The start is rounded up and the end down to a second, so that both are valid for --at-time.
            let from = span.first.start_time() + Duration::from_nanos(999_999_999);
            let (from, until) = match (short_time(from), short_time(span.until)) {
                (from, until) if from <= until => (from, until),
                _ => (timestamp(span.first.start_time()), timestamp(span.until)),
            };
            writeln!(out, "  Restorable from {from} to {until}")?;
            writeln!(out, "    Its last point is {}", PointName::new(series, span.end.index))?;
        }
        match self.catalog.history(series) {
            Some((id, Some(parent))) => writeln!(out, "  History {id}, a child of {parent}")?,
            Some((id, None)) => writeln!(out, "  History {id}")?,
            None => writeln!(out, "  It names no history, so retention never deletes it")?,
        }
        for full in self.catalog.fulls(series) {
            if let Content::Full { taken, revision } = full.content {
                let size = go::humanize(self.bytes([full]));
                let point = PointName::new(series, full.end.index);
                writeln!(
                    out,
                    "  Full backup of {}: revision {revision}, {size}, point {point}",
                    short_time(taken)
                )?;
            }
        }
        let logs = self.catalog.pieces_of(series).iter().filter(|piece| piece.taken().is_none());
        writeln!(
            out,
            "  Log pieces: {}, {}",
            logs.clone().count(),
            go::humanize(self.bytes(logs))
        )?;
        Ok(self
            .catalog
            .losses(series)
            .iter()
            .try_for_each(|it| writeln!(out, "  Warning: {it}"))?)
    }

    pub(super) fn verify(mut self, is_json: bool, out: &mut dyn Write) -> Outcome {
        let series = self.some_series()?;
        let pieces =
            Vec::from_iter(series.iter().flat_map(|it| self.catalog.pieces_of(*it)).copied());
        if !self.target.has_key() && pieces.iter().any(|piece| piece.is_encrypted) {
            return Err(failed(
                ERROR,
                "the backup is encrypted. Give the key in --backup-key-file",
            ));
        }
        self.target.on_progress = Box::new(show_progress);
        let failures = backup::verify_all(&pieces, &mut self.target);
        show("");
        // A running cluster adds and deletes files, so only what a second listing confirms is missing.
        let later = self.target.list().map_or_else(|_| self.catalog.clone(), |(later, _)| later);
        let mut problems =
            Vec::from_iter(failures.iter().filter_map(|(piece, fault)| match fault {
                Fault::Missing if !later.has(piece) => None,
                Fault::Unavailable(reason) => Some(format!("{piece}: cannot read it: {reason}")),
                fault => Some(format!("{piece}: {fault}")),
            }));
        for series in series {
            let has_failed = failures.iter().any(|(piece, _)| piece.series == series);
            if has_failed || !self.catalog.losses(series).is_empty() {
                problems
                    .extend(later.losses(series).iter().map(|loss| format!("{series}: {loss}")));
            }
        }
        let count = pieces.len();
        match is_json {
            true => writeln!(out, "{}", json!({ "pieces": count, "problems": problems }))?,
            false if problems.is_empty() => {
                writeln!(out, "All {count} pieces are intact, and none is missing.")?;
            }
            false => problems.iter().try_for_each(|problem| writeln!(out, "{problem}"))?,
        }
        match problems.len() {
            0 => Ok(()),
            1 => Err(failed(ERROR, "1 piece is damaged, unreadable or missing")),
            count => {
                Err(failed(ERROR, format!("{count} pieces are damaged, unreadable or missing")))
            }
        }
    }

    pub(super) fn prune(
        mut self,
        flags: &Flags<'_>,
        is_json: bool,
        out: &mut dyn Write,
    ) -> Outcome {
        let unnamed = "backup prune needs --series. \"quorractl backup list\" shows the names";
        let series = self.named.ok_or_else(|| failed(BAD_ARGUMENTS, unnamed))?;
        let omitted = self.only_in(series, flags)?;
        if let Some(omitted) = omitted {
            eprintln!("Warning: this series holds {omitted} that no other series has.");
        }
        self.check_prunable(series, flags.is_set("dry-run"))
            .map_err(|why| self.failure(&format!("nothing was deleted: {why}")))?;
        let (files, is_dry) = (self.catalog.files_of(series), flags.is_set("dry-run"));
        if !is_json {
            self.print_series(series, out)?;
        }
        if !is_dry && !flags.is_set("yes") {
            return Err(failed(
                ERROR,
                "nothing was deleted. To delete this series for good, add --yes",
            ));
        }
        for name in files.iter().filter(|_| !is_dry) {
            self.target.delete(name).map_err(|fault| {
                self.failure(&format!("cannot delete {name}: {fault}. Run the command again"))
            })?;
        }
        let count = files.len();
        Ok(match (is_json, is_dry) {
            (true, _) => writeln!(
                out,
                "{}",
                json!({ "series": series.to_string(), "files": count, "dry_run": is_dry,
                        "writes_only_here": omitted.map_or(0, |it| it.writes),
                        "unread_entries": omitted.map_or(0, |it| it.unread) })
            ),
            (false, true) => writeln!(out, "Dry run: would delete its {count} files."),
            (false, false) => writeln!(out, "Deleted its {count} files."),
        }?)
    }

    /// Counts the writes that no other series has, which pruning this one would lose. Without the key of an
    /// encrypted backup, the count is only an upper bound.
    fn only_in(&self, series: Series, flags: &Flags<'_>) -> Result<Option<Omitted>, Failure> {
        if self.is_own(series) {
            return Ok(None);
        }
        let (location, key_file) =
            (restore_point::location(&self.source)?, restore_point::key_file(flags));
        let target =
            Target::with_access(&location, key_file.as_deref(), &restore_point::access(flags)?);
        let mut target = target.map_err(|reason| self.failure(&reason))?;
        Ok(Omitted::only_in(&self.catalog, series, &mut target))
    }

    /// The start time of the gapless restorable range that contains `point`, and descriptions of what is
    /// missing from the series of its history.
    pub(super) fn window_of(&self, point: PointName) -> (Option<WallTime>, Vec<String>) {
        let spans = self.catalog.spans(point.series);
        let span = spans.iter().find(|span| span.end.index >= point.index);
        let related = self.catalog.related(point.series).into_iter();
        (
            span.map(|span| span.first.start_time()),
            related.flat_map(|it| self.catalog.losses(it)).collect(),
        )
    }

    /// Returns the reason if the series must not be deleted. A dry run accepts one that was written within
    /// the last minute.
    fn check_prunable(&self, series: Series, is_dry: bool) -> Result<(), &'static str> {
        let now = WallTime(0) + SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let until = |series| self.catalog.spans(series).last().map(|span| span.until);
        let is_recent =
            until(series).is_some_and(|it| (now - RECENTLY..now + RECENTLY).contains(&it));
        let (catalog, all) = (&self.catalog, self.catalog.all_series());
        // If the running cluster was restored from this series, it may be only a test of the restore. The
        // original cluster may then still be running, and be between two uploads.
        let has_ended = self.running.is_some_and(|running| {
            until(series) < Some(running.begun) && !catalog.descends_from(running, series)
        });
        let is_link = catalog.series().any(|other| catalog.descends_from(series, other))
            && all.iter().any(|other| catalog.descends_from(*other, series));
        if self.is_own(series) {
            Err("it belongs to the running cluster, whose --backup-keep decides what is kept")
        } else if is_recent && !has_ended && !is_dry {
            Err(
                "it was written within the last minute. Stop its cluster, and try again a minute later",
            )
        } else if is_link {
            Err("it links an older history to a newer one. Prune the older history first")
        } else if self.catalog.series().filter(|other| until(*other).is_some()).eq([series]) {
            Err("it is the only series that can be restored")
        } else {
            Ok(())
        }
    }
}
