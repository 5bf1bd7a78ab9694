//! Writers without pauses. Each write has its own key, so the store shows afterwards which writes were applied.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use holdfast_tests::harness::http_builder;
use holdfast_tests::harness::openapi::send;
use reqwest::{Client, StatusCode, header};
use serde_json::Value;
use tokio::task::JoinSet;

/// The prefix of their keys.
const PREFIX: &str = "crowd/";
const CONFIG: &str = "/v1/namespaces/default/config";

/// The outcomes of the writes.
#[derive(Debug, Default)]
pub(super) struct WriteOutcomes {
    /// The keys of the acknowledged writes.
    pub(super) written: BTreeSet<String>,
    /// The keys of the rejected writes.
    pub(super) rejected: BTreeSet<String>,
}

/// Runs `writers` clients for `length`, with one request in flight each.
pub(super) async fn write(endpoints: &[String], writers: usize, length: Duration) -> Result<WriteOutcomes> {
    let http = http_builder().timeout(Duration::from_secs(30)).build()?;
    let until = Instant::now() + length;
    let mut running = JoinSet::new();
    for writer in 0..writers {
        let http = http.clone();
        let endpoint = endpoints[writer % endpoints.len()].clone();
        running.spawn(async move {
            let mut outcomes = WriteOutcomes::default();
            for number in 0.. {
                if until <= Instant::now() {
                    break;
                }
                let key = format!("{PREFIX}{writer}-{number}");
                let written = put(&http, &endpoint, &key, vec![b'x'; 100]).await?;
                let keys = if written { &mut outcomes.written } else { &mut outcomes.rejected };
                keys.insert(key);
            }
            anyhow::Ok(outcomes)
        });
    }
    let mut all = WriteOutcomes::default();
    while let Some(outcomes) = running.join_next().await {
        let WriteOutcomes { written, rejected } = outcomes??;
        all.written.extend(written);
        all.rejected.extend(rejected);
    }
    Ok(all)
}

/// Writes a key, and returns whether the write was applied. A rejection must state that nothing was applied, and when
/// to retry.
pub(super) async fn put(http: &Client, endpoint: &str, key: &str, value: Vec<u8>) -> Result<bool> {
    let response = send(http.put(format!("{endpoint}{CONFIG}/{key}")).body(value)).await;
    let response = response.with_context(|| format!("write {key}"))?;
    let status = response.status;
    if status == StatusCode::CREATED {
        return Ok(true);
    }
    ensure!(
        matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE),
        "{key} returned {status}: {}",
        response.text()
    );
    let problem: Value = serde_json::from_slice(&response.body)?;
    ensure!(problem["applied"] == "no" && problem["retryable"] == true, "{problem}");
    ensure!(response.headers.contains_key(header::RETRY_AFTER), "no Retry-After: {problem}");
    Ok(false)
}

/// All keys below [`PREFIX`] in the store.
pub(super) async fn stored(http: &Client, endpoint: &str) -> Result<BTreeSet<String>> {
    let mut keys = BTreeSet::new();
    let mut cursor = String::new();
    loop {
        let page = send(http.get(format!("{endpoint}{CONFIG}?prefix={PREFIX}{cursor}"))).await?;
        ensure!(page.status == StatusCode::OK, "{}", page.text());
        let page: Value = serde_json::from_slice(&page.body)?;
        let items = page["items"].as_array().context("a page has items")?;
        keys.extend(items.iter().filter_map(|item| item["key"].as_str()).map(str::to_owned));
        match page["next_cursor"].as_str() {
            Some(next) => cursor = format!("&cursor={}", next.replace('/', "%2F")),
            None => return Ok(keys),
        }
    }
}
