//! `holdfast cluster` against four real nodes, each command as a table and as JSON.

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::{Cluster, NodeOptions, Shell};
use serde_json::Value;

/// The documented exit codes that these commands end with.
const USAGE: i32 = 2;
const NOT_FOUND: i32 = 3;
const CONFLICT: i32 = 4;
const UNAVAILABLE: i32 = 5;

/// Runs `holdfast cluster` subcommands.
struct ClusterShell(Shell);

impl ClusterShell {
    fn table(&self, args: &[&str]) -> Result<String> {
        self.0.text(&of_cluster(args))
    }

    fn json(&self, args: &[&str]) -> Result<Value> {
        self.0.json(&of_cluster(args))
    }

    fn refusal(&self, code: i32, args: &[&str]) -> Result<String> {
        self.0.refusal(code, &of_cluster(args))
    }
}

fn of_cluster<'a>(args: &[&'a str]) -> Vec<&'a str> {
    [&["cluster"], args].concat()
}

/// The columns of a member's row.
fn row<'a>(table: &'a str, name: &str) -> Result<Vec<&'a str>> {
    let mut rows = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    rows.find(|columns| columns.len() == 6 && columns[1] == name)
        .with_context(|| format!("no row of {name} in\n{table}"))
}

fn role(view: &Value, id: &str) -> Value {
    let members = view["members"].as_array().cloned().unwrap_or_default();
    members.into_iter().find(|member| member["id"] == id).map_or(Value::Null, |member| member["role"].clone())
}

#[tokio::test]
async fn the_commands_form_a_cluster_show_it_and_change_it() -> Result<()> {
    let cluster = Cluster::launch(4, &NodeOptions::default()).await?;
    match form_and_change(&cluster).await {
        Ok(()) => Ok(()),
        Err(error) => Err(cluster.explain(error)),
    }
}

async fn form_and_change(cluster: &Cluster) -> Result<()> {
    let endpoints = cluster.endpoints();
    let mut ids = Vec::new();
    for index in 0..4 {
        ids.push(cluster.status(index).await?.this.id);
    }
    let [n0, n1, n2, n3] = &ids[..] else { anyhow::bail!("four nodes") };
    let shell = ClusterShell(Shell::at(&endpoints[..1])?);

    // Before there is a cluster.
    let waiting = shell.table(&["status"])?;
    ensure!(waiting.contains("phase     waiting") && waiting.contains("cluster bootstrap"), "{waiting}");
    ensure!(shell.json(&["status"])?["phase"] == "waiting");
    let message = shell.refusal(UNAVAILABLE, &["add", &endpoints[1]])?;
    ensure!(message.contains("is not in a cluster yet") && message.contains(&endpoints[0]), "{message}");

    // Bootstrap is idempotent for the same cluster id, and fails for another.
    let begun = shell.table(&["bootstrap", "--cluster-id", "tour"])?;
    ensure!(begun.contains("cluster tour bootstrapped with n0") && begun.contains(n0.as_str()), "{begun}");
    let again = shell.json(&["bootstrap", "--cluster-id", "tour"])?;
    ensure!(again["cluster_id"] == "tour" && again["node_id"] == n0.as_str(), "{again}");
    let message = shell.refusal(CONFLICT, &["bootstrap", "--cluster-id", "other"])?;
    ensure!(message.contains("already-bootstrapped") && message.contains("cluster add"), "{message}");

    // One node joins in two steps, and one in a single step with an address that has no scheme.
    let added = shell.json(&["add", &endpoints[1]])?;
    ensure!(role(&added, n1) == "learner", "{added}");
    let added = shell.table(&["add", &endpoints[1]])?;
    ensure!(added.contains("is a learner") && added.contains("cluster promote n1"), "{added}");
    promote_once_caught_up(&shell, n1)?;
    let bare = endpoints[2].trim_start_matches("http://");
    let output = shell.0.run(&["cluster", "add", "--wait", bare])?;
    let text = String::from_utf8(output.stdout)?;
    let progress = String::from_utf8(output.stderr)?;
    ensure!(output.status.success() && text == format!("n2 ({n2}) is a voter\n"), "{text}{progress}");
    ensure!(progress.contains("n2: "), "no progress was printed: {progress}");
    // On a terminal, progress is updated in one line, which is erased at the end.
    let screen = shell.0.screen(&["cluster", "add", "--wait", &endpoints[3]])?;
    ensure!(screen.contains("n3: ") && screen.ends_with(&format!("n3 ({n3}) is a voter\n")), "{screen:?}");
    let again = shell.json(&["add", "--wait", bare])?;
    ensure!(role(&again, n2) == "voter", "{again}");

    show_and_transfer(&shell, &endpoints, n1, n2)?;
    remove_and_reject(&shell, &endpoints, n1, n2)
}

