//! Disks: real files in memory, with simulated syncs. A power cut keeps a random part of what each file has grown by since its
//! last sync. Changes of directories are durable at once.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rand::RngExt;

use super::scheduler::{WaitKey, block, sleep};
use super::{HostId, Kernel, ProcessId, host_name, with};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DiskFault {
    Slow(Range<Duration>),
    HungSyncs,
    /// Writes block too, as on a frozen file system.
    Frozen,
    FailingSyncs,
    Full {
        free_mib: u64,
    },
}

#[derive(Default)]
pub struct Disk {
    pub sync_time: Range<Duration>,
    /// The start of the last completed sync of a write-ahead log. Entries that were appended before it are durable.
    pub log_synced_at: Duration,
    fault: Option<DiskFault>,
    /// The durable length of each file, by inode.
    synced: BTreeMap<u64, u64>,
}

/// Each process has its own path, because RocksDB's shared threads can still work for a dead one.
pub fn data_dir(process: ProcessId) -> PathBuf {
    format!("process-{process}").into()
}

/// Returns the relative paths below a directory, each after its parent.
fn walk(root: &Path) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(root).into_iter().flatten().flatten() {
        let name = PathBuf::from(entry.file_name());
        paths.extend(walk(&entry.path()).into_iter().map(|below| name.join(below)));
        paths.push(name);
    }
    paths.sort();
    paths
}

impl Kernel {
    pub fn set_disk_fault(&mut self, host: HostId, fault: Option<DiskFault>) {
        self.hosts[host].disk.fault = fault;
        self.wake(WaitKey::Disk(host), usize::MAX);
    }

    /// Switches off a host, with the process that it may run. Returns whether any data was lost.
    pub fn cut_power(&mut self, host: HostId, process: ProcessId) -> bool {
        self.hosts[host].is_off = true;
        self.forget_sockets_of(host);
        self.kill(process);
        let (root, mut has_lost) = (PathBuf::from(host_name(host)), false);
        for path in walk(&root) {
            let Ok(file) = File::options().write(true).open(root.join(&path)) else { continue };
            let found = file.metadata().expect("an open file has metadata");
            let synced = self.hosts[host].disk.synced.entry(found.ino()).or_default();
            let fraction = self.rng.random_range(-1.0..1.5_f64).clamp(0.0, 1.0);
            *synced =
                found.len().min(*synced + (found.len().saturating_sub(*synced) as f64 * fraction) as u64);
            has_lost |= *synced < found.len() && is_wal(&path);
            file.set_len(*synced).expect("truncate a file");
        }
        has_lost
    }

    /// Erases the disk of a host that runs no process.
    pub fn wipe(&mut self, host: HostId) {
        fs::remove_dir_all(host_name(host)).expect("remove a data directory");
    }

    pub(super) fn mount(&mut self, process: ProcessId, host: HostId) {
        self.hosts[host].is_off = false;
        fs::create_dir_all(host_name(host)).expect("create a data directory");
        fs::rename(host_name(host), data_dir(process)).expect("move a data directory");
        fs::set_permissions(data_dir(process), fs::Permissions::from_mode(0o700))
            .expect("restrict a data directory");
    }

    /// Copies the files, because those of the dead process stay open and locked.
    pub(super) fn unmount(&mut self, process: ProcessId, host: HostId) {
        let (from, to) = (data_dir(process), PathBuf::from(host_name(host)));
        let synced = &mut self.hosts[host].disk.synced;
        let mut copy = || {
            let before = std::mem::take(synced);
            fs::create_dir(&to)?;
            for (from, to) in walk(&from).iter().map(|path| (from.join(path), to.join(path))) {
                if from.is_dir() {
                    fs::create_dir(to)?;
                } else {
                    fs::copy(&from, &to)?;
                    synced.insert(
                        to.metadata()?.ino(),
                        before.get(&from.metadata()?.ino()).copied().unwrap_or(0),
                    );
                }
            }
            fs::remove_dir_all(&from)
        };
        copy().expect("copy a data directory");
        self.wake(WaitKey::Disk(host), usize::MAX);
    }

    pub(super) fn free_bytes(&self) -> u64 {
        match self.hosts[self.host()].disk.fault {
            Some(DiskFault::Full { free_mib }) => free_mib << 20,
            _ => 64 << 30,
        }
    }
}

fn is_wal(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "log")
        && path.parent().is_some_and(|dir| dir.ends_with("log"))
}

/// Blocks a write while the caller's file system is frozen.
pub(super) fn before_write() {
    let is_frozen =
        |kernel: &Kernel, host: &HostId| kernel.hosts[*host].disk.fault == Some(DiskFault::Frozen);
    while let Some(host) = with(|kernel| Some(kernel.host()).filter(|host| is_frozen(kernel, host))) {
        block(WaitKey::Disk(host), None);
    }
}

/// Syncs an open file.
pub(super) fn sync(fd: i32) -> Result<(), i32> {
    let link = format!("/proc/self/fd/{fd}");
    let (Ok(path), Ok(found)) = (fs::read_link(&link), fs::metadata(&link)) else { return Err(libc::EBADF) };
    let process = path.iter().find_map(|part| part.to_str()?.strip_prefix("process-")?.parse().ok());
    let disk =
        || with(|kernel| kernel.host_of(process?).map(|host| (host, kernel.hosts[host].disk.fault.clone())));
    let (Some((host, fault)), began) = (disk(), super::now()) else { return Ok(()) };
    sleep(with(|kernel| match fault {
        Some(DiskFault::Slow(time)) => kernel.draw(time),
        _ => kernel.draw(kernel.hosts[host].disk.sync_time.clone()),
    }));
    loop {
        match disk() {
            Some((_, Some(DiskFault::HungSyncs | DiskFault::Frozen))) => block(WaitKey::Disk(host), None),
            Some((_, Some(DiskFault::FailingSyncs))) => return Err(libc::EIO),
            Some(_) => break,
            None => return Ok(()),
        };
    }
    with(|kernel| {
        kernel.trace(("sync", host));
        let disk = &mut kernel.hosts[host].disk;
        disk.synced.insert(found.ino(), found.len());
        if is_wal(&path) {
            disk.log_synced_at = disk.log_synced_at.max(began);
        } else if kernel.rng.random_ratio(1, 8) {
            kernel.changing_files = Some(host);
        }
    });
    Ok(())
}
