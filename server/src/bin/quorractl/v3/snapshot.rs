//! `snapshot`: saves, inspects and restores etcd snapshot files, with the flags and messages of etcdctl and
//! etcdutl.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use clap::Command;
use quorra::restore::etcd::{Restore, Restored, export, restore_with_wal_dir, salvage};
use quorra::storage::bolt_file::{FileError, Snapshot};
use quorra::system::atomic_file::AtomicFile;
use quorra::util::program;
use quorra_core::store::bolt::Bolt;
use quorra_core::store::import::{Survey, survey};
use quorra_net::proto::{SnapshotRequest, SnapshotResponse};
use rustix::fs::FileType;

use super::client::{CallError, Client, wait};
use super::print::{Fields, Object, Out, Printable, Style, Table};
use super::{BAD_ARGUMENTS, ERROR, INTERRUPTED, failed};
use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, boolean, number, valued, verb};
use crate::go;

const DEFAULT_NAME: &str = "default";
const DEFAULT_PEER_URL: &str = "http://localhost:2380";

/// Declares the subcommand.
pub(super) fn command() -> Command {
    let restore = verb(
        "snapshot restore",
        "Create the data directory of one member from a snapshot file.",
        "FILE",
    );
    Command::new("snapshot").about("Save, inspect or restore a snapshot (backup).").subcommands([
        verb("snapshot save", "Save a snapshot of one member to a file.", "FILE").args([
            valued(
                "data-dir",
                "Read this data directory of a stopped member, instead of contacting an endpoint.",
            )
            .value_name("DIR"),
            valued(
                "wal-dir",
                "WAL directory of the stopped member in --data-dir, if it ran with --wal-dir.",
            )
            .value_name("DIR"),
            boolean(
                "salvage",
                "Export what is intact in --data-dir although its files are damaged, and print \
                 what is missing. DIR may also be a directory in member/set-aside.",
            ),
        ]),
        verb(
            "snapshot status",
            "Print the hash, revision, key count, size and version of a snapshot file.",
            "FILE",
        ),
        restore.args([
            valued(
                "name",
                "Name of the restored member. It must be in --initial-cluster [default: default].",
            )
            .value_name("NAME"),
            valued(
                "data-dir",
                "Data directory to create. It must be empty or absent [default: NAME.quorra, or \
                 NAME.etcd under the names etcdutl and etcdctl].",
            )
            .value_name("DIR"),
            valued(
                "initial-cluster",
                "All members of the restored cluster, as a list of NAME=PEER-URL. Use the same \
                 list for every member [default: default=http://localhost:2380].",
            )
            .value_name("MEMBERS"),
            valued(
                "initial-cluster-token",
                "Token from which the cluster ID and member IDs are derived. Use the same token \
                 for every member [default: etcd-cluster].",
            )
            .value_name("TOKEN"),
            valued(
                "initial-advertise-peer-urls",
                "Peer URLs of the restored member. They must match its entries in \
                 --initial-cluster [default: http://localhost:2380].",
            )
            .value_name("URLS"),
            boolean(
                "skip-hash-check",
                "Do not verify the snapshot's checksum. This is needed for a db file that was \
                 copied from an etcd data directory.",
            ),
            number(
                "bump-revision",
                "Number to add to the latest revision, so that clients never see the revision \
                 decrease. It requires --mark-compacted [default: 0].",
            )
            .value_name("COUNT"),
            boolean(
                "mark-compacted",
                "Mark the bumped revision as compacted, so that watchers must read the keys \
                 again. It requires --bump-revision.",
            ),
            valued(
                "wal-dir",
                "Directory in which to create the WAL. Start the member with the same --wal-dir \
                 [default: DATA-DIR/member/wal].",
            )
            .value_name("DIR"),
            number(
                "initial-memory-map-size",
                "This flag of etcdutl is accepted, but has no effect.",
            )
            .value_name("BYTES")
            .hide(true),
        ]),
    ])
}

/// Runs a subcommand of this group.
pub(super) fn run(path: &[&str], flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let arguments = flags.arguments();
    match (path[1], arguments.as_slice()) {
        ("save", [path]) => match flags.text("data-dir") {
            Some(root) if flags.is_set("salvage") => {
                save_salvaged(path, Path::new(root), flags, out)
            }
            Some(root) => save_stopped(path, Path::new(root), flags, out),
            None if flags.is_set("salvage") => {
                Err(failed(BAD_ARGUMENTS, "--salvage needs --data-dir, with a stopped member"))
            }
            None => save(path, flags, out),
        },
        ("save", _) => Err(failed(BAD_ARGUMENTS, "snapshot save expects one argument <filename>")),
        ("status", [path]) => Style::of(flags)?.print(&status(Path::new(path))?, out),
        (_, [path]) => restored(path, flags),
        (verb, _) => {
            let text = format!("snapshot {verb} requires exactly one argument");
            Err(failed(BAD_ARGUMENTS, text))
        }
    }
}

