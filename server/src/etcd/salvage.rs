//! `snapshot save --data-dir --salvage`: what is intact of damaged or set-aside files, as a snapshot.

use std::io::Write;
use std::path::Path;

use quorra_core::limits::SLICE_KEYS;
use quorra_core::raft::Index;
use quorra_core::salvage::{self, Salvaged};

use super::export::write_snapshot;
use crate::data_dir::SetAside;
use crate::inspection::{self, Inspected};

/// One set of files, and what it yields.
struct Candidate {
    files: SetAside,
    salvaged: Salvaged,
    unconfirmed_entries: u64,
}

/// Writes a snapshot of the newest intact state, and returns the lines that say what it lacks.
///
/// `root` is the data directory of a stopped member, or the directory of one set-aside state. A
/// member whose own files are damaged or incomplete also offers what its self-repairs have set aside.
/// Nothing is written to either.
///
/// # Errors
/// If the member is running, no state can be recovered, or `out` fails.
pub fn salvage(
    root: &Path,
    wal_dir: Option<&Path>,
    out: &mut impl Write,
) -> Result<Vec<String>, String> {
    let (_lock, sources, others) = match inspection::set_aside_at(root, wal_dir) {
        Some(state) => (None, vec![state], Vec::new()),
        None => {
            let inspection = inspection::inspect_with_wal_dir(root, wal_dir)?;
            let is_damaged = matches!(inspection.member, Inspected::Damaged(_));
            let paths = inspection.directory.paths();
            let states = SetAside::list(paths);
            let mut sources = states.clone();
            sources.retain(|state| is_damaged && !state.is_outvoted());
            sources.push(SetAside::own(paths)?);
            (Some(inspection.directory), sources, states)
        }
    };
    let (mut best, mut last, mut notes) = (None::<Candidate>, Index(0), Vec::new());
    let mut is_end_lost = false;
    for files in sources {
        let candidate = match Candidate::of(files) {
            Ok(candidate) => candidate,
            Err(reason) => {
                notes.push(reason);
                continue;
            }
        };
        if candidate.salvaged.last >= last {
            (last, is_end_lost) = (candidate.salvaged.last, candidate.salvaged.is_end_lost);
        }
        notes.extend(candidate.damage());
        if best.as_ref().is_none_or(|best| best.salvaged.at <= candidate.salvaged.at) {
            best = Some(candidate);
        }
    }
    let Some(best) = best.filter(|it| !it.salvaged.state.membership().members.is_empty()) else {
        notes.push(format!(
            "Nothing can be salvaged from {}: it has neither an intact snapshot nor the beginning \
             of the WAL. Try another member's data directory, or restore a backup",
            root.display()
        ));
        return Err(notes.join("\n"));
    };
    write_snapshot(&best.salvaged.state, best.salvaged.at, out)?;
    notes.extend(best.summary(last, is_end_lost));
    let others = others.iter().filter(|other| other.paths().ne(best.files.paths()));
    notes.extend(others.map(|it| format!("Another state is set aside: {}", it.export_command())));
    Ok(notes)
}

impl Candidate {
    fn of(files: SetAside) -> Result<Self, String> {
        let failed = |error| format!("{}: {error}", files.directory.display());
        let mut salvaged = salvage::salvage(&files.found()?, SLICE_KEYS, |read| files.read(read))
            .map_err(failed)?;
        let voters = salvaged.state.configuration().voters;
        let is_sole_voter = salvaged.member.is_some_and(|own| voters == [own].into());
        let applied = salvaged.apply_unconfirmed().map_err(failed)?;
        Ok(Self { files, salvaged, unconfirmed_entries: if is_sole_voter { 0 } else { applied } })
    }

    fn damage(&self) -> impl Iterator<Item = String> {
        self.salvaged.damage.iter().map(|at| {
            let path = self.files.path(at.file).unwrap_or(&self.files.directory).display();
            format!("Damaged: {path} at offset {}: {}.", at.offset, at.reason)
        })
    }

    /// `last` is the last entry that any of the member's files are known to have held.
    fn summary(&self, last: Index, is_end_lost: bool) -> Vec<String> {
        let (index, state) = (self.salvaged.at.index, &self.salvaged.state);
        let mut lines = vec![format!(
            "Salvaged from {}: the state at Raft index {index} of term {}, with v3 revision {}.",
            self.files.directory.display(),
            self.salvaged.at.term.0,
            state.revision()
        )];
        if self.unconfirmed_entries > 0 {
            lines.push(format!(
                "It includes the last {} WAL entries, which this member did not know to be \
                 committed.",
                self.unconfirmed_entries
            ));
        }
        let known = format!("entries {} to {last} ({} in all)", index.next(), last.0 - index.0);
        lines.push(match (last > index, is_end_lost) {
            (true, false) => format!("Missing: {known}."),
            (true, true) => format!("Missing: {known}, and any later ones: the WAL's end is lost."),
            (false, true) => format!("Missing: any entries after {index}: the WAL's end is lost."),
            (false, false) => "Missing: nothing that these files are known to have held.".into(),
        });
        if state.membership().members.len() > 1 {
            let advice = "Another member may have more. Salvage each, and restore the snapshot \
                          with the highest term, and then the highest Raft index.";
            lines.push(advice.into());
        }
        lines
    }
}
