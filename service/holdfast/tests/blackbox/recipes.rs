//! Runs the recipes of `docs/guides/fencing.md` as written: each accepts the newest token and rejects an older one.

use std::io::Write as _;
use std::process::{Command, Output, Stdio};

use anyhow::{Context as _, Result, ensure};
use holdfast_tests::harness::{Cluster, Scratch, in_checkout};
use serde_json::{Value, json};

/// Runs a list of `[statement, token]` one by one on an in-memory database, and prints the row count or the error of
/// each.
const SQLITE: &str = r#"
import json, sqlite3, sys
base = sqlite3.connect(":memory:", isolation_level=None)
said = []
for statement, token in json.load(sys.stdin):
    try:
        said.append(base.execute(statement, {"token": token} if token is not None else {}).rowcount)
    except sqlite3.Error as error:
        said.append(str(error))
json.dump([said, base.execute("SELECT total, fence FROM report").fetchall()], sys.stdout)
"#;

fn page() -> Result<String> {
    let path = in_checkout("docs/guides/fencing.md");
    std::fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))
}

/// The code block of the page that has this info string.
fn block(info: &str) -> Result<String> {
    let page = page()?;
    let (_, rest) = page.split_once(&format!("\n```{info}\n")).with_context(|| format!("no block {info}"))?;
    let (code, _) = rest.split_once("\n```\n").with_context(|| format!("block {info} has no end"))?;
    Ok(format!("{code}\n"))
}

/// Runs a program with this input.
fn run(command: &mut Command, input: &str) -> Result<Output> {
    let piped = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = piped.spawn().with_context(|| format!("run {command:?}; is it installed?"))?;
    let mut stdin = child.stdin.take().context("its input")?;
    // A program that exits early closes its input, and prints the reason on its outputs.
    let _ = stdin.write_all(input.as_bytes());
    drop(stdin);
    Ok(child.wait_with_output()?)
}

/// Returns SQLite's result for each statement, and the final table.
fn sqlite(statements: &[(&str, Option<u64>)]) -> Result<(Vec<Value>, Value)> {
    let input = serde_json::to_string(statements)?;
    let output = run(Command::new("python3").args(["-c", SQLITE]), &input)?;
    let message = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{message}");
    Ok(serde_json::from_slice(&output.stdout)?)
}

#[test]
#[ignore = "needs an outside program: make test-all"]
fn a_row_accepts_the_newest_token_and_rejects_older_ones() -> Result<()> {
    let setup = block("sql row-setup")?;
    let write = block("sql row-write")?;
    let upsert = block("sql row-upsert")?;
    let (results, rows) = sqlite(&[
        (&setup, None),
        (&write, Some(40)),
        (&upsert, Some(40)),
        (&write, Some(42)),
        (&write, Some(42)),
        (&write, Some(41)),
        (&upsert, Some(41)),
    ])?;
    assert_eq!(
        results[1..],
        [0, 1, 1, 1, 0, 0],
        "no row yet, then the newest token each time, then an older one"
    );
    assert_eq!(rows, json!([[120, 42]]));
    let (results, rows) = sqlite(&[(&setup, None), (&upsert, Some(42)), (&upsert, Some(43))])?;
    assert_eq!((&results[1..], rows), (&[json!(1), json!(1)][..], json!([[100, 43]])));
    Ok(())
}

