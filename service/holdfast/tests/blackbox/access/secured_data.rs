//! The data of a secured cluster is never served to an anonymous caller, however a node came by it.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdfast_api::client::WriteOptions;
use holdfast_tests::harness::{
    AccessMode, Binary, Cluster, Node, NodeOptions, Polled, Scratch, Security, Shell, poll,
};

const SECRET: &str = "a password of the secured cluster";
const TIMEOUT: Duration = Duration::from_secs(60);

/// The ways in which a node gets the data of a secured cluster.
#[derive(Debug, Clone, Copy)]
enum Way {
    Restart,
    /// The last start was by a release that records no mode, and only the log has the binding.
    RestartAfterUpgrade,
    /// Another node is given the volume.
    Adoption,
    Restore,
    RestoreOfEtcdSnapshot,
    /// A start in a weaker mode was refused for another reason.
    RefusedStart,
    Recovery,
    RecoveryAfterUpgrade,
    RecoveryFromBackup,
    NewStandby,
    RestartedStandby,
    Switch,
}

const WAYS: [Way; 12] = [
    Way::Restart,
    Way::RestartAfterUpgrade,
    Way::Adoption,
    Way::Restore,
    Way::RestoreOfEtcdSnapshot,
    Way::RefusedStart,
    Way::Recovery,
    Way::RecoveryAfterUpgrade,
    Way::RecoveryFromBackup,
    Way::NewStandby,
    Way::RestartedStandby,
    Way::Switch,
];

async fn put_secret(cluster: &Cluster) -> Result<()> {
    cluster
        .admin()?
        .put_config("default", "password", SECRET.to_owned(), "text/plain", &WriteOptions::default())
        .await?;
    Ok(())
}

fn standby_flags(primary: &Cluster) -> Vec<String> {
    vec![
        format!("--standby-of={}", primary.nodes()[0].tls_url()),
        format!("--standby-ca-file={}", primary.security().ca_file().display()),
        format!("--standby-token-file={}", primary.security().admin_token_file().display()),
    ]
}

async fn read_secret(http: &reqwest::Client, url: &str) -> Option<String> {
    let response =
        http.get(format!("{url}/v1/namespaces/default/config/password?consistency=stale")).send().await;
    response.ok()?.text().await.ok().filter(|text| text == SECRET)
}

async fn wait_serves(node: &Node, http: &reqwest::Client) -> Result<()> {
    let check = async || {
        read_secret(http, &node.api_url())
            .await
            .map_or_else(|| Polled::NotYet(node.log_tail()), Polled::Ready)
    };
    poll("the node to serve the secret", TIMEOUT, check).await.map(drop)
}

/// Reads from a node that was started, until it exits with advice.
async fn check_refuses(node: &mut Node, logged_before: usize) -> Result<()> {
    let http = holdfast_tests::harness::http_builder().build()?;
    let url = node.plain_url();
    let reading = async {
        while read_secret(&http, &url).await.is_none() {
            tokio::task::yield_now().await;
        }
    };
    let status = tokio::select! {
        () = reading => anyhow::bail!("it served the secret to an anonymous caller"),
        status = node.wait_exit(TIMEOUT) => status?,
    };
    let log = std::fs::read_to_string(node.log())?.split_off(logged_before);
    ensure!(status.code() == Some(2) && log.contains("is for a secured cluster"), "{status}: {log}");
    Ok(())
}

async fn check_does_not_start(node: &mut Node, args: Vec<String>) -> Result<()> {
    let logged = std::fs::read(node.log()).unwrap_or_default().len();
    node.set_args(args);
    node.start()?;
    check_refuses(node, logged).await
}

