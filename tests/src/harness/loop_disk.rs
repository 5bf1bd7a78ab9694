//! A private disk for a node: an ext4 or XFS image that is loop-mounted on its data directory. Tests can fill it and cut its
//! power.
//!
//! It needs root, loop devices, and `xfs_io`, which makes the file system drop all unsynced data.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rustix::fs::FallocateFlags;
use rustix::io::Errno;

use crate::harness::deadline;

/// Space that [`LoopDisk::fill`] leaves free: more than is written while a node detects a full disk and releases its
/// reserve.
const HEADROOM_BYTES: u64 = 4 << 20;

/// Timeout for unmounting. A killed process keeps the disk busy until it has closed all its files.
const BUSY_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause between two attempts to unmount.
const BUSY_PAUSE: Duration = Duration::from_millis(5);

/// XFS refuses a smaller disk without `--unsupported`, which only shortens its journal.
const XFS_BYTES_MIN: u64 = 300 << 20;

/// The format of a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileSystem {
    Ext4,
    Xfs,
}

impl FileSystem {
    pub const ALL: [Self; 2] = [Self::Ext4, Self::Xfs];

    /// Returns a disk of this format and size.
    #[must_use]
    pub const fn of(self, bytes: u64) -> DiskSpec {
        DiskSpec { file_system: self, bytes }
    }
}

/// The format and the size of a disk. A size alone stands for ext4.
#[derive(Debug, Clone, Copy)]
pub struct DiskSpec {
    file_system: FileSystem,
    bytes: u64,
}

impl From<u64> for DiskSpec {
    fn from(bytes: u64) -> Self {
        FileSystem::Ext4.of(bytes)
    }
}

/// A mounted disk. Dropping it unmounts it and removes the image.
#[derive(Debug)]
pub struct LoopDisk {
    image: PathBuf,
    dir: PathBuf,
}

impl LoopDisk {
    /// Creates an empty disk and mounts it on `dir`. The image is stored next to `dir`.
    pub fn mount_on(dir: &Path, spec: impl Into<DiskSpec>) -> Result<Self> {
        let DiskSpec { file_system, bytes } = spec.into();
        ensure!(rustix::process::geteuid().is_root(), "this test needs root, to mount a disk");
        let image = dir.with_extension("img");
        let file = File::create(&image).with_context(|| format!("create {}", image.display()))?;
        // From here on, `Drop` removes the image.
        let disk = Self { image, dir: dir.to_owned() };
        file.set_len(bytes).context("make the file as large as the disk")?;
        let (program, options): (_, &[&str]) = match file_system {
            // No blocks are reserved for root, so that all users see the same free space.
            FileSystem::Ext4 => ("mkfs.ext4", &["-F", "-b", "4096", "-m", "0"]),
            FileSystem::Xfs if bytes < XFS_BYTES_MIN => ("mkfs.xfs", &["--unsupported"]),
            FileSystem::Xfs => ("mkfs.xfs", &[]),
        };
        run(Command::new(program).arg("-q").args(options).arg(&disk.image))?;
        disk.mount()?;
        Ok(disk)
    }

    fn mount(&self) -> Result<()> {
        run(Command::new("mount").args(["-o", "loop"]).arg(&self.image).arg(&self.dir))
    }

    fn unmount(&self) -> Result<()> {
        let begun = Instant::now();
        loop {
            match run(Command::new("umount").arg(&self.dir)) {
                Err(error) if begun.elapsed() >= BUSY_TIMEOUT => return Err(error),
                Err(_) => std::thread::sleep(BUSY_PAUSE),
                Ok(()) => return Ok(()),
            }
        }
    }

    /// Cuts the power: unsynced data is lost, and all further I/O on the disk fails.
    pub fn cut_power(&self) -> Result<()> {
        run(Command::new("xfs_io").args(["-x", "-c", "shutdown"]).arg(&self.dir))
    }

    /// Remounts the disk with the data that survived the power cut. No process may be using it.
    pub fn restore_power(&self) -> Result<()> {
        self.unmount()?;
        self.mount()
    }

