//! `restore`: a point of a backup, or a snapshot file, becomes the data directory of a member.

use std::io::Write;
use std::path::Path;

use clap::{ArgGroup, Command};
use quorra::flags::{self as server_flags, Asked, Config};
use quorra::jobs::backup::timestamp;
use quorra::restore::{Member, Revisions};
use quorra_core::backup::Goal;
use serde_json::json;

use super::replace::is_json;
use super::{BAD_ARGUMENTS, ERROR, failed};
use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, boolean, number, valued, verb};
use crate::restore_point::{self, key_file_flag, metadata_flag, series_flag, show};

/// The flags that are passed on as the member's own, each with its placeholder and help.
const MEMBER_FLAGS: [(&str, &str, &str); 7] = [
    ("name", "NAME", "Name of the member [default: default]."),
    (
        "data-dir",
        "DIR",
        "Data directory to create. It must not hold a member [default: NAME.quorra].",
    ),
    ("wal-dir", "DIR", "The member's --wal-dir, if it has one."),
    (
        "initial-cluster",
        "MEMBERS",
        "All members of the restored cluster, as a list of NAME=PEER-URL.",
    ),
    ("initial-cluster-token", "TOKEN", "The member's --initial-cluster-token, if it has one."),
    ("initial-advertise-peer-urls", "URLS", "The member's peer URLs, if it is the only member."),
    ("config-file", "FILE", "The member's config file, instead of the flags above."),
];

const ABOUT: &str = "\
SOURCE is the --backup-to of a cluster, or a snapshot file of Quorra or etcd. Run the same command for \
each member, and then start the members as usual. The member is described by the flags above, by its \
ETCD_* variables, or by all of its flags after \"--\".

The restored cluster has new IDs. Its revision is at least a billion higher than any in the source, \
and older revisions are compacted, so that watchers read their keys again.

  quorractl restore s3://backups/prod --at-time 2026-03-01T12:29:59Z --config-file /etc/quorra.yaml
  quorractl restore snapshot.db --data-dir /var/lib/quorra";

pub(super) fn command() -> Command {
    let about =
        "Create the data directory of a member from a backup, as it was at any time or revision.";
    let time = "Restore the state at this time, such as 2026-03-01T12:30:00Z [default: the end of the backup].";
    let keep = "Keep the revisions and their history. Clients of the old cluster may then see the revision \
                go back, so use this only for a copy.";
    let if_new = "Succeed without a change if the member has data, or if its --initial-cluster-state is \
                  existing. With its --bootstrap-requires-all-members, wait for the other members, and restore nothing \
                  if they hold a cluster that has run. This is for a command that runs before each start, such as an init container.";
    let revision = "Restore the state right after the write of this v3 revision, without any later change of \
                    v2 keys, users or leases.";
    let point =
        "Restore exactly this point, as \"backup list\", a dry run or a refused restore names it.";
    let bump = "Raise the revision by at least this much more, to pass the revisions of an earlier restore \
                that has left no backup. Give every host the same value.";
    verb("restore", about, "SOURCE [-- MEMBER-FLAGS]")
        .arg(valued("at-time", time).value_name("TIME"))
        .arg(number("at-revision", revision).value_name("REVISION"))
        .arg(valued("at-point", point).value_name("POINT"))
        .group(ArgGroup::new("when").args(["at-time", "at-revision", "at-point"]))
        .args(MEMBER_FLAGS.map(|(name, value, help)| valued(name, help).value_name(value)))
        .args([key_file_flag(), metadata_flag(), series_flag(), boolean("keep-revisions", keep)])
        .arg(number("bump-revision", bump).value_name("AMOUNT"))
        .arg(boolean("if-new", if_new))
        .arg(boolean("dry-run", "Read and verify all that the restore needs, and write nothing."))
        .after_help(ABOUT)
}

pub(super) fn run(_: &[&str], flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let arguments = flags.arguments();
    let Some((source, member_flags)) = arguments.split_first() else {
        return Err(failed(BAD_ARGUMENTS, "restore needs a backup or a snapshot file"));
    };
    let goal = match (flags.text("at-point"), flags.text("at-time")) {
        (Some(text), _) => Goal::Point(restore_point::point(text, flags)?),
        (None, Some(text)) => Goal::Time(restore_point::time("at-time", text)?),
        (None, None) => flags.given_number("at-revision").map_or(Goal::Latest, Goal::Revision),
    };
    let (is_json, is_dry) = (is_json(flags)?, flags.is_set("dry-run"));
    let (mut wanted, config) =
        (restore_point::wanted(source, goal, flags)?, config(flags, member_flags)?);
    check_working_directory(&config)?;
    if flags.is_set("if-new") && !is_new(&config)? {
        let text = "The member is not new, so nothing was restored.".to_owned();
        return Ok(writeln!(
            out,
            "{}",
            if is_json { json!({ "skipped": true }).to_string() } else { text }
        )?);
    }
    wanted.key_file = wanted.key_file.or_else(|| config.backup.as_ref()?.key_file.clone());
    let mut access = restore_point::access(flags)?;
    access.use_metadata_service |= config.backup.iter().any(|it| it.access.use_metadata_service);
    let member = Member::prepare_with_revisions(&wanted, &access, &config, revisions(flags)?);
    show("");
    let member = member.map_err(|reason| failed(ERROR, reason))?;
    let (point, cluster, directory) =
        (&member.point, member.bootstrap.cluster, config.data_dir.display());
    point.warnings.iter().for_each(|warning| eprintln!("Warning: {warning}."));
    let (keys, next, time) =
        (point.state.v3().live_keys(), point.state.revision(), point.time.map(timestamp));
    let report = match is_json {
        true => json!({
            "data_dir": directory.to_string(), "cluster_id": cluster.to_string(), "restored_revision": point.revision,
            "revision": next, "time": time, "keys": keys, "warnings": point.warnings, "dry_run": is_dry,
            "point": point.name.map(|name| name.to_string()),
        })
        .to_string(),
        false => format!(
            "{} revision {}{} to {directory}, with {keys} v3 {}.{}\nThis is member {} of {}.\n\
             The cluster has the ID {cluster}, and starts at revision {next}. {}",
            if is_dry { "Dry run: would restore" } else { "Restored" },
            point.revision,
            time.map(|time| format!(" (last write at {time})")).unwrap_or_default(),
            if keys == 1 { "key" } else { "keys" },
point.name.map(|name| format!(" The point is {name}.")).unwrap_or_default(),
            config.name,
            quorra::redact_urls(&config.initial_cluster),
            match is_dry {
                true => "The ID also depends on the member list and the cluster token.",
                false => "Members with another ID cannot join it.",
            },
        ),
    };
    if !is_dry {
        show(&format!("Writing {directory}"));
        let written = member.write(&config);
        show("");
        written.map_err(|reason| failed(ERROR, reason))?;
        for directory in config.wal_dir.iter().chain([&config.data_dir]) {
            crate::ownership::settle(directory)?;
        }
    }
    Ok(writeln!(out, "{report}")?)
}

