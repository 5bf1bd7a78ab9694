//! A request has the same effect and response at a leader and at a follower.
//!
//! Two fresh clusters get the same seeded requests, byte for byte: one at its leader, the other at a follower. They must
//! return the same responses, revisions included, and end with the same data.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use holdfast_tests::harness::{Cluster, soak};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use super::wire::{RawRequest, RawResponse, raw_request, unchecked};

/// Segments of keys, as they appear in the request line. URL libraries rewrite most of them.
const KEY_SEGMENTS: [&str; 30] = [
    "a",
    "b",
    "a",
    "b",
    "a\\b",
    "a%5Cb",
    "\\..\\..\\..\\other\\config\\a",
    "..",
    ".",
    "%2e",
    "%2E%2e",
    ".%2e",
    "...",
    "a%2Fb",
    "a%2fb",
    "a%252Fb",
    "{a}",
    "%7Ba%7D",
    "a%20b",
    "a+b",
    "a%3Fb",
    "a%23b",
    "é",
    "%C3%A9",
    "%FF",
    "a\"b",
    "a'b",
    "a|^[b]",
    "a%",
    "a;b=c",
];
/// Suffixes that end the path or break the request line.
const SUFFIXES: [&str; 5] = ["?", "#a", "?a#b", "/", " a"];
const LOCKS: [&str; 10] = ["a", "b", "a%2Fb", "a%2fb", "a/b", "%61", "a:b", "a%2Fclaims", "a\\b", "a/../b"];
const PREFIXES: [&str; 8] = ["", "a", "a+b", "a%2Bb", "a\\", "{a}", "a'b", "%C3%A9"];
/// Fields that depend on a clock.
const TIMES: [&str; 4] = ["remaining_ms", "held_ms", "waiting_ms", "age_ms"];

struct RequestGenerator {
    rng: StdRng,
    /// The path and entity tag of each successful write.
    written: Vec<(String, u64)>,
    /// Guards that were valid at some time.
    guards: Vec<String>,
    /// Writes with an idempotency key.
    keyed: Vec<RawRequest>,
}

