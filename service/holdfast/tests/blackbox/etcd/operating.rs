//! The configurable limits of the etcd port, its namespace, and its warnings.

use anyhow::{Result, ensure};
use holdfast_etcd_wire::{Empty, PutRequest, RequestOp, TxnRequest};
use holdfast_tests::harness::{Cluster, NodeOptions, Polled, Scratch, Shell, poll};
use tonic::Code;

use super::{TIMEOUT, TXN, client, expect_error, follower, get, put, start};

#[tokio::test]
async fn the_highest_limits_work_through_a_follower() -> Result<()> {
    let args = ["--etcd-max-txn-ops=10000", "--etcd-max-request-bytes=3145728"].map(str::to_owned).into();
    let cluster = Cluster::start_with(2, &NodeOptions { args, env: Vec::new() }.with_etcd()).await?;
    cluster.wait_etcd().await?;
    let etcd = client(&cluster, follower(&cluster).await?)?;
    let op = |number| {
        let put = PutRequest {
            key: format!("k{number}").into(),
            value: vec![1; 295].into(),
            ..PutRequest::default()
        };
        RequestOp { request_put: Some(put), ..RequestOp::default() }
    };
    let txn = |ops| {
        etcd.call::<_, Empty>(
            TXN,
            TxnRequest { success: (0..ops).map(op).collect(), ..TxnRequest::default() },
        )
    };
    txn(10_000).await?;
    expect_error(txn(10_001).await, Code::InvalidArgument, "too many operations")?;
    put(&etcd, "large", vec![2; 3_145_000], 0).await?;
    expect_error(
        put(&etcd, "large", vec![2; 3_146_000], 0).await,
        Code::InvalidArgument,
        "request is too large",
    )?;
    ensure!(
        get(&etcd, "k9999").await?.is_some()
            && get(&etcd, "large").await?.is_some_and(|kv| kv.value.len() == 3_145_000)
    );
    Ok(())
}

#[tokio::test]
async fn another_namespace_is_served_only_after_the_leases_of_the_former_have_ended() -> Result<()> {
    let mut cluster = super::start(1).await?;
    let shell = Shell::at(&cluster.endpoints())?;
    shell.text(&["namespace", "create", "other"])?;
    let lease = super::grant(&client(&cluster, 0)?, 600).await?;
    super::put(&client(&cluster, 0)?, "lock", "", lease).await?;
    cluster.node_mut(0).stop().await?;
    cluster.node_mut(0).set_env("HOLDFAST_ETCD_NAMESPACE", "other");
    cluster.node_mut(0).start()?;
    crate::zookeeper::expect_unhealthy(&cluster, "still have keys").await?;
    ensure!(super::put(&client(&cluster, 0)?, "lock", "", 0).await.is_err());

    let session = format!("c-etcd-{lease:016x}");
    ensure!(shell.refusal(2, &["session", "end", &session])?.contains("--now"));
    shell.text(&["session", "end", &session, "--now"])?;
    cluster.wait_etcd().await?;
    ensure!(super::get(&client(&cluster, 0)?, "lock").await?.is_none());
    Ok(())
}

#[tokio::test]
async fn a_new_member_does_not_serve_another_namespace_while_the_former_has_locks() -> Result<()> {
    let mut cluster = Cluster::start_with(1, &NodeOptions::default().with_etcd()).await?;
    cluster.wait_etcd().await?;
    Shell::at(&cluster.endpoints())?.text(&["namespace", "create", "other"])?;
    let lease = super::grant(&client(&cluster, 0)?, 600).await?;
    put(&client(&cluster, 0)?, "lock", "", lease).await?;
    cluster.node_mut(0).stop().await?;
    cluster.node_mut(0).set_env("HOLDFAST_ETCD_NAMESPACE", "other");
    cluster.node_mut(0).start()?;
    cluster.wait_serving().await?;

    let options = NodeOptions { args: vec!["--etcd-namespace=other".to_owned()], env: Vec::new() };
    let new = cluster.start_another(&options.with_etcd()).await?;
    cluster.add_voter(new).await?;
    let etcd = client(&cluster, new)?;
    let refused = poll("the reason", TIMEOUT, async || match put(&etcd, "lock", "", 0).await {
        Ok(_) => Polled::Ready(false),
        Err(error) if error.message().contains("still have keys") => Polled::Ready(true),
        Err(error) => Polled::NotYet(error.to_string()),
    });
    ensure!(refused.await?, "the lock has two holders");
    Ok(())
}

#[tokio::test]
async fn a_compaction_of_a_shared_history_is_refused_until_its_mode_is_chosen() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let shell = Shell::at(&cluster.endpoints())?;
    shell.text(&["config", "put", "earlier", "value"])?;
    cluster.node_mut(0).set_args(NodeOptions::default().with_etcd().args);
    cluster.node_mut(0).restart()?;
    cluster.wait_etcd().await?;
    let warns =
        || anyhow::Ok(format!("{:?}", shell.run(&["cluster", "health"])?).contains("--etcd-compact free"));
    let etcd = client(&cluster, 0)?;
    let revision = put(&etcd, "secret", "", 0).await?;
    let compact = || etcd.call::<_, Empty>(super::COMPACT, holdfast_etcd_wire::RevisionRequest { revision });
    ensure!(warns()?);
    super::expect_error(compact().await, tonic::Code::FailedPrecondition, "--etcd-compact free")?;
    shell.text(&["config", "retention", "--etcd-compact", "keep"])?;
    compact().await?;
    ensure!(!warns()?);
    Ok(())
}

#[tokio::test]
async fn an_export_with_a_large_value_can_be_imported() -> Result<()> {
    let cluster = start(1).await?;
    let shell = Shell::at(&cluster.endpoints())?;
    let scratch = Scratch::new()?;
    let etcd = client(&cluster, 0)?;
    let value = vec![0xfe; 1_500_000];
    put(&etcd, "large", &value, 0).await?;
    let file = scratch.path().join("export.ndjson");
    std::fs::write(&file, shell.text(&["config", "export"])?)?;
    put(&etcd, "large", "", 0).await?;
    shell.text(&["config", "import", &file.to_string_lossy()])?;
    ensure!(get(&etcd, "large").await?.is_some_and(|kv| kv.value == value));
    Ok(())
}
