//! Every route refuses bad input as its description says: what the description shows is sent, spoilt in one place.

use holdfast_tests::harness::openapi::SampleRequest;
use serde_json::{Value, json};

use super::{refusing, request};
use crate::rest::fixture::{Door, Fixture};
use crate::rest::wire::{answer_to_head, ask};

/// Above every revision that there is.
const FUTURE: u64 = (1 << 53) - 1;
/// A namespace for what these requests change.
const NAMESPACE: &str = "described";
/// More than any body may have.
const BYTES_TOO_MANY: usize = 8 << 20;

/// A refusal, and what makes a request deserve it.
struct Fault {
    status: u16,
    code: &'static str,
    spoil: fn(&mut SampleRequest<'_>),
}

const FAULTS: [Fault; 17] = [
    Fault {
        status: 400,
        code: "invalid-field",
        spoil: |sample| sample.query.push("no-such-parameter=1".to_owned()),
    },
    Fault { status: 400, code: "invalid-name", spoil: break_name },
    Fault { status: 400, code: "invalid-header", spoil: break_header },
    Fault { status: 400, code: "invalid-json", spoil: |sample| set_text(sample, "application/json", "{") },
    Fault { status: 400, code: "future-revision", spoil: ask_for_the_future },
    Fault {
        status: 404,
        code: "namespace-not-found",
        spoil: |sample| set_path(sample, "namespace", "nowhere"),
    },
    Fault { status: 404, code: "session-not-found", spoil: |sample| name_session(sample, "never-there") },
    Fault { status: 404, code: "claim-not-found", spoil: |sample| set_path(sample, "claim", "never-seen") },
    Fault { status: 404, code: "key-not-found", spoil: |sample| set_path(sample, "key", "never/written") },
    Fault { status: 404, code: "route-not-found", spoil: |sample| set_last(sample, "no-such-page") },
    Fault { status: 410, code: "session-expired", spoil: |sample| name_session(sample, "described-ended") },
    Fault {
        status: 410,
        code: "history-changed",
        spoil: |sample| set_header(sample, "Last-Event-ID", "1-1"),
    },
    Fault { status: 412, code: "revision-mismatch", spoil: |sample| set_header(sample, "If-Match", "\"1\"") },
    Fault { status: 412, code: "stale-token", spoil: guard_by_nothing },
    Fault { status: 412, code: "token-mismatch", spoil: |sample| set_path(sample, "lock", "never-taken") },
    Fault { status: 415, code: "unsupported-media-type", spoil: mislabel_body },
    Fault { status: 422, code: "out-of-range", spoil: leave_the_range },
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
        // A list goes on after a name.
        None => sample.query.push("cursor=1.%20".to_owned()),
    }
}

fn break_header(sample: &mut SampleRequest<'_>) {
    for (name, value) in [("Idempotency-Key", ""), ("Last-Event-ID", "x"), ("If-Match", "x")] {
        if sample.takes("header", name) {
            return set_header(sample, name, value);
        }
    }
    // Twice is once too often, whichever counts.
    let name = if sample.body.is_some() { "Content-Type" } else { "If-None-Match" };
    sample.headers.extend([(name.to_owned(), "*".to_owned()), (name.to_owned(), "*".to_owned())]);
}

fn ask_for_the_future(sample: &mut SampleRequest<'_>) {
    for name in ["at_revision", "from_revision", "from"] {
        if sample.takes("query", name) {
            sample.query = vec![format!("{name}={FUTURE}")];
            return;
        }
    }
    set_json(sample, &json!({ "to_revision": FUTURE }));
}

/// Names a session wherever a route takes one.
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
        // The same key means the same session, which is over.
        set_header(sample, "Idempotency-Key", session);
    } else {
        set_json(sample, &json!({ "session": session }));
    }
}

fn guard_by_nothing(sample: &mut SampleRequest<'_>) {
    // What only a leader may do is shown with the token of one that is not there.
    if !sample.headers.iter().any(|(name, _)| name == "Holdfast-Guard") {
        set_header(sample, "Holdfast-Guard", "lock=never-taken; token=1");
    }
}

fn leave_the_range(sample: &mut SampleRequest<'_>) {
    let path = sample.operation.path.as_str();
    if sample.takes("query", "limit") {
        sample.query.push("limit=0".to_owned());
    } else if path.ends_with("/txn") {
        let get = json!({ "get": { "key": "a" } });
        set_json(sample, &json!({ "success": vec![get; 129] }));
    } else if path.contains("/lock-sets/") {
        set_json(sample, &json!({ "session": "a", "locks": [] }));
    } else {
        set_json(sample, &json!({ "ttl_ms": 1 }));
    }
}

