//! A log output: a standard stream, or a file with optional rotation.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use super::settings::{Output, Rotation};

/// An open output.
pub(super) enum Sink {
    Stderr,
    Stdout,
    File(LogFile),
}

/// A log file. Its rotated files are in the same directory.
pub(super) struct LogFile {
    path: PathBuf,
    file: File,
    bytes: u64,
    rotation: Option<Rotation>,
}

impl Sink {
    /// Opens the output.
    pub(super) fn open(output: &Output, rotation: Option<&Rotation>) -> Result<Self, String> {
        match output {
            Output::Stderr => Ok(Self::Stderr),
            Output::Stdout => Ok(Self::Stdout),
            Output::File(path) => LogFile::open(path, rotation)
                .map(Self::File)
                .map_err(|error| format!("cannot open the log file {}: {error}", path.display())),
        }
    }

    /// Writes a line. Errors are ignored, because there is nowhere to report them.
    pub(super) fn write(&mut self, line: &[u8]) {
        let _gone = match self {
            Self::Stderr => io::stderr().lock().write_all(line),
            Self::Stdout => io::stdout().lock().write_all(line),
            Self::File(file) => file.write(line),
        };
    }
}

impl LogFile {
    fn open(path: &Path, rotation: Option<&Rotation>) -> io::Result<Self> {
        let file = append_to(path, rotation.is_some())?;
        let bytes = file.metadata()?.len();
        Ok(Self { path: path.to_path_buf(), file, bytes, rotation: rotation.cloned() })
    }

    /// Opens a file that only its owner may read. A named pipe needs no reader yet, and is not rotated.
    pub(super) fn open_private(path: &Path, rotation: Option<&Rotation>) -> io::Result<Self> {
        path.parent().map(fs::create_dir_all).transpose()?;
        let mut file =
            OpenOptions::new().create(true).read(true).append(true).mode(0o600).open(path)?;
        let (metadata, mut last) = (file.metadata()?, [0]);
        let bytes = metadata.len();
        // A crash may have left half a line. A full disk must not prevent the start.
        if bytes > 0 && file.read_exact_at(&mut last, bytes - 1).is_ok() && last != *b"\n" {
            let _full = file.write_all(b"\n");
        }
        let rotation = rotation.filter(|_| metadata.is_file()).cloned();
        Ok(Self { path: path.to_path_buf(), file, bytes, rotation })
    }

    /// Opens the path again if the file was deleted or moved. Returns whether it was.
    pub(super) fn follow_path(&mut self) -> io::Result<bool> {
        let identity = |it: fs::Metadata| (it.dev(), it.ino());
        if fs::metadata(&self.path).map(identity).ok() == Some(identity(self.file.metadata()?)) {
            return Ok(false);
        }
        *self = Self::open_private(&self.path, self.rotation.as_ref())?;
        Ok(true)
    }

    fn write(&mut self, line: &[u8]) -> io::Result<()> {
        self.rotate_for(line.len())?;
        self.bytes += line.len() as u64;
        self.file.write_all(line)
    }

