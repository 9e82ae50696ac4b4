//! What the command line of `diff` and `apply` asks for: layers of files, without the excluded keys.
//!
//! A *layer* is one of the given directories. If several have the same file, the last one wins.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::Arg;
use quorra_net::proto::KeyValue;

use super::directory::{self, FileError, path_of};
use super::layer::Layer;
use super::plan::{Change, LeasedKeys, Plan};
use super::syntax::{self, SyntaxError};
use super::tree::{self, Files};
use super::{failure, listed, path_argument, prefix_argument, release};
use crate::exclusions::{self, Exclusions, PatternError};
use crate::failure::Failure;
use crate::flags::{Flags, boolean};
use crate::go;
use crate::v3::options::invalid;
use crate::v3::report::log;

pub(super) fn flags() -> impl Iterator<Item = Arg> {
    let own = [
        boolean(
            "prune",
            "Include the deletion of keys that have no file, unless they have a lease.",
        ),
        boolean(
            "allow-empty",
            "Delete or replace keys even if their directory or subdirectory has no files.",
        ),
        boolean("validate", "Refuse .json, .yaml, .yml and .toml files that do not parse."),
        boolean("no-gitignore", "Include the files that git ignores."),
    ];
    own.into_iter().chain(exclusions::flags())
}

#[derive(Debug, thiserror::Error)]
pub(super) enum DesiredError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Pattern(#[from] PatternError),
    #[error(transparent)]
    Leased(#[from] LeasedKeys),
    #[error(
        "{0:?} has no files, so --prune would delete its keys from {1:?}. If you mean that, add --allow-empty"
    )]
    NoFiles(PathBuf, String),
    #[error(
        "{0:?} is empty, like a submodule that is not checked out, so its keys would be lost. \
         Run git submodule update --init, or if you mean that, add --allow-empty"
    )]
    EmptySubdirectory(PathBuf),
    #[error(
        "{:?} matches {}, but is above the given directories, so it would not protect that key. Nothing \
         was changed. Move the pattern to a .quorraignore in one of them, or use --exclude",
        .0, go::quote(.1)
    )]
    ExcludedAbove(PathBuf, Bytes),
    #[error(
        "--{0} {1:?} begins with the directory {2:?}, but patterns are relative to the prefix. Leave that part out"
    )]
    PathAsPattern(&'static str, String, PathBuf),
    #[error("{0:?} needs a directory in place of the file {1:?}. Rename one of them")]
    BelowFile(PathBuf, PathBuf),
    #[error(
        "these files do not parse, so nothing was changed:{}",
        listed(.0.iter().map(|(path, error)| format!("{path:?} {error}")))
    )]
    Syntax(Vec<(PathBuf, SyntaxError)>),
}

pub(super) struct Desired<'a> {
    pub(super) prefix: &'a str,
    prunes: bool,
    pub(super) exclusions: Exclusions,
    allows_empty: bool,
    /// The directories as they were given.
    pub(super) paths: Vec<&'a Path>,
    layers: Vec<Layer>,
    files: Files,
}

impl<'a> Desired<'a> {
    pub(super) fn of_flags(flags: &Flags<'a>) -> Result<Self, Failure> {
        let arguments = flags.byte_arguments();
        let Some((prefix, paths @ [_, ..])) = arguments.split_last() else {
            return Err(invalid("this subcommand needs one or more directories and a prefix"));
        };
        let paths = paths.iter().map(|it| path_argument(it)).collect::<Result<Vec<_>, _>>()?;
        let prefix = prefix_argument(prefix)?;
        let segments = prefix.strip_prefix('/').unwrap_or(prefix).strip_suffix('/');
        if let Some(Err(reason)) = segments.map(|it| tree::check(it.as_bytes())) {
            return Err(invalid(format!(
                "the prefix {prefix:?} {reason}. Check it for an unset variable"
            )));
        } else if prefix.starts_with(release::ROOT) {
            return Err(invalid(format!(
                "{:?} is reserved for releases. Use another prefix",
                release::ROOT
            )));
        }
        Self::read(flags, &paths, prefix).map_err(failure)
    }

