//! A file system whose power can be cut: ext4 in an image, on a loop device.
//!
//! The power cut is simulated with an ioctl made for such tests: `EXT4_IOC_SHUTDOWN` without a flush of the
//! journal. From that moment nothing more reaches the device, and what was only in the page cache is gone
//! when the image is mounted again. This neither loses a device's own cache nor tears sectors. The simulator
//! covers those faults.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The image is sparse, so only written blocks use disk space.
const IMAGE_BYTES: u64 = 16 << 30;
/// `EXT4_IOC_SHUTDOWN` with `EXT4_GOING_FLAGS_NOLOGFLUSH`. Rust has no `ioctl` without `unsafe`.
const SHUT_DOWN: &str = "import fcntl, os, struct, sys
fcntl.ioctl(os.open(sys.argv[1], os.O_RDONLY), 0x8004587D, struct.pack('I', 2))";

/// A volume that stays mounted until it is dropped.
#[derive(Debug)]
pub(crate) struct Volume {
    image: PathBuf,
    path: PathBuf,
}

impl Volume {
    /// Creates a volume in this directory. The error names what the machine lacks: root, a loop device or a
    /// tool.
    pub(crate) fn new(directory: &Path) -> Result<Self, String> {
        let volume = Self { image: directory.join("image"), path: directory.join("volume") };
        let image = fs::create_dir(&volume.path).and_then(|()| File::create(&volume.image));
        image.and_then(|image| image.set_len(IMAGE_BYTES)).map_err(|error| error.to_string())?;
        run(Command::new("mkfs.ext4")
            .args(["-q", "-N", "4096", "-J", "size=16"])
            .arg(&volume.image))?;
        volume.mount()?;
        volume.cut_power()?;
        volume.restore_power()?;
        Ok(volume)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// From now on every write and every sync fails.
    pub(crate) fn cut_power(&self) -> Result<(), String> {
        // Were nothing mounted here, this would shut down the machine's own file system.
        run(Command::new("mountpoint").arg(&self.path))?;
        run(Command::new("python3").args(["-c", SHUT_DOWN]).arg(&self.path))
    }

    /// Remounts the image, exposing only what reached the device. All processes that used it must have
    /// exited.
    pub(crate) fn restore_power(&self) -> Result<(), String> {
        run(Command::new("umount").arg(&self.path))?;
        self.mount()
    }

    fn mount(&self) -> Result<(), String> {
        run(Command::new("mount").args(["-o", "loop"]).arg(&self.image).arg(&self.path))
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        // The image may never have been mounted.
        let _absent = run(Command::new("umount").arg("--lazy").arg(&self.path));
    }
}

fn run(command: &mut Command) -> Result<(), String> {
    match command.output() {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => Err(format!("{command:?}: {}", String::from_utf8_lossy(&output.stderr))),
        Err(error) => Err(format!("{command:?}: {error}")),
    }
}
