//! The formats of the [small files](RecordFile), and the order in which they are written.
//!
//! A *history* is one line of committed log entries, begun by a bootstrap, a restore or
//! `--force-new-cluster`. When two histories meet, a stored *verdict* can decide between them. The loser has
//! *yielded*, and serves no clients. The file `history` holds the verdicts. Losing one would let the member
//! serve outdated data, so they must be stored even on a full disk.

use quorra_core::disk::{DiskRead, File};
use quorra_core::identity::Incarnation;
use quorra_core::time::WallTime;
use quorra_core::wal::{Found, Identity};
use serde_json::Value;

use super::{RecordFile, RecordFiles, Refusal};
use crate::arbitration::Record;

/// The version in `layout`. Version 1 is the flat directory of 0.1.0, which has no such file.
pub const LAYOUT_VERSION: u64 = 2;
/// The version in `layout` once the history has yielded. The layout is the same, but releases before 0.4.0,
/// which would ignore the verdict and serve clients, refuse this version.
pub const YIELDED_LAYOUT_VERSION: u64 = 3;
/// Like [`YIELDED_LAYOUT_VERSION`], if the verdict is a proof. Version 0.4.0 refuses this one too. It cannot
/// tell whether the proof rests on an outdated member list, and would stop its peers in either case.
pub const PROVED_LAYOUT_VERSION: u64 = 4;
/// The padding after the record in `history`. It reserves space, so that a verdict can be written on a full
/// disk.
const RESERVED_BYTES: usize = 16 << 10;
/// The last byte of one block of the padding in `history`. If the file ends there, the history has yielded.
///
/// This is the last resort on a full copy-on-write file system, which refuses overwrites but can still
/// truncate a file.
const YIELD_MARKER: u8 = b'\t';
const BLOCK_BYTES: usize = 4_096;

/// The fields of `layout`. They are all null if the file is missing or damaged.
pub(super) fn read_layout<F: RecordFiles>(files: &mut F) -> Result<Value, F::Error> {
    Ok(serde_json::from_slice(&files.read(RecordFile::Layout)?.unwrap_or_default())
        .unwrap_or_default())
}

/// Reads `history`. A damaged one is reported to `warn`, and counts as empty.
///
/// # Errors
/// If it is damaged, and `layout` says that it held a verdict against this member. Or if it only marks such
/// a verdict, because the disk was full.
pub fn read_history<F: RecordFiles>(
    files: &mut F,
    warn: impl FnOnce(&str),
) -> Result<Record, Refusal<F::Error>> {
    let (path, stored) = (files.path(RecordFile::History), files.read(RecordFile::History));
    if matches!(&stored, Ok(Some(bytes)) if only_marks_verdict(bytes)) {
        let reason = "the disk was too full to store the verdict".to_owned();
        return Err(Refusal::DamagedVerdict { path, reason });
    }
    let reason = match stored.map(|it| it.map(|it| Record::decode(&it))) {
        Ok(Some(Ok(record))) => return Ok(record),
        Ok(None) => {
            // Deleting the file is the operator's way out if it is damaged.
            if is_marked(files)? {
                warn(
                    "member/history was deleted, so this member forgets that its history has yielded",
                );
            }
            return Ok(Record::default());
        }
        Ok(Some(Err(error))) => error.to_string(),
        Err(error) => error.to_string(),
    };
    if is_marked(files)? {
        return Err(Refusal::DamagedVerdict { path, reason });
    }
    warn(&format!("{path} cannot be read, and is written again: {reason}"));
    Ok(Record::default())
}

/// Makes `history` hold this record and room for the next one, and `layout` and `removed` agree with it.
///
/// # Errors
/// If the disk fails. The caller tries again later.
pub fn store_history<F: RecordFiles>(files: &mut F, record: &Record) -> Result<(), F::Error> {
    if record.has_yielded() {
        // From here on, a torn record stops the next start instead of passing for an empty one.
        let guarded = mark_layout(files, record);
        let written = write_history(files, record);
        if written.is_err() {
            mark_verdict(files)?;
        }
        return written.and(guarded);
    }
    // The history no longer yields, so a removal by the other history's `--force-new-cluster` is void too.
    if is_marked(files)? {
        files.remove(RecordFile::Removed)?;
    }
    write_history(files, record)?;
    set_layout_version(files, LAYOUT_VERSION)
}

/// Whether `layout` says that the history has yielded.
fn is_marked<F: RecordFiles>(files: &mut F) -> Result<bool, F::Error> {
    Ok(read_layout(files)?["version"].as_u64() >= Some(YIELDED_LAYOUT_VERSION))
}

/// Makes `layout` say that the history has yielded. A member that has yielded under 0.4.0 keeps its version,
/// so that it can return to that release.
fn mark_layout<F: RecordFiles>(files: &mut F, record: &Record) -> Result<(), F::Error> {
    match is_marked(files)? {
        true => Ok(()),
        false if record.successors.is_empty() => set_layout_version(files, YIELDED_LAYOUT_VERSION),
        false => set_layout_version(files, PROVED_LAYOUT_VERSION),
    }
}

