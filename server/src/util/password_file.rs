//! Files that hold one password.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

/// The password in a file, without the byte order mark, line ends and blank lines that editors add.
///
/// # Errors
/// If the file cannot be read, is not UTF-8, or does not have exactly one line that is not blank.
pub fn read(path: &Path) -> io::Result<String> {
    let text = std::fs::read_to_string(path)?;
    parse(&text).map(String::from).map_err(io::Error::other)
}

/// A password file that may be replaced while a command runs. Clones share their state.
#[derive(Clone)]
pub struct PasswordFile {
    path: PathBuf,
    accepted: Arc<Mutex<Option<String>>>,
}

impl PasswordFile {
    /// Reads nothing yet.
    #[must_use]
    pub fn new(path: PathBuf) -> Self {
        Self { path, accepted: Arc::default() }
    }

    /// The password to log in with, and another one to try if it is refused. `initial` is what the file
    /// held at the start.
    ///
    /// The file may be updated before the cluster is, or be missing for a moment. The password that was
    /// last accepted covers both cases.
    #[must_use]
    pub fn candidates(&self, initial: String) -> (String, Option<String>) {
        let accepted = self.accepted.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let previous = accepted.unwrap_or(initial);
        // A pipe can be read only once, and opening it again may block.
        match self.path.is_file().then(|| read(&self.path)) {
            Some(Ok(current)) if current != previous => (current, Some(previous)),
            _ => (previous, None),
        }
    }

    /// Records a successful login.
    pub fn accept(&self, password: String) {
        *self.accepted.lock().unwrap_or_else(PoisonError::into_inner) = Some(password);
    }
}

fn parse(text: &str) -> Result<&str, &'static str> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut lines = text.split(['\r', '\n']);
    match Vec::from_iter(lines.clone().filter(|line| !line.trim().is_empty()))[..] {
        [password] => Ok(password),
        // A password may consist of blanks.
        [] => lines.next().filter(|line| !line.is_empty()).ok_or("the file is empty"),
        _ => Err("the file must have only one line"),
    }
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn only_what_editors_add_is_removed() {
        for text in [" a:b ", " a:b \n    \n", "\n a:b \r\n\t", " a:b \n", "\u{feff} a:b \r\n\r\n"]
        {
            assert_eq!(parse(text), Ok(" a:b "));
        }
        assert_eq!(parse("\n"), Err("the file is empty"));
        assert_eq!(parse("# root\nsecret\n"), Err("the file must have only one line"));
    }
}
