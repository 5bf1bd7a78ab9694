//! What survives a power cut. A file keeps a random part of what it has grown by since its last sync. A directory either keeps its
//! entries, or returns to those of its own last sync: new files vanish although they were synced, deleted ones come back, and
//! renames are undone.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rand::RngExt as _;
use rand::rngs::SmallRng;

use super::{is_wal, walk};
use crate::coverage::Goal;

/// A file or directory. It is open, so it stays readable after it was deleted.
#[derive(Clone)]
struct Inode {
    number: u64,
    file: Arc<File>,
}

impl Inode {
    fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        Ok(Self { number: file.metadata()?.ino(), file: Arc::new(file) })
    }

    fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.file.as_raw_fd()).into()
    }
}

/// A directory with its entries at one moment.
pub struct Listing {
    dir: Inode,
    entries: BTreeMap<OsString, Inode>,
}

pub fn list(path: &Path) -> io::Result<Listing> {
    let mut entries = BTreeMap::new();
    for entry in fs::read_dir(path).into_iter().flatten().flatten() {
        entries.insert(entry.file_name(), Inode::open(&entry.path())?);
    }
    Ok(Listing { dir: Inode::open(path)?, entries })
}

/// The synced state of one disk, by inode.
#[derive(Default)]
pub struct Durable {
    lengths: BTreeMap<u64, u64>,
    listings: BTreeMap<u64, Listing>,
}

impl Durable {
    pub fn sync_file(&mut self, file: &Metadata) {
        self.lengths.insert(file.ino(), file.len());
    }

    pub fn sync_dir(&mut self, listing: Listing) {
        self.listings.insert(listing.dir.number, listing);
        let named: BTreeSet<u64> =
            self.listings.values().flat_map(|it| it.entries.values()).map(|it| it.number).collect();
        // Closes the files of the directories that cannot come back.
        self.listings.retain(|number, it| {
            named.contains(number) || it.dir.file.metadata().is_ok_and(|dir| dir.nlink() > 0)
        });
    }

    /// Moves a tree to new inodes. What was not durable stays so.
    pub fn relocate(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let mut copies = BTreeMap::<u64, PathBuf>::new();
        for path in std::iter::once(PathBuf::new()).chain(walk(from)) {
            let found = from.join(&path).metadata()?;
            let copy = to.join(&path);
            match copies.get(&found.ino()) {
                Some(first) => fs::hard_link(first, &copy)?,
                None if found.is_dir() => fs::create_dir(&copy)?,
                None => drop(fs::copy(from.join(&path), &copy)?),
            }
            if let Some(length) = self.lengths.remove(&found.ino()) {
                self.lengths.insert(copy.metadata()?.ino(), length);
            }
            copies.insert(found.ino(), copy);
        }
        for mut listing in std::mem::take(&mut self.listings).into_values() {
            for inode in listing.entries.values_mut().chain([&mut listing.dir]) {
                if let Some(copy) = copies.get(&inode.number) {
                    *inode = Inode::open(copy)?;
                }
            }
            self.listings.insert(listing.dir.number, listing);
        }
        fs::remove_dir_all(from)
    }

    /// Replaces a tree by what survives. Returns whether a write-ahead log has lost its end.
    pub fn cut_power(&mut self, root: &Path, rng: &mut SmallRng) -> io::Result<bool> {
        if !root.exists() {
            return Ok(false);
        }
        let old = root.with_extension("old");
        fs::rename(root, &old)?;
        let mut cut = PowerCut {
            before: std::mem::take(self),
            after: self,
            copies: BTreeMap::new(),
            rng,
            has_cut_wal: false,
        };
        cut.restore_dir(&Inode::open(&old)?, root)?;
        fs::remove_dir_all(old)?;
        Ok(cut.has_cut_wal)
    }
}

struct PowerCut<'a> {
    before: Durable,
    after: &'a mut Durable,
    /// The first name of each file that has survived.
    copies: BTreeMap<u64, PathBuf>,
    rng: &'a mut SmallRng,
    has_cut_wal: bool,
}

impl PowerCut<'_> {
    fn restore_dir(&mut self, dir: &Inode, to: &Path) -> io::Result<()> {
        let mut entries = list(&dir.path())?.entries;
        if self.rng.random_bool(0.6) {
            let synced =
                self.before.listings.get(&dir.number).map(|it| it.entries.clone()).unwrap_or_default();
            Goal::DirectoryChangeLost.reach_if(!synced.keys().eq(entries.keys()));
            entries = synced;
        }
        fs::create_dir(to)?;
        for (name, inode) in entries {
            if inode.file.metadata()?.is_dir() {
                self.restore_dir(&inode, &to.join(name))?;
            } else {
                self.restore_file(&inode, to.join(name))?;
            }
        }
        self.after.sync_dir(list(to)?);
        Ok(())
    }

    fn restore_file(&mut self, file: &Inode, to: PathBuf) -> io::Result<()> {
        if let Some(first) = self.copies.get(&file.number) {
            return fs::hard_link(first, to);
        }
        let bytes = fs::read(file.path())?;
        let synced =
            bytes.len().min(self.before.lengths.get(&file.number).map_or(0, |length| *length as usize));
        let fraction = self.rng.random_range(-1.0..1.5_f64).clamp(0.0, 1.0);
        let kept = synced + ((bytes.len() - synced) as f64 * fraction) as usize;
        self.has_cut_wal |= kept < bytes.len() && is_wal(&to);
        fs::write(&to, &bytes[..kept])?;
        self.after.sync_file(&to.metadata()?);
        self.copies.insert(file.number, to);
        Ok(())
    }
}
