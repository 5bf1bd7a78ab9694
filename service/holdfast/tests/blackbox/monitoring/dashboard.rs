//! A real Prometheus scrapes the cluster and evaluates the queries of the chart's dashboard.

use std::fs::{self, File};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::{Cluster, Polled, PortReservation, Scratch, in_checkout, poll_every};
use serde_json::{Value, json};
use tokio::process::Child;

use super::{alerts, prometheus_tool, send};

pub(super) struct Prometheus {
    url: String,
    _process: Child,
    scratch: Scratch,
}

impl Prometheus {
    /// Scrapes the nodes with the target labels that a ServiceMonitor gives the members of cluster `prod` in namespace `data`.
    pub(super) fn start(cluster: &Cluster) -> Result<Self> {
        let targets = cluster.nodes().iter().map(|node| {
            let labels = json!({ "namespace": "data", "service": "prod-nodes", "endpoint": "ops", "pod": node.name() });
            json!({ "targets": [node.addresses().ops], "labels": labels })
        });
        let job = json!({ "job_name": "prod-nodes", "scrape_interval": "1s", "static_configs": Vec::from_iter(targets) });
        let scratch = Scratch::new()?;
        let address = PortReservation::take(1)?.release()?[0];
        fs::write(scratch.path().join("prometheus.yml"), json!({ "scrape_configs": [job] }).to_string())?;
        let process = prometheus_tool("prometheus")?
            .args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"])
            .arg(format!("--web.listen-address={address}"))
            .current_dir(scratch.path())
            .stderr(File::create(scratch.path().join("log"))?)
            .spawn();
        let process = process.context("run prometheus, which .ci/tools/get-test-tools provides")?;
        Ok(Self { url: format!("http://{address}/api/v1/query"), _process: process, scratch })
    }

    /// Fails unless the query returns a series with a finite value. Returns that series' labels.
    async fn query(&self, cluster: &Cluster, query: &str) -> Result<Value> {
        let url = reqwest::Url::parse_with_params(&self.url, [("query", query)])?;
        let response: Value = cluster.http().get(url).send().await?.json().await?;
        let series = &response["data"]["result"][0];
        let value = series["value"][1].as_str().and_then(|value| value.parse().ok());
        ensure!(value.is_some_and(f64::is_finite), "{query}: {response}");
        Ok(series["metric"].clone())
    }

    pub(super) async fn returns_series_for_every_query(&self, cluster: &Cluster) -> Result<()> {
        let dashboard: Value =
            serde_json::from_slice(&fs::read(in_checkout("helm/holdfast/files/dashboard.json"))?)?;
        let expand = |query: &Value| {
            let variables = [("$namespace", "data"), ("${cluster}", "prod"), ("$__rate_interval", "1m")];
            let query = query.as_str().unwrap_or_default().to_owned();
            variables.iter().fold(query, |query, (name, value)| query.replace(name, value))
        };
        let items = |list: &Value| list.as_array().cloned().unwrap_or_default();
        let targets: Vec<_> =
            items(&dashboard["panels"]).iter().flat_map(|panel| items(&panel["targets"])).collect();
        ensure!(targets.len() >= 30, "only {} queries", targets.len());

        // Each query, and the label that its legend shows or its variable takes.
        let mut pending = Vec::new();
        for target in &targets {
            let legend = target["legendFormat"].as_str().and_then(|legend| legend.split(['{', '}']).nth(2));
            pending.push((expand(&target["expr"]), legend.map(str::to_owned)));
        }
        for variable in items(&dashboard["templating"]["list"]).iter().filter(|item| item["type"] == "query")
        {
            let query = expand(&variable["query"]);
            let arguments = query.strip_prefix("label_values(").and_then(|rest| rest.strip_suffix(')'));
            let (selector, label) =
                arguments.and_then(|text| text.rsplit_once(", ")).context("label_values")?;
            pending.push((selector.to_owned(), Some(label.to_owned())));
        }
        pending.extend(alerts::member_metrics()?.into_iter().map(|metric| (metric, None)));

        let mut round = 0;
        let polled = poll_every(Duration::from_millis(500), "series", Duration::from_secs(60), async || {
            round += 1;
            let checked = async {
                load(cluster, round).await?;
                while let Some((query, label)) = pending.last() {
                    let labels = self.query(cluster, query).await?;
                    ensure!(
                        label.iter().all(|label| labels[label].is_string()),
                        "{query}: no label {label:?}"
                    );
                    pending.pop();
                }
                Ok(())
            };
            checked.await.map_or_else(|error| Polled::NotYet(format!("{error:#}")), Polled::Ready)
        });
        polled.await.with_context(|| fs::read_to_string(self.scratch.path().join("log")).unwrap_or_default())
    }
}

/// One round of load: clients contend for a lock and write a key while they hold it.
async fn load(cluster: &Cluster, round: u32) -> Result<()> {
    let clients = (0..4).map(async |client| {
        let claim = format!("locks/load/claims/{round}-{client}");
        send(cluster, &format!("PUT {claim}"), json!({ "ttl_ms": 60_000, "wait_ms": 30_000 }), 201).await?;
        send(cluster, "PUT config/kept", json!(client), 200).await?;
        send(cluster, &format!("DELETE {claim}"), Value::Null, 204).await
    });
    futures_util::future::try_join_all(clients).await.map(drop)
}