/// Returns a node without security settings that has, or is about to get, the data of a cluster. Also returns its other flags.
async fn prepare(way: Way, cluster: &mut Cluster, scratch: &Scratch) -> Result<(Node, Vec<String>)> {
    let security = cluster.security().clone();
    let shell = cluster.shell()?.with_env("HOLDFAST_TOKEN", security.admin_token());
    let offline = Shell::without_endpoint()?;
    let backup = scratch.path().join("backup").display().to_string();
    shell.text(&["backup", &backup])?;
    if matches!(way, Way::RestoreOfEtcdSnapshot) {
        cluster.wait_etcd().await?;
        let url = format!("https://{}/v3/maintenance/snapshot", cluster.nodes()[0].etcd_address());
        let parts =
            security.http(Some(security.admin_token()))?.post(url).body("{}").send().await?.text().await?;
        let mut snapshot = Vec::new();
        for line in parts.lines() {
            let part: serde_json::Value = serde_json::from_str(line)?;
            STANDARD.decode_vec(part["result"]["blob"].as_str().context("a blob")?, &mut snapshot)?;
        }
        std::fs::write(&backup, snapshot)?;
    }
    let id = shell.json(&["cluster", "status"])?["cluster_id"].as_str().context("a cluster id")?.to_owned();
    let binary = Binary::locate()?;
    let own_dir = cluster.nodes()[0].data_dir().to_owned();
    let folder = match way {
        Way::Restart
        | Way::RestartAfterUpgrade
        | Way::RefusedStart
        | Way::Recovery
        | Way::RecoveryAfterUpgrade => own_dir.parent().context("a parent")?,
        Way::Adoption
        | Way::Restore
        | Way::RestoreOfEtcdSnapshot
        | Way::RecoveryFromBackup
        | Way::NewStandby
        | Way::RestartedStandby
        | Way::Switch => scratch.path(),
    };
    let node = || Node::new(&binary, folder, "n0", NodeOptions::default());
    let dir = node()?.data_dir().display().to_string();

    if matches!(way, Way::RestartAfterUpgrade | Way::RecoveryAfterUpgrade) {
        cluster.bind("token:app", "user", None).await?;
        std::fs::remove_file(own_dir.join("ACCESS"))?;
    }
    if matches!(way, Way::RestartedStandby | Way::Switch) {
        let mut standby = node()?;
        standby.secure(&security, AccessMode::Enforced);
        standby.set_args(standby_flags(cluster));
        standby.start()?;
        wait_serves(&standby, &security.http(Some(security.admin_token()))?).await?;
        if matches!(way, Way::Switch) {
            shell.text(&["standby", "switchover", &standby.tls_url()])?;
        }
    }
    if !matches!(way, Way::NewStandby) {
        cluster.kill_all()?;
    }
    match way {
        Way::Restart | Way::RestartAfterUpgrade | Way::Switch => {}
        Way::NewStandby | Way::RestartedStandby => return Ok((node()?, standby_flags(cluster))),
        Way::Adoption => ensure!(Command::new("cp").arg("-aT").arg(&own_dir).arg(&dir).status()?.success()),
        Way::RefusedStart => {
            let mut refused = node()?;
            refused.secure(&security, AccessMode::Permissive);
            refused.set_args(vec!["--cluster-id=another".to_owned()]);
            // The cluster of a former standby is checked last.
            std::fs::write(own_dir.join("WAS_STANDBY"), "")?;
            refused.start()?;
            ensure!(refused.wait_exit(TIMEOUT).await?.code() == Some(12));
        }
        Way::Restore | Way::RestoreOfEtcdSnapshot => {
            drop(offline.text(&["restore", &backup, "--data-dir", &dir, "--quiet-period", "0s"])?)
        }
        Way::Recovery | Way::RecoveryAfterUpgrade => {
            drop(offline.text(&["recover", "--data-dir", &dir, "--cluster-id", &id])?)
        }
        Way::RecoveryFromBackup => {
            offline.text(&["recover", "--data-dir", &dir, "--cluster-id", &id, "--from-backup", &backup])?;
        }
    }
    Ok((node()?, Vec::new()))
}

#[tokio::test]
async fn no_way_of_starting_secured_data_without_its_settings_serves_it() -> Result<()> {
    for way in WAYS {
        let check = async {
            // It has no binding, so only the recorded mode says that it is secured.
            let has_etcd = matches!(way, Way::RestoreOfEtcdSnapshot);
            let options = if has_etcd { NodeOptions::default().with_etcd() } else { NodeOptions::default() };
            let security = Security::generate()?;
            let mut cluster =
                Cluster::start_secured(&Binary::locate()?, 1, AccessMode::Enforced, &security, &options)
                    .await?;
            put_secret(&cluster).await?;
            let scratch = Scratch::new()?;
            let (mut node, flags) = prepare(way, &mut cluster, &scratch).await?;
            check_does_not_start(&mut node, flags.clone()).await?;
            check_does_not_start(&mut node, [&flags[..], &["--access=open".to_owned()]].concat()).await?;

            // The refusals have cost nothing.
            let security = cluster.security();
            node.secure(security, AccessMode::Enforced);
            node.set_args(flags);
            node.start()?;
            wait_serves(&node, &security.http(Some(security.admin_token()))?).await
        };
        check.await.with_context(|| format!("{way:?}"))?;
    }
    Ok(())
}

