//! `settings sync`: copies the shared settings into each member's directory, so that the directory has all
//! that its member needs.
//!
//! The copied lines are marked in `quorra.env` and `quorra.yaml`. All other lines are the member's own.
//! They are never changed, and take precedence.

use std::fs;
use std::path::PathBuf;

use clap::Command;
use quorra::flags::config_file_key;
use serde_json::json;

use super::directory::{self, Directory, SETTINGS_FILE};
use super::env_file;
use super::error::Error;
use super::shared::{self, Shared};
use crate::flags::{Flags, verb};
use crate::new_files::PRIVATE;

/// The markers around the copied lines in `quorra.env`. The script `install.sh` depends on them too.
const BEGIN: &str = "# BEGIN settings.env";
const END: &str = "# END settings.env";
const YAML_MARK: &str = "  # from settings.env";

pub(crate) const INSTALL: &str =
    "Copy each member's directory to its host, and run \"sudo ./install\" in it.";

pub(super) fn command() -> Command {
    let about = "Check settings.env, and copy it to each member's directory, with the files that it \
                 names and the member list for a restore.";
    Command::new("settings")
        .about("Maintain the shared settings that init has written.")
        .subcommand(verb("settings sync", about, "").arg(super::dir_flag()))
}

pub(super) fn sync(directory: &Directory, flags: &Flags<'_>) -> Result<String, Error> {
    if !flags.arguments().is_empty() {
        return Err(Error::Usage(
            "settings sync takes no arguments. For another directory, use --dir",
        ));
    }
    let (members, shared) = (OwnSettings::read_all(directory)?, Shared::read(directory)?);
    if !directory.join(SETTINGS_FILE).exists() {
        directory::replace(&directory.join(SETTINGS_FILE), PRIVATE, shared::DEFAULTS.as_bytes())?;
    }
    Ok(match Update::plan(&members, &shared)?.write()? {
        report if report.is_empty() => "The members' directories are up to date.".into(),
        report => report + INSTALL,
    })
}

/// A member's two settings files, without the shared lines.
pub(super) struct OwnSettings {
    pub(super) home: PathBuf,
    pub(super) env: String,
    pub(super) yaml: String,
}

impl OwnSettings {
    pub(super) fn read_all(directory: &Directory) -> Result<Vec<Self>, Error> {
        directory.member_names()?.iter().map(|name| Self::read(directory.member(name))).collect()
    }

    fn read(home: PathBuf) -> Result<Self, Error> {
        let read = |name| {
            fs::read_to_string(home.join(name)).map_err(|error| Error::Read(home.join(name), error))
        };
        let (mut env, yaml) = (read("quorra.env")?, read("quorra.yaml")?);
        if let Some((before, rest)) = env.split_once(BEGIN)
            && let Some((_, after)) = rest.split_once(END)
        {
            env = format!("{before}{}", after.trim_start());
        }
        let own = yaml.lines().filter(|line| !line.ends_with(YAML_MARK));
        Ok(Self { env, yaml: own.flat_map(|line| [line, "\n"]).collect(), home })
    }

    /// `NAME=PEER_URL`, for each of its URLs.
    fn peers(&self) -> Result<String, Error> {
        let value = |name| env_file::value(&self.env, name);
        let both = value("ETCD_NAME")
            .filter(|name| self.home.ends_with(name))
            .zip(value("ETCD_INITIAL_ADVERTISE_PEER_URLS"));
        let (name, urls) = both.ok_or_else(|| Error::NoMember(self.home.join("quorra.env")))?;
        Ok(Vec::from_iter(urls.split(',').map(|url| format!("{name}={url}"))).join(","))
    }
}

/// The new files of the members' directories.
#[derive(Default)]
pub(super) struct Update {
    /// Each file's path, mode and content. A file comes before the settings file that refers to it.
    pub(super) files: Vec<(PathBuf, u32, Vec<u8>)>,
    /// Each shared variable to which a member gives another value, with a clause that says so.
    pub(super) overridden: Vec<(String, String)>,
}

