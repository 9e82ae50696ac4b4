//! Lists one of the directories that `diff` and `apply` are given, and reads its ignore files.

use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::desired::DesiredError;
use super::directory::{self, at, metadata, path_of};
use super::listed;
use crate::exclusions::{Exclusions, Line, Patterns};
use crate::v3::report::log;

const IGNORE_FILE: &str = ".quorraignore";

#[derive(Default)]
pub(super) struct Layer {
    pub(super) root: PathBuf,
    pub(super) names: Vec<Bytes>,
    /// The directories without entries. Each ends with a slash, except for the root.
    pub(super) empty: Vec<Vec<u8>>,
    pub(super) git_ignored: Patterns,
    /// What was skipped because of those patterns.
    skipped: Vec<Bytes>,
    uses_gitignore: bool,
}

impl Layer {
    /// Adds the patterns of its `.quorraignore` files to `exclusions`.
    pub(super) fn list(
        path: &Path,
        prefix: &str,
        exclusions: &mut Exclusions,
        uses_gitignore: bool,
    ) -> Result<Self, DesiredError> {
        let root = directory::resolve(path)?;
        let mut layer = Self { root: root.clone(), uses_gitignore, ..Self::default() };
        let mut excluded = Patterns::default();
        layer.enter(prefix, b"", &mut excluded)?;
        layer.names = directory::list::<DesiredError>(&root, |name| {
            let key = [prefix.as_bytes(), name].concat();
            if exclusions.contains(&key)
                || excluded.matches(name)
                || path_of(&root, name).ends_with(IGNORE_FILE)
            {
                return Ok(false);
            } else if layer.git_ignored.matches(name) {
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

    /// Drops the names that another layer excludes.
    pub(super) fn exclude(&mut self, prefix: &str, exclusions: &Exclusions) {
        for names in [&mut self.names, &mut self.skipped] {
            names.retain(|name| !exclusions.contains(&[prefix.as_bytes(), name].concat()));
        }
    }

    /// Reports what was skipped, and the ignore files further up in the repository, which do not count.
    pub(super) fn log_warnings(&self) {
        let root = &self.root;
        let paths =
            |names: &[Bytes]| listed(names.iter().map(|it| format!("{:?}", path_of(root, it))));
        if !self.skipped.is_empty() {
            log(format_args!(
                "Warning: skipped what git ignores. To include it, add --no-gitignore:{}",
                paths(&self.skipped)
            ));
        }
        let depth = root.ancestors().position(|it| it.join(".git").exists()).unwrap_or(0);
        for above in root.ancestors().skip(1).take(depth) {
            let own = above.join(IGNORE_FILE);
            if own.exists() {
                log(format_args!(
                    "Warning: {own:?} is above {root:?}, so it counts only with --exclude-from."
                ));
            }
            let (mut patterns, within) =
                (Patterns::default(), root.strip_prefix(above).unwrap_or(root));
            for file in self.git_files(above) {
                let _only_for_a_warning = patterns.add_gitignore(b"", &file);
            }
            let is_ignored = |name: &[u8]| {
                patterns.matches(&[within.as_os_str().as_bytes(), b"/", name].concat())
            };
            let names = Vec::from_iter(self.names.iter().filter(|it| is_ignored(it)).cloned());
            // A directory that is ignored as a whole is a build's output, and was named on purpose.
            if !names.is_empty() && !is_ignored(b"") {
                log(format_args!(
                    "Warning: the ignore rules of {above:?} do not count, so these files are included. \
                     To skip them, use --exclude:{}",
                    paths(&names)
                ));
            }
        }
    }
}