fn revisions(flags: &Flags<'_>) -> Result<Revisions, Failure> {
    match (flags.given_number("bump-revision").map(u64::try_from), flags.is_set("keep-revisions")) {
        (None, false) => Ok(Revisions::Raised),
        (None, true) => Ok(Revisions::Kept),
        (Some(Ok(amount)), false) => Ok(Revisions::Bumped(amount)),
        (Some(Err(_)), _) => Err(failed(BAD_ARGUMENTS, "--bump-revision must not be negative")),
        (Some(_), true) => {
            Err(failed(BAD_ARGUMENTS, "give --bump-revision or --keep-revisions, not both"))
        }
    }
}

/// The member's settings, read as the server would read them.
fn config(flags: &Flags<'_>, member_flags: &[&str]) -> Result<Box<Config>, Failure> {
    let given = MEMBER_FLAGS
        .iter()
        .filter_map(|(name, ..)| Some(format!("--{name}={}", flags.text(name)?)));
    let arguments = member_flags.iter().map(ToString::to_string).chain(given).collect();
    let asked = server_flags::environment(std::env::vars_os())
        .and_then(|it| server_flags::read(arguments, it));
    match asked {
        Ok(Asked::Member(config, _)) => {
            let is_ignored =
                |name| config.file.is_some() && name != "config-file" && flags.text(name).is_some();
            for (name, ..) in MEMBER_FLAGS.iter().filter(|it| is_ignored(it.0)) {
                eprintln!("Warning: --{name} is ignored. Set {name} in the config file instead.");
            }
            Ok(config)
        }
        Ok(Asked::Text(_)) => {
            Err(failed(BAD_ARGUMENTS, "the flags after -- do not describe a member"))
        }
        Err(usage) => Err(failed(
            BAD_ARGUMENTS,
            format!("the member's flags are invalid: {}", usage.message.trim_end()),
        )),
    }
}

/// Fails if the data directory is relative, and this seems not to be the member's working directory. The
/// member would not find the restored data, and would bootstrap an empty cluster.
fn check_working_directory(config: &Config) -> Outcome {
    let file = config.file.as_deref().filter(|_| config.data_dir.is_relative());
    let file = file.and_then(|it| it.canonicalize().ok());
    let Some(home) = file.as_deref().and_then(Path::parent) else { return Ok(()) };
    let differs = |path: &Path| {
        let there = home.join(path).canonicalize();
        there.is_ok_and(|there| path.canonicalize().ok() != Some(there))
    };
    let sides = [&config.security.clients, &config.security.peers];
    let (home_text, data) = (home.display(), config.data_dir.display());
    let mut certificates = sides.iter().filter_map(|side| side.cert_file.as_deref());
    if certificates.clone().any(differs) {
        let text = format!(
            "the config file's paths are relative to {home_text}, so the member would not find the data \
             directory {data} here. Run the restore in {home_text}"
        );
        return Err(failed(BAD_ARGUMENTS, text));
    }
    // This setting suggests a config file from `quorractl init`, which also writes the certificates. Other
    // setups may install theirs after the restore, so a missing one proves nothing there.
    if config.bootstrap_requires_all_members
        && let Some(missing) = certificates.find(|it| it.is_relative() && !it.exists())
    {
        let text = format!(
            "{} is not in this directory, so the member would not find the data directory {data} \
             here either. Run the restore in the member's working directory",
            missing.display()
        );
        return Err(failed(BAD_ARGUMENTS, text));
    }
    if differs(Path::new(".")) {
        let here = std::env::current_dir()?;
        eprintln!(
            "Warning: the data directory {data} is relative. Start the member in {}.",
            here.display()
        );
    }
    Ok(())
}

/// Whether the member has no data, and no running cluster to join. This may wait for the other members, so it
/// starts the member's logging, which names them.
fn is_new(config: &Config) -> Result<bool, Failure> {
    if !Member::is_new(config) {
        return Ok(false);
    }
    if config.bootstrap_requires_all_members {
        quorra::telemetry::logging::start(&config.logging)
            .map_err(|reason| failed(ERROR, reason))?;
    }
    quorra::bootstrap::may_restore(config).map_err(|reason| failed(ERROR, reason))
}
