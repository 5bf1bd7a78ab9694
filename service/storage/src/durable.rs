//! File operations that are durable when they return.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::Path;

use crate::volume;

/// The suffix of files and directories under construction. The next start removes those that a crash left.
pub(super) const TEMPORARY: &str = "tmp";

/// Replaces or creates the file `name` in `dir`: after a crash it holds either the old or the new bytes.
pub(super) fn replace_file(dir: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    let temporary = dir.join(format!("{name}.{TEMPORARY}"));
    volume::retry(&temporary, || {
        let mut file = File::create(&temporary)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        fs::rename(&temporary, dir.join(name))
    })?;
    sync_dir(dir)
}

/// Makes creations, renames and removals in `dir` durable.
pub(super) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Makes the content of `file` durable.
pub(super) fn sync_file(file: &Path) -> io::Result<()> {
    File::open(file)?.sync_all()
}

/// Removes `dir` recursively, if it exists.
pub(super) fn remove_dir(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Returns the sorted names in `dir`. Skips names that are not UTF-8, which Holdfast never creates.
pub(super) fn names_in(dir: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(dir)? {
        names.extend(entry?.file_name().into_string());
    }
    names.sort_unstable();
    Ok(names)
}

/// The name of the `number`th directory of a series: they sort as their numbers do.
pub(super) fn numbered(number: u64) -> String {
    format!("{number:016x}")
}

/// The inverse of [`numbered`].
pub(super) fn number_of(name: &str) -> Option<u64> {
    let digits = name.len() == 16 && name.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    if digits { u64::from_str_radix(name, 16).ok() } else { None }
}
