//! Tests the recovery of a membership change whose leader crashed between its two entries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::Member;
use holdfast_peer::{PeerIdentity, PeerPool};
use holdfast_storage::data_dir::{DataDir, ExpectedIdentity};
use tempfile::TempDir;

use crate::RaftConfig;
use crate::start;
use crate::types::{Membership, Payload};

/// Long enough for any step on a loaded machine.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::test]
async fn an_interrupted_joint_change_is_completed() {
    let dir = TempDir::new().unwrap();
    let data = Arc::new(DataDir::open(dir.path(), "n", &ExpectedIdentity::default()).unwrap());
    let node = data.identity().node_id;
    let pool =
        PeerPool::new(PeerIdentity { tls: None, node, software: String::new(), keys: None }, Arc::default());
    let config = RaftConfig {
        heartbeat_ms: 100,
        election_ms_min: 400,
        election_ms_max: 800,
        snapshot_entries: 1_000,
        snapshot_bytes: 64 << 20,
        keep_entries: 1_000,
    };
    let started = start(data, &config, pool, Arc::default()).await.unwrap();
    let handle = started.handle.clone();
    handle.initialize(Member::default()).await.unwrap();
    let mut status = handle.watch_status();
    let leads = status.wait_for(|now| now.leading.is_some() && now.membership.is_settled());
    drop(tokio::time::timeout(STEP_TIMEOUT, leads).await.unwrap().unwrap());

    // The joint entry that a crashed leader leaves behind. The sets are equal, so that a single node can commit it.
    let voters = BTreeSet::from([node]);
    let members = BTreeMap::from([(node, Member::default())]);
    let joint = Membership::new(vec![voters.clone(), voters.clone()], members).unwrap();
    handle.raft.append_membership(joint, Payload::Blank, []).await.unwrap();
    let half_done = status.wait_for(|now| now.membership.is_joint() && now.membership.committed);
    drop(tokio::time::timeout(STEP_TIMEOUT, half_done).await.unwrap().unwrap());

    let finishing = tokio::spawn(handle.clone().finish_joint_changes());
    let finished = status.wait_for(|now| now.membership.is_settled());
    let finished = tokio::time::timeout(STEP_TIMEOUT, finished).await.unwrap().unwrap().clone();
    assert_eq!(finished.membership.voter_sets, [voters]);
    finishing.abort();
    handle.shutdown().await;
}
