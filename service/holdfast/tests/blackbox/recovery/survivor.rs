//! `holdfast recover` makes a new cluster from the data of a stopped member.

use anyhow::{Result, ensure};
use holdfast_api::client::Client;
use holdfast_runtime::exit::ExitReason;
use holdfast_tests::harness::{AccessMode, Cluster, Polled, Scratch, Shell, poll};

use super::standby::switchover::wait_ended;
use super::{NAMESPACE, TIMEOUT, check_value, client, cluster_id, impatient, put, refusal, rejected, run};

#[tokio::test]
async fn a_survivor_keeps_every_entry_of_its_log_and_the_old_members_cannot_serve() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let old = client(&cluster)?;
    let old_id = cluster_id(&old).await?;
    let held = old.lock(NAMESPACE, "job").acquire().await?;
    let leader = cluster.wait_leader().await?;
    let survivor = (leader + 1) % 3;
    let behind = (leader + 2) % 3;
    // The survivor has acknowledged the last write, but need not know that it is committed.
    cluster.node_mut(behind).kill()?;
    put(&old, "last", "value").await?;
    cluster.node_mut(leader).kill()?;
    let dir_of = |node: usize| cluster.nodes()[node].data_dir().display().to_string();
    let dir = dir_of(survivor);
    let other_dir = dir_of(behind);
    let shell = Shell::without_endpoint()?;
    let show = ["recover", "--data-dir", &dir];
    let recover = [&show[..], &["--cluster-id", &old_id, "--quiet-period=60s"]].concat();

    ensure!(
        refusal(&shell, ExitReason::DataInUse.code().into(), &recover).await?.contains("in use"),
        "it ran on the directory of a running node"
    );
    cluster.node_mut(survivor).kill()?;
    let shown = shell.run(&show)?;
    ensure!(shown.status.code() == Some(4) && String::from_utf8(shown.stdout)?.contains("ends in term"));
    ensure!(String::from_utf8(shown.stderr)?.contains(&format!("--cluster-id {old_id}")));
    refusal(&shell, 12, &[&show[..], &["--cluster-id", "0123"]].concat()).await?;
    ensure!(run(&shell, &recover).await?.contains(".before-restore-1"));
    ensure!(run(&shell, &recover).await?.contains("nothing was changed"), "it cannot be repeated");
    let longer = [&show[..], &["--cluster-id", &old_id, "--quiet-period=2h"]].concat();
    ensure!(refusal(&shell, 4, &longer).await?.contains("other flags"));

    cluster.node_mut(survivor).start()?;
    cluster.node_mut(behind).start()?;
    let new = Client::new([cluster.nodes()[survivor].api_url()])?;
    check_value(&new, "last", "value").await?;
    ensure!(held.fencing_token() < put(&new, "next", "value").await?);
    rejected(impatient(&new).lock(NAMESPACE, "job").acquire().await, "quiet-period")?;
    let returned = Client::new([cluster.nodes()[behind].api_url()])?;
    ensure!(put(&impatient(&returned), "next", "old").await.is_err(), "an old member took a write");

    cluster.node_mut(behind).kill()?;
    run(&shell, &["recover", "--data-dir", &other_dir, "--cluster-id", &old_id, "--set-aside"]).await?;
    cluster.node_mut(behind).start()?;
    let at_new = Shell::at(&[cluster.nodes()[survivor].api_url()])?;
    run(&at_new, &["cluster", "add", "--wait", &cluster.nodes()[behind].api_url()]).await?;
    check_value(&returned, "next", "value").await
}

#[tokio::test]
async fn a_recovery_is_refused_while_a_majority_of_the_old_voters_runs() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let old_id = cluster_id(&client(&cluster)?).await?;
    let scratch = Scratch::new()?;
    let backup = scratch.path().join("backup").display().to_string();
    run(&Shell::at(&cluster.endpoints())?, &["backup", &backup]).await?;
    let stopped = (cluster.wait_leader().await? + 1) % 3;
    cluster.node_mut(stopped).kill()?;
    let dir = cluster.nodes()[stopped].data_dir().display().to_string();
    let shell = Shell::without_endpoint()?;
    let recover = ["recover", "--data-dir", &dir, "--cluster-id", &old_id];

    for flags in [&[][..], &["--from-backup", &backup], &["--force"]] {
        let error = refusal(&shell, 4, &[&recover, flags].concat()).await?;
        ensure!(error.contains("still runs, at"), "{error}");
    }
    run(&shell, &[&recover[..], &["--ignore=primary"]].concat()).await?;

    // At another address, the others learn of the new cluster only from its notices.
    cluster.node_mut(stopped).pick_other_addresses()?;
    cluster.node_mut(stopped).start()?;
    put(&Client::new([cluster.nodes()[stopped].api_url()])?, "key", "new").await?;
    wait_ended(&cluster, (stopped + 1) % 3).await?;
    Ok(())
}

#[tokio::test]
async fn a_recovery_sees_running_voters_without_a_credential_and_ignores_a_minority() -> Result<()> {
    let mut cluster = Cluster::start_secure(3, AccessMode::Enforced).await?;
    let old_id = cluster_id(&cluster.admin()?).await?;
    cluster.node_mut(0).kill()?;
    let dir = cluster.nodes()[0].data_dir().display().to_string();
    let shell = Shell::without_endpoint()?;
    let recover = ["recover", "--data-dir", &dir, "--cluster-id", &old_id];
    ensure!(refusal(&shell, 4, &recover).await?.contains("still runs"));
    cluster.node_mut(1).kill()?;
    let url = format!("{}/v1/cluster", cluster.nodes()[2].api_url());
    poll("the survivor to miss its quorum", TIMEOUT, async || match cluster.http().get(&url).send().await {
        Ok(response) if response.headers().contains_key("Node-State") => Polled::Ready(()),
        other => Polled::NotYet(format!("{other:?}")),
    })
    .await?;
    for attempt in ["first", "repeated"] {
        let printed = run(&shell, &recover).await?;
        ensure!(printed.contains("--config NODE.yaml"), "the {attempt} one advises an open start: {printed}");
    }
    Ok(())
}
