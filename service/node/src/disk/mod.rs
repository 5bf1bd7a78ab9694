//! Handles a full, slow or failing disk.
//!
//! | Disk condition | Reaction |
//! |---|---|
//! | free space is low | the node takes a snapshot and purges the log that it covers |
//! | only the reserve is left | writes that add data are rejected, other requests are served; a leader transfers leadership to a voter with free space |
//! | almost no space is left | a follower stops accepting log entries; finally the node exits, before a database write fails |
//! | slow, or an fsync hangs | the node gives way to healthier members, if there are any; see `holdfast_raft::Handle::monitor_health` |
//! | a write or an fsync fails | the node exits without retrying; see `holdfast_storage::sticky_error` |

mod space;

use std::sync::Arc;
use std::time::Duration;

use holdfast_raft::Handle;
use holdfast_storage::data_dir::DataDir;
use holdfast_storage::snapshot_store::SnapshotStore;
pub(crate) use space::SpaceMonitor;

/// Pause between two attempts to reclaim space, because each takes a snapshot.
const RECLAIM_PAUSE: Duration = Duration::from_secs(30);

/// Reclaims disk space whenever free space is low. Runs for the life of the node.
pub(crate) async fn reclaim_space(handle: Handle, data: Arc<DataDir>, snapshots: Arc<SnapshotStore>) {
    let mut space = data.watch_space();
    while space.wait_for(|space| space.is_low).await.is_ok() {
        handle.reclaim_space(&snapshots).await;
        tokio::time::sleep(RECLAIM_PAUSE).await;
    }
}