#[test]
#[ignore = "needs an outside program: make test-all"]
fn a_high_water_mark_aborts_the_transaction_of_an_older_token() -> Result<()> {
    let setup = block("sql mark-setup-sqlite")?;
    let raise = block("sql mark-raise")?;
    // A driver's `execute` takes one statement at a time.
    let (table, trigger) = setup.split_once(";\n").context("a table and a trigger")?;
    let report = block("sql row-setup")?;
    let work = |total: u64| format!("INSERT INTO report (id, total, fence) VALUES ({total}, {total}, 0)");
    let first = work(1);
    let second = work(2);
    let (results, rows) = sqlite(&[
        (&report, None),
        (table, None),
        (trigger, None),
        ("BEGIN IMMEDIATE", None),
        (&raise, Some(42)),
        (&first, None),
        ("COMMIT", None),
        ("BEGIN IMMEDIATE", None),
        (&raise, Some(41)),
        ("ROLLBACK", None),
        ("BEGIN IMMEDIATE", None),
        (&raise, Some(42)),
        (&second, None),
        ("COMMIT", None),
    ])?;
    assert_eq!(results[8], "the fencing token is stale");
    let others: Vec<&Value> =
        results.iter().enumerate().filter(|(at, _)| *at != 8).map(|(_, results)| results).collect();
    assert!(others.iter().all(|results| results.is_number()), "{others:?}");
    assert_eq!(rows, json!([[1, 0], [2, 0]]));
    Ok(())
}

#[test]
fn a_file_accepts_the_newest_token_and_rejects_older_ones() -> Result<()> {
    let scratch = Scratch::new()?;
    let file = scratch.path().join("report");
    let code = block("sh file-write")?;
    let write = |token: &str, content: &str| -> Result<(Option<i32>, String)> {
        let script = format!("{code}fenced_write \"$1\" \"$2\"");
        let mut shell = Command::new("sh");
        let output = run(shell.args(["-c", &script, "sh", token]).arg(&file), content)?;
        Ok((output.status.code(), std::fs::read_to_string(&file).unwrap_or_default()))
    };
    assert_eq!(write("40", "one")?, (Some(0), "one".to_owned()));
    assert_eq!(write("42", "two")?, (Some(0), "two".to_owned()));
    assert_eq!(write("41", "late")?, (Some(1), "two".to_owned()), "an older token");
    assert_eq!(write("42", "three")?, (Some(0), "three".to_owned()), "the same holder again");
    assert_eq!(write("", "none")?, (Some(2), "three".to_owned()), "no token at all");
    std::fs::write(file.with_extension("fence"), "damaged")?;
    assert_eq!(write("99", "four")?, (Some(2), "three".to_owned()), "an unreadable high-water mark");
    let mut left = std::fs::read_dir(scratch.path())?
        .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
        .collect::<Result<Vec<_>>>()?;
    left.sort();
    assert_eq!(left, ["report", "report.fence", "report.lock"]);
    Ok(())
}

#[test]
fn every_shell_recipe_has_valid_syntax() -> Result<()> {
    for info in ["sh s3-put", "sh file-write", "sh guard"] {
        let output = run(Command::new("sh").arg("-n"), &block(info)?)?;
        assert!(output.status.success(), "{info}: {}", String::from_utf8_lossy(&output.stderr));
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs an outside program: make test-all"]
async fn a_guarded_write_accepts_the_holders_token_until_release() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let node = cluster.nodes()[0].api_url();
    let code = block("sh guard")?.replace("http://127.0.0.1:7700", node.trim_end_matches('/'));
    assert!(code.contains(node.trim_end_matches('/')), "the recipe asks another node");
    let write = code.lines().last().context("the write")?;
    let list = "curl -sS $api/locks/nightly | sed -n 's/.*\"claim\":\"\\([^\"]*\\).*/\\1/p'";
    let release = format!("curl -sS -X DELETE $api/locks/nightly/claims/$({list})");
    let script = format!("{code}{write}\n{release}\n{write}\n");
    let output =
        tokio::task::spawn_blocking(move || run(Command::new("sh").args(["-ec", &script]), "")).await??;
    let results = String::from_utf8(output.stdout)?;
    let lines: Vec<&str> = results.lines().collect();
    let [created, written, rejected] = lines[..] else { anyhow::bail!("{results}") };
    assert_eq!((created, written), ("201", "200"));
    assert!(rejected.contains("\"code\":\"stale-token\"") && rejected.ends_with("412"), "{rejected}");
    Ok(())
}
