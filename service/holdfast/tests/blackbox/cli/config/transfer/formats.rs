//! Imports and exports of other formats than the archive, imports of many keys, and `config exec`.

use anyhow::{Result, ensure};
use holdfast_tests::harness::{Scratch, Shell};
use serde_json::{Value, json};

use crate::cli::config::{FAILED, USAGE, bytes, keys, node, put, text, with_input};

/// Imports standard input, and returns the report and standard error.
pub(super) fn import(shell: &Shell, args: &[&str], input: &[u8]) -> Result<(Value, String)> {
    let output = with_input(shell, &[&["config", "import", "-o", "json"], args].concat(), input)?;
    let notices = String::from_utf8(output.stderr)?;
    ensure!(output.status.success(), "{notices}");
    Ok((serde_json::from_slice(&output.stdout)?, notices))
}

fn variables(count: usize, value: &str) -> Vec<u8> {
    (0..count).flat_map(|index| format!("K{index}={value}\n").into_bytes()).collect()
}

fn revisions(report: &Value) -> usize {
    report["revisions"].as_array().map_or(0, Vec::len)
}

#[tokio::test]
async fn an_env_export_refuses_a_value_unless_its_readers_get_it_unchanged() -> Result<()> {
    let (_cluster, shell) = node().await?;
    let value = "it's \"fine\nADMIN=true\n# `id` $HOME\\";
    put(&shell, "app/GREETING", value)?;
    let export = ["config", "export", "app/", "--format", "env", "--env-reader", "sh"];
    let message = shell.refusal(FAILED, &export[..5])?;
    ensure!(message.contains("\"GREETING\"") && message.contains("--env-reader: sh"), "{message}");
    let script = shell.text(&export)? + r#"printf %s "$GREETING$ADMIN""#;
    let read = std::process::Command::new("sh").args(["-c", &script]).env_remove("ADMIN").output()?;
    assert_eq!(String::from_utf8(read.stdout)?, value);
    Ok(())
}

#[tokio::test]
async fn a_file_is_imported_exported_and_passed_to_a_program() -> Result<()> {
    let (_cluster, shell) = node().await?;
    let scratch = Scratch::new()?;
    let file = scratch.path().join("app.yaml");
    let folder = scratch.path().join("out");
    std::fs::write(&file, "db:\n  port: 007\nmotd: Grüße\ntags: [a]\n")?;
    put(&shell, "app/old", "1")?;
    put(&shell, "app/motd", "Hello")?;
    put(&shell, "apple", "1")?;
    let args =
        ["config", "import", text(&file)?, "--prune", "--prefix", "app", "-m", "Release 1", "--dry-run"];
    ensure!(shell.refusal(USAGE, &args[..4])?.contains("--prune needs --prefix"));
    let diff = "create  app/db/port\n    +007\nupdate  app/motd\n    -Hello\n    +Grüße\ncreate  app/tags\n    \
                +[\"a\"]\ndelete  app/old\ndry run: 2 created, 1 updated, 1 deleted, 0 unchanged\n";
    assert_eq!(shell.text(&args)?, diff);
    ensure!(revisions(&shell.json(&args[..8])?) == 1);
    assert_eq!(keys(&shell.json(&["config", "list"])?), ["app/db/port", "app/motd", "app/tags", "apple"]);
    ensure!(shell.text(&["config", "history", "app/motd"])?.contains("Release 1"));

    // JSON has no other way to spell this number.
    let exported: Value =
        serde_json::from_slice(&bytes(&shell, &["config", "export", "app", "--format", "json"])?)?;
    assert_eq!(exported, json!({ "db": { "port": 7 }, "motd": "Grüße", "tags": ["a"] }));
    for (prefix, format, count) in [("app", "yaml", 3), ("app/db", "env", 1), ("app/db", "configmap", 1)] {
        let exported = bytes(&shell, &["config", "export", prefix, "--format", format])?;
        let (report, _) = import(&shell, &["--prefix", prefix, "--prune", "--format", format], &exported)?;
        ensure!(report["unchanged"] == count && revisions(&report) == 0, "{format}: {report}");
    }
    let to_folder = ["config", "export", "app/", "--format", "directory", "--to", text(&folder)?];
    shell.text(&to_folder)?;
    ensure!(shell.json(&["config", "import", text(&folder)?, "--prefix", "app/"])?["unchanged"] == 3);
    ensure!(shell.refusal(FAILED, &to_folder)?.contains("not empty"));
    let message = shell.refusal(FAILED, &["config", "export", "app/", "--format", "configmap"])?;
    ensure!(message.contains("\"db/port\" is not a ConfigMap key"), "{message}");
    let (report, _) =
        import(&shell, &["--prefix", "copy", "--prune"], &bytes(&shell, &["config", "export", "app/db"])?)?;
    ensure!(report["created"] == json!(["copy/app/db/port"]), "{report}");

    std::fs::write(&file, "motd: changed\nmotd: again\n")?;
    let message = shell.refusal(USAGE, &args[..6])?;
    ensure!(message.contains("app.yaml: line 2: ") && message.contains("nothing was written"), "{message}");
    std::fs::write(&file, "")?;
    ensure!(shell.refusal(USAGE, &args[..6])?.contains("would delete all keys"));

    let script = "echo $DB_PORT $MOTD $TAGS; exit 42";
    let output = shell
        .clone()
        .with_env("MOTD", "inherited")
        .run(&["config", "exec", "app", "--", "sh", "-c", script])?;
    ensure!(
        output.status.code() == Some(42) && output.stdout == "007 Grüße [\"a\"]\n".as_bytes(),
        "{output:?}"
    );
    ensure!(shell.text(&["config", "exec", "app", "--keep-case", "--", "printenv", "db_port"])? == "007\n");
    shell.refusal(127, &["config", "exec", "app", "--", "./missing"])?;
    put(&shell, "app/db.port", "1")?;
    ensure!(shell.refusal(FAILED, &["config", "exec", "app", "--", "true"])?.contains("variable DB_PORT"));
    Ok(())
}

