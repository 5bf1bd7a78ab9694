//! `config edit`.

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::{Scratch, Shell, write_program};

use super::{CONFLICT, FAILED, USAGE, node, put, text, with_input};

/// Returns a shell whose editor is the script `editor`, with the file in `$1`.
fn editing(shell: &Shell, scratch: &Scratch, editor: &str) -> Result<Shell> {
    let path = scratch.path().join("editor");
    write_program(&path, editor)?;
    let drafts = scratch.path().join("drafts");
    std::fs::create_dir_all(&drafts)?;
    let binary = shell.command(&[]).get_program().to_str().context("a path in UTF-8")?.to_owned();
    Ok(shell
        .clone()
        .with_env("VISUAL", text(&path)?)
        .with_env("TMPDIR", text(&drafts)?)
        .with_env("HOLDFAST", &binary))
}

/// The temporary files that edits have left behind.
fn drafts(scratch: &Scratch) -> Result<Vec<std::path::PathBuf>> {
    let entries = std::fs::read_dir(scratch.path().join("drafts"))?;
    Ok(entries.map(|entry| entry.map(|entry| entry.path())).collect::<Result<_, _>>()?)
}

#[tokio::test]
async fn the_text_saved_in_the_editor_is_written() -> Result<()> {
    let (_cluster, shell) = node().await?;
    let scratch = Scratch::new()?;
    shell.text(&["config", "put", "app/page", "<p>", "--content-type", "text/html"])?;
    let screen =
        editing(&shell, &scratch, "printf '</p>' >> \"$1\"")?.screen(&["config", "edit", "app/page"])?;
    ensure!(screen.starts_with("app/page written at revision "), "{screen}");
    let item = shell.json(&["config", "get", "app/page"])?;
    ensure!(item["value"] == "<p></p>" && item["content_type"] == "text/html", "{item}");

    // An editor that replaces the file by a rename.
    let editor = "case \"$1\" in *.json) echo '{}' > \"$1.new\"; mv \"$1.new\" \"$1\";; esac";
    let written = editing(&shell, &scratch, editor)?.json(&["config", "edit", "app/new.json"])?;
    ensure!(written["created"] == true, "{written}");
    ensure!(shell.text(&["config", "get", "app/new.json"])? == "{}\n");
    // An editor that adds a byte order mark.
    editing(&shell, &scratch, "printf '\\357\\273\\277[]' > \"$1\"")?.text(&[
        "config",
        "edit",
        "app/new.json",
    ])?;
    ensure!(shell.text(&["config", "get", "app/new.json"])? == "[]");
    ensure!(drafts(&scratch)?.is_empty(), "{:?}", drafts(&scratch)?);
    Ok(())
}

#[tokio::test]
async fn the_editor_is_a_shell_command() -> Result<()> {
    let (_cluster, shell) = node().await?;
    let scratch = Scratch::new()?;
    let path = scratch.path().join("Text Editor");
    write_program(&path, "printf %s \"$1\" > \"$2\"")?;
    let edit = ["config", "edit", "app/color"];
    shell.clone().with_env("VISUAL", &format!("\"{}\" 'dark blue'", text(&path)?)).text(&edit)?;
    ensure!(shell.text(&["config", "get", "app/color"])? == "dark blue");
    let message = shell.with_env("VISUAL", text(&path)?).refusal(USAGE, &edit)?;
    ensure!(message.contains("quotes around a path that has spaces"), "{message}");
    Ok(())
}

#[tokio::test]
async fn nothing_is_sent_when_nothing_is_changed_or_the_editor_fails() -> Result<()> {
    let (_cluster, shell) = node().await?;
    let scratch = Scratch::new()?;
    let revision = put(&shell, "app/color", "blue")?;
    for key in ["app/color", "app/none"] {
        let screen = editing(&shell, &scratch, "true")?.screen(&["config", "edit", key])?;
        ensure!(screen == format!("{key} unchanged; nothing was written\n"), "{screen}");
    }
    let failing = editing(&shell, &scratch, "echo red > \"$1\"; exit 3")?;
    let stderr = failing.refusal(FAILED, &["config", "edit", "app/color"])?;
    ensure!(stderr.contains("nothing was changed"), "{stderr}");
    let list = shell.json(&["config", "list"])?;
    ensure!(list["items"][0]["mod_revision"] == revision && list["items"][1].is_null(), "{list}");
    ensure!(drafts(&scratch)?.is_empty(), "{:?}", drafts(&scratch)?);
    Ok(())
}

#[tokio::test]
async fn a_conflicting_edit_is_kept_in_a_file() -> Result<()> {
    let (_cluster, shell) = node().await?;
    let scratch = Scratch::new()?;
    put(&shell, "app/color", "blue")?;
    let editor = "\"$HOLDFAST\" config put app/color red >&2; printf green > \"$1\"";
    let late = editing(&shell, &scratch, editor)?;
    let stderr = late.refusal(CONFLICT, &["config", "edit", "app/color"])?;
    ensure!(shell.text(&["config", "get", "app/color"])? == "red");
    let kept = drafts(&scratch)?;
    ensure!(kept.len() == 1 && stderr.contains(text(&kept[0])?), "{kept:?}: {stderr}");
    ensure!(std::fs::read_to_string(&kept[0])? == "green");
    // The remedy in the error message works.
    shell.text(&["config", "put", "app/color", "-f", text(&kept[0])?])?;
    ensure!(shell.text(&["config", "get", "app/color"])? == "green");
    Ok(())
}

