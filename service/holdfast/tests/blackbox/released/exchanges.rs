//! Requests that a release has answered, and the comparison of today's responses with its own.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::Node;
use holdfast_tests::harness::openapi::send;
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Map, Value};

/// Response fields that depend on the request or its time, or that are prose.
const UNSTABLE: [&str; 12] = [
    // Whether the leader has led for long enough to know all consumers of a release.
    "complete",
    "held_ms",
    "waiting_ms",
    "remaining_ms",
    "delay_remaining_ms",
    "age_ms",
    "deadline_in_ms",
    "until",
    "title",
    "detail",
    "waiting_for",
    "request_id",
];

/// A request, and the response that the release gave.
#[derive(Debug, Deserialize)]
pub(super) struct RecordedExchange {
    pub(super) method: String,
    pub(super) path: String,
    headers: BTreeMap<String, String>,
    body: String,
    status: u16,
    etag: Option<String>,
    pub(super) response: Value,
}

impl RecordedExchange {
    /// Corrects a wrong answer of the releases, which counted each lock set of a session among its keys.
    pub(super) fn corrected(mut self) -> Self {
        let correct = |session: &mut Value| {
            // The first locks of the two recorded sets.
            let claims = session.get("claims").map(Value::to_string).unwrap_or_default();
            let sets = ["-set-a\"", "-maintenance\""].iter().filter(|lock| claims.contains(**lock)).count();
            if let Some(keys) = session.get("keys").and_then(Value::as_u64) {
                session["keys"] = (keys - sets as u64).into();
            }
        };
        correct(&mut self.response);
        self.response.get_mut("items").and_then(Value::as_array_mut).into_iter().flatten().for_each(correct);
        self
    }

    /// Only a secure mode serves the policy.
    pub(super) fn reads_policy(&self) -> bool {
        self.path.starts_with("/v1/access/")
    }

    /// Sends the request again, and checks the response, apart from the `ignored` fields.
    pub(super) async fn repeat(&self, node: &Node, http: &reqwest::Client, ignored: &[&str]) -> Result<()> {
        let Self { method, path, headers, body, status, etag, response } = self;
        let ignored = &[&UNSTABLE, ignored].concat();
        let url = format!("{}{path}", node.api_url());
        let mut request = http.request(Method::from_bytes(method.as_bytes())?, url).body(body.clone());
        for (name, value) in headers {
            request = request.header(name, value);
        }
        let got = send(request).await?;
        let tag = got.headers.get("ETag").map(|tag| tag.to_str()).transpose()?;
        ensure!(method == "GET" || tag == etag.as_deref(), "{method} {path} was applied again: ETag {tag:?}");
        let json = if got.body.is_empty() { Value::Null } else { serde_json::from_slice(&got.body)? };
        let actual = comparable(&json, response, ignored);
        let expected = comparable(response, response, ignored);
        ensure!(
            (got.status.as_u16(), &actual) == (*status, &expected),
            "{method} {path} at {}:\n{} {actual}\nand the release gave\n{status} {expected}",
            node.name(),
            got.status
        );
        Ok(())
    }
}

/// Returns the revision of the recorded store.
pub(super) fn last_revision(exchanges: &[RecordedExchange]) -> Result<u64> {
    exchanges[0].response["revision"].as_u64().context("a list has a revision")
}

/// `actual` without the fields that `expected` lacks or that are `ignored`: later builds may add fields.
fn comparable(actual: &Value, expected: &Value, ignored: &[&str]) -> Value {
    match (actual, expected) {
        (Value::Object(actual), Value::Object(expected)) => {
            let kept = actual.iter().filter(|(name, _)| !ignored.contains(&name.as_str()));
            let kept = kept.filter_map(|(name, value)| {
                Some((name.clone(), comparable(value, expected.get(name)?, ignored)))
            });
            Value::Object(kept.collect::<Map<_, _>>())
        }
        (Value::Array(actual), Value::Array(expected)) if actual.len() == expected.len() => actual
            .iter()
            .zip(expected)
            .map(|(actual, expected)| comparable(actual, expected, ignored))
            .collect(),
        _ => actual.clone(),
    }
}
