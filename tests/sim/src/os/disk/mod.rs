//! Disks: real files in memory, with simulated syncs and a simulated size.

mod durable;

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rand::RngExt;

use self::durable::{Durable, list};
use super::scheduler::{WaitKey, block, sleep};
use super::{HostId, Kernel, ProcessId, host_name, with};
use crate::coverage::Goal;

/// The free space of a disk that is not full.
const AMPLE_BYTES: u64 = 64 << 30;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DiskFault {
    Slow(Range<Duration>),
    HungSyncs,
    /// Writes block too, as on a frozen file system.
    Frozen,
    FailingSyncs,
    /// Another program has taken all but this much. With a quota, the reported free space does not show it.
    Full {
        free_kib: u64,
        is_quota: bool,
    },
    /// Another program takes whatever becomes free, also of the reserve.
    KeptFull,
}

#[derive(Default)]
pub struct Disk {
    pub sync_time: Range<Duration>,
    /// The start of the last completed sync of a write-ahead log. Entries that were appended before it are durable.
    pub log_synced_at: Duration,
    fault: Option<DiskFault>,
    /// The size that the files may have in total, while the disk is full.
    capacity: Option<u64>,
    durable: Durable,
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

/// Returns the size of the files. RocksDB's information logs do not count, because their text differs between runs.
fn used_bytes(root: &Path) -> u64 {
    let is_counted =
        |path: &PathBuf| path.file_name().is_some_and(|name| !name.as_encoded_bytes().starts_with(b"LOG"));
    let files = walk(root).into_iter().filter(is_counted).flat_map(|path| root.join(path).metadata());
    BTreeMap::from_iter(files.filter(fs::Metadata::is_file).map(|file| (file.ino(), file.len())))
        .values()
        .sum()
}

/// A restore builds a directory beside the one that it replaces, with a suffix.
fn process_of(path: &Path) -> Option<ProcessId> {
    path.iter().find_map(|part| part.to_str()?.strip_prefix("process-")?.split('.').next()?.parse().ok())
}

impl Kernel {
    pub fn set_disk_fault(&mut self, host: HostId, fault: Option<DiskFault>) {
        self.hosts[host].disk.fault = fault;
        self.hosts[host].disk.capacity = None;
        self.wake(WaitKey::Disk(host), usize::MAX);
    }

    /// Switches off a host, with the process that it may run. Returns whether any data was lost.
    pub fn cut_power(&mut self, host: HostId, process: ProcessId) -> bool {
        self.hosts[host].is_off = true;
        self.forget_sockets_of(host);
        self.kill(process);
        let root = PathBuf::from(host_name(host));
        self.hosts[host].disk.durable.cut_power(&root, &mut self.rng).expect("replace a data directory")
    }

    /// Erases the disk of a host that runs no process.
    pub fn wipe(&mut self, host: HostId) {
        fs::remove_dir_all(host_name(host)).expect("remove a data directory");
        self.hosts[host].disk.durable = Durable::default();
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
        let to = PathBuf::from(host_name(host));
        self.hosts[host].disk.durable.relocate(&data_dir(process), &to).expect("copy a data directory");
        self.wake(WaitKey::Disk(host), usize::MAX);
    }

    /// Returns the free space of the disk that has a path, and whether it reports that. `None` if it is not full.
    fn shortage(&mut self, path: &Path) -> Option<(u64, bool)> {
        let process = process_of(path)?;
        let disk = &mut self.hosts[self.host_of(process)?].disk;
        match disk.fault {
            Some(DiskFault::Full { free_kib, is_quota }) => {
                let used = used_bytes(&data_dir(process));
                let capacity = disk.capacity.get_or_insert(used + (free_kib << 10));
                Some((capacity.saturating_sub(used), !is_quota))
            }
            Some(DiskFault::KeptFull) => Some((0, true)),
            _ => None,
        }
    }

    pub(super) fn free_bytes(&mut self, path: &Path) -> u64 {
        self.shortage(path).filter(|(_, is_reported)| *is_reported).map_or(AMPLE_BYTES, |(free, _)| free)
    }
}

/// Returns how many bytes of a write fit, at an offset or else at the end of the file. As on Linux, it fails only if none does.
pub(super) fn fitting_bytes(fd: i32, offset: Option<u64>, bytes: usize) -> Result<usize, i32> {
    let room = with(|kernel| {
        kernel.hosts.iter().find(|host| host.disk.fault.is_some())?;
        let link = format!("/proc/self/fd/{fd}");
        let (free, _) = kernel.shortage(&fs::read_link(&link).ok()?)?;
        let length = fs::metadata(link).ok()?.len();
        Some(free + offset.map_or(0, |offset| length.saturating_sub(offset)))
    });
    match room {
        Some(0) if bytes > 0 => {
            Goal::NoSpace.reach();
            Err(libc::ENOSPC)
        }
        _ => Ok(room.map_or(bytes, |room| bytes.min(room as usize))),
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
    let process = process_of(&path);
    // Changes during the sync need not become durable.
    let listing = found.is_dir().then(|| super::unsimulated(|| list(Path::new(&link))));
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
        match listing {
            Some(listing) => disk.durable.sync_dir(listing.expect("list a directory")),
            None => disk.durable.sync_file(&found),
        }
        if is_wal(&path) {
            disk.log_synced_at = disk.log_synced_at.max(began);
        } else if kernel.rng.random_ratio(1, 8) {
            kernel.changing_files = Some(host);
        }
    });
    Ok(())
}