    pub(super) fn write_some(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes).inspect(|written| self.bytes += *written as u64)
    }

    /// Begins a new file if so many more bytes do not fit.
    pub(super) fn rotate_for(&mut self, bytes: usize) -> io::Result<()> {
        let grown = self.bytes + bytes as u64;
        let full = self.rotation.as_ref().is_some_and(|rotation| grown > rotation.bytes_max);
        if full && self.bytes > 0 {
            self.put_aside(SystemTime::now())?;
        }
        Ok(())
    }

    /// Rotates the file: renames it with a timestamp, and starts a new one. If the rename fails, the file
    /// keeps growing.
    fn put_aside(&mut self, now: SystemTime) -> io::Result<()> {
        let (stem, extension) = self.name();
        let time = humantime::format_rfc3339_millis(now).to_string();
        let time = time.trim_end_matches('Z').replace(':', "-");
        let rotated = self.path.with_file_name(format!("{stem}-{time}{extension}"));
        if rotated.exists() {
            return self.put_aside(now + Duration::from_millis(1));
        }
        fs::rename(&self.path, rotated)?;
        self.file = append_to(&self.path, true)?;
        self.bytes = 0;
        self.remove_old(now)
    }

    /// The stem and the extension, which surround the timestamp in a rotated file's name.
    fn name(&self) -> (String, String) {
        let part = |part: Option<&std::ffi::OsStr>| {
            part.unwrap_or_default().to_string_lossy().into_owned()
        };
        let extension = match part(self.path.extension()) {
            none if none.is_empty() => String::new(),
            extension => format!(".{extension}"),
        };
        (part(self.path.file_stem()), extension)
    }

    fn remove_old(&self, now: SystemTime) -> io::Result<()> {
        let Some(rotation) = &self.rotation else { return Ok(()) };
        let mut aside = self.aside()?;
        // The time in their names orders them.
        aside.sort();
        aside.reverse();
        for (place, path) in aside.iter().enumerate() {
            let modified = fs::metadata(path).and_then(|data| data.modified());
            let age = modified.ok().and_then(|time| now.duration_since(time).ok());
            let too_old = age.zip(rotation.age_max).is_some_and(|(age, most)| age > most);
            if too_old || rotation.kept_max.is_some_and(|most| place >= most) {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }

    /// The rotated files.
    fn aside(&self) -> io::Result<Vec<PathBuf>> {
        let (stem, extension) = self.name();
        let directory = self.path.parent().filter(|parent| !parent.as_os_str().is_empty());
        let mut found = Vec::new();
        for entry in fs::read_dir(directory.unwrap_or_else(|| Path::new(".")))? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            let time = name
                .strip_prefix(&format!("{stem}-"))
                .and_then(|rest| rest.strip_suffix(&extension));
            if time.is_some_and(is_time) {
                found.push(self.path.with_file_name(name));
            }
        }
        Ok(found)
    }
}

/// Whether it looks like `2026-01-02T03-04-05.678`.
fn is_time(text: &str) -> bool {
    const SHAPE: &[u8] = b"0000-00-00T00-00-00.000";
    text.len() == SHAPE.len()
        && text.bytes().zip(SHAPE).all(|(byte, shape)| match shape {
            b'0' => byte.is_ascii_digit(),
            other => byte == *other,
        })
}

/// Opens a log file for appending. With rotation, as in etcd, its mode is 0600 and its directory is created.
fn append_to(path: &Path, is_rotated: bool) -> io::Result<File> {
    if let Some(folder) =
        path.parent().filter(|folder| is_rotated && !folder.as_os_str().is_empty())
    {
        fs::create_dir_all(folder)?;
    }
    let mode = if is_rotated { 0o600 } else { 0o666 };
    OpenOptions::new().create(true).append(true).mode(mode).open(path)
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;
    use crate::util::scratch::Scratch;

    #[test]
    fn a_deleted_or_moved_file_is_created_again() {
        let scratch = Scratch::new("log-reopened");
        let path = scratch.0.join("audit.log");
        let mut log = LogFile::open_private(&path, None).expect("it opens");
        assert!(!log.follow_path().expect("it is there"));
        fs::rename(&path, scratch.0.join("moved")).expect("it moves");
        assert!(log.follow_path().expect("it opens"));
        fs::remove_file(&path).expect("it is there");
        assert!(log.follow_path().expect("it opens"));
        log.write(b"line").expect("it is open");
        assert_eq!(fs::read(&path).expect("it is there"), b"line");
    }

    #[test]
    fn a_full_file_is_put_aside_and_only_the_newest_are_kept() {
        let scratch = Scratch::new("log-rotation");
        fs::create_dir_all(&scratch.0).expect("a directory");
        let path = scratch.0.join("member.log");
        fs::write(scratch.0.join("member-other.log"), "").expect("a file that is not ours");
        let rotation = Rotation { bytes_max: 8, kept_max: Some(2), age_max: None };
        let mut log = LogFile::open(&path, Some(&rotation)).expect("it opens");
        for second in 1..=4 {
            log.write(b"12345678").expect("a whole line fits");
            log.put_aside(UNIX_EPOCH + Duration::from_secs(second)).expect("it moves");
        }
        log.write(b"a line that is longer").expect("no line is lost");
        let mut names: Vec<_> = fs::read_dir(&scratch.0)
            .expect("it is there")
            .map(|entry| entry.expect("a name").file_name().to_string_lossy().into_owned())
            .collect();
        names.sort();
        assert_eq!(
            names,
            [
                "member-1970-01-01T00-00-03.000.log",
                "member-1970-01-01T00-00-04.000.log",
                "member-other.log",
                "member.log"
            ]
        );
        assert_eq!(fs::read(&path).expect("it is there"), b"a line that is longer");
    }
}