#[tokio::test]
async fn a_signal_ends_the_editor_and_its_children_and_keeps_the_text() -> Result<()> {
    let (_cluster, shell) = node().await?;
    put(&shell, "app/color", "blue")?;
    for signal in ["TERM", "USR1", "ALRM"] {
        let scratch = Scratch::new()?;
        let editor =
            format!("exec >&- 2>&-; setsid sleep 100 & printf $! > \"$1\"; kill -{signal} $PPID; wait");
        let stderr = editing(&shell, &scratch, &editor)?.refusal(FAILED, &["config", "edit", "app/color"])?;
        ensure!(shell.text(&["config", "get", "app/color"])? == "blue");
        let kept = drafts(&scratch)?;
        ensure!(kept.len() == 1 && stderr.contains(text(&kept[0])?), "{kept:?}: {stderr}");
        let child = format!("/proc/{}", std::fs::read_to_string(&kept[0])?);
        ensure!(!std::fs::exists(&child)?, "{child} outlives the edit after {signal}");
    }
    Ok(())
}

const SETTINGS: &str = "db:\n  host: old.internal\n  password: hunter2\n  port: 5432\nzones: [a, b]\n";

fn import_settings(shell: &Shell) -> Result<()> {
    let output =
        with_input(shell, &["config", "import", "--prefix=app/", "--format=yaml"], SETTINGS.as_bytes())?;
    ensure!(output.status.success(), "{output:?}");
    shell.text(&["config", "secret", "add", "app/db/password"]).map(drop)
}

#[tokio::test]
async fn a_document_writes_its_changed_keys_as_one_revision_and_keeps_a_secret_masked() -> Result<()> {
    let (_cluster, shell) = node().await?;
    let scratch = Scratch::new()?;
    import_settings(&shell)?;
    let before = shell.json(&["config", "list"])?;
    editing(&shell, &scratch, "echo '# a comment' >> \"$1\"")?.text(&["config", "edit", "app/"])?;
    assert_eq!(shell.json(&["config", "list"])?["items"], before["items"]);

    let editor =
        "cat \"$1\" >&2; \"$HOLDFAST\" config put app/other 1 >&2; sed -i 's/old/new/; s/5432/1/' \"$1\"";
    let output = editing(&shell, &scratch, editor)?.run(&["config", "edit", "app/"])?;
    let shown = String::from_utf8(output.stderr)?;
    ensure!(
        shown.contains("-  host: old.internal\n+  host: new.internal\n") && !shown.contains("hunter2"),
        "{shown}"
    );
    ensure!(output.stdout.starts_with(b"2 keys changed in revision "));
    let expected = SETTINGS
        .replace("old", "new")
        .replace("5432", "1")
        .replace("zones: [a, b]", "other: \"1\"\nzones: [\"a\",\"b\"]");
    assert_eq!(shell.text(&["config", "export", "app/", "--format=yaml"])?, expected);
    let revision = |key| anyhow::Ok(shell.json(&["config", "get", key])?["mod_revision"].clone());
    assert_eq!(revision("app/db/host")?, revision("app/db/port")?);
    assert_ne!(revision("app/db/host")?, revision("app/zones")?);
    Ok(())
}

#[tokio::test]
async fn a_document_with_a_mistake_or_a_conflict_writes_nothing_and_is_kept() -> Result<()> {
    let (_cluster, shell) = node().await?;
    import_settings(&shell)?;
    let schema = br#"{"properties": {"db": {"properties": {"port": {"type": "integer"}}}}}"#;
    ensure!(
        with_input(&shell, &["config", "schema", "set", "app/", "-", "--values=tree"], schema)?
            .status
            .success()
    );
    put(&shell, "app/zz.json", r#"{"a":1}"#)?;
    for (editor, code, cause) in [
        ("sed -i 's/1}/1/' \"$1\"", FAILED, "--allow-invalid"),
        ("sed -i 's/port:/host:/' \"$1\"", FAILED, "line 4"),
        ("sed -i 's/5432/many/' \"$1\"", FAILED, "line 4"),
        ("sed -i 's/password/passwd/' \"$1\"", FAILED, "line 3"),
        ("\"$HOLDFAST\" config put app/db/port 2 >&2; sed -i s/5432/3/ \"$1\"", CONFLICT, "line 4"),
    ] {
        let scratch = Scratch::new()?;
        let editor = format!("sed -i s/old/new/ \"$1\"; {editor}");
        let stderr = editing(&shell, &scratch, &editor)?.refusal(code, &["config", "edit", "app/"])?;
        let kept = drafts(&scratch)?;
        ensure!(
            stderr.contains(cause) && kept.len() == 1 && stderr.contains(text(&kept[0])?),
            "{editor}: {stderr}"
        );
        ensure!(std::fs::read_to_string(&kept[0])?.contains("new.internal"));
        assert_eq!(shell.text(&["config", "get", "app/db/host"])?, "old.internal");
    }
    Ok(())
}