/// Saves a snapshot of the only endpoint. The file appears at `path` only once it is complete and synced.
fn save(path: &str, flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let client = Client::prepare(flags, out)?;
    if client.endpoints.len() != 1 {
        let names: Vec<_> = client.endpoints.iter().map(ToString::to_string).collect();
        let names = names.join(" ");
        let text = "snapshot must be requested to one selected node, not multiple";
        return Err(failed(INTERRUPTED, format!("{text} [{names}]")));
    }
    wait(client.connect()).map_err(|error| Failure::of_call(&error, INTERRUPTED, ""))?;
    // Unlike other subcommands, this has no timeout unless `--command-timeout` is set.
    let limit = flags.duration_or("command-timeout", "COMMAND_TIMEOUT", Duration::MAX);
    let limit = limit.map_err(|reason| failed(ERROR, reason))?;
    let version = publish(path, out, |file| receive(&client, file, Path::new(path), limit))?;
    if !version.is_empty() {
        writeln!(out, "Server version {version}")?;
    }
    Ok(())
}

/// Exports the data directory of a stopped member.
fn save_stopped(path: &str, root: &Path, flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let exported = publish(path, out, |mut file| {
        export(root, wal_dir(flags), &mut file).map_err(|why| failed(ERROR, why))
    })?;
    if exported.unconfirmed_entries > 0 {
        eprintln!(
            "The snapshot includes the last {} WAL entries, which this member did not know to be \
             committed. Another member may have newer data than its revision {}.",
            exported.unconfirmed_entries, exported.revision
        );
    }
    Ok(())
}

/// Exports what is intact of a damaged data directory, or of an old state that a repair has moved to
/// `member/set-aside`.
fn save_salvaged(path: &str, root: &Path, flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let notes = publish(path, out, |mut file| {
        salvage(root, wal_dir(flags), &mut file).map_err(|why| failed(ERROR, why))
    })?;
    Ok(notes.iter().try_for_each(|line| writeln!(out, "{line}"))?)
}

fn wal_dir<'a>(flags: &'a Flags<'_>) -> Option<&'a Path> {
    flags.text("wal-dir").filter(|path| !path.is_empty()).map(Path::new)
}

/// Lets `write` fill a temporary file, and renames that file to `path` once it is complete.
fn publish<T>(
    path: &str,
    out: &mut dyn Write,
    write: impl FnOnce(&File) -> Result<T, Failure>,
) -> Result<T, Failure> {
    if is_stream(path) {
        let text = format!("{path} is a device, a pipe or this command's output. Give a file");
        return Err(failed(BAD_ARGUMENTS, text));
    }
    let target = Path::new(path);
    AtomicFile::remove_abandoned(target);
    // The file contains all keys, so only its owner may read it. The error text is etcdctl's.
    let new = AtomicFile::create(target, 0o600).map_err(|error| {
        let reason = go::system_error(&error);
        failed(INTERRUPTED, format!("could not open {path}.part (open {path}.part: {reason})"))
    })?;
    let written = write(new.file())?;
    new.publish().map_err(|error| unwritten(target, &error))?;
    writeln!(out, "Snapshot saved at {path}")?;
    Ok(written)
}

fn unwritten(path: &Path, error: &io::Error) -> Failure {
    let reason = go::system_error(error);
    failed(INTERRUPTED, format!("could not write {} ({reason})", path.display()))
}

/// Streams the snapshot into `file`, and returns the server's version.
fn receive(
    client: &Client,
    mut file: &File,
    path: &Path,
    limit: Duration,
) -> Result<String, Failure> {
    let lost = |error: CallError| Failure::of_call(&error, INTERRUPTED, "");
    let (mut bytes, mut version) = (0, String::new());
    let streamed = wait(client.within(limit, async {
        let mut call = client.stream("etcdserverpb.Maintenance/Snapshot", &[]).await?;
        // A send error also surfaces when the response is read.
        let _over = call.send(&SnapshotRequest {}, true);
        while let Some(part) = call.next::<SnapshotResponse>().await.map_err(CallError::Refused)? {
            if let Err(error) = file.write_all(&part.blob) {
                return Ok(Err(error));
            }
            bytes += part.blob.len();
            version = part.version;
        }
        Ok(Ok(()))
    }));
    streamed.map_err(lost)?.map_err(|error| unwritten(path, &error))?;
    // A complete snapshot is a multiple of 512 bytes, followed by a SHA-256.
    match bytes % 512 == 32 {
        true => Ok(version),
        false => Err(failed(INTERRUPTED, format!("sha256 checksum not found [bytes: {bytes}]"))),
    }
}

