//! Nodes with wrong clocks.

use anyhow::{Result, ensure};
use holdfast_api::access::{Record, Revocation, Token};
use holdfast_api::client::Client;
use holdfast_api::path;
use holdfast_tests::harness::issuer::MockIssuer;
use holdfast_tests::harness::{AccessMode, Binary, Cluster, HostFaults, NodeOptions, Security};
use jiff::Timestamp;
use sha2::{Digest as _, Sha256};

use super::{wait_health, wait_logged, wait_write};

/// The nodes whose wall clocks are ahead, right and behind.
const AHEAD: usize = 0;
const RIGHT: usize = 1;
const BEHIND: usize = 2;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an optimized server: make test-all"]
async fn wrong_clocks_are_reported_and_do_not_defeat_a_revocation() -> Result<()> {
    let faults = HostFaults::compile()?;
    let issuer = MockIssuer::start().await?;
    let options = NodeOptions { args: issuer.node_flags(), ..faults.options() };
    let binary = Binary::locate()?;
    let security = Security::generate()?;
    let mut cluster = Cluster::start_secured(&binary, 3, AccessMode::Enforced, &security, &options).await?;
    let result = async {
        faults.offset_wall_clock(&cluster.nodes()[AHEAD], 20)?;
        faults.offset_wall_clock(&cluster.nodes()[BEHIND], -20)?;
        // At once, so that the nodes have not measured the offsets yet.
        revoke_tokens(&cluster).await?;

        let shell = cluster.shell()?.with_env("HOLDFAST_TOKEN", security.admin_token());
        let shell_at = |url: String| shell.clone().with_env("HOLDFAST_ENDPOINT", &url);
        let right = shell_at(cluster.nodes()[RIGHT].api_url());
        let behind = shell_at(cluster.nodes()[BEHIND].api_url());
        wait_health(&right, "healthy", BEHIND, "s behind").await?;
        for node in [AHEAD, RIGHT] {
            wait_health(&behind, "healthy", node, "s ahead of").await?;
        }
        wait_logged(&cluster, RIGHT, "clock").await?;
        let jwt = issuer.service_account_token("billing", "worker");
        expect_status(&cluster, &jwt, 200).await?;
        let leader = cluster.nodes()[BEHIND].name();
        right.text(&["cluster", "transfer", "--to", leader])?;
        revoke(&cluster, BEHIND, "sa:billing/worker", None).await?;
        expect_status(&cluster, &jwt, 401).await?;

        faults.speed_up_monotonic_clock(&cluster.nodes()[AHEAD], 10)?;
        wait_health(&right, "healthy", AHEAD, "% faster").await?;

        right.text(&["cluster", "transfer", "--to", cluster.nodes()[AHEAD].name()])?;
        // No certificate is valid yet for this node, so a node that restarts cannot connect to it.
        faults.offset_wall_clock(&cluster.nodes()[BEHIND], -365 * 86_400)?;
        cluster.node_mut(RIGHT).restart()?;
        wait_write(&cluster, RIGHT).await?;
        wait_health(&right, "degraded", BEHIND, "check the certificates").await?;
        wait_logged(&cluster, RIGHT, "certificate").await
    };
    let result = result.await;
    result.map_err(|error| cluster.explain(error))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an optimized server: make test-all"]
async fn a_revocation_by_a_wrong_clock_is_reported_and_repeating_it_corrects_it() -> Result<()> {
    let faults = HostFaults::compile()?;
    let security = Security::generate()?;
    let cluster =
        Cluster::start_secured(&Binary::locate()?, 1, AccessMode::Enforced, &security, &faults.options())
            .await?;
    let shell = cluster.shell()?.with_env("HOLDFAST_TOKEN", security.admin_token());
    for offset in [3_600, 0] {
        faults.offset_wall_clock(&cluster.nodes()[0], offset)?;
        let warnings = String::from_utf8(shell.run(&["access", "revoke", "sa:billing/worker"])?.stderr)?;
        let stored: Revocation = cluster.admin()?.get_record("sa:billing/worker").await?.value;
        let ahead = stored.revoked_at.unwrap_or(0).cast_signed() - Timestamp::now().as_second();
        ensure!((offset - 60..=offset).contains(&ahead), "it is dated {ahead} s ahead");
        ensure!(warnings.contains("dated in the future") == (offset > 0), "{warnings}");
    }
    Ok(())
}

async fn revoke_tokens(cluster: &Cluster) -> Result<()> {
    register(cluster, AHEAD, "first").await?;
    expect_status(cluster, "first", 200).await?;
    revoke(cluster, BEHIND, "token:ci", None).await?;
    expect_status(cluster, "first", 401).await?;

    revoke(cluster, AHEAD, "token:ci", None).await?;
    register(cluster, BEHIND, "second").await?;
    expect_status(cluster, "second", 200).await?;
    revoke(cluster, RIGHT, "token:ci", None).await?;
    for token in ["first", "second"] {
        expect_status(cluster, token, 401).await?;
    }

    // A time that the administrator chose is kept, whether it lies before or after a token.
    let now = u64::try_from(Timestamp::now().as_second())?;
    revoke(cluster, RIGHT, "token:ci", Some(now + 3_600)).await?;
    register(cluster, RIGHT, "third").await?;
    expect_status(cluster, "third", 401).await?;
    revoke(cluster, RIGHT, "token:ci", Some(now - 3_600)).await?;
    expect_status(cluster, "third", 200).await
}

async fn put(cluster: &Cluster, node: usize, record: &(impl Record + Sync)) -> Result<()> {
    let security = cluster.security();
    let endpoint = cluster.nodes()[node].api_url();
    let client = Client::builder([endpoint]).tls(security.tls()?).token(security.admin_token()).build()?;
    client.put_record(record).await?;
    Ok(())
}

/// Registers a token of the subject `token:ci`.
async fn register(cluster: &Cluster, node: usize, token: &str) -> Result<()> {
    let subject = Some("token:ci".to_owned());
    let sha256 = hex::encode(Sha256::digest(token));
    put(cluster, node, &Token { name: token.to_owned(), subject, sha256, ..Token::default() }).await
}

async fn revoke(cluster: &Cluster, node: usize, subject: &str, revoked_at: Option<u64>) -> Result<()> {
    put(cluster, node, &Revocation { name: subject.to_owned(), revoked_at }).await
}

async fn expect_status(cluster: &Cluster, token: &str, expected: u16) -> Result<()> {
    for node in cluster.nodes() {
        let response =
            cluster.http().get(node.api_url() + path::ACCESS_SELF).bearer_auth(token).send().await?;
        let status = response.status().as_u16();
        ensure!(
            status == expected,
            "{token:.10} gets {status} on {}: {}",
            node.name(),
            response.text().await?
        );
    }
    Ok(())
}
