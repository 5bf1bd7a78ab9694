//! A successor retires the cluster that it has replaced, also if the regions share no token and no CA.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use holdfast_api::access::Binding;
use holdfast_api::client::Client;
use holdfast_api::cluster::NodeId;
use holdfast_api::query::ListQuery;
use holdfast_api::succession::{ReplacedNotice, SuccessorView, SwitchoverRequest};
use holdfast_tests::harness::{
    AccessMode, Binary, Cluster, NodeOptions, Polled, Scratch, Security, Shell, poll,
};

use super::switchover::{check_returns_retired, following, switchover, wait_ended};
use super::{flags, wait_caught_up, wait_cause};
use crate::recovery::{
    NAMESPACE, TIMEOUT, check_value, client, cluster_id, impatient, put, refusal, rejected, run,
};

/// A primary and its standby, each with its own CA and admin token.
struct Regions {
    primary: Cluster,
    standby: Cluster,
    /// The binding that makes the standby an administrator.
    binding: String,
    scratch: Scratch,
}

impl Regions {
    async fn start() -> Result<Self> {
        Self::following(Cluster::start_secure(1, AccessMode::Enforced).await?).await
    }

    async fn following(primary: Cluster) -> Result<Self> {
        let scratch = Scratch::durable()?;
        let token_file = scratch.path().join("token");
        std::fs::write(&token_file, primary.create_token("standby").await?)?;
        let binding = primary.bind("token:standby", "admin", None).await?;
        let secure = [
            format!("--standby-token-file={}", token_file.display()),
            format!("--standby-ca-file={}", primary.security().ca_file().display()),
            format!("--standby-tls-name={}", Security::TLS_NAME),
        ];
        let args = flags(&primary.endpoints(), &secure.each_ref().map(String::as_str));
        let options = NodeOptions { args, env: Vec::new() };
        let own = Security::generate()?;
        let standby =
            Cluster::launch_secured(&Binary::locate()?, 1, AccessMode::Enforced, &own, &options).await?;
        wait_caught_up(&standby.admin()?).await?;
        Ok(Self { primary, standby, binding, scratch })
    }

    fn standby_shell(&self) -> Result<Shell> {
        Ok(self.standby.shell()?.with_env("HOLDFAST_TOKEN", self.standby.security().admin_token()))
    }

    async fn administer_standby(&self, args: &[&str]) -> Result<()> {
        run(&self.standby_shell()?, args).await.map(drop)
    }

    /// Checks that a forced switch is refused for its rights, with this cause.
    async fn check_lacks_rights(&self, cause: &str) -> Result<()> {
        let endpoints = self.standby.endpoints();
        let error = refusal(&self.standby_shell()?, 4, &switchover(&endpoints, &["--force"])).await?;
        ensure!(error.contains("--ignore rights") && error.contains(cause), "{error}");
        Ok(())
    }

    /// Switches by force, and restarts the successor without any setting for the primary.
    async fn switch_and_drop_flags(&mut self, args: &[&str]) -> Result<()> {
        self.administer_standby(&switchover(&self.standby.endpoints(), args)).await?;
        self.standby.node_mut(0).set_args(Vec::new());
        self.standby.node_mut(0).restart()?;
        put(&self.standby.admin()?, "key", "new").await?;
        Ok(())
    }

    /// Waits until the successor reports that the old primary has rejected it.
    async fn wait_for_rejection(&self) -> Result<()> {
        let successor = self.standby.admin()?;
        let reported = poll("the report of the old primary", TIMEOUT, async || {
            let health = format!("{:?}", successor.cluster_health().await);
            if health.contains("may not retire it") { Polled::Ready(()) } else { Polled::NotYet(health) }
        });
        reported.await
    }

    /// Starts the old primary, which must take no write from its first moment on.
    async fn check_primary_returns_retired(&mut self) -> Result<()> {
        self.primary.node_mut(0).start()?;
        let admin = self.primary.admin()?;
        tokio::select! {
            ended = wait_ended(&self.primary, 0) => ended,
            Ok(revision) = put(&admin, "key", "old") => {
                let log = self.primary.nodes()[0].log_tail();
                anyhow::bail!("the old primary has written revision {revision}; its log ends:\n{log}")
            }
        }
    }
}

