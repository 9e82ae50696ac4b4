//! `snapshot save --data-dir --salvage`: what is intact of damaged or set-aside files, as a snapshot.
//!
//! A state is *set aside* (kept in `member/set-aside`) when a repair replaces a member's damaged or diverged
//! data.

use std::io::Write;
use std::path::Path;

use quorra_core::limits::SLICE_KEYS;
use quorra_core::raft::{Index, Position};
use quorra_core::salvage::{self, Gaps, Salvaged};
use quorra_core::store::v2::auth::PasswordHash;
use quorra_core::store::v3::Interval;

use super::export::write_snapshot;
use crate::restore::inspection::{self, Inspected};
use crate::storage::data_dir::SetAside;

/// The length of a generated password, and the cost of its hash.
const PASSWORD_LENGTH: usize = 24;
const BCRYPT_COST: u32 = 10;

/// One set of files (the member's own, or a set-aside state), and what was recovered from it.
struct Candidate {
    files: SetAside,
    salvaged: Salvaged,
    unconfirmed_entries: u64,
    /// The generated password of `root`, who becomes the only user of the v2 or v3 API if its users are lost.
    password: String,
}

/// Writes a snapshot of the newest intact state, and returns the lines that say what it lacks.
///
/// `root` is the data directory of a stopped member, or the directory of one set-aside state. If a member's
/// own files are damaged or incomplete, the damaged files that it set aside earlier are tried too. Nothing in
/// `root` is modified.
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
        if best.as_ref().is_none_or(|best| best.rank() <= candidate.rank()) {
            best = Some(candidate);
        }
    }
    let Some(best) = best.filter(|it| has_data(&it.salvaged)) else {
        notes.push(format!(
            "Nothing can be salvaged from {}: it has neither a part of a snapshot nor the beginning \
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
        let is_sole_voter = |salvaged: &Salvaged| {
            salvaged.member.is_some_and(|own| salvaged.state.configuration().voters == [own].into())
        };
        let mut is_confirmed = is_sole_voter(&salvaged);
        let mut applied = salvaged.apply_unconfirmed().map_err(failed)?;
        let mut password = String::new();
        if !has_data(&salvaged) && !salvaged.damage.is_empty() {
            password =
                crate::system::entropy::random_hex(PASSWORD_LENGTH).map_err(|it| it.to_string())?;
            let hash =
                bcrypt::hash_with_result(&password, BCRYPT_COST).map_err(|it| it.to_string())?;
            let hash = PasswordHash(hash.format_for_version(bcrypt::Version::TwoA));
            let partial = salvage::salvage_partial(&files.found()?, SLICE_KEYS, &hash, |read| {
                files.read(read)
            });
            if let Some(partial) = partial.map_err(failed)? {
                (salvaged, applied) = partial;
                is_confirmed = is_sole_voter(&salvaged);
            }
        }
        let unconfirmed_entries = if is_confirmed { 0 } else { applied };
        Ok(Self { files, salvaged, unconfirmed_entries, password })
    }

    /// The newest state wins, and then a complete one.
    fn rank(&self) -> (Position, bool) {
        (self.salvaged.at, self.salvaged.gaps.is_none())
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
            (false, false) if self.salvaged.gaps.is_some() => {
                "The WAL after the snapshot is complete.".into()
            }
            (false, false) => "Missing: nothing that these files are known to have held.".into(),
        });
        if let Some(gaps) = &self.salvaged.gaps {
            lines.extend(describe_gaps(gaps, &self.password));
        } else if state.membership().members.len() > 1 {
            let advice = "Another member may have more. Salvage each, and restore the snapshot \
                          with the highest term, and then the highest Raft index.";
            lines.push(advice.into());
        }
        lines
    }
}

fn has_data(salvaged: &Salvaged) -> bool {
    salvaged.gaps.is_some() || !salvaged.state.membership().members.is_empty()
}

fn describe_keys(keys: &Interval) -> String {
    let quoted = |key: &[u8]| format!("\"{}\"", key.escape_ascii());
    match keys {
        Interval::Key(key) => format!("the v3 key {}", quoted(key)),
        Interval::From(start) => format!("the v3 keys from {} to the end", quoted(start)),
        Interval::Between(start, end) => {
            format!("the v3 keys from {} up to, but not including, {}", quoted(start), quoted(end))
        }
    }
}

fn describe_gaps(gaps: &Gaps, password: &str) -> Vec<String> {
    let partial = "Warning: only the intact parts of the snapshot file were used, without older \
                   revisions. Prefer a backup, or a complete state of another member.";
    let mut lines = vec![partial.to_owned()];
    let missing = gaps.missing.iter().map(describe_keys);
    lines.extend(missing.map(|keys| format!("Missing: {keys}, unless put after the snapshot.")));
    if gaps.skipped > 0 {
        lines.push(format!("Missing: later writes that depend on lost data ({}).", gaps.skipped));
    }
    let outdated = gaps.outdated.iter().cloned().map(Interval::Key);
    let outdated = outdated.chain(gaps.outdated_ranges.iter().cloned());
    lines.extend(outdated.map(|keys| format!("May be outdated: {}.", describe_keys(&keys))));
    lines.extend(gaps.exact_until.map(|last| {
        format!(
            "Revisions after {last} may be lower than they were. Use \"quorractl restore\", which \
             raises the revision."
        )
    }));
    if gaps.lacks_leases {
        let ttl = Gaps::LEASE_TTL;
        lines
            .push(format!("Missing: perhaps leases. A lost lease with keys has a TTL of {ttl} s."));
    }
    if gaps.lacks_v2_keys {
        let which = if gaps.lacks_v2_users { "any" } else { "some" };
        lines.push(format!("Missing: {which} v2 keys that the snapshot had."));
    }
    let apis = [("v3", gaps.lacks_v3_users), ("v2", gaps.lacks_v2_users)];
    lines.extend(apis.iter().filter(|(_, is_lost)| *is_lost).map(|(api, _)| {
        format!(
            "Missing: any {api} users and roles, so writes that they had denied may have been \
             applied. The export has {api} authentication enabled. To add users or disable it, log \
             in with --user root:{password}"
        )
    }));
    lines
}