/// Retries the promotion while the learner catches up. Any other error fails the test.
fn promote_once_caught_up(shell: &ClusterShell, learner: &str) -> Result<()> {
    for _ in 0..100 {
        let output = shell.0.run(&["cluster", "promote", "n1"])?;
        let text = String::from_utf8(output.stdout)?;
        let message = String::from_utf8(output.stderr)?;
        if output.status.success() {
            ensure!(text.contains(&format!("n1 ({learner}) is a voter")), "{text}");
            // Promoting it again, by id and with JSON output, changes nothing.
            ensure!(role(&shell.json(&["promote", learner])?, learner) == "voter");
            return Ok(());
        }
        ensure!(output.status.code() == Some(CONFLICT), "{}: {message}", output.status);
        ensure!(message.contains("not-caught-up") || message.contains("change-in-flight"), "{message}");
    }
    anyhow::bail!("n1 did not catch up")
}

fn show_and_transfer(shell: &ClusterShell, endpoints: &[String], n1: &str, n2: &str) -> Result<()> {
    // A follower reports the leader's view, and a dead endpoint is skipped.
    let list = format!("127.0.0.1:1,{}", endpoints[1]);
    let table = shell.table(&["status", "--endpoint", &list])?;
    ensure!(table.contains("cluster   tour") && table.contains("leader    n0 ("), "{table}");
    ensure!(row(&table, "n0")?[2..4] == ["leader", "ok"], "{table}");
    let columns = row(&table, "n2")?;
    ensure!(columns[0] == n2 && columns[2..4] == ["voter", "ok"], "{table}");
    ensure!(columns[5] == endpoints[2].trim_start_matches("http://"), "{table}");
    let view = shell.json(&["status", "--endpoint", &list])?;
    ensure!(view["node_id"] == n1 && view["members"][0]["health"] == "ok", "{view}");

    let transferred = shell.table(&["transfer", "--to", "n1"])?;
    ensure!(transferred.contains(&format!("n1 ({n1}) is the leader in term ")), "{transferred}");
    let transferred = shell.json(&["transfer", "--to", n2])?;
    ensure!(transferred["leader"] == n2, "{transferred}");
    let transferred = shell.json(&["transfer"])?;
    ensure!(transferred["leader"] != n2, "{transferred}");
    shell.table(&["transfer", "--to", "n0"])?;
    Ok(())
}

fn remove_and_reject(shell: &ClusterShell, endpoints: &[String], n1: &str, n2: &str) -> Result<()> {
    let message = shell.refusal(NOT_FOUND, &["remove", "n9"])?;
    ensure!(message.contains("n9") && message.contains(&format!("n2 ({n2})")), "{message}");
    let removed = shell.table(&["remove", "n2"])?;
    ensure!(removed.contains(&format!("n2 ({n2}) is removed")), "{removed}");
    let message = shell.refusal(CONFLICT, &["add", "--wait", &endpoints[2]])?;
    ensure!(message.contains("removed") && message.contains("empty data directory"), "{message}");
    let removed = shell.json(&["remove", n1])?;
    ensure!(
        role(&removed, n1) == Value::Null && removed["members"].as_array().map(Vec::len) == Some(2),
        "{removed}"
    );
    shell.table(&["remove", "n3"])?;
    let message = shell.refusal(CONFLICT, &["remove", "n0"])?;
    ensure!(message.contains("last-voter") && message.contains("next:"), "{message}");

    let message = shell.refusal(UNAVAILABLE, &["status", "--endpoint", "127.0.0.1:1"])?;
    ensure!(message.contains("127.0.0.1:1") && message.contains("HOLDFAST_ENDPOINT"), "{message}");
    let message = shell.refusal(USAGE, &["status", "--endpoint", "ftp://127.0.0.1"])?;
    ensure!(message.contains("ftp://127.0.0.1"), "{message}");
    Ok(())
}

#[tokio::test]
async fn bootstrap_forms_one_cluster_of_all_endpoints_or_changes_nothing() -> Result<()> {
    let cluster = Cluster::launch(3, &NodeOptions::default()).await?;
    let [first, second, third] = &cluster.endpoints()[..] else { anyhow::bail!("three nodes") };
    let at = |endpoints: &[&str]| Shell::at(&[endpoints.join(",")]).map(ClusterShell);
    at(&[first, "http://127.0.0.1:1"])?.refusal(UNAVAILABLE, &["bootstrap", "--timeout", "1s"])?;
    ensure!(cluster.status(0).await?.phase == "waiting");
    for done in ["bootstrapped with n0", "already bootstrapped with n0"] {
        let text = at(&[first, second])?.table(&["bootstrap"])?;
        ensure!(text.contains(done) && text.contains("n1 ("), "{text}");
    }
    ensure!(row(&at(&[first])?.table(&["status"])?, "n1")?[2] == "voter");

    // As after the loss of the first node's disk.
    let message = at(&[third, second])?.refusal(CONFLICT, &["bootstrap"])?;
    ensure!(message.contains("already belongs to cluster"), "{message}");
    ensure!(cluster.status(2).await?.phase == "waiting");
    Ok(())
}
