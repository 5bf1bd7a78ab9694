//! A standby becomes a cluster, by plan or by force.

use std::io::Write as _;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use holdfast_api::client::{Client, WatchItem};
use holdfast_api::query::EventsQuery;
use holdfast_etcd_wire::{LeaseGrantRequest, LeaseId, LeaseResponse, PutRequest, PutResponse};
use holdfast_tests::harness::{
    AccessMode, Binary, Cluster, GrpcClient, NodeOptions, Scratch, Security, Shell,
};

use super::{flags, start, wait_caught_up, wait_cause};
use crate::recovery::{
    NAMESPACE, Successor, TIMEOUT, check_value, client, cluster_id, impatient, put, refusal, rejected, run,
};

fn etcd(cluster: &Cluster) -> Result<GrpcClient> {
    GrpcClient::plain(cluster.nodes()[0].etcd_address())
}

/// Retires a cluster, and starts its successor from a new standby.
async fn switch(primary: &Cluster, successor: Successor) -> Result<Cluster> {
    let standby = start(&primary.endpoints(), &[]).await?;
    wait_caught_up(&client(&standby)?).await?;
    let shell = Shell::at(&primary.endpoints())?;
    let url = standby.nodes()[0].api_url();
    let dir = successor.data_dir();
    let promote = ["standby", "promote", &url, "--data-dir", &dir];
    ensure!(refusal(&shell, 4, &promote).await?.contains("cluster retire --cluster-id"));
    ensure!(
        std::fs::read_dir(&dir).into_iter().flatten().next().is_none(),
        "a refused promotion has left files"
    );

    let began = Instant::now();
    run(&shell, &["cluster", "retire", "--cluster-id", &cluster_id(&client(primary)?).await?]).await?;
    ensure!(run(&shell, &promote).await?.contains("lost      nothing"));
    let new = successor.start().await?;
    writeln!(std::io::stdout(), "the planned switch took {:?}", began.elapsed())?;
    Ok(new)
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_lock_an_etcd_lease_and_a_watch_survive_a_planned_switch_there_and_back() -> Result<()> {
    const TTL: Duration = Duration::from_secs(30);
    let options = NodeOptions::default().with_etcd();
    let mut primary = Cluster::start_with(3, &options).await?;
    primary.wait_etcd().await?;
    let successors = [Successor::new(options.clone())?, Successor::new(options)?];
    let everywhere = primary.endpoints().into_iter().chain(successors.iter().map(|it| it.node.api_url()));
    let application = Client::new(everywhere)?;
    let lock = application.lock(NAMESPACE, "job").ttl(TTL).acquire().await?;
    let lease = etcd(&primary)?
        .call::<_, LeaseResponse>("/etcdserverpb.Lease/LeaseGrant", LeaseGrantRequest { ttl: 60, id: 0 })
        .await?
        .id;
    let leased = PutRequest { key: "leased".into(), value: "yes".into(), lease, ..PutRequest::default() };
    etcd(&primary)?.call::<_, PutResponse>("/etcdserverpb.KV/Put", leased).await?;
    let mut watch = application.watch_key(NAMESPACE, "key", &EventsQuery::default());
    watch.next().await?;

    let mut retired = Vec::new();
    for successor in successors {
        let before = put(&application, "key", "before").await?;
        let new = switch(&primary, successor).await?;
        retired.push(std::mem::replace(&mut primary, new));
        let after = put(&application, "key", "after").await?;
        for expected in [before, after] {
            let revision = loop {
                if let WatchItem::Change(event) = tokio::time::timeout(TIMEOUT, watch.next()).await?? {
                    break event.revision;
                }
            };
            ensure!(revision == expected, "the watch has {revision} in place of {expected}");
        }

        tokio::time::timeout(TIMEOUT, lock.renewed()).await?;
        let contender = client(&primary)?.lock(NAMESPACE, "job").wait(Duration::ZERO).acquire().await;
        ensure!(lock.is_held() && contender.is_err(), "the lock has changed hands");
        primary.wait_etcd().await?;
        let mut renewals = etcd(&primary)?
            .stream::<_, LeaseResponse>("/etcdserverpb.Lease/LeaseKeepAlive", LeaseId { id: lease })
            .await?;
        ensure!(renewals.next().await?.ttl == 60);
        check_value(&application, "leased", "yes").await?;
    }
    let token = lock.fencing_token();
    lock.release().await?;
    ensure!(token < application.lock(NAMESPACE, "job").acquire().await?.fencing_token());
    Ok(())
}

#[tokio::test]
async fn a_promotion_names_its_own_mistake_before_it_asks_for_a_retirement() -> Result<()> {
    let primary = Cluster::start(1).await?;
    let standby = start(&primary.endpoints(), &[]).await?;
    wait_caught_up(&client(&standby)?).await?;
    let url = standby.nodes()[0].api_url();
    let taken = standby.nodes()[0].data_dir().display().to_string();
    let error =
        refusal(&Shell::without_endpoint()?, 4, &["standby", "promote", &url, "--data-dir", &taken]).await?;
    ensure!(error.contains("use an empty directory") && !error.contains("cluster retire"), "{error}");
    Ok(())
}

#[tokio::test]
async fn a_forced_promotion_waits_out_the_leases_and_the_old_primary_shows_what_was_lost() -> Result<()> {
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
    put(&old, "lost", "yes").await?;

    let successor = Successor::new(NodeOptions::default())?;
    let shell = Shell::at(&primary.endpoints())?;
    let url = standby.nodes()[0].api_url();
    let dir = successor.data_dir();
    let promote = ["standby", "promote", &url, "--data-dir", &dir];
    ensure!(refusal(&shell, 4, &promote).await?.contains("--force"));
    // The standby also knows the member's own address.
    ensure!(refusal(&shell, 4, &[&promote[..], &["--force"]].concat()).await?.contains("--ignore primary"));
    let began = Instant::now();
    let text = run(&shell, &[&promote[..], &["--force", "--ignore=primary"]].concat()).await?;
    ensure!(
        text.contains("at most the writes that were acknowledged after 20") && text.contains("first 1m30s"),
        "{text}"
    );
    let last = put(&old, "lost", "again").await?;
    let promoted = successor.start().await?;
    writeln!(std::io::stdout(), "the forced promotion took {:?}", began.elapsed())?;
    let new = client(&promoted)?;
    check_value(&new, "kept", "yes").await?;
    rejected(impatient(&new).lock(NAMESPACE, "job").acquire().await, "quiet-period")?;
    ensure!(held.fencing_token().max(last) < put(&new, "next", "yes").await?);

    // The new cluster has retired it, and a script that does so too still succeeds.
    super::switchover::wait_ended(&primary, 0).await?;
    run(&shell, &["cluster", "retire", "--wait", "--cluster-id", &cluster_id(&old).await?]).await?;
    ensure!(run(&shell, &["namespace", "list", "--stale"]).await?.contains(NAMESPACE));
    let lost = shell.run(&["config", "diff", "--stale", "--prefix", "", &kept.to_string()])?;
    let lost = String::from_utf8(lost.stdout)?;
    ensure!(lost.contains("+again") && !lost.contains("kept"), "{lost}");
    Ok(())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn the_role_backup_promotes_without_a_delay_and_only_while_the_primary_responds() -> Result<()> {
    let mut primary = Cluster::start_secure(1, AccessMode::Enforced).await?;
    let token = primary.token_with_role("standby", "backup", None).await?;
    let scratch = Scratch::new()?;
    let token_file = scratch.path().join("token");
    std::fs::write(&token_file, &token)?;
    let security = primary.security().clone();
    let secure = [
        format!("--standby-token-file={}", token_file.display()),
        format!("--standby-ca-file={}", security.ca_file().display()),
        format!("--standby-tls-name={}", Security::TLS_NAME),
    ];
    let args = flags(&primary.endpoints(), &secure.each_ref().map(String::as_str));
    let options = NodeOptions { args, env: Vec::new() };
    let standby =
        Cluster::launch_secured(&Binary::locate()?, 1, AccessMode::Enforced, &security, &options).await?;
    let admin = primary.shell()?.with_env("HOLDFAST_TOKEN", security.admin_token());
    run(&admin, &["cluster", "retire", "--cluster-id", &cluster_id(&primary.admin()?).await?]).await?;
    wait_caught_up(&standby.admin()?).await?;

    let shell = standby.shell()?.with_env("HOLDFAST_TOKEN", &token);
    let url = standby.nodes()[0].api_url();
    let [first, second] = ["first", "second"].map(|name| scratch.path().join(name).display().to_string());
    // A request that is retried until this timeout would outlast the test.
    run(&shell, &["standby", "promote", &url, "--data-dir", &first, "--timeout=1h"]).await?;
    primary.node_mut(0).kill()?;
    let error =
        refusal(&shell, 4, &["standby", "promote", &url, "--data-dir", &second, "--timeout=5s"]).await?;
    ensure!(error.contains("--force"), "{error}");
    Ok(())
}