    /// The free space in bytes.
    pub fn free_bytes(&self) -> Result<u64> {
        let found = rustix::fs::statvfs(&self.dir).context("stat the file system")?;
        Ok(found.f_bavail * found.f_frsize)
    }

    /// Allocates `bytes` in a file `name` that does not belong to the node.
    pub fn take(&self, name: &str, bytes: u64) -> Result<()> {
        let file = File::create(self.dir.join(name)).context("create a file on the disk")?;
        rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, bytes).context("take blocks of the disk")
    }

    /// Allocates the space that is free at this moment, except `spared_bytes` and the last 4 MiB, and returns the
    /// amount.
    ///
    /// It allocates only once: the node then releases its reserve, and a loop would consume that too.
    pub fn fill(&self, name: &str, spared_bytes: u64) -> Result<u64> {
        let free = self.free_bytes()?.saturating_sub(spared_bytes + HEADROOM_BYTES);
        match self.take(name, free.max(1)) {
            Err(error) if error.downcast_ref::<Errno>() == Some(&Errno::NOSPC) => Ok(free),
            taken => taken.map(|()| free),
        }
    }

    /// Like [`Self::fill`], but takes the last block too.
    pub fn exhaust(&self, name: &str) -> Result<()> {
        self.fill(name, 0)?;
        let mut file = std::fs::OpenOptions::new().append(true).open(self.dir.join(name))?;
        while file.write_all(&[0; 4_096]).is_ok() {}
        Ok(())
    }

    /// Removes a file that [`Self::take`] or [`Self::fill`] created.
    pub fn remove_file(&self, name: &str) -> Result<()> {
        std::fs::remove_file(self.dir.join(name)).with_context(|| format!("remove {name} from the disk"))
    }
}

impl Drop for LoopDisk {
    fn drop(&mut self) {
        let is_mounted = std::fs::read_to_string("/proc/self/mounts")
            .is_ok_and(|mounts| mounts.lines().any(|line| line.split(' ').nth(1) == self.dir.to_str()));
        if is_mounted && self.unmount().is_err() {
            // Detach the mount. It disappears when its last user exits.
            let _ = run(Command::new("umount").arg("--lazy").arg(&self.dir));
        }
        // On failure, the image is removed with its scratch directory.
        let _ = std::fs::remove_file(&self.image);
    }
}

fn run(command: &mut Command) -> Result<()> {
    let output = deadline::output(command).with_context(|| format!("run {command:?}"))?;
    if output.status.success() {
        return Ok(());
    }
    bail!("{command:?} ended with {}: {}", output.status, String::from_utf8_lossy(&output.stderr).trim())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::harness::Scratch;

    #[test]
    #[ignore = "needs root: make test-all"]
    fn a_power_cut_loses_unsynced_data_and_drop_cleans_up() {
        let scratch = Scratch::new().unwrap();
        let dir = scratch.path().join("disk");
        std::fs::create_dir(&dir).unwrap();
        let disk = LoopDisk::mount_on(&dir, 16 << 20).unwrap();
        let mut synced = File::create(dir.join("synced")).unwrap();
        synced.write_all(b"kept").unwrap();
        synced.sync_all().unwrap();
        File::open(&dir).unwrap().sync_all().unwrap();
        synced.write_all(b" and lost").unwrap();
        disk.cut_power().unwrap();
        assert!(synced.sync_all().is_err(), "a disk without power syncs nothing");
        drop(synced);
        disk.restore_power().unwrap();
        assert_eq!(std::fs::read(dir.join("synced")).unwrap(), b"kept");

        disk.take("taken", 4 << 20).unwrap();
        assert!(disk.fill("filler", 0).unwrap() > 0);
        assert!(disk.free_bytes().unwrap() <= HEADROOM_BYTES);
        disk.remove_file("taken").unwrap();
        assert!(disk.free_bytes().unwrap() > HEADROOM_BYTES + (3 << 20));
        let image = disk.image.clone();
        drop(disk);
        assert!(!image.exists() && std::fs::read_dir(&dir).unwrap().next().is_none());
    }
}
