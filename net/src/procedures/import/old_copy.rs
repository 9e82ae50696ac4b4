//! Keeps a live import's outdated copy as a file while a new snapshot replaces it, because the source may be
//! lost meanwhile.
//!
//! The *source* is the etcd cluster that is being imported, and the *copy* is its data in this cluster.
//!
//! The file stays afterwards unless the source is proven to have all of the copy's writes. If the source was
//! compacted past the copy's revision while the import was disconnected, there is no such proof: it may have
//! been restored from an older backup, and have grown since. The import's status then warns about the file,
//! because only the operator knows whether that happened.

use quorra_core::plant::Bug;
use quorra_core::replica::{ImportNext, ImportReport};
use quorra_core::time::Duration;

use super::link::Link;
use super::notes::SourceNotes;
use super::{Environment, Member, Stop};

/// How often the member is asked whether it has written the copy to disk as a checkpoint (a Raft snapshot).
const POLL: Duration = Duration::from_millis(100);

/// Returns the revision of the copy that was kept. None if there is no complete one.
pub(super) async fn keep<E: Environment, M: Member>(
    env: &E,
    link: &mut Link<'_, E, M>,
    is_continued: bool,
) -> Result<Option<i64>, Stop> {
    let inspection = link.inspect().await?;
    let is_partial = match &link.report().watch {
        Some(watch) => watch.is_partial,
        None => inspection.sample.is_empty(),
    };
    if is_partial || Bug::UnkeptCopy.is_planted() {
        return Ok(None);
    }
    let checkpoint = loop {
        link.exchange(ImportNext::Checkpoint(inspection.applied)).await?;
        match link.report().inspection.as_ref().and_then(|it| it.checkpoint) {
            Some(checkpoint) => break checkpoint,
            None => env.sleep(POLL).await,
        }
    };
    let revision = link.report().revision;
    let place = env.keep_copy(checkpoint, revision).map_err(|reason| {
        Stop::Failed(format!("cannot keep the outdated copy before it is replaced: {reason}"))
    })?;
    let why = match is_continued {
        true => "until the new snapshot is loaded",
        false => "because the source cannot prove that it was not restored from an older backup",
    };
    env.log(!is_continued, &format!("the copy at revision {revision} is kept in {place}, {why}"));
    Ok(Some(revision))
}

/// The value of [`SourceNotes::unproven_revision`] for the next snapshot. `kept` is the result of [`keep`].
pub(super) fn unproven_revision(
    report: &ImportReport,
    kept: Option<i64>,
    is_continued: bool,
) -> Option<i64> {
    // A proof holds only for one connection, so a load that was interrupted has none for the copy it replaced.
    let replaced = report.watch.as_ref().map(|watch| watch.replaced_revision).filter(|it| *it > 0);
    let unproven = kept.or(replaced).filter(|_| !is_continued);
    unproven.or_else(|| SourceNotes::of(&report.progress.origin).unproven_revision)
}

/// The newest revision that was copied. The source must not be behind it.
pub(super) fn newest_revision(report: &ImportReport) -> i64 {
    report.revision.max(report.watch.as_ref().map_or(0, |watch| watch.replaced_revision))
}

/// Advice for the operator if the source's data is not a continuation of the copy.
pub(super) fn advice(report: &ImportReport) -> String {
    let way = match report.watch.as_ref().is_some_and(|watch| watch.is_partial) {
        true => "Bring back the source's data",
        false => {
            "The copy is kept: bring back the source's data, or save the copy with \"quorractl snapshot save\""
        }
    };
    format!(
        "It may have been wiped or restored. {way}. To import the source as it is now, delete this \
         cluster's data"
    )
}
