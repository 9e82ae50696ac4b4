//! Errors from walking a directory tree.

use std::io;
use std::path::{Path, PathBuf};

/// The path at which a walk from `root` has failed, and the cause. The message of `error` itself omits the cause.
pub(crate) fn failure(root: &Path, error: walkdir::Error) -> (PathBuf, io::Error) {
    let (path, message) = (error.path().unwrap_or(root).to_owned(), error.to_string());
    (path, error.into_io_error().unwrap_or_else(|| io::Error::other(message)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_names_its_path_and_its_cause() {
        let directory = tempfile::tempdir().expect("a directory");
        let missing = directory.path().join("missing");
        let error = walkdir::WalkDir::new(&missing).into_iter().find_map(Result::err);
        let (path, cause) = failure(directory.path(), error.expect("it does not exist"));
        assert_eq!(path, missing);
        assert_eq!(cause.to_string(), "No such file or directory (os error 2)");
    }
}
