//! Creates a set of files, either all or none, and never overwrites one.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorra::transport::tls::Issued;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM, SIGXFSZ};

pub(crate) const PRIVATE: u32 = 0o600;
pub(crate) const PUBLIC: u32 = 0o644;

/// Each file's path, mode and content.
#[derive(Default)]
pub(crate) struct NewFiles(Vec<(PathBuf, u32, Vec<u8>)>);

impl NewFiles {
    pub(crate) fn add(&mut self, path: PathBuf, mode: u32, content: impl Into<Vec<u8>>) {
        self.0.push((path, mode, content.into()));
    }

    /// Adds a certificate, and its `.key` file beside it.
    pub(crate) fn add_pair(&mut self, certificate: PathBuf, issued: &Issued) {
        self.add(certificate.with_extension("key"), PRIVATE, issued.key.as_str());
        self.add(certificate, PUBLIC, issued.certificate.as_str());
    }

    /// Writes and syncs the files in order. `way_out` is the advice if one of them exists.
    ///
    /// This must be a command's last step, because Ctrl-C and SIGTERM are ignored from here on.
    pub(crate) fn write(self, way_out: &str) -> Result<(), String> {
        if let Some((path, ..)) = self.0.iter().find(|(path, ..)| path.symlink_metadata().is_ok()) {
            return Err(format!(
                "{} already exists, so nothing was written. {way_out}",
                path.display()
            ));
        }
        for signal in [SIGINT, SIGTERM, SIGHUP, SIGXFSZ] {
            signal_hook::flag::register(signal, Arc::default())
                .map_err(|error| error.to_string())?;
        }
        let mut created = Vec::new();
        for (path, mode, content) in &self.0 {
            if let Err(error) = create(path, *mode, content, &mut created) {
                for path in created.iter().rev() {
                    let _kept = fs::remove_file(path).or_else(|_| fs::remove_dir(path));
                }
                return Err(format!(
                    "cannot write {}: {error}. Nothing was changed",
                    path.display()
                ));
            }
        }
        Ok(())
    }
}

fn create<'a>(
    path: &'a Path,
    mode: u32,
    content: &[u8],
    created: &mut Vec<&'a Path>,
) -> io::Result<()> {
    let missing =
        path.ancestors().skip(1).take_while(|it| !it.as_os_str().is_empty() && !it.exists());
    for directory in Vec::from_iter(missing).into_iter().rev() {
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        created.push(directory);
    }
    let mut file = File::options().write(true).create_new(true).mode(mode).open(path)?;
    created.push(path);
    file.write_all(content)?;
    quorra::system::os::sync_all(&file)
}