    fn read(flags: &Flags<'_>, paths: &[&'a Path], prefix: &'a str) -> Result<Self, DesiredError> {
        let (prunes, allows_empty) = (flags.is_set("prune"), flags.is_set("allow-empty"));
        check_patterns(flags, "exclude", paths, prefix)?;
        let mut exclusions = Exclusions::of_flags(flags, &[prefix])?;
        let list = |path: &&Path| {
            Layer::list(path, prefix, &mut exclusions, !flags.is_set("no-gitignore"))
        };
        let mut layers = paths.iter().map(list).collect::<Result<Vec<_>, _>>()?;
        let given =
            Vec::from_iter(flags.texts("exclude-from").into_iter().flat_map(std::fs::canonicalize));
        for layer in &mut layers {
            layer.exclude(prefix, &exclusions);
            layer.log_warnings(&given);
        }
        warn_of_missing_prefix(prefix, &layers);
        let files = merge(&layers, flags.is_set("validate"))?;
        let empty = layers.iter().position(|it| files.is_empty() || it.empty.contains(&Vec::new()));
        match empty.filter(|_| prunes && !allows_empty) {
            Some(at) => Err(DesiredError::NoFiles(paths[at].into(), prefix.into())),
            None => Ok(Self {
                prefix,
                prunes,
                exclusions,
                allows_empty,
                paths: paths.to_vec(),
                layers,
                files,
            }),
        }
    }

    /// The changes that the `live` keys of the prefix need.
    pub(super) fn plan(&self, live: &[KeyValue]) -> Result<Plan, DesiredError> {
        let managed =
            Vec::from_iter(live.iter().filter(|it| !self.exclusions.contains(&it.key)).cloned());
        let prunes = |name: &[u8]| self.prunes && !self.is_ignored_by_git(name);
        let plan = Plan::new(self.prefix, &self.files, &managed, prunes)?;
        plan.changes.iter().try_for_each(|change| self.check(change))?;
        Ok(plan)
    }

    /// Refuses a change that comes from a misplaced `.quorraignore` or an incomplete checkout.
    fn check(&self, change: &Change) -> Result<(), DesiredError> {
        let name = &change.key[self.prefix.len()..];
        if let Some(file) = self.layers.iter().find_map(|it| it.excluding_file_above(name)) {
            return Err(DesiredError::ExcludedAbove(file, change.key.clone()));
        } else if change.old.is_none() || self.allows_empty {
            return Ok(());
        }
        let has_file = |layer: &Layer| layer.names.iter().any(|it| it == name);
        for (at, Layer { root, empty, .. }) in self.layers.iter().enumerate() {
            // An empty directory suggests an incomplete checkout. A key below it would be deleted, or fall
            // back to the value of an earlier layer.
            if let Some(directory) = empty.iter().find(|it| !it.is_empty() && name.starts_with(it))
                && !self.layers[at + 1..].iter().any(has_file)
            {
                return Err(DesiredError::EmptySubdirectory(path_of(root, directory)));
            }
        }
        Ok(())
    }

    /// Whether a `.gitignore` above the given directories matches this name.
    pub(super) fn is_git_ignored_above(&self, name: &[u8]) -> bool {
        self.layers.iter().any(|layer| layer.is_git_ignored_above(name))
    }

    fn is_ignored_by_git(&self, name: &[u8]) -> bool {
        self.layers.iter().any(|layer| layer.git_ignored.matches(name))
    }

    /// Lists the keys that have no file, and are not deleted.
    pub(super) fn describe_kept(&self, plan: &Plan) -> String {
        let (ignored, others): (Vec<_>, Vec<_>) =
            plan.kept.iter().partition(|key| self.is_ignored_by_git(&key[self.prefix.len()..]));
        let reason = if self.prunes { "because they have a lease" } else { "without --prune" };
        let groups = [
            (format!("These keys have no file, and are kept {reason}"), others),
            ("These keys are kept, because git ignores their files".into(), ignored),
        ];
        let groups = groups.into_iter().filter(|(_, keys)| !keys.is_empty());
        groups
            .map(|(title, keys)| title + ":" + &listed(keys.iter().map(|it| go::quote(it))) + "\n")
            .collect()
    }

    /// Warns if kept keys will stop `render` and `export`, as when a file has become a directory.
    ///
    /// This is no error, because programs that read the keys themselves may use such names.
    pub(super) fn warn_of_conflicts(&self, plan: &Plan) {
        if plan.kept.is_empty() {
            return;
        }
        let applied = self.files.keys().map(|name| [self.prefix.as_bytes(), name].concat().into());
        let keys = plan.kept.iter().cloned().chain(applied);
        let pairs = Vec::from_iter(keys.map(|key| KeyValue { key, ..Default::default() }));
        if let Err(error) = tree::from_keys(self.prefix, &pairs) {
            log(format_args!("Warning: export and render --prefix will fail, because {error}"));
        }
    }
}

