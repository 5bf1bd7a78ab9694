//! Releases with real consumers.

use std::sync::Arc;

use anyhow::{Result, ensure};
use holdfast_api::access::{Resource, Role, Rule, Verb};
use holdfast_api::client::Client;
use holdfast_tests::harness::{AccessMode, Cluster, Scratch, Shell};

use super::layers::config;
use super::sync::{Running, contains};
use crate::cli::config::{CONFLICT, FAILED, node, put, text, with_input};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: make test-all"]
async fn a_broken_release_reaches_only_its_first_step_and_consumers_start_without_the_cluster() -> Result<()>
{
    let (mut cluster, shell) = node().await?;
    let scratch = Scratch::new()?;
    let [folder, log, cache] = ["conf", "log", "cache"].map(|name| scratch.path().join(name));
    let release = |color: &str, steps: &str| {
        put(&shell, "app/color", color)?;
        shell.text(&config("release create app/"))?;
        anyhow::Ok(shell.run(&config(&format!("release rollout app/ --wait=1m{steps}")))?.status.code())
    };
    assert_eq!(release("green", "")?, Some(0));
    let _sync = Running::sync(
        &shell,
        &folder,
        &log,
        &["--released", "--label", "a=b", "--check", "grep -v broken {}/color"],
    )?;
    let source = Client::new(cluster.endpoints())?.config("default", ["app"]).released(true).cache(&cache);
    let mut seen = String::new();
    let live = source
        .clone()
        .live(move |config| {
            seen += config.text("color").ok_or("no color")?;
            Ok::<_, &str>(seen.clone())
        })
        .await?;
    shell.text(&config("release status app/ --wait=1m --consumers 2"))?;

    assert_eq!(release("broken", " --step a=b")?, Some(FAILED));
    assert_eq!(std::fs::read_to_string(folder.join("color"))?, "green");
    assert_eq!(release("blue", " --step a=b --step 50% --pause 0")?, Some(0));
    assert_eq!(*live.get(), "greenblue");
    ensure!(shell.refusal(CONFLICT, &config("erase app/color"))?.contains("release"));
    shell.refusal(CONFLICT, &config("release rm app/ v3"))?;
    shell.refusal(CONFLICT, &config("release create app/ --name v3"))?;
    shell.refusal(CONFLICT, &config("release abort app/"))?;
    shell.text(&config("release rm app/ v2"))?;
    shell.text(&config("release rollback app/"))?;
    contains(&folder.join("color"), "green").await?;
    shell.text(&config("release status app/ --wait=1m"))?;
    assert_eq!(shell.text(&config("exec app/ --released -- printenv COLOR"))?, "green\n");

    cluster.node_mut(0).stop().await?;
    let cached = source.live(|config| config.release.clone().ok_or("no release")).await?;
    assert_eq!(cached.get(), Arc::new("v1".to_owned()));
    assert_eq!(
        shell.text(&config(&format!("exec app/ --released --cache {} -- printenv COLOR", text(&cache)?)))?,
        "green\n"
    );
    Ok(())
}

#[tokio::test]
async fn editing_and_publishing_are_separate_rights_and_a_release_reveals_no_other_layer() -> Result<()> {
    let cluster = Cluster::start_secure(1, AccessMode::Enforced).await?;
    let rules = vec![Rule { verb: Verb::Publish, resource: Resource::Keys, name: "app/*".to_owned() }];
    cluster.put_record(&Role { name: "publisher".to_owned(), rules, managed_by: None }).await?;
    let shell_of = async |role| {
        let shell = Shell::at(&cluster.endpoints())?
            .with_env("HOLDFAST_CA_FILE", text(&cluster.security().ca_file())?);
        anyhow::Ok(
            shell.with_env("HOLDFAST_TOKEN", &cluster.token_with_role(role, role, Some("default")).await?),
        )
    };
    let user = shell_of("user").await?;
    let publisher = shell_of("publisher").await?;
    let owner = shell_of("owner").await?;
    for (shell, line, lacks) in [
        (&user, "put app/a 1", ""),
        (&user, "put base/b 1", ""),
        (&publisher, "put app/a 2", "write"),
        (&user, "release create app/", "publish"),
        (&publisher, "release create base/ app/", "read"),
        (&publisher, "release create app/", ""),
        (&user, "release rollout app/", "publish"),
        (&owner, "release create base/ app/", ""),
        (&publisher, "release rollout app/ --wait=1m", ""),
        (&publisher, "export app/ --release v2 --format yaml", "read"),
        (&publisher, "exec app/ --released -- true", "read"),
    ] {
        let output = shell.run(&config(line))?;
        let is_denied = String::from_utf8_lossy(&output.stderr).contains(&format!("lacks {lacks}"));
        ensure!(
            output.status.success() == lacks.is_empty() && is_denied != lacks.is_empty(),
            "{line}: {output:?}"
        );
    }
    Ok(())
}

#[tokio::test]
async fn a_release_keeps_its_base_layer_and_secret_marks_follow_overrides_and_exports() -> Result<()> {
    let (_cluster, shell) = node().await?;
    put(&shell, "base/password", "one")?;
    put(&shell, "app/password", "two")?;
    for line in ["secret add base/password", "release create base/ app/"] {
        shell.text(&config(line))?;
    }
    let layers = |line| anyhow::Ok(shell.json(&config(line))?["prefixes"].to_string());
    assert_eq!(layers("release create app/")?, r#"["base/","app/"]"#);
    assert_eq!(layers("release create app/ --no-base")?, r#"["app/"]"#);

    shell.text(&["namespace", "create", "copy"])?;
    let export = shell.text(&config("export app/"))?;
    ensure!(with_input(&shell, &config("import -n copy"), export.as_bytes())?.status.success());
    ensure!(shell.text(&config("secret list -n copy"))?.contains("app/password"));
    Ok(())
}
