//! Every route rejects bad input as documented. Each request is the route's example with one defect.

use holdfast_tests::harness::openapi::SampleRequest;
use serde_json::{Value, json};

use super::{request, routes_with_error};
use crate::rest::fixture::{NodeClient, RestFixture};
use crate::rest::wire::{raw_request, response_to_head};

/// Higher than any existing revision.
const FUTURE: u64 = (1 << 53) - 1;
/// A namespace for the changes that these requests make.
const NAMESPACE: &str = "described";
/// Larger than any allowed body.
const OVERSIZED_BYTES: usize = 32 << 20;

/// An error, and the change to a request that provokes it.
struct InputDefect {
    status: u16,
    code: &'static str,
    corrupt: fn(&mut SampleRequest<'_>),
}

const DEFECTS: [InputDefect; 17] = [
    InputDefect {
        status: 400,
        code: "invalid-field",
        corrupt: |sample| sample.query.push("no-such-parameter=1".to_owned()),
    },
    InputDefect { status: 400, code: "invalid-name", corrupt: break_name },
    InputDefect { status: 400, code: "invalid-header", corrupt: break_header },
    InputDefect {
        status: 400,
        code: "invalid-json",
        corrupt: |sample| set_text(sample, "application/json", "{"),
    },
    InputDefect { status: 400, code: "future-revision", corrupt: set_future_revision },
    InputDefect {
        status: 404,
        code: "namespace-not-found",
        corrupt: |sample| set_path(sample, "namespace", "nowhere"),
    },
    InputDefect {
        status: 404,
        code: "session-not-found",
        corrupt: |sample| name_session(sample, "never-there"),
    },
    InputDefect {
        status: 404,
        code: "claim-not-found",
        corrupt: |sample| set_path(sample, "claim", "never-seen"),
    },
    InputDefect { status: 404, code: "key-not-found", corrupt: name_missing_key },
    InputDefect { status: 404, code: "route-not-found", corrupt: |sample| set_last(sample, "no-such-page") },
    InputDefect {
        status: 410,
        code: "session-expired",
        corrupt: |sample| name_session(sample, "described-ended"),
    },
    InputDefect {
        status: 410,
        code: "history-changed",
        corrupt: |sample| set_header(sample, "Last-Event-ID", "1-1"),
    },
    InputDefect { status: 412, code: "revision-mismatch", corrupt: set_old_revision },
    InputDefect { status: 412, code: "stale-token", corrupt: set_stale_guard },
    InputDefect {
        status: 412,
        code: "token-mismatch",
        corrupt: |sample| set_path(sample, "lock", "never-taken"),
    },
    InputDefect { status: 415, code: "unsupported-media-type", corrupt: mislabel_body },
    InputDefect { status: 422, code: "out-of-range", corrupt: set_out_of_range },
];

fn set_path(sample: &mut SampleRequest<'_>, name: &str, value: &str) {
    if let Some(parameter) = sample.path.get_mut(name) {
        value.clone_into(parameter);
    }
}

/// Changes the parameter that the path ends with.
fn set_last(sample: &mut SampleRequest<'_>, value: &str) {
    let name = sample.operation.path.rsplit('{').next().unwrap_or_default().trim_end_matches('}').to_owned();
    set_path(sample, &name, value);
}

fn set_header(sample: &mut SampleRequest<'_>, name: &str, value: &str) {
    sample.headers.retain(|(found, _)| found != name);
    sample.headers.push((name.to_owned(), value.to_owned()));
}

fn set_text(sample: &mut SampleRequest<'_>, media_type: &str, text: &str) {
    sample.body = Some((media_type.to_owned(), text.into()));
}

fn set_json(sample: &mut SampleRequest<'_>, body: &Value) {
    set_text(sample, "application/json", &body.to_string());
}

fn mislabel_body(sample: &mut SampleRequest<'_>) {
    let takes_any_type =
        sample.operation.text["requestBody"]["content"]["application/octet-stream"].is_object();
    if takes_any_type {
        set_header(sample, "Content-Encoding", "br");
    } else if let Some((media_type, _)) = &mut sample.body {
        "application/xml".clone_into(media_type);
    }
}

fn break_name(sample: &mut SampleRequest<'_>) {
    match sample.path.values_mut().next() {
        // Not UTF-8 once it is decoded.
        Some(parameter) => "%FF".clone_into(parameter),
        None if sample.operation.path == "/v1/keepalives" => set_json(sample, &json!({ "sessions": [" "] })),
        // A list cursor ends with a name.
        None => sample.query.push("cursor=1.%20".to_owned()),
    }
}

fn break_header(sample: &mut SampleRequest<'_>) {
    for (name, value) in [("Idempotency-Key", ""), ("Last-Event-ID", "x"), ("If-Match", "x")] {
        if sample.takes("header", name) {
            return set_header(sample, name, value);
        }
    }
    // A duplicate header is invalid, whichever of the two would count.
    let name = if sample.body.is_some() { "Content-Type" } else { "If-None-Match" };
    sample.headers.extend([(name.to_owned(), "*".to_owned()), (name.to_owned(), "*".to_owned())]);
}

fn name_missing_key(sample: &mut SampleRequest<'_>) {
    set_path(sample, "key", "never/written");
    if sample.operation.path.ends_with("/schema") {
        sample.query = vec!["prefix=never/bound".to_owned()];
    } else if sample.operation.path.ends_with("/releases") {
        set_json(sample, &json!({ "prefixes": ["never/"] }));
    } else if sample.operation.path.ends_with("/rollout") {
        set_json(sample, &json!({ "prefix": "never/" }));
    }
}

fn set_old_revision(sample: &mut SampleRequest<'_>) {
    match sample.operation.path.rsplit('/').next() {
        Some("releases") => set_json(sample, &json!({ "prefixes": ["released/"], "name": "v1" })),
        Some("release") => sample.query = vec!["prefix=released/&name=v1".to_owned()],
        Some("rollout") => set_json(sample, &json!({ "prefix": "released/", "action": "abort" })),
        Some("erase") => set_json(sample, &json!({ "prefix": "released/" })),
        _ if super::set_unchanged_since(sample, 1) => {}
        _ => set_header(sample, "If-Match", "\"1\""),
    }
}

fn set_future_revision(sample: &mut SampleRequest<'_>) {
    if super::set_unchanged_since(sample, FUTURE) {
        return;
    }
    for name in ["at_revision", "from_revision", "from"] {
        if sample.takes("query", name) {
            sample.query = vec![format!("{name}={FUTURE}")];
            return;
        }
    }
    set_json(sample, &json!({ "to_revision": FUTURE }));
}

/// Sets the session wherever the route accepts one.
fn name_session(sample: &mut SampleRequest<'_>, session: &str) {
    let path = sample.operation.path.as_str();
    if sample.path.contains_key("session") {
        set_path(sample, "session", session);
    } else if sample.takes("query", "session") {
        sample.query.push(format!("session={session}"));
    } else if path.ends_with("/txn") {
        let put = json!({ "key": "owned", "value": "x", "session": session });
        set_json(sample, &json!({ "success": [{ "put": put }] }));
    } else if path.contains("/lock-sets/") {
        set_json(sample, &json!({ "session": session, "locks": [{ "name": "a" }] }));
    } else if path == "/v1/sessions" {
        // The same idempotency key means the same session, which has ended.
        set_header(sample, "Idempotency-Key", session);
    } else {
        set_json(sample, &json!({ "session": session }));
    }
}

fn set_stale_guard(sample: &mut SampleRequest<'_>) {
    // If the example has a guard, it already has the token of an election leader that does not exist.
    if !sample.headers.iter().any(|(name, _)| name == "Holdfast-Guard") {
        set_header(sample, "Holdfast-Guard", "lock=never-taken; token=1");
    }
}

fn set_out_of_range(sample: &mut SampleRequest<'_>) {
    const BOUNDED: [(&str, &str); 5] = [
        ("/holds/{lock}", "for_ms"),
        ("/releases", "keep"),
        ("/rollout", "pause_ms"),
        ("/consumers", "wait_ms"),
        ("/hold", "min_hold_ms"),
    ];
    let path = sample.operation.path.as_str();
    if sample.takes("query", "limit") {
        sample.query.push("limit=0".to_owned());
    } else if path.ends_with("/txn") {
        let get = json!({ "get": { "key": "a" } });
        set_json(sample, &json!({ "success": vec![get; 129] }));
    } else if path.contains("/lock-sets/") {
        set_json(sample, &json!({ "session": "a", "locks": [] }));
    } else if let Some((_, field)) = BOUNDED.iter().find(|(end, _)| path.ends_with(end)) {
        let mut body: Value = serde_json::from_slice(&sample.body.as_ref().expect("a body").1).expect("JSON");
        body[field] = json!(FUTURE);
        set_json(sample, &body);
    } else if path.ends_with("/retention") {
        set_json(sample, &json!({ "versions": 0 }));
    } else if path.ends_with("/cluster/state") {
        set_json(sample, &json!({ "cluster_id": "a", "change": "limit-ttl", "max_ttl_ms": 1 }));
    } else if path.ends_with("/cluster/switchover") {
        set_json(sample, &json!({ "force": true, "quiet_ms": FUTURE }));
    } else {
        set_json(sample, &json!({ "ttl_ms": 1 }));
    }
}

/// Creates the objects that the requests refer to: a namespace, a readable item, a release, and an ended session for both PUT and
/// POST.
async fn prepare(node: &NodeClient) {
    let made = node.send(raw_request("PUT", format!("/v1/namespaces/{NAMESPACE}"))).await;
    assert!([200, 201].contains(&made.status), "{}", made.shown());
    let item = format!("/v1/namespaces/{NAMESPACE}/config/app/settings");
    let written = node.send(raw_request("PUT", item).body("blue")).await;
    assert!([200, 201].contains(&written.status), "{}", written.shown());
    for (route, body) in [
        ("batch", json!({ "put": [{ "key": "released/a", "value": "" }] })),
        ("releases", json!({ "prefixes": ["released/"] })),
        ("rollout", json!({ "prefix": "released/", "action": "rollback", "release": "v1" })),
        ("batch", json!({ "delete": ["released/a"] })),
    ] {
        let done =
            node.send(raw_request("POST", format!("/v1/namespaces/{NAMESPACE}/{route}")).json(&body)).await;
        assert!(done.status < 300, "{}", done.shown());
    }
    node.send(raw_request("DELETE", "/v1/sessions/described-ended")).await.expect(204);
    let keyed = raw_request("POST", "/v1/sessions").header("Idempotency-Key", "described-ended");
    let made = node.send(keyed.json(&json!({ "ttl_ms": 15_000 }))).await;
    if let Some(location) = made.header("Location") {
        node.send(raw_request("DELETE", location)).await.expect(204);
    }
}

#[tokio::test]
async fn a_request_with_one_defect_gets_the_matching_error() {
    let fixture = RestFixture::alone().await;
    for node in fixture.both().await {
        prepare(&node).await;
        for InputDefect { status, code, corrupt } in &DEFECTS {
            for operation in routes_with_error(code) {
                let mut sample = SampleRequest::of(operation);
                set_path(&mut sample, "namespace", NAMESPACE);
                corrupt(&mut sample);
                let response = node.send(request(&sample)).await;
                let shown = format!("{} corrupted for {code}: {}", operation.name(), response.shown());
                assert_eq!(response.status, *status, "{shown}");
                assert_eq!(response.value()["code"], *code, "{shown}");
            }
        }
    }
}

#[tokio::test]
async fn an_oversized_body_is_rejected_before_it_is_sent() {
    let fixture = RestFixture::shared().await;
    let [follower, _] = fixture.both().await;
    // The deletion of a prefix has no body, and is too large by its number of keys.
    for operation in routes_with_error("too-large").into_iter().filter(|route| route.method != "DELETE") {
        let mut sample = SampleRequest::of(operation);
        sample.headers.push(("Content-Length".to_owned(), OVERSIZED_BYTES.to_string()));
        let response = response_to_head(follower.api(), &request(&sample)).await;
        response.rejected(413, "too-large");
    }
}

#[tokio::test]
async fn an_idempotency_key_reused_for_another_request_is_rejected() {
    let fixture = RestFixture::alone().await;
    for node in fixture.both().await {
        prepare(&node).await;
        for (number, operation) in routes_with_error("idempotency-key-reused").into_iter().enumerate() {
            let mut sample = SampleRequest::of(operation);
            set_path(&mut sample, "namespace", NAMESPACE);
            set_path(&mut sample, "lock", &format!("reused-{}-{number}", node.via));
            if !operation.path.ends_with("/value") {
                set_path(&mut sample, "election", &format!("reused-{}-{number}", node.via));
            }
            set_header(&mut sample, "Idempotency-Key", &format!("reused-{}-{number}", node.via));
            // Whatever its outcome, this request binds the key.
            node.send(request(&sample)).await;
            set_header(&mut sample, "Holdfast-Managed-By", "somebody-else");
            let body = sample.body.as_ref().and_then(|(_, body)| serde_json::from_slice::<Value>(body).ok());
            if let Some(mut body) = body.filter(|body| body["ttl_ms"].is_number()) {
                body["ttl_ms"] = json!(60_000);
                set_json(&mut sample, &body);
            }
            let response = node.send(request(&sample)).await;
            assert_eq!(
                response.value()["code"],
                "idempotency-key-reused",
                "{}: {}",
                operation.name(),
                response.shown()
            );
        }
    }
}

#[tokio::test]
async fn a_read_of_a_revision_that_is_never_reached_fails() {
    let fixture = RestFixture::shared().await;
    let [follower, _] = fixture.both().await;
    let mut reads = tokio::task::JoinSet::new();
    for operation in routes_with_error("revision-not-reached") {
        let mut sample = SampleRequest::of(operation);
        if !sample.takes("query", "min_revision") {
            // A stream waits for the leader's revision, not for one that the client names.
            continue;
        }
        sample.query.push(format!("min_revision={FUTURE}"));
        let node = follower.clone();
        let request = request(&sample);
        reads.spawn(async move { node.send(request).await.rejected(503, "revision-not-reached") });
    }
    assert!(!reads.join_all().await.is_empty());
}