fn write_history<F: RecordFiles>(files: &mut F, record: &Record) -> Result<(), F::Error> {
    let (text, stored) = (record.encode(), files.read(RecordFile::History).ok().flatten());
    let (padded, stored) =
        (pad_history(&text, text.len() + RESERVED_BYTES), stored.unwrap_or_default());
    if stored == padded.as_bytes() {
        return Ok(());
    }
    // Only a verdict is worth the risk of a torn write.
    let has_new_verdict =
        || Record::decode(&stored).unwrap_or_default().disputes != record.disputes;
    match files.replace(RecordFile::History, &padded) {
        Err(_) if has_new_verdict() => {
            files.overwrite(RecordFile::History, &pad_history(&text, stored.len()))
        }
        result => result,
    }
}

/// Records that the history has yielded by truncating `history` after its [`YIELD_MARKER`]. Does nothing if
/// the stored record already says so.
fn mark_verdict<F: RecordFiles>(files: &mut F) -> Result<(), F::Error> {
    let stored = files.read(RecordFile::History)?.unwrap_or_default();
    match stored.iter().position(|byte| *byte == YIELD_MARKER) {
        Some(at) if only_marks_verdict(&stored[..=at]) => {
            files.truncate(RecordFile::History, at + 1)?;
            // Earlier releases ignore the marker, but refuse a WAL whose `owner` file is empty. This version
            // writes that file again once it may start.
            files.truncate(RecordFile::WalOwner, 0)
        }
        _ => Ok(()),
    }
}

fn only_marks_verdict(stored: &[u8]) -> bool {
    stored.len().is_multiple_of(BLOCK_BYTES)
        && stored.ends_with(&[b' ', YIELD_MARKER])
        && !Record::decode(stored).is_ok_and(|it| it.has_yielded())
}

/// Pads a record to `length`. The [`YIELD_MARKER`] is included only if more padding follows it, because a
/// file that ends with it means that the history has yielded.
fn pad_history(text: &str, length: usize) -> String {
    match (text.len() + 2).next_multiple_of(BLOCK_BYTES) {
        end if end < length => {
            pad(&format!("{}{}", pad(text, end - 1), char::from(YIELD_MARKER)), length)
        }
        _ => pad(text, length),
    }
}

fn pad(text: &str, length: usize) -> String {
    text.to_owned() + &" ".repeat(length.saturating_sub(text.len()))
}

fn set_layout_version<F: RecordFiles>(files: &mut F, version: u64) -> Result<(), F::Error> {
    let mut layout = read_layout(files)?;
    if layout["version"].as_u64().is_none_or(|stored| stored == version) {
        return Ok(());
    }
    layout["version"] = version.into();
    replace_or_overwrite(files, RecordFile::Layout, &format!("{layout}\n"))
}

/// Replaces a file, or overwrites it in place if that fails, as on a full disk. The text must fit in one
/// sector, so that the overwrite is atomic.
fn replace_or_overwrite<F: RecordFiles>(
    files: &mut F,
    file: RecordFile,
    text: &str,
) -> Result<(), F::Error> {
    files.replace(file, text).or_else(|error| match files.read(file) {
        // If the new text is there, its rename may not be durable, and overwriting does not change that.
        Ok(Some(old)) if old != text.as_bytes() => files.overwrite(file, &pad(text, old.len())),
        _ => Err(error),
    })
}

/// Records that the cluster has removed this member. The log is not enough: a member that was down during its
/// removal never receives that entry.
///
/// # Errors
/// If the disk fails.
pub fn store_removal<F: RecordFiles>(files: &mut F) -> Result<(), F::Error> {
    files.replace(RecordFile::Removed, "The cluster has removed this member.\n")
}

/// Stores the incarnation of this start.
///
/// # Errors
/// If the disk fails.
pub fn store_incarnation<F: RecordFiles>(
    files: &mut F,
    start: Incarnation,
) -> Result<(), F::Error> {
    replace_or_overwrite(files, RecordFile::Incarnation, &format!("{}\n", start.0))
}

/// The number for a start, given the content of `incarnation`. If that is damaged, `read_wal` is called:
/// every start creates a WAL segment with its number before it votes or proposes anything.
pub fn next_incarnation(
    stored: Option<&[u8]>,
    found: &[Found],
    now: WallTime,
    read_wal: impl FnOnce(DiskRead) -> Option<bytes::Bytes>,
) -> Option<Incarnation> {
    let counted = stored.map_or(Some(0), |it| String::from_utf8_lossy(it).trim().parse().ok());
    let previous = counted.map(Incarnation).or_else(|| {
        let file =
            found.iter().map(|it| it.file).filter(|it| matches!(it, File::Segment(_))).max()?;
        let header = read_wal(DiskRead { file, offset: 0, length: Identity::HEADER_BYTES })?;
        Some(Identity::of_segment(&header)?.incarnation)
    });
    Incarnation::following(previous?, now)
}