impl Update {
    pub(super) fn plan(members: &[OwnSettings], shared: &Shared) -> Result<Self, Error> {
        let mut peers = members.iter().map(OwnSettings::peers).collect::<Result<Vec<_>, _>>()?;
        peers.sort();
        let mut update = Self::default();
        for member in members {
            for (name, content) in &shared.files {
                update.files.push((member.home.join(name), PRIVATE, content.clone()));
            }
            for (name, mode, text) in [
                ("install", 0o755, include_str!("install.sh").to_owned()),
                ("member-list", PRIVATE, peers.join(",") + "\n"),
                ("quorra.env", PRIVATE, update.env(member, shared)),
                ("quorra.yaml", PRIVATE, update.yaml(member, shared)),
            ] {
                update.files.push((member.home.join(name), mode, text.into()));
            }
        }
        Ok(update)
    }

    fn env(&mut self, member: &OwnSettings, shared: &Shared) -> String {
        let mut text =
            format!("{BEGIN} {}\n# Change these in that file, not here.\n", shared.digest);
        for (variable, value) in shared.values("/etc/quorra/") {
            if env_file::value(&member.env, variable).is_some_and(|own| own != value) {
                self.note_override(variable, member, "quorra.env");
            }
            text += &env_file::line(variable, &value);
        }
        format!("{text}{END}\n{}", member.env)
    }

    fn yaml(&mut self, member: &OwnSettings, shared: &Shared) -> String {
        let mut lines = Vec::from_iter(member.yaml.lines().map(String::from));
        for (variable, value) in shared.values("").filter(|it| it.0.starts_with("ETCD_")) {
            let flag = shared::flag(variable);
            let path = config_file_key(&flag);
            let nested = path.split_once('.').and_then(|(section, key)| {
                let header = lines.iter().position(|it| it.starts_with(&format!("{section}:")))?;
                let body = lines[header + 1..]
                    .iter()
                    .take_while(|it| !it.starts_with(char::is_alphabetic));
                let first =
                    body.clone().find(|it| it.trim_start().starts_with(char::is_alphabetic))?;
                let indent = &first[..first.len() - first.trim_start().len()];
                Some((header + 1, body.count(), format!("{indent}{key}")))
            });
            let (at, length, key) = nested.unwrap_or_else(|| (lines.len(), 0, flag.clone()));
            match yaml_value(&lines[at..at + length], &key).or_else(|| yaml_value(&lines, &flag)) {
                Some(own) if own == value => {}
                Some(_) => self.note_override(variable, member, "quorra.yaml"),
                None => {
                    let value = value.parse::<bool>().map_or_else(|_| json!(value), |it| json!(it));
                    lines.insert(at, format!("{key}: {value}{YAML_MARK}"));
                }
            }
        }
        lines.join("\n") + "\n"
    }

    fn note_override(&mut self, variable: &str, member: &OwnSettings, file: &str) {
        let path = member.home.join(file);
        let clause = format!("{} has its own value for {variable}", path.display());
        self.overridden.push((variable.into(), clause));
    }

    /// Replaces the files that differ, and returns a line for each.
    pub(super) fn write(self) -> Result<String, Error> {
        for (_, clause) in &self.overridden {
            eprintln!("Warning: {clause}. Remove that line for the shared value to apply.");
        }
        let mut report = String::new();
        for (path, mode, content) in &self.files {
            if fs::read(path).ok().as_ref() != Some(content) {
                directory::replace(path, *mode, content)?;
                report += &format!("Updated {}.\n", path.display());
            }
        }
        Ok(report)
    }
}

fn yaml_value<'a>(lines: &'a [String], key: &str) -> Option<&'a str> {
    let value = lines.iter().rev().find_map(|line| line.strip_prefix(key)?.strip_prefix(':'))?;
    Some(value.trim().trim_matches(['"', '\'']))
}
