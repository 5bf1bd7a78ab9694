//! A disk of a node's own: an ext4 file system in a file, mounted where the node keeps its data. It can be filled, and its
//! power can be cut.
//!
//! It needs root, a kernel with loop devices, and `xfs_io`, which asks the file system to forget whatever was not synced
//! (`EXT4_IOC_SHUTDOWN`). Elsewhere [`LoopDisk::is_possible`] says no, and why.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use rustix::fs::FallocateFlags;
use rustix::io::Errno;

use crate::harness::scratch::Scratch;

/// What nobody takes within the moment that a node needs to see that its disk is full, and to give way with its reserve.
const HEADROOM_BYTES: u64 = 4 << 20;

/// The disk of the trial whether there can be any.
const SELF_TEST_BYTES: u64 = 16 << 20;
/// A process that was killed closes its files one by one; until then its disk is busy.
const BUSY_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause between two tries.
const BUSY_PAUSE: Duration = Duration::from_millis(5);

/// A mounted disk. Dropping it leaves neither mount nor file behind.
#[derive(Debug)]
pub struct LoopDisk {
    image: PathBuf,
    dir: PathBuf,
}

impl LoopDisk {
    /// Whether there can be such disks here. If not, it says so on the standard output, for whoever skips a test.
    pub fn is_possible() -> bool {
        static UNAVAILABLE: OnceLock<Option<String>> = OnceLock::new();
        let reason = UNAVAILABLE.get_or_init(|| Self::self_test().err().map(|error| format!("{error:#}")));
        if let Some(reason) = reason {
            // Not through `println!`, which the test runner keeps to itself. Nobody waits for it.
            let _ = writeln!(
                std::io::stdout(),
                "skipped, because there can be no disk of a node's own: {reason}"
            );
        }
        reason.is_none()
    }

    fn self_test() -> Result<()> {
        if !rustix::process::geteuid().is_root() {
            bail!("only root may mount one");
        }
        let scratch = Scratch::new()?;
        let dir = scratch.path().join("trial");
        std::fs::create_dir(&dir)?;
        let disk = Self::mount_on(&dir, SELF_TEST_BYTES)?;
        disk.cut_power()?;
        disk.restore_power()
    }

    /// Makes an empty disk of so many bytes, and mounts it on the directory `dir`. Its file is beside that.
    pub fn mount_on(dir: &Path, bytes: u64) -> Result<Self> {
        let image = dir.with_extension("img");
        let file = File::create(&image).with_context(|| format!("create {}", image.display()))?;
        // From here on the file goes with the value.
        let disk = Self { image, dir: dir.to_owned() };
        file.set_len(bytes).context("make the file as large as the disk")?;
        // Without blocks that only root may take: what is free is free for everybody.
        run(Command::new("mkfs.ext4").args(["-q", "-F", "-b", "4096", "-m", "0"]).arg(&disk.image))?;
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
                Err(error) if BUSY_TIMEOUT <= begun.elapsed() => return Err(error),
                Err(_) => std::thread::sleep(BUSY_PAUSE),
                Ok(()) => return Ok(()),
            }
        }
    }

    /// Cuts the power: what was not synced is lost, and whatever is tried on the disk fails from here on.
    pub fn cut_power(&self) -> Result<()> {
        run(Command::new("xfs_io").args(["-x", "-c", "shutdown"]).arg(&self.dir))
    }

    /// Brings the disk back with what a power cut left of it. No process may use it.
    pub fn restore_power(&self) -> Result<()> {
        self.unmount()?;
        self.mount()
    }

    /// Bytes that are free.
    pub fn free_bytes(&self) -> Result<u64> {
        let found = rustix::fs::statvfs(&self.dir).context("stat the file system")?;
        Ok(found.f_bavail * found.f_frsize)
    }

    /// Takes so many bytes for a file that belongs to nobody.
    pub fn take(&self, name: &str, bytes: u64) -> Result<()> {
        let file = File::create(self.dir.join(name)).context("create a file on the disk")?;
        rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, bytes).context("take blocks of the disk")
    }

    /// Takes what is free at this moment but for `spared_bytes` and the last 4 MiB, and says how much. Not more: a node then
    /// gives way with its reserve, and whoever went on writing would take that too.
    pub fn fill(&self, name: &str, spared_bytes: u64) -> Result<u64> {
        let free = self.free_bytes()?.saturating_sub(spared_bytes + HEADROOM_BYTES);
        match self.take(name, free.max(1)) {
            Err(error) if error.downcast_ref::<Errno>() == Some(&Errno::NOSPC) => Ok(free),
            taken => taken.map(|()| free),
        }
    }

    /// Removes such a file.
    pub fn remove_file(&self, name: &str) -> Result<()> {
        std::fs::remove_file(self.dir.join(name)).with_context(|| format!("remove {name} from the disk"))
    }
}

impl Drop for LoopDisk {
    fn drop(&mut self) {
        let is_mounted = std::fs::read_to_string("/proc/self/mounts")
            .is_ok_and(|mounts| mounts.lines().any(|line| line.split(' ').nth(1) == self.dir.to_str()));
        if is_mounted && self.unmount().is_err() {
            // Whoever still uses it keeps it; nobody finds it any more.
            let _ = run(Command::new("umount").arg("--lazy").arg(&self.dir));
        }
        // It is in a scratch directory, which goes too.
        let _ = std::fs::remove_file(&self.image);
    }
}

fn run(command: &mut Command) -> Result<()> {
    let output = command.output().with_context(|| format!("run {command:?}"))?;
    if output.status.success() {
        return Ok(());
    }
    bail!("{command:?} ended with {}: {}", output.status, String::from_utf8_lossy(&output.stderr).trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_power_cut_loses_unsynced_data_and_drop_cleans_up() {
        if !LoopDisk::is_possible() {
            return;
        }
        let scratch = Scratch::new().unwrap();
        let dir = scratch.path().join("disk");
        std::fs::create_dir(&dir).unwrap();
        let disk = LoopDisk::mount_on(&dir, SELF_TEST_BYTES).unwrap();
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
        assert!(0 < disk.fill("filler", 0).unwrap());
        assert!(disk.free_bytes().unwrap() <= HEADROOM_BYTES);
        disk.remove_file("taken").unwrap();
        assert!(HEADROOM_BYTES + (3 << 20) < disk.free_bytes().unwrap());
        let image = disk.image.clone();
        drop(disk);
        assert!(!image.exists() && std::fs::read_dir(&dir).unwrap().next().is_none());
    }
}
