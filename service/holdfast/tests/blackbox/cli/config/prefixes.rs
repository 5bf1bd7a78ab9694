//! The commands with `--prefix`, messages, schemas, `put --ttl` and the synonyms of subcommands.

use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_tests::harness::{AccessMode, Cluster, Polled, Scratch, poll};
use serde_json::json;

use super::{CONFLICT, FAILED, NOT_FOUND, USAGE, keys, node, put, text};

#[tokio::test]
async fn a_prefix_is_compared_rolled_back_and_deleted() -> Result<()> {
    let (_cluster, shell) = node().await?;
    put(&shell, "app/a", "1\n")?;
    let good = put(&shell, "app/b", "2\n")?.to_string();
    shell.text(&["config", "set", "app/b", "3\n", "-m", "Größe\u{1b}[2J\nsecond line"])?;
    shell.text(&["config", "del", "app/a"])?;
    put(&shell, "app/c", "4\n")?;
    let now = put(&shell, "apple", "5")?;

    let diff = shell.run(&["config", "diff", "--prefix", "app/", &good])?;
    let expected = format!(
        "--- app/a@{good}\n+++ /dev/null\n@@ -1 +0,0 @@\n-1\n--- app/b@{good}\n+++ app/b@{now}\n@@ -1 +1 @@\n-2\n+3\n\
         --- /dev/null\n+++ app/c@{now}\n@@ -0,0 +1 @@\n+4\n"
    );
    ensure!(diff.status.code() == Some(FAILED) && diff.stdout == expected.as_bytes(), "{diff:?}");
    let preview = shell.screen(&["config", "rollback", "--prefix", "app/", "--to", &good, "--dry-run"])?;
    ensure!(preview.contains("\n+2") || preview.contains("m+2"), "{preview}");
    ensure!(preview.contains(&format!("at revision {now}: would change 3 keys")), "{preview}");
    let done = shell.text(&["config", "rollback", "app/", "--prefix", "--to", &good, "-m", "undo"])?;
    ensure!(done.contains(&format!("at revision {}: 1 created, 1 updated, 1 deleted", now + 1)), "{done}");
    ensure!(shell.text(&["config", "diff", "--prefix", "app/", &good])?.is_empty());

    let history = shell.text(&["config", "log", "--prefix", "app/"])?;
    let rows: Vec<&str> = history.lines().skip(1).collect();
    ensure!(rows.len() == 6 && rows[0].contains("and 2 more") && rows[0].ends_with("undo"), "{history}");
    ensure!(rows[3].ends_with("Größe\\u{1b}[2J…"), "{history}");

    for accident in [&["--prefix", ""] as &[&str], &["--prefix"], &["app/a", "--if-match", "1", "--dry-run"]]
    {
        shell.refusal(USAGE, &[&["config", "rm"], accident].concat())?;
    }
    shell.refusal(CONFLICT, &["config", "rm", "--prefix", "app/", "--unchanged-since", &good])?;
    ensure!(keys(&shell.json(&["config", "rm", "--prefix", "app/", "--dry-run"])?) == ["app/a", "app/b"]);
    ensure!(shell.json(&["config", "delete", "--prefix", "app/"])?["deleted"] == 2);
    ensure!(keys(&shell.json(&["config", "ls"])?) == ["apple"]);
    ensure!(shell.text(&["config", "rm", "--prefix", "", "--all"])?.starts_with("1 key deleted"));

    let rejected = ["config", "put", "flag", "on", "--ttl", "1h", "--if-match", "1"];
    shell.refusal(CONFLICT, &rejected)?;
    ensure!(shell.json(&["session", "ls"])?["items"] == json!([]), "a rejected write leaves no session");
    shell.refusal(USAGE, &["config", "put", "flag", "on", "--ttl", "2h"])?;
    shell.text(&["config", "put", "flag", "on", "--ttl", "1s"])?;
    poll("the key to expire", Duration::from_secs(30), async || {
        match shell.json(&["config", "history", "flag"]) {
            Ok(history) if history["versions"][0]["expired"] == true => Polled::Ready(()),
            other => Polled::NotYet(format!("{other:?}")),
        }
    })
    .await
}

#[tokio::test]
async fn a_schema_is_read_from_a_file_and_a_history_names_the_caller() -> Result<()> {
    let cluster = Cluster::start_secure(1, AccessMode::Enforced).await?;
    let token = cluster.token_with_role("ci", "owner", Some("default")).await?;
    let scratch = Scratch::durable()?;
    let token_file = scratch.path().join("token");
    std::fs::write(&token_file, token)?;
    let shell = cluster.shell()?.with_env("HOLDFAST_TOKEN_FILE", text(&token_file)?);
    shell.text(&["config", "put", "db/old", r#"{"port":"x"}"#, "--message", "first try"])?;
    let history = shell.text(&["config", "history", "db/old"])?;
    ensure!(history.contains("CALLER") && history.contains("token:ci  first try"), "{history}");

    let schema = json!({ "title": "Größe", "properties": { "port": { "type": "integer" } } });
    let yaml = "\u{feff}---\r\n# A comment.\r\ntitle: Größe\r\nproperties:\r\n  port: {type: integer}  \r\n";
    let file = scratch.path().join("schema");
    let set = ["config", "schema", "set", "db/", text(&file)?];
    for bytes in [
        format!("// A comment.\n{schema:#}").into_bytes(),
        yaml.encode_utf16().flat_map(u16::to_le_bytes).collect(),
    ] {
        std::fs::write(&file, bytes)?;
        let report = shell.screen(&set)?;
        ensure!(report.contains("db/old  /port") && report.contains("warning"), "{report}");
        ensure!(shell.json(&["config", "schema", "get", "db/"])?["schema"] == schema);
    }
    for (broken, cause) in
        [("{\n\"type\" \"integer\"}", "line 2"), ("type: a\ntype: b", "duplicate"), ("", "object")]
    {
        std::fs::write(&file, broken)?;
        let message = shell.refusal(USAGE, &set)?;
        ensure!(message.contains(text(&file)?) && message.contains(cause), "{message}");
    }
    let message = shell.refusal(FAILED, &["config", "put", "db/new", r#"{"port":"x"}"#])?;
    ensure!(message.contains("/port"), "{message}");
    ensure!(shell.text(&["config", "schema", "ls"])?.trim_end().ends_with("Größe"));
    shell.refusal(NOT_FOUND, &["config", "schema", "rm", "db"])?;
    shell.text(&["config", "schema", "delete", "db/"])?;
    put(&shell, "db/new", r#"{"port":"x"}"#).map(drop)
}
