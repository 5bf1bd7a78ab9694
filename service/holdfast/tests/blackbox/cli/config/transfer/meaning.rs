//! The files that `config sync` writes keep the meaning and the privacy of their keys.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use anyhow::{Result, ensure};
use holdfast_tests::harness::{Scratch, Shell};
use serde_json::{Value, json};

use super::layers::config;
use super::sync::{Running, contains};
use crate::cli::config::{FAILED, NOT_FOUND, node, put, text, with_input};

/// Runs a command that must succeed, and returns its notices and warnings.
fn warnings(shell: &Shell, line: &str, input: &str) -> Result<String> {
    let output = with_input(shell, &config(line), input.as_bytes())?;
    ensure!(output.status.success(), "{line}: {output:?}");
    Ok(String::from_utf8(output.stderr)?)
}

#[tokio::test]
async fn an_edit_or_a_layer_keeps_the_meaning_or_causes_a_warning() -> Result<()> {
    let (_cluster, shell) = node().await?;
    warnings(&shell, "import --prefix a/", r#"{"on": true, "n": 1, "s": "1", "l": [1], "m": {"x/y": "a"}}"#)?;
    for edit in ["a/on false", "a/n 2", "a/s 2", "a/l [2,3]", "a/m/x/y b"] {
        assert_eq!(warnings(&shell, &format!("put {edit}"), "")?, "");
    }
    let exported: Value = shell.text(&config("export a/ --format json"))?.parse()?;
    assert_eq!(exported, json!({"on": false, "n": 2, "s": "2", "l": [2, 3], "m": {"x/y": "b"}}));

    let profiles = "h[0]=a\nh[1]=b\n#---\nspring.config.activate.on-profile=p\nh[0]=c\n";
    warnings(&shell, "import --format properties --prefix one/ --profile p", profiles)?;
    assert_eq!(shell.text(&config("export one/ --format properties"))?, "h[0]=c\n");
    for (line, input, warning) in [
        ("put a/n two", "", "becomes a string"),
        ("import --format properties --prefix b/ --profile p=c/", profiles, "goes to"),
        ("export b/ c/ --format properties", "", "b/h[1]"),
        ("put c/M.x-y z --ttl 1h", "", ""),
        ("release create a/ c/", "", "one setting in two layers"),
        ("release create a/ c/", "", "never expires"),
        ("release rollout c/ --pause 1m", "", "current at once"),
        ("put e/on maybe", "", ""),
        ("export a/ e/ --format yaml", "", "\"e/on\" is a string"),
        ("export b/ c/ --release v1 --format yaml", "", "nothing comes from \"b/\""),
        ("import --prefix d/", r#"{"routes": {"/api": 1, "/*": 2}}"#, "sorted by name"),
        ("secret add routes", "", "no key starts with"),
    ] {
        let printed = warnings(&shell, line, input)?;
        ensure!(printed.contains(warning), "{line}: {printed}");
    }
    put(&shell, "e/on", "true")?;
    let layered: Value = shell.text(&config("export a/ e/ --format json"))?.parse()?;
    assert_eq!(layered["on"], true);
    ensure!(shell.refusal(NOT_FOUND, &config("release rollout c/ --wait 5m"))?.contains("--wait=5m"));

    warnings(&shell, "schema set c/ - --values tree", r#"{"required": ["on"]}"#)?;
    ensure!(shell.refusal(FAILED, &config("release create c/ --no-base"))?.contains("required"));
    warnings(&shell, "release create a/ c/", "").map(drop)
}

#[tokio::test]
async fn secret_files_are_private_and_a_new_key_renames_no_variable() -> Result<()> {
    let (mut cluster, shell) = node().await?;
    let scratch = Scratch::new()?;
    let root = text(scratch.path())?;
    let mode = |name: &str| anyhow::Ok(fs::metadata(scratch.path().join(name))?.permissions().mode() & 0o777);
    let sync =
        |rest: &str| shell.text(&config(&format!("sync app/ --once --cache {root}/cache {root}/{rest}")));
    put(&shell, "test/http_proxy", "p")?;
    put(&shell, "test/db/password", "s")?;
    shell.text(&config("secret add test/db/"))?;
    shell.text(&config("promote test/ app/ --include-secrets"))?;
    fs::write(scratch.path().join("plain"), "")?;
    sync("files")?;
    assert_eq!([mode("files/http_proxy")?, mode("files/db/password")?], [mode("plain")?, 0o600]);
    sync("files --mode 460")?;
    assert_eq!([mode("files/http_proxy")?, mode("files/db/password")?], [0o460; 2]);
    put(&shell, "prod/db/password", "t")?;
    shell.text(&config(&format!("sync app/ prod/ {root}/layers --once")))?;
    shell.text(&config(&format!("export app/ prod/ --format dir --to {root}/export")))?;
    assert_eq!([mode("layers/db/password")?, mode("export/db/password")?], [0o600; 2]);
    shell.text(&config("release create app/ prod/"))?;
    ensure!(shell.text(&config("secret list"))?.contains("prod/db/"));
    shell.text(&config("release rollout prod/"))?;
    put(&shell, "prod/db/password", "leaked")?;
    let diff = String::from_utf8(shell.run(&config("release diff prod/"))?.stdout)?;
    ensure!(diff.contains("db/password") && !diff.contains("leaked"), "{diff}");
    cluster.node_mut(0).stop().await?;
    sync("one --file a.env")?;
    assert_eq!(mode("one/a.env")?, 0o600);
    assert_eq!(fs::read_to_string(scratch.path().join("one/a.env"))?, "DB_PASSWORD=s\nhttp_proxy=p\n");
    Ok(())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn twenty_quick_edits_cause_one_reload() -> Result<()> {
    let (_cluster, shell) = node().await?;
    let scratch = Scratch::new()?;
    let [folder, log, reloads] = ["conf", "log", "reloads"].map(|name| scratch.path().join(name));
    put(&shell, "app/n", "first,")?;
    let reload = format!("cat {}/n >>{}", text(&folder)?, text(&reloads)?);
    let _sync =
        Running::sync(&shell, &folder, &log, &["--settle", "3s", "--exec", "--", "sh", "-c", &reload])?;
    contains(&reloads, "first").await?;
    (1..=20).try_for_each(|edit| put(&shell, "app/n", &edit.to_string()).map(drop))?;
    contains(&reloads, "20").await?;
    assert_eq!(fs::read_to_string(reloads)?, "first,20");
    Ok(())
}
