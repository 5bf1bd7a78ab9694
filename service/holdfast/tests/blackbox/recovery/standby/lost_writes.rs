//! A forced switch loses the writes that its standby lacks, and the old primary shows them.

use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_tests::harness::{Cluster, Shell};

use super::switchover::{switchover, wait_ended};
use super::{start, wait_caught_up, wait_cause};
use crate::recovery::{NAMESPACE, check_value, client, cluster_id, impatient, put, refusal, rejected, run};

#[tokio::test]
async fn a_forced_switch_waits_out_the_leases_and_the_old_primary_shows_what_was_lost() -> Result<()> {
    let primary = Cluster::start(1).await?;
    let old = client(&primary)?;
    let (url, link) = primary.distant_api(0, Duration::ZERO).await?;
    let mut standby = start(&[url], &[]).await?;
    let held = old.lock(NAMESPACE, "job").ttl(Duration::from_secs(90)).acquire().await?;
    let kept = put(&old, "kept", "yes").await?;
    wait_caught_up(&client(&standby)?).await?;
    drop(link);
    standby.node_mut(0).restart()?;
    wait_cause(&client(&standby)?, "unreachable").await?;
    let last = put(&old, "lost", "again").await?;

    let shell = Shell::at(&primary.endpoints())?;
    let urls = standby.endpoints();
    // The standby also knows the member's own address.
    ensure!(refusal(&shell, 4, &switchover(&urls, &["--force"])).await?.contains("--ignore primary"));
    let text = run(&shell, &switchover(&urls, &["--force", "--ignore=primary"])).await?;
    // It prints what is left of the 90 s.
    ensure!(text.contains("acknowledged after 20") && text.contains("is granted for 1m"), "{text}");
    let new = client(&standby)?;
    check_value(&new, "kept", "yes").await?;
    rejected(impatient(&new).lock(NAMESPACE, "job").acquire().await, "quiet-period")?;
    ensure!(held.fencing_token().max(last) < put(&new, "next", "yes").await?);

    // The new cluster has retired it, and a script that does so too still succeeds.
    wait_ended(&primary, 0).await?;
    run(&shell, &["cluster", "retire", "--wait", "--cluster-id", &cluster_id(&old).await?]).await?;
    ensure!(run(&shell, &["namespace", "list", "--stale"]).await?.contains(NAMESPACE));
    let lost = shell.run(&["config", "diff", "--stale", "--prefix", "", &kept.to_string()])?;
    let lost = String::from_utf8(lost.stdout)?;
    ensure!(lost.contains("+again") && !lost.contains("kept"), "{lost}");
    Ok(())
}
