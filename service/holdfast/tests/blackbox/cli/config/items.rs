//! `config get`, `put`, `rm` and `list`.

use anyhow::{Result, ensure};
use holdfast_tests::harness::Scratch;

use super::{CONFLICT, NOT_FOUND, USAGE, bytes, keys, node, put, text, with_input};

#[tokio::test]
async fn a_value_comes_back_byte_for_byte() -> Result<()> {
    let (_cluster, shell) = node().await?;
    let scratch = Scratch::new()?;
    let file = scratch.path().join("icon.png");
    let icon: Vec<u8> = (0..=255).collect();
    std::fs::write(&file, &icon)?;

    let screen = shell.screen(&["config", "put", "app/icon", "-f", text(&file)?])?;
    ensure!(screen.starts_with("app/icon created at revision "), "{screen}");
    ensure!(bytes(&shell, &["config", "get", "app/icon"])? == icon);
    let item = shell.json(&["config", "get", "app/icon"])?;
    ensure!(item["content_type"] == "image/png" && item["value_base64"].is_string(), "{item}");
    ensure!(item == shell.yaml(&["config", "get", "app/icon"])?);

    let output = with_input(&shell, &["config", "put", "app/settings.json", "-"], b"{\"a\": 1}\n")?;
    ensure!(output.status.success(), "{output:?}");
    ensure!(shell.screen(&["config", "get", "app/settings.json"])? == "{\"a\": 1}\n");
    let item = shell.json(&["config", "get", "app/settings.json"])?;
    ensure!(item["content_type"] == "application/json" && item["value"] == "{\"a\": 1}\n", "{item}");

    // `get` matches the exact key, not a prefix.
    put(&shell, "app/icon2", "x")?;
    let stderr = shell.refusal(NOT_FOUND, &["config", "get", "app/ico", "-o", "json"])?;
    ensure!(stderr.contains("app/ico") && stderr.contains("config list"), "{stderr}");
    shell.refusal(NOT_FOUND, &["config", "get", "app/ico"])?;
    Ok(())
}

#[tokio::test]
async fn an_earlier_value_can_be_read() -> Result<()> {
    let (_cluster, shell) = node().await?;
    let blue = put(&shell, "app/color", "blue")?;
    let then = blue.to_string();
    put(&shell, "app/color", "red")?;
    ensure!(shell.text(&["config", "get", "app/color"])? == "red");
    ensure!(shell.text(&["config", "get", "app/color", "--at", &then])? == "blue");
    let item = shell.json(&["config", "get", "app/color", "--at", &then])?;
    ensure!(item["value"] == "blue" && item["mod_revision"] == blue, "{item}");
    let list = shell.json(&["config", "list", "--values", "--at", &then])?;
    ensure!(list["revision"] == blue && list["items"][0]["value"] == "blue", "{list}");
    shell.refusal(super::FAILED, &["config", "get", "app/color", "--at", "999999999"])?;
    Ok(())
}

#[tokio::test]
async fn a_write_happens_only_under_its_conditions() -> Result<()> {
    let (_cluster, shell) = node().await?;
    let first = put(&shell, "app/color", "blue")?.to_string();
    let stderr = shell.refusal(CONFLICT, &["config", "put", "app/color", "red", "--create"])?;
    ensure!(stderr.contains("revision-mismatch"), "{stderr}");
    let second = shell.json(&["config", "put", "app/color", "red", "--if-match", &first])?;
    ensure!(second["created"] == false, "{second}");
    shell.refusal(CONFLICT, &["config", "put", "app/color", "green", "--if-match", &first])?;
    let stale = ["config", "put", "app/color", "green", "--guard", "lock=jobs,token=1"];
    ensure!(shell.refusal(CONFLICT, &stale)?.contains("stale-token"));
    ensure!(shell.text(&["config", "get", "app/color"])? == "red");

    shell.refusal(CONFLICT, &["config", "rm", "app/color", "--if-match", &first])?;
    let second = second["mod_revision"].to_string();
    let screen = shell.screen(&["config", "rm", "app/color", "--if-match", &second])?;
    ensure!(screen == "app/color deleted\n", "{screen}");
    ensure!(shell.text(&["config", "rm", "app/color", "-o", "json"])?.is_empty());
    shell.refusal(NOT_FOUND, &["config", "get", "app/color"])?;

    // A key that does not exist is not reported as deleted, and its conditions still apply.
    let warning = shell.refusal(0, &["config", "rm", "app"])?;
    ensure!(
        warning == "warning: key app in namespace default does not exist; nothing was deleted\n",
        "{warning}"
    );
    shell.refusal(CONFLICT, &["config", "rm", "app", "--if-match", &first])?;
    shell.refusal(CONFLICT, &["config", "rm", "app", "--guard", "lock=jobs,token=1"])?;
    put(&shell, "app/size", "1")?;
    let warning = shell.refusal(0, &["config", "rm", "app"])?;
    ensure!(warning.contains("`holdfast config list app/ -n default`"), "{warning}");
    ensure!(shell.text(&["config", "get", "app/size"])? == "1");
    Ok(())
}

