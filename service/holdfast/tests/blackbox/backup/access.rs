//! A restore of a secured cluster does not bring back credentials that may have been revoked since the backup.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_api::access::Binding;
use holdfast_tests::harness::{AccessMode, Binary, Cluster, Node, NodeOptions, Polled, Scratch, Shell, poll};

#[tokio::test]
async fn a_restore_suspends_static_tokens_drops_managed_bindings_and_lists_the_others() -> Result<()> {
    check_access_after(&["restore"]).await
}

#[tokio::test]
async fn a_recovery_from_a_backup_does_the_same() -> Result<()> {
    check_access_after(&["recover", "--cluster-id", "lost", "--from-backup"]).await
}

async fn check_access_after(command: &[&str]) -> Result<()> {
    let mut cluster = Cluster::start_secure(1, AccessMode::Enforced).await?;
    let old_shell = cluster.shell()?.with_env("HOLDFAST_TOKEN", cluster.security().admin_token());
    // The next token is dated after this, most likely in the same second.
    old_shell.text(&["access", "revoke", "token:nightly"])?;
    let token = cluster.create_token("nightly").await?;
    let other = cluster.create_token("other").await?;
    let kept = cluster.bind("token:nightly", "backup", None).await?;
    let managed = Binding {
        name: "tenant".to_owned(),
        role: "user".to_owned(),
        subjects: vec!["sa:billing/*".to_owned()],
        namespace: "default".to_owned(),
        managed_by: Some("holdfast-operator".to_owned()),
    };
    cluster.put_record(&managed).await?;

    let scratch = Scratch::durable()?;
    let mut node = Node::new(&Binary::locate()?, scratch.path(), "r0", NodeOptions::default())?;
    let backup = scratch.path().join("backup");
    let data_dir = node.data_dir().to_owned();
    let backup = backup.to_str().context("a path")?;
    let data_dir = data_dir.to_str().context("a path")?;
    cluster.shell()?.with_env("HOLDFAST_TOKEN", &token).text(&["backup", backup])?;
    cluster.kill_all()?;
    let output = Shell::without_endpoint()?.text(&[command, &[backup, "--data-dir", data_dir]].concat())?;
    ensure!(output.contains("tokens    2 suspended"), "{output}");
    ensure!(output.contains("bindings  1 restored") && !output.contains("sa:billing"), "{output}");
    ensure!(output.contains(&format!("{kept}: backup in all namespaces for token:nightly\n")), "{output}");

    let security = cluster.security();
    node.secure(security, AccessMode::Enforced);
    node.start()?;
    let admin = security.http(Some(security.admin_token()))?;
    let url = node.api_url();
    let bindings = poll("the restored node to serve", Duration::from_secs(60), async || {
        match admin.get(format!("{url}/v1/access/bindings")).send().await {
            Ok(response) if response.status() == 200 => Polled::Ready(response),
            other => Polled::NotYet(format!("{other:?}")),
        }
    });
    let bindings = bindings.await.with_context(|| node.describe())?.text().await?;
    ensure!(bindings.contains("token:nightly") && !bindings.contains("sa:billing"), "{bindings}");

    let shell = old_shell.with_env("HOLDFAST_ENDPOINT", &url);
    let as_holder = |token: &str| shell.clone().with_env("HOLDFAST_TOKEN", token);
    let refusal = as_holder(&token).refusal(6, &["whoami"])?;
    ensure!(refusal.contains("holdfast access token resume nightly"), "{refusal}");
    ensure!(shell.text(&["cluster", "health"])?.contains("a restore has suspended, 2 in all"));
    let listed = shell.run(&["access", "token", "resume"])?;
    ensure!(
        listed.status.code() == Some(2)
            && String::from_utf8(listed.stdout)?.matches("(suspended)").count() == 2
    );
    shell.refusal(3, &["access", "token", "resume", "other", "mistyped"])?;
    shell.text(&["access", "token", "resume", "nightly"])?;
    as_holder(&token).text(&["whoami"])?;
    as_holder(&other).refusal(6, &["whoami"])?;
    shell.text(&["access", "token", "resume", "--all"])?;
    as_holder(&other).text(&["whoami"])?;
    shell.text(&["access", "token", "resume"]).map(drop)
}
