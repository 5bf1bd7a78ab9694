//! The commands that destroy data for good: their previews and questions, and the causes of their errors.

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::{node, put};

#[tokio::test]
async fn nothing_is_destroyed_by_a_dry_run_a_declined_question_or_a_size_without_a_unit() -> Result<()> {
    let (_cluster, shell) = node().await?;
    for value in ["one", "two", "six"] {
        put(&shell, "app/key", value)?;
    }
    shell.text(&["config", "release", "create", "app/", "--name", "first"])?;
    ensure!(shell.refusal(2, &["config", "retention", "--bytes", "64"])?.contains("such as 64MiB"));
    shell.text(&["config", "release", "rollout", "app/", "first"])?;
    for flag in ["--dry-run", "--yes"] {
        shell.refusal(4, &["config", "release", "rm", "app/", "first", flag])?;
        shell.refusal(3, &["config", "release", "rm", "app/", "missing", flag])?;
    }
    let state = || {
        let versions = shell.text(&["config", "history", "app/key"])?.lines().count();
        let releases = shell
            .json(&["config", "release", "rm", "app/", "*", "--force", "--dry-run"])?
            .as_array()
            .map(Vec::len);
        anyhow::Ok((versions, releases, shell.json(&["config", "retention"])?))
    };
    for (command, loss) in [
        (&["config", "retention", "--bytes", "10B"][..], "delete 1 earlier version (10 B)"),
        (&["config", "erase", "app/key"], "erase 2 past values"),
        (&["config", "release", "rm", "app/", "*", "--force"], "delete these releases of \"app/\": first"),
    ] {
        let before = state()?;
        let preview = shell.text(&[command, &["--dry-run"]].concat())?;
        ensure!(preview.contains(&format!("would {loss}")), "{preview}");
        let declined = shell.terminal_typing(command, "\n")?;
        ensure!(
            declined.code == Some(2) && declined.text.contains(&format!("This will {loss}")),
            "{}",
            declined.text
        );
        ensure!(state()? == before);
        ensure!(shell.terminal_typing(command, "y\n")?.code == Some(0) && state()? != before);
        shell.text(&["config", "retention", "--reset"])?;
    }
    Ok(())
}

#[tokio::test]
async fn a_large_erasure_goes_in_small_entries_and_counts_as_its_preview_does() -> Result<()> {
    let (cluster, shell) = node().await?;
    let url = cluster.nodes()[0].api_url() + "/v1/namespaces/default/batch";
    for value in ["a", "b", "c", "d"] {
        let puts: Vec<_> =
            (0..500).map(|key| json!({ "key": format!("app/{key}"), "value": value })).collect();
        cluster.http().post(&url).json(&json!({ "put": puts })).send().await?.error_for_status()?;
    }
    shell.text(&["config", "rm", "app/7"])?;
    let before = cluster.metric(0, "holdfast_raft_applied_index").await?;
    for (flag, erased) in [("--dry-run", 1_501), ("--yes", 1_501), ("--dry-run", 0)] {
        let result = shell.json(&["config", "erase", "--prefix", "app/", flag])?;
        ensure!(result == json!({ "erased": erased, "existing": 499 }), "{flag}: {result}");
    }
    cluster
        .wait_metric_above(0, "holdfast_raft_applied_index", before + 7.0, std::time::Duration::from_secs(5))
        .await?;
    Ok(())
}

#[tokio::test]
async fn errors_that_share_a_code_name_their_cause() -> Result<()> {
    let (cluster, shell) = node().await?;
    put(&shell, "app/key", "released")?;
    shell.text(&["config", "release", "create", "app/", "--name", "first"])?;
    put(&shell, "app/key", "newer")?;
    for (path, body, code, cause) in [
        ("releases", json!({ "prefixes": ["app/"], "name": "first" }), "revision-mismatch", "release-exists"),
        ("releases", json!({ "prefixes": ["none/"] }), "key-not-found", "prefix-empty"),
        ("erase", json!({ "key": "app/key", "dry_run": true }), "revision-mismatch", "value-in-release"),
    ] {
        let url = format!("{}/v1/namespaces/default/{path}", cluster.nodes()[0].api_url());
        let problem: Value = cluster.http().post(url).json(&body).send().await?.json().await?;
        ensure!(problem["code"] == code && problem["cause"] == cause, "{problem}");
    }
    Ok(())
}
