//! How a node lives with a full, slow or failing disk.
//!
//! | the disk | what happens |
//! |---|---|
//! | has little room | the log that a snapshot can stand for is given up |
//! | has no more than the reserve | what adds data is refused, all else goes on; a leader hands over to a voter with room |
//! | has hardly anything | a follower takes no more of the log; in the end the node ends, before a database finds no block |
//! | is slow for seconds | a leader hands over to a voter whose disk is much quicker |
//! | fails a write or a sync | the node ends (`node`): nothing is tried again, see `storage::sticky_error` |

mod leadership;
mod space;

use std::sync::Arc;
use std::time::Duration;

use holdfast_raft::Handle;
use holdfast_storage::data_dir::DataDir;
use holdfast_storage::snapshot_store::SnapshotStore;
pub use leadership::transfer_on_bad_disk;
pub use space::SpaceMonitor;

/// How long the log is left alone after it was given up: a snapshot costs something too.
const RECLAIM_PAUSE: Duration = Duration::from_secs(30);

/// Gives up what the node can do without whenever the room is low. Runs for the life of the node.
pub async fn reclaim_space(handle: Handle, data: Arc<DataDir>, snapshots: Arc<SnapshotStore>) {
    let mut space = data.watch_space();
    while space.wait_for(|space| space.is_low).await.is_ok() {
        handle.reclaim_space(&snapshots).await;
        tokio::time::sleep(RECLAIM_PAUSE).await;
    }
}
