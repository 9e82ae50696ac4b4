//! A gzipped tar archive of regular files, in POSIX ustar format.

use std::io::{self, Write};

use flate2::Compression;
use flate2::write::GzEncoder;

const BLOCK: usize = 512;

/// `files` are paths of less than 100 bytes, with their content. `time` is in Unix seconds.
pub(super) fn pack(files: &[(String, String)], time: u64) -> io::Result<Vec<u8>> {
    let mut archive = GzEncoder::new(Vec::new(), Compression::default());
    for (path, content) in files {
        archive.write_all(&header(path, content.len(), time))?;
        archive.write_all(content.as_bytes())?;
        archive.write_all(&[0; BLOCK][..content.len().next_multiple_of(BLOCK) - content.len()])?;
    }
    archive.write_all(&[0; 2 * BLOCK])?;
    archive.finish()
}

fn header(path: &str, size: usize, time: u64) -> Vec<u8> {
    assert!(path.len() < 100, "the caller shortens names");
    let (mode, owner, kind, link, version) = (0o644, 0, '0', "", "00");
    let with = |checksum: &str| {
        format!(
            "{path:\0<100}{mode:07o}\0{owner:07o}\0{owner:07o}\0{size:011o}\0{time:011o}\0\
             {checksum:8}{kind}{link:\0<100}ustar\0{version}"
        )
    };
    let checksum: u32 = with("").bytes().map(u32::from).sum();
    let mut header = with(&format!("{checksum:06o}\0")).into_bytes();
    header.resize(BLOCK, 0);
    header
}
