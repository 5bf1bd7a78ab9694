//! `config edit`.

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::{Scratch, Shell, write_program};

use super::{CONFLICT, FAILED, node, put, text};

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