/// What the requests refer to: a namespace, an item that can be read, and a session that is over, made in both ways.
async fn prepare(door: &Door) {
    let made = door.send(ask("PUT", format!("/v1/namespaces/{NAMESPACE}"))).await;
    assert!([200, 201].contains(&made.status), "{}", made.shown());
    let item = format!("/v1/namespaces/{NAMESPACE}/config/app/settings");
    let written = door.send(ask("PUT", item).body("blue")).await;
    assert!([200, 201].contains(&written.status), "{}", written.shown());
    door.send(ask("DELETE", "/v1/sessions/described-ended")).await.expect(204);
    let keyed = ask("POST", "/v1/sessions").header("Idempotency-Key", "described-ended");
    let made = door.send(keyed.json(&json!({ "ttl_ms": 15_000 }))).await;
    if let Some(location) = made.header("Location") {
        door.send(ask("DELETE", location)).await.expect(204);
    }
}

#[tokio::test]
async fn a_request_that_is_spoilt_in_one_place_is_refused_for_just_that() {
    let fixture = Fixture::alone().await;
    for door in fixture.both().await {
        prepare(&door).await;
        for Fault { status, code, spoil } in &FAULTS {
            for operation in refusing(code) {
                let mut sample = SampleRequest::of(operation);
                set_path(&mut sample, "namespace", NAMESPACE);
                spoil(&mut sample);
                let answer = door.send(request(&sample)).await;
                let shown = format!("{} spoilt for {code}: {}", operation.name(), answer.shown());
                assert_eq!(answer.status, *status, "{shown}");
                assert_eq!(answer.value()["code"], *code, "{shown}");
            }
        }
    }
}

#[tokio::test]
async fn a_body_that_is_too_large_is_refused_before_it_comes() {
    let fixture = Fixture::shared().await;
    let [follower, _] = fixture.both().await;
    for operation in refusing("too-large") {
        let mut sample = SampleRequest::of(operation);
        sample.headers.push(("Content-Length".to_owned(), BYTES_TOO_MANY.to_string()));
        let answer = answer_to_head(follower.api(), &request(&sample)).await;
        answer.refused(413, "too-large");
    }
}

#[tokio::test]
async fn a_key_that_comes_back_with_another_request_is_refused() {
    let fixture = Fixture::alone().await;
    for door in fixture.both().await {
        prepare(&door).await;
        for (number, operation) in refusing("idempotency-key-reused").into_iter().enumerate() {
            let mut sample = SampleRequest::of(operation);
            set_path(&mut sample, "namespace", NAMESPACE);
            set_path(&mut sample, "lock", &format!("reused-{}-{number}", door.via));
            if !operation.path.ends_with("/value") {
                set_path(&mut sample, "election", &format!("reused-{}-{number}", door.via));
            }
            set_header(&mut sample, "Idempotency-Key", &format!("reused-{}-{number}", door.via));
            // Whatever became of it, the key belongs to it.
            door.send(request(&sample)).await;
            set_header(&mut sample, "Holdfast-Managed-By", "somebody-else");
            let body = sample.body.as_ref().and_then(|(_, body)| serde_json::from_slice::<Value>(body).ok());
            if let Some(mut body) = body.filter(|body| body["ttl_ms"].is_number()) {
                body["ttl_ms"] = json!(60_000);
                set_json(&mut sample, &body);
            }
            let answer = door.send(request(&sample)).await;
            assert_eq!(
                answer.value()["code"],
                "idempotency-key-reused",
                "{}: {}",
                operation.name(),
                answer.shown()
            );
        }
    }
}

#[tokio::test]
async fn a_read_that_wants_a_revision_that_does_not_come_says_so() {
    let fixture = Fixture::shared().await;
    let [follower, _] = fixture.both().await;
    let mut reads = tokio::task::JoinSet::new();
    for operation in refusing("revision-not-reached") {
        let mut sample = SampleRequest::of(operation);
        if !sample.takes("query", "min_revision") {
            // A stream waits for what the leader has, not for what the caller names.
            continue;
        }
        sample.query.push(format!("min_revision={FUTURE}"));
        let (door, request) = (follower.clone(), request(&sample));
        reads.spawn(async move { door.send(request).await.refused(503, "revision-not-reached") });
    }
    assert!(!reads.join_all().await.is_empty());
}
