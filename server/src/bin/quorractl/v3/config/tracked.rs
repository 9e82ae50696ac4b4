//! Finds the files that git tracks. Git does not ignore those, even if they match a `.gitignore`.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use super::tree;

/// The names of the tracked files below `root`, and of their directories with a final slash.
///
/// There are none without git or a repository, so that a file that may be a secret is skipped.
pub(super) fn names(root: &Path) -> BTreeSet<Vec<u8>> {
    let mut git = Command::new("git");
    // `core.fsmonitor` would run a command from the repository's configuration.
    git.args(["-c", "core.fsmonitor=", "ls-files", "-z", "--recurse-submodules"]).current_dir(root);
    // In a git hook, these can be relative to another directory.
    git.env_remove("GIT_DIR").env_remove("GIT_WORK_TREE").env_remove("GIT_INDEX_FILE");
    let output = git.output().ok().filter(|it| it.status.success());
    let mut names = BTreeSet::new();
    for name in output.iter().flat_map(|it| it.stdout.split(|byte| *byte == 0)) {
        names.extend(tree::parents(name).map(|parent| [parent, b"/"].concat()));
        names.insert(name.to_vec());
    }
    names
}
