//! Counts the bytes that Holdfast's state writes to disk. It watches the files, so that it works with any release.

use std::collections::BTreeMap;
use std::fs::DirEntry;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// A file that is written and removed again within this time can be missed.
const POLL_PERIOD: Duration = Duration::from_millis(100);

/// Returns the size of the table files that are written to these data directories until a time.
pub(super) async fn written_until(data_dirs: &[PathBuf], end: Instant) -> u64 {
    let mut sizes: BTreeMap<_, _> = table_files(data_dirs).collect();
    let before: u64 = sizes.values().sum();
    while Instant::now() < end {
        sleep_until(end.min(Instant::now() + POLL_PERIOD)).await;
        sizes.extend(table_files(data_dirs));
    }
    sizes.values().sum::<u64>().saturating_sub(before)
}

fn table_files(data_dirs: &[PathBuf]) -> impl Iterator<Item = (PathBuf, u64)> {
    let states = data_dirs.iter().flat_map(|dir| entries(&dir.join("state")));
    let files = states.flat_map(|state| entries(&state.path()));
    files
        .filter_map(|file| Some((file.path(), file.metadata().ok()?.len())))
        .filter(|(path, _)| path.extension().is_some_and(|extension| extension == "sst"))
}

/// etcd has no such directory, and files go away during the listing.
fn entries(dir: &Path) -> impl Iterator<Item = DirEntry> + use<> {
    std::fs::read_dir(dir).into_iter().flatten().flatten()
}