/// Refuses a pattern that begins with a given directory, such as `prod/secrets/` for `prod`. Patterns are
/// relative to that directory, so it would match nothing.
pub(super) fn check_patterns(
    flags: &Flags<'_>,
    flag: &'static str,
    paths: &[&Path],
    prefix: &str,
) -> Result<(), DesiredError> {
    let plain = |path: &Path| path.strip_prefix(".").unwrap_or(path).to_owned();
    for directory in paths.iter().map(|it| plain(it)) {
        // If the prefix or a subdirectory has the directory's name, a pattern may rightly begin with it.
        if Path::new(prefix).starts_with(&directory)
            || directory.is_relative() && paths.iter().any(|it| it.join(&directory).exists())
        {
            continue;
        }
        for pattern in flags.texts(flag).into_iter().filter(|it| !it.starts_with(prefix)) {
            if plain(Path::new(pattern)).parent().is_some_and(|it| it.starts_with(&directory)) {
                return Err(DesiredError::PathAsPattern(flag, pattern.into(), directory));
            }
        }
    }
    Ok(())
}

/// Warns if the prefix is also a local directory. In `apply base/ prod/ $UNSET`, `prod/` would be taken for
/// the prefix.
fn warn_of_missing_prefix(prefix: &str, layers: &[Layer]) {
    let is_other = |path: PathBuf| layers.iter().all(|layer| !layer.root.starts_with(&path));
    if !prefix.starts_with('/') && Path::new(prefix).canonicalize().is_ok_and(is_other) {
        log(format_args!(
            "Warning: the prefix {prefix:?} is also a directory. Check that the last argument is not missing."
        ));
    }
}

/// Reads each file from the last layer that has it.
fn merge(layers: &[Layer], validates: bool) -> Result<Files, DesiredError> {
    let mut roots = BTreeMap::new();
    for layer in layers {
        roots.extend(layer.names.iter().map(|name| (name.clone(), layer.root.as_path())));
    }
    let path = |name: &[u8]| path_of(roots[name], name);
    for name in roots.keys() {
        if let Some(file) = tree::parents(name).find(|parent| roots.contains_key(*parent)) {
            return Err(DesiredError::BelowFile(path(name), path(file)));
        }
    }
    let files = directory::read_files(roots.iter().map(|(name, root)| (name.clone(), *root)))?;
    let errors =
        Vec::from_iter(files.iter().filter(|_| validates).filter_map(|(name, content)| {
            let path = path(name);
            syntax::validate(&path, content).err().map(|error| (path, error))
        }));
    if errors.is_empty() { Ok(files) } else { Err(DesiredError::Syntax(errors)) }
}