#[tokio::test]
async fn only_permissive_and_then_an_explicit_open_lower_the_mode_of_data_and_of_its_backups() -> Result<()> {
    let mut cluster = Cluster::start_secure(1, AccessMode::Enforced).await?;
    put_secret(&cluster).await?;
    cluster.bind("token:app", "user", None).await?;
    cluster.restart_in(0, AccessMode::Permissive).await?;
    cluster.kill_all()?;
    let folder = cluster.nodes()[0].data_dir().parent().context("a parent")?;
    let mut node = Node::new(&Binary::locate()?, folder, "n0", NodeOptions::default())?;
    check_does_not_start(&mut node, Vec::new()).await?;

    let anonymous = holdfast_tests::harness::http_builder().build()?;
    for args in [vec!["--access=open".to_owned()], Vec::new()] {
        node.set_args(args);
        node.restart()?;
        wait_serves(&node, &anonymous).await?;
    }

    // The binding that is left does not count against the record.
    let scratch = Scratch::new()?;
    let mut restored = Node::new(&Binary::locate()?, scratch.path(), "restored", NodeOptions::default())?;
    let [backup, dir] =
        [&scratch.path().join("backup"), restored.data_dir()].map(|path| path.display().to_string());
    let shell = Shell::at(&[node.api_url()])?;
    shell.text(&["backup", "--stale", &backup])?;
    shell.text(&["restore", &backup, "--data-dir", &dir, "--copy"])?;
    restored.start()?;
    wait_serves(&restored, &anonymous).await
}

#[tokio::test]
async fn an_open_standby_exits_when_its_primary_becomes_enforced() -> Result<()> {
    let mut cluster = Cluster::start_secure(1, AccessMode::Permissive).await?;
    let scratch = Scratch::new()?;
    let options = NodeOptions { args: standby_flags(&cluster), env: Vec::new() };
    let mut standby = Node::new(&Binary::locate()?, scratch.path(), "standby", options)?;
    check_does_not_start(&mut standby, standby_flags(&cluster)).await?;
    let logged = std::fs::read(standby.log())?.len();
    standby.set_args([standby_flags(&cluster), vec!["--access=open".to_owned()]].concat());
    standby.start()?;
    let client = holdfast_api::client::Client::new([standby.api_url()])?;
    poll("the standby to follow", TIMEOUT, async || match client.cluster_health().await {
        Ok(health) if health.value.standby.as_ref().is_some_and(|view| view.complete_as_of.is_some()) => {
            Polled::Ready(())
        }
        other => Polled::NotYet(format!("{other:?}")),
    })
    .await?;

    cluster.restart_in(0, AccessMode::Enforced).await?;
    put_secret(&cluster).await?;
    check_refuses(&mut standby, logged).await
}

#[tokio::test]
async fn a_permissive_standby_does_not_follow_an_enforced_primary() -> Result<()> {
    let primary = Cluster::start_secure(1, AccessMode::Enforced).await?;
    put_secret(&primary).await?;
    let options = NodeOptions { args: standby_flags(&primary), env: Vec::new() };
    let standby =
        Cluster::launch_secured(&Binary::locate()?, 1, AccessMode::Permissive, primary.security(), &options)
            .await?;
    let client = standby.admin()?;
    poll("the standby to name the cause", TIMEOUT, async || match client.cluster_health().await {
        Ok(health)
            if health
                .value
                .standby
                .as_ref()
                .is_some_and(|view| view.cause.as_deref() == Some("access-mode")) =>
        {
            Polled::Ready(())
        }
        other => Polled::NotYet(format!("{other:?}")),
    })
    .await?;
    let anonymous = holdfast_tests::harness::http_builder().build()?;
    ensure!(read_secret(&anonymous, &standby.nodes()[0].plain_url()).await.is_none());
    Ok(())
}
