//! An administrator who turns encryption on, rotates the key, and removes the old ones as soon as the cluster allows it. A node that
//! then lacks a key exits, which fails the run.

use anyhow::{Result, ensure};
use tokio::time::sleep;

use super::faults::{Fault, FaultKind};
use super::liveness::{converge, eventually};
use crate::cluster::Cluster;
use crate::coverage::Goal;
use crate::expectation::Expectation;
use crate::model::model;
use crate::os::secs;
use crate::settings::random_ms;

/// Adds a key. The first one needs a restart of every node.
pub(super) async fn add_key(cluster: &'static Cluster) {
    let is_first = cluster.key_file.path().is_none();
    cluster.key_file.add_key();
    for host in cluster.hosts().filter(|_| is_first) {
        drop(Fault::begin(cluster, FaultKind::Kill, vec![host]));
        sleep(random_ms(0..1_500)).await;
    }
}

async fn check_complete(cluster: &Cluster) -> Result<()> {
    let leader = model().log.leader();
    let view = cluster.client_of(leader).cluster_encryption().await?.value;
    ensure!(view.complete && view.key.as_ref() == cluster.key_file.fingerprints().first(), "{view:?}");
    Ok(())
}

/// Removes the old keys if no member needs them. Removed members must have been wiped.
pub(super) async fn remove_old_keys(cluster: &Cluster) {
    if cluster.key_file.fingerprints().len() > 1 && check_complete(cluster).await.is_ok() {
        cluster.key_file.remove_old_keys();
        Goal::KeyRemoved.reach();
    }
}

/// Without faults, a rotation ends, and all members survive a power cut with only the new key.
pub(super) async fn check_rotation_ends(cluster: &'static Cluster) {
    Expectation::Nothing.begin();
    add_key(cluster).await;
    converge(cluster).await;
    eventually("the change of the encryption key", secs(90), async || check_complete(cluster).await).await;
    remove_old_keys(cluster).await;
    drop(Fault::begin(cluster, FaultKind::PowerCut, cluster.hosts().collect()));
    converge(cluster).await;
}
