//! A value that is loaded from files, and reloaded when they change.

use std::fmt;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The files are looked at no more often than this.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The value, and what it was made from.
///
/// # Invariants
/// - There is always a value. A failed first load is a startup error, and a failed reload keeps the
///   previous value.
/// - Each change of the files causes one reload attempt. A failed one is not retried until the next change.
pub(crate) struct Reloading<T> {
    what: String,
    files: Vec<PathBuf>,
    make: Box<dyn Fn() -> Result<T, String> + Send + Sync>,
    made: Mutex<Made<T>>,
}

struct Made<T> {
    value: Arc<T>,
    /// The files' metadata from just before the last load.
    stamps: Vec<Option<Stamp>>,
    checked: Instant,
}

/// Metadata that reveals a change without reading the file. Replacing the file (by a rename or a symbolic
/// link) changes the inode, and rewriting it changes the timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Stamp {
    device: u64,
    inode: u64,
    length: u64,
    modified: (i64, i64),
    changed: (i64, i64),
}

impl<T> fmt::Debug for Reloading<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reloading").field("what", &self.what).field("files", &self.files).finish()
    }
}

impl<T> Reloading<T> {
    /// Loads the initial value. `what` names it in log messages about reloads.
    pub(crate) fn new(
        what: impl Into<String>,
        files: Vec<PathBuf>,
        make: impl Fn() -> Result<T, String> + Send + Sync + 'static,
    ) -> Result<Self, String> {
        let stamps = stamps(&files);
        let value = Arc::new(make()?);
        let made = Mutex::new(Made { value, stamps, checked: Instant::now() });
        Ok(Self { what: what.into(), files, make: Box::new(make), made })
    }

    /// The value of the files as they are now, or were a second ago.
    pub(crate) fn current(&self) -> Arc<T> {
        let mut made = self.made.lock().unwrap_or_else(PoisonError::into_inner);
        if made.checked.elapsed() >= CHECK_INTERVAL {
            made.checked = Instant::now();
            self.refresh(&mut made);
        }
        made.value.clone()
    }

    fn refresh(&self, made: &mut Made<T>) {
        let stamps = stamps(&self.files);
        if stamps == made.stamps {
            return;
        }
        made.stamps = stamps;
        match (self.make)() {
            Ok(value) => {
                made.value = Arc::new(value);
                log::info!(tls = self.what.as_str(); "reloaded the TLS files");
            }
            Err(error) => log::error!(
                tls = self.what.as_str(), error = error.as_str();
                "cannot reload the TLS files, so the previous ones stay in use"
            ),
        }
    }
}

fn stamps(files: &[PathBuf]) -> Vec<Option<Stamp>> {
    let stamp = |path: &PathBuf| {
        let found = fs::metadata(path).ok()?;
        Some(Stamp {
            device: found.dev(),
            inode: found.ino(),
            length: found.size(),
            modified: (found.mtime(), found.mtime_nsec()),
            changed: (found.ctime(), found.ctime_nsec()),
        })
    };
    files.iter().map(stamp).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The text of a file, which must not be empty.
    fn text(path: PathBuf) -> Result<Reloading<String>, String> {
        let files = vec![path.clone()];
        Reloading::new("a text", files, move || match fs::read_to_string(&path) {
            Ok(text) if !text.is_empty() => Ok(text),
            Ok(_) => Err("empty".into()),
            Err(error) => Err(error.to_string()),
        })
    }

    /// Returns the value as if the interval between checks of the file had elapsed.
    fn later(text: &Reloading<String>) -> Arc<String> {
        let mut made = text.made.lock().expect("no other thread");
        made.checked -= CHECK_INTERVAL;
        drop(made);
        text.current()
    }

    #[test]
    fn a_changed_file_counts_and_a_broken_one_does_not() {
        let directory = std::env::temp_dir().join(format!("quorra-reload-{}", std::process::id()));
        fs::create_dir_all(&directory).expect("a directory for temporary files");
        let path = directory.join("file");
        assert!(text(path.clone()).is_err(), "there is no first value");
        fs::write(&path, "a").expect("a file");
        let text = text(path.clone()).expect("a first value");
        fs::write(&path, "bc").expect("a file");
        assert_eq!(*text.current(), "a", "it was looked at just now");
        assert_eq!(*later(&text), "bc");
        fs::write(&path, "").expect("a file");
        assert_eq!(*later(&text), "bc", "what cannot be used changes nothing");
        fs::remove_file(&path).expect("the file");
        assert_eq!(*later(&text), "bc");
        fs::write(directory.join("next"), "de").expect("a file");
        fs::rename(directory.join("next"), &path).expect("a rename");
        assert_eq!(*later(&text), "de");
        fs::remove_dir_all(&directory).expect("a directory of our own");
    }
}
