//! Watches of all keys, which resume after every disconnect and must deliver each change once.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use holdfast_tests::harness::{EventStream, http_builder};
use holdfast_tests::history::{CallResult, History, Outcome};
use reqwest::StatusCode;
use serde_json::Value;

use crate::upgrade::STEP_TIMEOUT;

/// A watch ends with the change of this key.
pub(super) const LAST_KEY: &str = "last";
const RECONNECT_PAUSE: Duration = Duration::from_millis(50);

/// Returns the `change` events up to that of [`LAST_KEY`]. After a disconnect, resumes at the next endpoint.
pub(super) async fn watch(endpoints: &[String]) -> Result<Vec<Value>> {
    let http = http_builder().build()?;
    let mut changes = Vec::new();
    let mut last_id = None::<String>;
    let mut deadline = tokio::time::Instant::now() + STEP_TIMEOUT;
    for endpoint in endpoints.iter().cycle() {
        let silent = || format!("the watch at {endpoint} delivered nothing for {STEP_TIMEOUT:?}");
        let url = format!("{endpoint}/v1/namespaces/default/watch?prefix=&from_revision=1");
        let opened = tokio::time::timeout_at(deadline, EventStream::open(&http, &url, last_id.as_deref()));
        let mut stream = match opened.await.with_context(silent)? {
            Ok(Ok(stream)) => stream,
            Ok(Err(rejected)) if rejected.status != StatusCode::SERVICE_UNAVAILABLE => {
                bail!("{endpoint} does not resume a watch after {last_id:?}: {rejected:?}")
            }
            Ok(Err(_)) | Err(_) => {
                ensure!(tokio::time::Instant::now() < deadline, silent());
                tokio::time::sleep(RECONNECT_PAUSE).await;
                continue;
            }
        };
        while let Ok(Some(event)) =
            tokio::time::timeout_at(deadline, stream.next()).await.with_context(silent)?
        {
            if event.kind != "error" {
                deadline = tokio::time::Instant::now() + STEP_TIMEOUT;
            }
            if event.kind == "change" {
                changes.push(event.parse::<Value>()?);
                if changes.last().is_some_and(|change| change["changes"][0]["key"] == LAST_KEY) {
                    return Ok(changes);
                }
            }
            last_id = event.id.or(last_id);
        }
    }
    bail!("a watch needs an endpoint")
}

/// Checks that all watches delivered the same changes, in order, with every acknowledged write among them.
pub(super) fn verify(watches: &[Vec<Value>], history: &History) -> Result<()> {
    let first = watches.first().context("there is no watch")?;
    for (index, other) in watches.iter().enumerate() {
        let difference = first.iter().zip(other).find(|(one, other)| one != other);
        ensure!(first == other, "watch {index} differs from the first: {difference:?}");
    }
    let revisions: Vec<Option<u64>> = first.iter().map(|change| change["revision"].as_u64()).collect();
    ensure!(revisions.is_sorted_by(|one, next| one < next), "a change was repeated or out of order");
    for operation in &history.operations {
        if let Outcome::Ok { answer: CallResult::Written { mod_revision }, .. } = operation.outcome {
            ensure!(revisions.binary_search(&Some(mod_revision)).is_ok(), "the watches missed {operation:?}");
        }
    }
    Ok(())
}