#[tokio::test]
async fn a_forced_successor_needs_no_flag_and_no_token_of_the_old_primary() -> Result<()> {
    let mut regions = Regions::start().await?;
    regions.primary.node_mut(0).kill()?;
    regions.switch_and_drop_flags(&["--force"]).await?;
    regions.check_primary_returns_retired().await
}

/// The pause is shorter than the 3 s without requests that make an outage too, so only its own length can start the wait.
#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_thawed_primary_grants_nothing_before_a_successor_could_call() -> Result<()> {
    for size in [1, 3] {
        let mut primary = Cluster::start(size).await?;
        let standby = super::start(&primary.endpoints(), &[]).await?;
        wait_caught_up(&client(&standby)?).await?;
        let user = client(&primary)?;
        user.lock(NAMESPACE, "before").wait(TIMEOUT).acquire().await?.release().await?;
        (0..size).try_for_each(|node| primary.node_mut(node).pause())?;
        tokio::time::sleep(Duration::from_millis(2_200)).await;
        let thawed = Instant::now();
        (0..size).try_for_each(|node| primary.node_mut(node).resume())?;
        let guard = user.lock(NAMESPACE, "after").wait(TIMEOUT).acquire().await?;
        ensure!(
            thawed.elapsed() >= Duration::from_secs(2),
            "{size} nodes granted after {:?}",
            thawed.elapsed()
        );
        guard.release().await?;
    }
    Ok(())
}

/// A member that has not replayed its log yet rejects the successor in the same way as the early copy does here.
#[tokio::test]
async fn a_rejection_from_an_outdated_state_does_not_pause_the_notices() -> Result<()> {
    let mut primary = Cluster::start_secure(1, AccessMode::Enforced).await?;
    let scratch = Scratch::durable()?;
    let early = scratch.path().join("early");
    let current = scratch.path().join("current");
    let dir = primary.nodes()[0].data_dir().to_owned();
    primary.node_mut(0).stop().await?;
    ensure!(Command::new("cp").arg("-a").args([&dir, &early]).status().context("cp")?.success());
    primary.node_mut(0).start()?;
    put(&primary.admin()?, "key", "first").await?;
    let mut regions = Regions::following(primary).await?;
    regions.primary.node_mut(0).kill()?;
    regions.switch_and_drop_flags(&["--force"]).await?;

    std::fs::rename(&dir, &current)?;
    std::fs::rename(&early, &dir)?;
    regions.primary.node_mut(0).start()?;
    regions.wait_for_rejection().await?;
    regions.primary.node_mut(0).kill()?;
    std::fs::rename(&dir, &early)?;
    std::fs::rename(&current, &dir)?;
    regions.check_primary_returns_retired().await
}

#[tokio::test]
async fn a_forced_successor_grants_no_lock_beside_a_later_recovery_that_lacks_its_token() -> Result<()> {
    let mut regions = Regions::start().await?;
    let old = cluster_id(&regions.primary.admin()?).await?;
    regions.primary.node_mut(0).kill()?;
    regions.administer_standby(&switchover(&regions.standby.endpoints(), &["--force"])).await?;
    regions.standby.node_mut(0).kill()?;
    let dir = regions.primary.nodes()[0].data_dir().display().to_string();
    run(&Shell::without_endpoint()?, &["recover", "--data-dir", &dir, "--cluster-id", &old, "--force"])
        .await?;
    regions.primary.node_mut(0).start()?;
    put(&regions.primary.admin()?, "key", "recovered").await?;

    regions.standby.node_mut(0).start()?;
    regions.wait_for_rejection().await?;
    let lock = impatient(&regions.standby.admin()?).lock(NAMESPACE, "job").acquire().await;
    rejected(lock, "quiet-period")?;
    put(&regions.primary.admin()?, "key", "stays").await?;
    Ok(())
}

