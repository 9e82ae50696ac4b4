//! Lists one of the directories that `diff` and `apply` are given, and reads its ignore files.
//!
//! Such a directory is a *layer*: its files override those of the directories given before it.

use std::cell::LazyCell;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::desired::DesiredError;
use super::directory::{self, at, metadata, path_of};
use super::{listed, tracked};
use crate::exclusions::{Exclusions, Line, Patterns};
use crate::v3::report::log;

const IGNORE_FILE: &str = ".quorraignore";

/// The ignore files of a directory above the layer, in the same repository. Their patterns exclude no files.
/// Instead, a change to a key that its `.quorraignore` matches is refused. A file that its git rules match
/// may be secret, so it causes a warning, and `diff` hides its contents.
struct Ancestor {
    path: PathBuf,
    /// The relative path from this directory to the layer's root, with a final slash.
    descent: Vec<u8>,
    excluded: Patterns,
    git_ignored: Patterns,
}

impl Ancestor {
    /// Whether `patterns` match a file of the layer. False if they match the layer's whole root, such as a
    /// build's output, because the user has named that directory on purpose.
    fn matches(&self, patterns: &Patterns, name: &[u8]) -> bool {
        patterns.matches(&[&self.descent[..], name].concat()) && !patterns.matches(&self.descent)
    }
}

#[derive(Default)]
pub(super) struct Layer {
    pub(super) root: PathBuf,
    pub(super) names: Vec<Bytes>,
    /// The directories without entries. Each ends with a slash, except for the root.
    pub(super) empty: Vec<Vec<u8>>,
    pub(super) git_ignored: Patterns,
    /// The files and directories that were skipped because of `git_ignored`.
    skipped: Vec<Bytes>,
    uses_gitignore: bool,
    ancestors: Vec<Ancestor>,
}

impl Layer {
    /// Lists the files below `path`, and adds the patterns of its `.quorraignore` files to `exclusions`.
    pub(super) fn list(
        path: &Path,
        prefix: &str,
        exclusions: &mut Exclusions,
        uses_gitignore: bool,
    ) -> Result<Self, DesiredError> {
        let root = directory::resolve(path)?;
        let mut layer = Self { root: root.clone(), uses_gitignore, ..Self::default() };
        layer.ancestors = layer.read_ancestors();
        let (mut excluded, tracked) =
            (Patterns::default(), LazyCell::new(|| tracked::names(&root)));
        layer.enter(prefix, b"", &mut excluded)?;
        layer.names = directory::list::<DesiredError>(&root, |name| {
            let key = [prefix.as_bytes(), name].concat();
            if exclusions.contains(&key)
                || excluded.matches(name)
                || path_of(&root, name).ends_with(IGNORE_FILE)
            {
                return Ok(false);
            } else if layer.git_ignored.matches(name) && !tracked.contains(name) {
                layer.skipped.push(Bytes::copy_from_slice(name));
                return Ok(false);
            } else if name.ends_with(b"/") {
                layer.enter(prefix, name, &mut excluded)?;
            }
            Ok(true)
        })?;
        exclusions.add(prefix, excluded);
        Ok(layer)
    }

    fn enter(
        &mut self,
        prefix: &str,
        name: &[u8],
        excluded: &mut Patterns,
    ) -> Result<(), DesiredError> {
        let path = path_of(&self.root, name);
        if fs::read_dir(&path).map_err(at(&path))?.flatten().all(|it| it.file_name() == ".git") {
            self.empty.push(name.into());
        }
        let own = path.join(IGNORE_FILE);
        if metadata(&own).map_err(at(&own))?.is_some() {
            excluded.add(prefix, name, &Line::of_file(&own)?)?;
        }
        for file in self.git_files(&path) {
            self.git_ignored.add_gitignore(name, &file)?;
        }
        Ok(())
    }

    fn git_files(&self, directory: &Path) -> Vec<PathBuf> {
        let files = [".git/info/exclude", ".gitignore"].map(|it| directory.join(it));
        files.into_iter().filter(|it| self.uses_gitignore && it.is_file()).collect()
    }

    /// Reads the ignore files above the layer's root, up to the top of the repository. They exclude no files,
    /// so an invalid one is no error.
    fn read_ancestors(&self) -> Vec<Ancestor> {
        let root = &self.root;
        let read = |path: &Path| {
            let mut git_ignored = Patterns::default();
            for file in self.git_files(path) {
                let _matches_nothing = git_ignored.add_gitignore(b"", &file);
            }
            let excluded =
                Line::of_file(&path.join(IGNORE_FILE)).and_then(|it| Patterns::new("", &it));
            let descent =
                [root.strip_prefix(path).unwrap_or(root).as_os_str().as_bytes(), b"/"].concat();
            Ancestor {
                path: path.into(),
                descent,
                excluded: excluded.unwrap_or_default(),
                git_ignored,
            }
        };
        let depth = root.ancestors().position(|it| it.join(".git").exists()).unwrap_or(0);
        root.ancestors().skip(1).take(depth).map(read).collect()
    }

    /// The `.quorraignore` above the root that matches this name, if there is one.
    pub(super) fn excluding_file_above(&self, name: &[u8]) -> Option<PathBuf> {
        let ancestor = self.ancestors.iter().find(|it| it.matches(&it.excluded, name))?;
        Some(ancestor.path.join(IGNORE_FILE))
    }

    pub(super) fn is_git_ignored_above(&self, name: &[u8]) -> bool {
        self.ancestors.iter().any(|it| it.matches(&it.git_ignored, name))
    }

    /// Drops the names that another layer excludes.
    pub(super) fn exclude(&mut self, prefix: &str, exclusions: &Exclusions) {
        for names in [&mut self.names, &mut self.skipped] {
            names.retain(|name| !exclusions.contains(&[prefix.as_bytes(), name].concat()));
        }
    }

    /// Warns of skipped files, and of ignore files above the root, which are not applied. `given` has the
    /// canonical paths of `--exclude-from`.
    pub(super) fn log_warnings(&self, given: &[PathBuf]) {
        let root = &self.root;
        let paths =
            |names: &[Bytes]| listed(names.iter().map(|it| format!("{:?}", path_of(root, it))));
        if !self.skipped.is_empty() {
            log(format_args!(
                "Warning: skipped what git ignores. To include it, add --no-gitignore:{}",
                paths(&self.skipped)
            ));
        }
        for ancestor in &self.ancestors {
            let above = &ancestor.path;
            let own = above.join(IGNORE_FILE);
            if own.canonicalize().is_ok_and(|it| !given.contains(&it)) {
                log(format_args!(
                    "Warning: {own:?} is above {root:?}, so it counts only with --exclude-from."
                ));
            }
            let is_ignored = |name: &[u8]| ancestor.matches(&ancestor.git_ignored, name);
            let names = Vec::from_iter(self.names.iter().filter(|it| is_ignored(it)).cloned());
            if !names.is_empty() {
                log(format_args!(
                    "Warning: the ignore rules of {above:?} do not count, so these files are included. \
                     To skip them, use --exclude:{}",
                    paths(&names)
                ));
            }
        }
    }
}
