//! Schemas and values that are within the limits on size, but expensive to compile or validate.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_api::path;
use holdfast_tests::harness::{Cluster, Polled, poll};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Sends a PUT to a namespace until the node is not overloaded, and returns the status and the body.
async fn put(cluster: &Cluster, target: &str, body: &Value) -> Result<(u16, Value)> {
    let url = format!("{}{}/{target}", cluster.nodes()[0].api_url(), path::namespace("default"));
    poll(target, TIMEOUT, async || match cluster.http().put(&url).json(body).timeout(TIMEOUT).send().await {
        Ok(response) if response.status() != 429 => {
            Polled::Ready((response.status().as_u16(), response.json().await.unwrap_or_default()))
        }
        other => Polled::NotYet(format!("{other:?}")),
    })
    .await
}

/// Returns a number of `/proc/PID/status`.
fn status(process: u32, field: &str) -> Option<u32> {
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    status.split_once(&format!("\n{field}:"))?.1.split_whitespace().next()?.parse().ok()
}

fn children(parent: u32) -> Result<Vec<u32>> {
    let all = std::fs::read_dir("/proc")?.flatten().filter_map(|it| it.file_name().to_str()?.parse().ok());
    Ok(all.filter(|process| status(*process, "PPid") == Some(parent)).collect())
}

#[tokio::test]
async fn a_schema_or_value_that_needs_too_much_memory_is_refused_and_costs_the_node_none() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let node = cluster.nodes()[0].process_id().context("the node runs")?;
    let peak_kib = || status(node, "VmHWM").context("the node's peak memory");
    // The error of each branch has a copy of the value.
    let union = json!({ "anyOf": vec![json!({ "maxLength": 1 }); 500] });
    ensure!(put(&cluster, "schema?prefix=a/", &union).await?.0 == 201);
    let before = peak_kib()?;

    let (status, problem) =
        put(&cluster, "schema?prefix=b/", &json!({ "pattern": r"\PL".repeat(16_000) })).await?;
    ensure!(status == 400 && problem["detail"].to_string().contains("needs more than"), "{problem}");
    let (status, problem) = put(&cluster, "config/a/large", &json!("x".repeat(1_000_000))).await?;
    let violation = &problem["violation"];
    ensure!(status == 400 && violation["key"] == "a/large" && violation["prefix"] == "a/", "{problem}");
    ensure!(violation["message"].to_string().contains("128 MiB of memory"), "{problem}");
    ensure!(peak_kib()? - before < 64 << 10, "the node grew from {before} to {} KiB", peak_kib()?);

    // A worker that was killed is replaced, and none outlives its node.
    ensure!(put(&cluster, "config/a/1", &json!("x")).await?.0 == 201);
    let [worker] = children(node)?[..] else { anyhow::bail!("not one worker: {:?}", children(node)) };
    kill_process(Pid::from_raw(worker.try_into()?).context("a process id")?, Signal::KILL)?;
    ensure!(put(&cluster, "config/a/2", &json!("xx")).await?.0 == 400);
    let [worker] = children(node)?[..] else { anyhow::bail!("not one worker: {:?}", children(node)) };
    cluster.node_mut(0).kill()?;
    poll("the end of the worker", TIMEOUT, async || match self::status(worker, "VmRSS") {
        None => Polled::Ready(()),
        Some(_) => Polled::NotYet("it runs".to_owned()),
    })
    .await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_validation_that_would_take_minutes_is_stopped() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    // No deterministic automaton of a usable size matches this, so each character costs thousands of steps.
    let schema = json!({ "pattern": "^[ab]*a[ab]{9000}c$" });
    ensure!(put(&cluster, "schema?prefix=a/", &schema).await?.0 == 201);
    let text: String =
        (0..1_000_000_u32).map(|at| if at.count_ones() % 2 == 0 { 'a' } else { 'b' }).collect();
    let url = cluster.nodes()[0].api_url() + &path::config_key("default", "a/slow");
    let response = cluster.http().put(url).body(text).timeout(TIMEOUT).send().await?;
    // On a busy machine, the request times out before the worker has had its CPU time.
    let status = response.status().as_u16();
    let problem = response.text().await?;
    ensure!(status == 429 || status == 400 && problem.contains("5 s of CPU time"), "{problem}");
    ensure!(put(&cluster, "config/a/next", &json!(1)).await?.0 == 201, "the namespace is blocked");
    Ok(())
}

#[tokio::test]
#[ignore = "the long form of schema_cost::a_validation_that_would_take_minutes: make soak"]
async fn schemas_that_were_accepted_one_by_one_work_together_and_stay_compiled() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let node = cluster.nodes()[0].process_id().context("the node runs")?;
    let mut puts = Vec::new();
    // Until the compiled schemas exceed the memory of one request.
    while children(node)?.first().and_then(|worker| status(*worker, "RssAnon")) < Some(140 << 10) {
        let prefix = puts.len();
        ensure!(prefix < 20, "the worker does not keep the schemas");
        let patterns: Vec<_> = (0..20)
            .map(|number| json!({ "pattern": format!(r"^\p{{L}}{{1,15}}({prefix}:{number})?$") }))
            .collect();
        ensure!(
            put(&cluster, &format!("schema?prefix={prefix}/"), &json!({ "allOf": patterns })).await?.0 == 201
        );
        puts.insert(0, json!({ "key": format!("{prefix}/name"), "value": "Zoë" }));
    }
    let workers = children(node)?;
    let url = cluster.nodes()[0].api_url() + &path::namespace("default") + "/batch";
    let batch = |puts: &[Value]| cluster.http().post(&url).json(&json!({ "put": puts })).send();
    for round in 0..3 {
        ensure!(batch(&puts).await?.status() == 200);
        ensure!(children(node)? == workers, "batch {round} replaced the worker");
    }
    puts[1]["value"] = "no name".into();
    ensure!(batch(&puts).await?.json::<Value>().await?["violation"]["key"] == puts[1]["key"]);
    Ok(())
}
