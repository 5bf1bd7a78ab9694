//! Tests the recovery of a membership change whose leader crashed between its two entries.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_core::Member;
use tempfile::TempDir;

use crate::state_machine::state_machine_test::single_node;
use crate::types::{Membership, Payload};

/// Long enough for any step on a loaded machine.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::test]
async fn an_interrupted_joint_change_is_completed() {
    let dir = TempDir::new().unwrap();
    let started = single_node(&dir).await;
    let handle = started.handle.clone();
    let node = handle.status().node;
    let mut status = handle.watch_status();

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