#[tokio::test]
async fn list_shows_keys_and_optionally_values() -> Result<()> {
    let (_cluster, shell) = node().await?;
    put(&shell, "app/color", "blue\u{1b}[31m")?;
    put(&shell, "app/text", "first\nsecond")?;
    put(&shell, "jobs/a", "1")?;
    let screen = shell.screen(&["config", "list", "app/"])?;
    ensure!(screen.starts_with("KEY ") && screen.contains("app/color") && !screen.contains("jobs/a"));
    ensure!(!screen.contains("blue"), "{screen}");
    let screen = shell.screen(&["config", "list", "--values"])?;
    ensure!(screen.contains(r"blue\u{1b}[31m") && screen.contains("first…"), "{screen}");
    let list = shell.json(&["config", "list"])?;
    ensure!(keys(&list) == ["app/color", "app/text", "jobs/a"], "{list}");
    ensure!(list["items"][0].get("value").is_none(), "{list}");
    let screen = shell.screen(&["config", "list", "/app/"])?;
    ensure!(screen.contains("matches nothing") && screen.contains("did you mean app/?"), "{screen}");
    shell.refusal(NOT_FOUND, &["config", "list", "-n", "nowhere"])?;
    Ok(())
}

#[tokio::test]
async fn managed_by_lasts_until_the_next_write() -> Result<()> {
    let (_cluster, shell) = node().await?;
    shell.text(&["config", "put", "app/color", "blue", "--managed-by", "git"])?;
    ensure!(shell.json(&["config", "get", "app/color"])?["managed_by"] == "git");
    let screen = shell.screen(&["config", "list"])?;
    ensure!(screen.lines().any(|line| line.starts_with("app/color") && line.ends_with("git")), "{screen}");
    put(&shell, "app/color", "red")?;
    ensure!(shell.json(&["config", "get", "app/color"])?.get("managed_by").is_none());
    Ok(())
}

#[tokio::test]
async fn an_ephemeral_key_is_deleted_with_its_session() -> Result<()> {
    let (cluster, shell) = node().await?;
    let client = holdfast_api::client::Client::new(cluster.endpoints())?;
    let request = holdfast_api::sessions::SessionRequest { ttl_ms: Some(600_000), ..Default::default() };
    client.put_session("alice", &request).await?;
    shell.text(&["config", "put", "up/alice", "1", "--session", "alice"])?;
    ensure!(shell.json(&["config", "get", "up/alice"])?["session"] == "alice");
    let screen = shell.screen(&["config", "list"])?;
    ensure!(screen.contains("session alice"), "{screen}");
    shell.text(&["session", "end", "alice"])?;
    shell.refusal(NOT_FOUND, &["config", "get", "up/alice"])?;
    shell.refusal(NOT_FOUND, &["config", "put", "up/alice", "1", "--session", "alice"])?;
    Ok(())
}

#[tokio::test]
async fn a_wrong_command_line_writes_nothing() -> Result<()> {
    let (_cluster, shell) = node().await?;
    for (args, explanation) in [
        (&["config", "put", "a"] as &[&str], "<VALUE"),
        (&["config", "put", "a", "b", "-f", "c"], "cannot be used with"),
        (&["config", "put", "a", "b", "--create", "--if-match", "1"], "cannot be used with"),
        (&["config", "put", "a", "b", "--guard", "jobs:1"], "lock=<name>"),
        (&["config", "put", "a", "-f", "/no/such/file"], "/no/such/file"),
        (&["config", "put", "a//b", "c"], "a//b"),
        (&["config", "watch", "--exec"], "--exec"),
        (&["config", "watch", "--", "true"], "--exec"),
        (&["config", "watch", "--initial", "--from", "1"], "cannot be used with"),
    ] {
        let stderr = shell.refusal(USAGE, args)?;
        ensure!(stderr.contains(explanation), "{args:?}: {stderr}");
    }
    let large = vec![b'x'; (1 << 20) + 1];
    let output = with_input(&shell, &["config", "put", "a", "-"], &large)?;
    ensure!(output.status.code() == Some(USAGE), "{output:?}");
    ensure!(keys(&shell.json(&["config", "list"])?).is_empty());
    Ok(())
}
