//! A cluster goes from `open` to `enforced` and back under [load], and its secrets are rotated.
//!
//! | Clients | Changes |
//! |---|---|
//! | Plaintext, anonymous | Rolling restart to `permissive`; from the last release if `HOLDFAST_RELEASE_DIR` names it |
//! | TLS, with a token | To `enforced`; new CA, peer key and certificates; a snapshot transfer; back to `permissive` |
//! | Plaintext, anonymous | To `open` |
//!
//! Each rolling restart ends with killing the leader. The short form ends after the rotation and has no snapshot transfer.
//! A full-size run also stops the followers gracefully, and a dozen times more kills the leader and replaces the certificate.

mod load;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use futures_util::future::try_join_all;
use holdfast_api::client::{Client, WriteOptions};
use holdfast_runtime::pki;
use holdfast_tests::harness::{
    AccessMode, Binary, Cluster, Node, NodeOptions, Security, TestCa, http_builder, soak,
};

use crate::access::migration::load::Load;
use crate::access::tls::eventually;

const SEED_DEFAULT: u64 = 20_261_226;
const TIMEOUT: Duration = Duration::from_secs(60);
/// A short log, so that a stopped member soon needs a snapshot.
const NODE_ARGS: [&str; 2] = ["--raft-snapshot-entries=100", "--raft-keep-entries=20"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an optimized server: make test-all"]
async fn a_cluster_under_load_becomes_enforced_rotates_its_secrets_and_becomes_open_again() -> Result<()> {
    let seed = soak::seed(SEED_DEFAULT)?;
    let first = match std::env::var_os("HOLDFAST_RELEASE_DIR") {
        Some(release) => Binary::at(PathBuf::from(release).join("debug/holdfast"))?,
        None => Binary::locate()?,
    };
    let options = NodeOptions { args: NODE_ARGS.map(str::to_owned).to_vec(), env: Vec::new() };
    let mut cluster =
        Cluster::start_secured(&first, 3, AccessMode::Open, &Security::generate()?, &options).await?;
    let result = Box::pin(migrate(&mut cluster, seed)).await;
    result.map_err(|error| cluster.explain(error).context(format!("seed {seed}")))
}

async fn migrate(cluster: &mut Cluster, seed: u64) -> Result<()> {
    let plain = Client::new(cluster.nodes().iter().map(Node::plain_url))?;
    let before = Load::new("before", seed, plain.clone(), http_builder())?;
    Box::pin(before.during(roll(cluster, AccessMode::Permissive))).await.context("open to permissive")?;

    cluster.wait_policy_ready().await?;
    let token = cluster.token_with_role("app", "user", Some("default")).await?;
    let secure =
        Load::new("secure", seed, cluster.client(&token)?, cluster.security().http_builder(Some(&token))?)?;
    let is_full_size = soak::amount(false, true);
    let changes = async {
        roll(cluster, AccessMode::Enforced).await.context("permissive to enforced")?;
        Box::pin(rotate(cluster)).await.context("rotation")?;
        if is_full_size {
            catch_up_by_snapshot(cluster).await.context("snapshot transfer")?;
            roll(cluster, AccessMode::Permissive).await.context("enforced to permissive")?;
        }
        Ok(())
    };
    Box::pin(secure.during(changes)).await?;

    if is_full_size {
        let after = Load::new("after", seed, plain, http_builder())?;
        Box::pin(after.during(roll(cluster, AccessMode::Open))).await.context("permissive to open")?;
    }
    for node in cluster.nodes() {
        ensure!(
            logged(node, "connected without TLS")? == 0,
            "a certificate was rejected: {}",
            node.describe()
        );
    }
    Ok(())
}

/// Restarts the followers in `mode`, and then the leader.
async fn roll(cluster: &mut Cluster, mode: AccessMode) -> Result<()> {
    let leader = cluster.wait_leader().await?;
    for index in [1, 2, 0].map(|offset| (leader + offset) % 3) {
        let node = cluster.node_mut(index);
        if index == leader || soak::amount(true, false) {
            node.kill()?;
        }
        node.set_binary(&Binary::locate()?);
        cluster.restart_in(index, mode).await?;
    }
    cluster.wait_serving().await
}

async fn catch_up_by_snapshot(cluster: &mut Cluster) -> Result<()> {
    let leader = cluster.wait_leader().await?;
    let admin = cluster.admin()?;
    let follower = (leader + 1) % 3;
    cluster.node_mut(follower).kill()?;
    let end = cluster.metric(leader, "holdfast_raft_last_log_index").await?;
    let options = WriteOptions::default();
    eventually("the log to be purged", async || {
        try_join_all((0..32).map(|_| admin.put_config("default", "filler", "", "text/plain", &options)))
            .await?;
        // Either member may be the leader by the time that the follower returns.
        for index in [leader, (leader + 2) % 3] {
            let purged = cluster.metric(index, "holdfast_raft_purged_index").await?;
            ensure!(end < purged, "n{index} has purged up to {purged}, not beyond {end}");
        }
        Ok(())
    })
    .await?;
    cluster.node_mut(follower).start()?;
    cluster.wait_metric_above(follower, "holdfast_raft_snapshots_installed", 0.0, TIMEOUT).await?;
    cluster.wait_serving().await
}

/// Replaces the CA and the peer key in three steps: accept both, use the new one, drop the old one.
async fn rotate(cluster: &mut Cluster) -> Result<()> {
    let security = cluster.security().clone();
    let old_ca = security.ca();
    let new_ca = &TestCa::generate("next CA")?;
    let old_key = std::fs::read_to_string(security.peer_key_file())?;
    let old_key = old_key.as_str();
    let new_key = &*BASE64_STANDARD.encode(rand::random::<[u8; 32]>());
    let steps: [(&[&TestCa], &[&str]); 3] = [
        (&[old_ca, new_ca], &[old_key, new_key]),
        (&[new_ca, old_ca], &[new_key, old_key]),
        (&[new_ca], &[new_key]),
    ];
    for (cas, keys) in steps {
        let key_reloads = |node| logged(node, "peer-key-file");
        let before = cluster.nodes().iter().map(key_reloads).collect::<Result<Vec<_>>>()?;
        security.replace_file(&security.peer_key_file(), &keys.join("\n"))?;
        security.trust(cas)?;
        replace_certificate(cluster, cas[0], cas.len()).await?;
        eventually("all nodes to reload the peer key", async || {
            for (node, before) in cluster.nodes().iter().zip(&before) {
                ensure!(*before < key_reloads(node)?, "{} has not", node.name());
            }
            Ok(())
        })
        .await?;
        for _ in 0..soak::amount(0, 4) {
            let leader = cluster.wait_leader().await?;
            cluster.node_mut(leader).restart()?;
            cluster.wait_serving().await?;
            replace_certificate(cluster, cas[0], cas.len()).await?;
        }
    }
    Ok(())
}

/// Installs a new certificate, and waits until all nodes serve it and trust this many CAs.
async fn replace_certificate(cluster: &Cluster, ca: &TestCa, trusted: usize) -> Result<()> {
    let issued = pki::inspect(&cluster.security().replace_certificate(ca)?.cert_pem)?.swap_remove(0);
    eventually("all nodes to serve the new certificate", async || {
        for index in 0..3 {
            let access = cluster.status(index).await?.access.context("the node is open")?;
            let is_current = access.certificate_fingerprint == issued.fingerprint;
            ensure!(is_current && access.ca_fingerprints.len() == trusted, "n{index}: {access:?}");
        }
        Ok(())
    })
    .await
}

fn logged(node: &Node, text: &str) -> Result<usize> {
    Ok(std::fs::read_to_string(node.log())?.matches(text).count())
}