fn status(path: &Path) -> Result<Found, Failure> {
    let missing = |error: io::Error| {
        failed(ERROR, format!("stat {}: {}", path.display(), go::system_error(&error)))
    };
    let snapshot = Snapshot::open(path).map_err(missing)?;
    let bolt = Bolt::open(&snapshot).map_err(|error| match error {
        FileError::Io(error) => missing(error),
        FileError::Damaged(_) => failed(ERROR, "invalid database"),
    })?;
    survey(&bolt).map(Found).map_err(|error| match error {
        FileError::Io(error) => missing(error),
        FileError::Damaged(damage) => failed(
            ERROR,
            format!("snapshot file integrity check failed. 1 errors found.\n{damage}"),
        ),
    })
}

/// What is in a snapshot.
struct Found(Survey);

impl Printable for Found {
    fn simple(&self, _: Style, out: Out<'_>) -> io::Result<()> {
        self.row().print_lines(out)
    }

    fn json(&self, _: Style) -> Option<String> {
        let Survey { hash, revision, keys, bytes, version } = &self.0;
        let figures = Object::default().field("hash", hash).field("revision", revision);
        let sizes = figures.field("totalKey", keys).field("totalSize", bytes);
        Some(sizes.field("version", go::json(version)).finish())
    }

    fn fields(&self, fields: Fields) -> Option<Fields> {
        let Survey { hash, revision, keys, bytes, version } = &self.0;
        let figures = fields.field("Hash", hash).field("Revision", revision).field("Keys", keys);
        Some(figures.field("Size", bytes).field("Version", version))
    }

    fn table(&self) -> Option<Table> {
        Some(self.row())
    }
}

impl Found {
    fn row(&self) -> Table {
        let Survey { hash, revision, keys, bytes, version } = &self.0;
        let figures = [format!("{hash:x}"), revision.to_string(), keys.to_string()];
        let texts = [go::humanize(*bytes), version.clone()];
        Table {
            columns: &["hash", "revision", "total keys", "total size", "version"],
            rows: vec![figures.into_iter().chain(texts).collect()],
        }
    }
}

fn restored(path: &str, flags: &Flags<'_>) -> Outcome {
    let bump_revision = u64::try_from(flags.number("bump-revision"))
        .map_err(|_| failed(BAD_ARGUMENTS, "--bump-revision must not be negative"))?;
    if (bump_revision > 0) != flags.is_set("mark-compacted") {
        // etcdutl's message also misnames `--bump-revision`.
        return Err(failed(BAD_ARGUMENTS, "--mark-compacted required if --revision-bump > 0"));
    }
    let text = |name, default: &str| flags.text(name).unwrap_or(default).to_string();
    let name = text("name", DEFAULT_NAME);
    let asked = Restore {
        snapshot: path.into(),
        data_dir: text("data-dir", &program::default_data_dir(&name)).into(),
        initial_cluster: text("initial-cluster", &format!("{DEFAULT_NAME}={DEFAULT_PEER_URL}")),
        token: text("initial-cluster-token", "etcd-cluster"),
        peer_urls: text("initial-advertise-peer-urls", DEFAULT_PEER_URL),
        skip_hash_check: flags.is_set("skip-hash-check"),
        bump_revision,
        name,
    };
    let Restored { orphans, has_v2 } =
        restore_with_wal_dir(&asked, wal_dir(flags)).map_err(|reason| failed(ERROR, reason))?;
    eprintln!("restored {path} to {}", asked.data_dir.display());
    if flags.text("data-dir").is_none()
        && let Err(warning) = program::link_default_data_dir(&asked.name)
    {
        eprintln!("Warning: {warning}.");
    }
    if !has_v2 {
        eprintln!(
            "Warning: this snapshot has no v2 keys or users. That does not affect v3 data. If the \
             v2 API is enabled, it starts empty and without authentication."
        );
    }
    if orphans > 0 {
        eprintln!(
            "Warning: {orphans} keys were attached to leases that no longer exist. They were \
             restored without a lease."
        );
    }
    Ok(())
}

/// Whether `path` is a device, a pipe or this command's stdout. The final rename would replace such a path
/// instead of writing to it.
fn is_stream(path: &str) -> bool {
    let Ok(target) = rustix::fs::stat(path) else { return false };
    let is_output = rustix::fs::fstat(io::stdout())
        .is_ok_and(|output| (output.st_dev, output.st_ino) == (target.st_dev, target.st_ino));
    let kind = FileType::from_raw_mode(target.st_mode);
    is_output || !matches!(kind, FileType::RegularFile | FileType::Directory)
}