impl RequestGenerator {
    fn pick(&mut self, from: &[&'static str]) -> &'static str {
        from.choose(&mut self.rng).expect("the tables are not empty")
    }

    /// Returns a new key or one that was written, with a revision that it may have.
    fn key(&mut self) -> (String, u64) {
        if self.rng.random_bool(0.5)
            && let Some(known) = self.written.choose(&mut self.rng)
        {
            return known.clone();
        }
        let segments: Vec<_> = (0..self.rng.random_range(1..3)).map(|_| self.pick(&KEY_SEGMENTS)).collect();
        (segments.join("/"), 2)
    }

    fn request(&mut self, number: usize) -> RawRequest {
        if self.rng.random_bool(0.08)
            && let Some(earlier) = self.keyed.choose(&mut self.rng)
        {
            return earlier.clone();
        }
        let (key, revision) = self.key();
        let mut request = self.operation(number, &key, revision).header("Request-Id", number.to_string());
        if self.rng.random_bool(0.04) {
            request.target.push_str(self.pick(&SUFFIXES));
        }
        if self.rng.random_bool(0.25) {
            let guard = self.guards.choose(&mut self.rng).expect("there is a first guard").clone();
            let headers = [
                ("If-Match", format!("\"{revision}\"")),
                ("If-Match", format!("\"1\", W/\"{revision}\"")),
                ("If-None-Match", "*".to_owned()),
                ("If-None-Match", format!("\"{revision}\"")),
                ("Holdfast-Guard", guard),
                ("Holdfast-Managed-By", "Zoë".to_owned()),
                ("Content-Range", "bytes 0-0/2".to_owned()),
                ("Content-Encoding", "gzip".to_owned()),
            ];
            let (name, value) = headers.choose(&mut self.rng).expect("the table is not empty");
            request = request.header(name, value);
        }
        // With a key, the two clusters choose the same id for a POST.
        if request.method == "POST" || (request.body.is_some() && self.rng.random_bool(0.3)) {
            request = request.header("Idempotency-Key", format!("key-{number}"));
            self.keyed.push(request.clone());
        }
        request
    }

    fn operation(&mut self, number: usize, key: &str, revision: u64) -> RawRequest {
        let namespace =
            format!("/v1/namespaces/{}", self.pick(&["default", "default", "default", "%6Fther"]));
        let lock = self.pick(&LOCKS);
        let prefix = self.pick(&PREFIXES);
        let (kind, claims) =
            if self.rng.random_bool(0.7) { ("locks", "claims") } else { ("elections", "candidates") };
        let id = format!("i{}", number / 40 + self.rng.random_range(0..2));
        let at = |method: &str, rest: String| raw_request(method, format!("{namespace}/{rest}"));
        let ttl = r#"{"ttl_ms":3600000.0}"#;
        let read = self.pick(&["GET", "GET", "HEAD"]);
        match self.rng.random_range(0..24) {
            0..5 => at("PUT", format!("config/{key}")).body(format!("value {number}\n")),
            5..8 => at(read, format!("config/{key}")),
            8 => at("DELETE", format!("config/{key}")),
            9 => at(read, format!("config?values=True&limit=5&prefix={prefix}")),
            10 => at(read, format!("history/{key}")),
            11 => at(read, format!("diff/{key}?from={revision}")),
            12 => at("POST", format!("rollback/{key}")).json(&json!({ "to_revision": revision })),
            13 => at("POST", "txn".to_owned())
                .json(&json!({ "success": [{ "put": { "key": key, "value": "é" } }] })),
            14 => at("PUT", format!("{kind}/{lock}/{claims}/{id}")).body(ttl),
            15 => at("POST", format!("{kind}/{lock}/{claims}")).json_text(ttl),
            16 => at(self.pick(&["GET", "DELETE"]), format!("{kind}/{lock}/{claims}/{id}")),
            17 => at(read, format!("{kind}/{lock}")),
            18 => {
                let guard = self.guards.last().expect("there is a first guard");
                let (name, token) = guard.split_once("; token=").expect("a guard has a token");
                match name.split_once('=').expect("a guard has a name") {
                    ("lock", name) => at("POST", format!("locks/{name}/force-release"))
                        .body(format!(r#"{{"fencing_token":{token},"reason":"a test","now":true}}"#)),
                    (_, name) => {
                        at("PUT", format!("elections/{name}/value")).header("Holdfast-Guard", guard).body("v")
                    }
                }
            }
            19 if read == "HEAD" => at(self.pick(&["GET", "DELETE"]), format!("lock-sets/{id}")),
            19 => at("PUT", format!("lock-sets/{id}"))
                .json(&json!({ "session": id, "locks": [{ "name": format!("set/{id}") }] })),
            20 => raw_request("PUT", format!("/v1/sessions/{id}")).body(ttl),
            21 => raw_request(self.pick(&["GET", "DELETE"]), format!("/v1/sessions/{id}")),
            22 => raw_request("POST", format!("/v1/sessions/{id}/keepalive")),
            _ => raw_request(self.pick(&["PUT", "PUT", "GET", "DELETE"]), namespace.clone()),
        }
    }

    /// Remembers what later requests can refer to.
    fn learn(&mut self, request: &RawRequest, response: &RawResponse) {
        if response.status != 201 {
            return;
        }
        if let Some((_, key)) = request.target.split_once("/config/") {
            self.written.push((key.to_owned(), response.etag()));
        } else if let Some(token) = response.value()["fencing_token"].as_u64() {
            let segments: Vec<_> = request.target.split('/').collect();
            self.guards.push(format!("{}={}; token={token}", segments[4].trim_end_matches('s'), segments[5]));
        }
    }
}

fn remove_times(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|name, _| !TIMES.contains(&name.as_str()));
            fields.values_mut().for_each(remove_times);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_times),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Returns a response without the parts that identify a node or depend on a clock.
fn comparable(response: &RawResponse) -> (u16, BTreeMap<String, String>, Value) {
    let mut headers: BTreeMap<_, _> = response.headers.iter().cloned().collect();
    headers.retain(|name, _| !["date", "served-by", "cluster-id"].contains(&name.as_str()));
    if response.status >= 400 {
        // A follower that rejects a request itself reports its own revision, which may lag.
        headers.remove("revision");
    }
    if response.header("Content-Type").is_some_and(|kind| kind.ends_with("json")) {
        headers.remove("content-length");
    }
    let mut body = serde_json::from_slice(&response.body).unwrap_or_else(|_| response.text().into());
    remove_times(&mut body);
    (response.status, headers, body)
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn random_requests_have_the_same_effect_and_response_at_leader_and_follower() -> Result<()> {
    let seed = soak::seed(0x5a3e)?;
    let count = soak::amount(700, 5_000);
    let single = Cluster::start(1).await?;
    let pair = Cluster::start(2).await?;
    let leader = single.nodes()[0].addresses().api;
    let follower_index = 1 - pair.wait_leader().await?;
    let follower = pair.nodes()[follower_index].addresses().api;
    let compare = async |request: &RawRequest| {
        let (direct, forwarded) = tokio::join!(unchecked(leader, request), unchecked(follower, request));
        assert_eq!(comparable(&direct), comparable(&forwarded), "seed {seed}: {request:?}");
        direct
    };
    let mut generator = RequestGenerator {
        rng: StdRng::seed_from_u64(seed),
        written: Vec::new(),
        guards: vec!["lock=a; token=1".to_owned()],
        keyed: Vec::new(),
    };
    let mut statuses = BTreeSet::new();
    let mut successes = 0;
    for number in 0..count {
        let request = generator.request(number);
        let response = compare(&request).await;
        generator.learn(&request, &response);
        statuses.insert(response.status);
        successes += usize::from(response.status < 300);
    }
    for list in ["sessions", "namespaces"].into_iter().map(str::to_owned).chain(
        ["default", "other"].into_iter().flat_map(|namespace| {
            ["config?values=true", "locks"].map(|list| format!("namespaces/{namespace}/{list}"))
        }),
    ) {
        compare(&raw_request("GET", format!("/v1/{list}")).header("Request-Id", "list")).await;
    }
    ensure!(pair.wait_leader().await? != follower_index, "the follower became the leader");
    ensure!(count / 3 <= successes, "only {successes} of {count} requests succeeded");
    let expected = BTreeSet::from([200, 201, 204, 304, 400, 404, 409, 412, 415]);
    ensure!(statuses.is_superset(&expected), "seed {seed} produced only the statuses {statuses:?}");
    Ok(())
}