#[tokio::test]
async fn a_forced_successor_that_is_rolled_back_to_an_older_backup_still_retires_the_old_primary()
-> Result<()> {
    let mut regions = Regions::start().await?;
    let backup = regions.scratch.path().join("backup").display().to_string();
    let admin = regions.primary.shell()?.with_env("HOLDFAST_TOKEN", regions.primary.security().admin_token());
    run(&admin, &["backup", &backup]).await?;
    regions.primary.node_mut(0).kill()?;
    regions.administer_standby(&switchover(&regions.standby.endpoints(), &["--force"])).await?;

    let node = regions.standby.node_mut(0);
    node.kill()?;
    let dir = node.data_dir().display().to_string();
    // The second one replaces only the result of the first.
    for _ in 0..2 {
        let restore = ["restore", &backup, "--data-dir", &dir, "--force", "--quiet-period=auto"];
        run(&Shell::without_endpoint()?, &restore).await?;
    }
    node.set_args(Vec::new());
    node.start()?;
    put(&regions.standby.admin()?, "key", "new").await?;
    regions.check_primary_returns_retired().await
}

#[tokio::test]
async fn the_secret_of_a_standby_ends_with_its_role() -> Result<()> {
    let mut regions = Regions::start().await?;
    let admin = regions.primary.shell()?.with_env("HOLDFAST_TOKEN", regions.primary.security().admin_token());
    run(&admin, &["access", "binding", "rm", &regions.binding]).await?;
    wait_cause(&regions.standby.admin()?, "denied").await?;
    regions.primary.node_mut(0).kill()?;
    regions.standby.node_mut(0).restart()?;
    wait_cause(&regions.standby.admin()?, "unreachable").await?;
    regions.check_lacks_rights("has rejected this standby's token").await?;
    regions.switch_and_drop_flags(&["--force", "--ignore=rights"]).await?;
    regions.primary.node_mut(0).start()?;

    regions.wait_for_rejection().await?;
    put(&regions.primary.admin()?, "key", "still").await?;
    Ok(())
}

#[tokio::test]
async fn a_denial_is_forgotten_once_the_standby_follows_again() -> Result<()> {
    let mut regions = Regions::start().await?;
    let admin = regions.primary.shell()?.with_env("HOLDFAST_TOKEN", regions.primary.security().admin_token());
    run(&admin, &["access", "binding", "rm", &regions.binding]).await?;
    wait_cause(&regions.standby.admin()?, "denied").await?;
    regions.primary.bind("token:standby", "admin", None).await?;
    wait_caught_up(&regions.standby.admin()?).await?;
    regions.primary.node_mut(0).kill()?;
    regions.switch_and_drop_flags(&["--force"]).await?;
    regions.check_primary_returns_retired().await
}

#[tokio::test]
async fn a_notice_without_the_secret_changes_nothing() -> Result<()> {
    let regions = Regions::start().await?;
    let admin = regions.primary.admin()?;
    let id = cluster_id(&admin).await?;
    let anonymous =
        Client::builder(regions.primary.endpoints()).tls(regions.primary.security().tls()?).build()?;
    let mut notice = ReplacedNotice::new(id.clone(), SuccessorView::new("other".to_owned(), NodeId(7)));
    for secret in [None, Some(String::new()), Some("0".repeat(64))] {
        notice.secret = secret;
        ensure!(anonymous.notify_replaced(&notice).await?.value.needs_handover.as_ref() == Some(&id));
    }
    notice.cluster_id = "unrelated".to_owned();
    notice.outranked_below = Some(u64::MAX);
    ensure!(anonymous.notify_replaced(&notice).await?.value.needs_handover.is_none());
    put(&admin, "key", "still").await?;
    Ok(())
}