#[tokio::test]
async fn two_thousand_keys_with_two_mebibytes_are_one_revision_and_more_need_batches() -> Result<()> {
    let (_cluster, shell) = node().await?;
    let (report, notices) =
        import(&shell, &["--prefix", "a", "--format=env"], &variables(2_000, &"x".repeat(1_049)))?;
    ensure!(revisions(&report) == 1 && !notices.contains("batches"), "{notices}");
    let list = shell.json(&["config", "list", "a/"])?;
    let items = list["items"].as_array().into_iter().flatten();
    ensure!(items.filter(|item| item["mod_revision"] == report["revisions"][0]).count() == 2_000);

    let large = variables(4, &"x".repeat(800 << 10));
    let args = ["config", "import", "--prefix", "b", "--format=env"];
    for more in [&[][..], &["--dry-run"], &["--atomic"]] {
        let output = with_input(&shell, &[&args[..], more].concat(), &large)?;
        let message = String::from_utf8(output.stderr)?;
        ensure!(output.status.code() == Some(FAILED) && message.contains("--batches"), "{message}");
    }
    ensure!(keys(&shell.json(&["config", "list", "b/"])?).is_empty());
    let (report, notices) = import(&shell, &[&args[2..], &["--batches"]].concat(), &large)?;
    ensure!(revisions(&report) == 2, "{notices}");
    ensure!(keys(&shell.json(&["config", "list", "b/"])?).len() == 4);
    Ok(())
}

#[tokio::test]
async fn an_input_past_a_limit_is_refused_with_the_remedy() -> Result<()> {
    let (_cluster, shell) = node().await?;
    let scratch = Scratch::new()?;
    let list = |count: usize| format!("a = [{}0]", "0,".repeat(count)).into_bytes();
    for (name, content, cause) in [
        ("large.toml", list(10_000_000), "larger than 8388608 bytes; raise --max-bytes"),
        ("dense.toml", list(1_000_000), "more than 200000 lines and values; raise --max-bytes"),
        (
            "latin.yaml",
            b"motd: |\n  # Gr\xfc\xdfe\n".to_vec(),
            "line 2 is not UTF-8 text; save the file as UTF-8",
        ),
        ("my.cnf", b"[a]\nb = 1\n".to_vec(), "name its format with --format"),
    ] {
        let file = scratch.path().join(name);
        std::fs::write(&file, content)?;
        let message = shell.refusal(USAGE, &["config", "import", text(&file)?])?;
        ensure!(message.contains(cause), "{name}: {message}");
    }
    ensure!(keys(&shell.json(&["config", "list"])?).is_empty());
    Ok(())
}