#[tokio::test]
async fn an_old_primary_is_retired_again_if_it_starts_from_a_copy_of_its_disk() -> Result<()> {
    let mut primary = Cluster::start(1).await?;
    let successor = following(&primary.endpoints(), &[]).await?;
    let scratch = Scratch::durable()?;
    let copy = scratch.path().join("copy");
    primary.node_mut(0).stop().await?;
    let dir = primary.nodes()[0].data_dir().to_owned();
    ensure!(Command::new("cp").arg("-a").args([&dir, &copy]).status().context("cp")?.success());
    primary.node_mut(0).start()?;
    wait_caught_up(&client(&successor)?).await?;
    let shell = Shell::without_endpoint()?;
    run(&shell, &switchover(&successor.endpoints(), &[])).await?;
    wait_ended(&primary, 0).await?;
    put(&client(&successor)?, "key", "new").await?;

    primary.node_mut(0).kill()?;
    std::fs::remove_dir_all(&dir)?;
    std::fs::rename(&copy, &dir)?;
    check_returns_retired(&mut primary).await?;
    check_value(&client(&successor)?, "key", "new").await
}

#[tokio::test]
async fn a_switch_takes_an_admin_token_from_its_request_and_replaces_only_the_named_cluster() -> Result<()> {
    let regions = Regions::start().await?;
    let admin = regions.primary.shell()?.with_env("HOLDFAST_TOKEN", regions.primary.security().admin_token());
    regions.primary.bind("token:standby", "backup", None).await?;
    run(&admin, &["access", "binding", "rm", &regions.binding]).await?;
    let standby = regions.standby.admin()?;
    wait_caught_up(&standby).await?;

    let mut request = SwitchoverRequest::default();
    let refusal = async |request: &SwitchoverRequest| {
        standby.switch_over(request).await.err().map(|error| error.to_string())
    };
    ensure!(refusal(&request).await.is_some_and(|why| why.contains("role admin")));
    request.primary_token = Some(regions.primary.security().admin_token().to_owned());
    request.cluster_id = Some("another".to_owned());
    ensure!(refusal(&request).await.is_some_and(|why| why.contains("no standby of cluster another")));
    request.cluster_id = Some(cluster_id(&regions.primary.admin()?).await?);
    ensure!(refusal(&request).await.is_some_and(|why| why.contains("--client-ca-file")));
    let own = regions.standby.security();
    own.replace_file(&own.client_ca_file(), regions.primary.security().client_ca().pem())?;
    request.dry_run = true;
    poll("the client CA to be loaded", TIMEOUT, async || match refusal(&request).await {
        Some(why) => Polled::NotYet(why),
        None => Polled::Ready(()),
    })
    .await?;
    request.dry_run = false;
    for _ in 0..2 {
        ensure!(standby.switch_over(&request).await?.value.predecessor.kept_sessions);
    }
    wait_ended(&regions.primary, 0).await
}

#[tokio::test]
async fn a_forced_switch_keeps_the_bindings_of_a_controller_which_a_standby_lists_only_as_stale() -> Result<()>
{
    let mut regions = Regions::start().await?;
    let binding = Binding {
        name: "tenant".to_owned(),
        role: "user".to_owned(),
        subjects: vec!["sa:shop/*".to_owned()],
        namespace: "shop".to_owned(),
        managed_by: Some("operator".to_owned()),
    };
    regions.primary.admin()?.put_record(&binding).await?;
    let standby = regions.standby.admin()?;
    let stale = standby.with_stale_reads();
    poll("the binding to arrive", TIMEOUT, async || match stale.list_records::<Binding>().await {
        Ok(listed) if listed.value.items.contains(&binding) => Polled::Ready(()),
        other => Polled::NotYet(format!("{other:?}")),
    })
    .await?;
    ensure!(!stale.list_namespaces(&ListQuery::default()).await?.value.items.is_empty());
    let confirmed = standby.with_deadline(Duration::from_millis(300)).list_records::<Binding>().await;
    ensure!(confirmed.is_err(), "a standby has passed its copy off as current");

    regions.primary.node_mut(0).kill()?;
    regions.administer_standby(&switchover(&regions.standby.endpoints(), &["--force"])).await?;
    ensure!(standby.list_records::<Binding>().await?.value.items.contains(&binding));
    Ok(())
}
