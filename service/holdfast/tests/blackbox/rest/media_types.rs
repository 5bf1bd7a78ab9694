//! A body that declares a media type other than JSON is rejected with a hint: a command line that works.

use std::process::Command;

use serde_json::json;

use super::fixture::{NodeClient, RestFixture};
use super::wire::{RawRequest, raw_request};

/// Runs a hint in a shell as if pasted, and returns its output.
fn run(hint: &str) -> String {
    let output = Command::new("sh").args(["-c", hint]).output().expect("sh runs");
    let errors = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{hint}\n{errors}");
    String::from_utf8(output.stdout).expect("the responses are text")
}

async fn hint(node: &NodeClient, request: RawRequest) -> String {
    let before = node.revision().await;
    let problem = node.send(request).await.rejected(415, "unsupported-media-type");
    assert_eq!(node.revision().await, before);
    problem["hint"].as_str().unwrap_or_else(|| panic!("no hint: {problem}")).to_owned()
}

#[tokio::test]
async fn the_hint_of_a_wrong_media_type_works_when_it_is_pasted() {
    let fixture = RestFixture::alone().await;
    let media_types = ["application/xml", "application/jsonp", "text/json; a=application/json"];
    for node in fixture.both().await {
        let to =
            |method: &str, target: String| raw_request(method, target).header("Host", node.api().to_string());
        let as_xml = |method: &str, target: String| to(method, target).header("Content-Type", "text/xml");
        for (index, media_type) in media_types.iter().enumerate() {
            let id = format!("hinted-{}-{index}", node.via);
            let body = json!({ "ttl_ms": 60_000, "name": "it's $HOME `id` \"quoted\" \\ é" });
            let request = to("PUT", format!("/v1/sessions/{id}")).header("Content-Type", *media_type);
            let hint = hint(&node, request.body(body.to_string())).await;
            let response: serde_json::Value = serde_json::from_str(&run(&hint)).expect("the session");
            assert_eq!((&response["id"], &response["name"]), (&json!(id), &body["name"]), "{hint}");
            node.send(raw_request("DELETE", format!("/v1/sessions/{id}"))).await.expect(204);
        }
        // Longer than a line.
        let id = format!("hinted-{}-long", node.via);
        let labels: serde_json::Map<_, _> =
            (0..16).map(|n| (format!("label-{n}"), json!("v".repeat(64)))).collect();
        let body = json!({ "ttl_ms": 60_000, "labels": labels });
        let hint = hint(&node, as_xml("PUT", format!("/v1/sessions/{id}")).body(body.to_string())).await;
        let response: serde_json::Value = serde_json::from_str(&run(&hint)).expect("the session");
        assert_eq!(response["labels"], body["labels"], "{hint}");
        node.send(raw_request("DELETE", format!("/v1/sessions/{id}"))).await.expect(204);
        // The hint keeps the conditions of the request.
        let guarded = as_xml("POST", "/v1/namespaces/default/txn".to_owned()).body("{}");
        let hint = self::hint(&node, guarded.header("Holdfast-Guard", "lock=hinted; token=1")).await;
        assert!(run(&hint).contains("stale-token"), "{hint}");
    }
}

#[tokio::test]
async fn the_hint_allows_no_shell_injection() {
    let fixture = RestFixture::alone().await;
    let dir = tempfile::tempdir().expect("a directory");
    let mark = dir.path().join("mark");
    let mark_text = mark.to_str().expect("the path is text");
    for node in fixture.both().await {
        let injected = format!("';touch${{IFS}}{mark_text};'");
        let body = format!("{{\"ttl_ms\":1000,\"name\":\"{injected}\"}}");
        for (target, host) in [
            ("/v1/sessions/quoted".to_owned(), node.api().to_string()),
            (format!("/v1/namespaces/quoted?{injected}"), node.api().to_string()),
            ("/v1/sessions/quoted".to_owned(), format!("localhost{injected}")),
        ] {
            let request = raw_request("PUT", target).header("Host", host).header("Content-Type", "text/xml");
            let response = node.send(request.body(body.clone())).await;
            assert!((400..500).contains(&response.status), "{}", response.shown());
            if let Some(hint) = response.value()["hint"].as_str() {
                // Whatever its outcome, the hint must run as a single command.
                let _ = Command::new("sh").args(["-c", hint]).output().expect("sh runs");
                assert!(!mark.exists(), "the hint ran an injected command: {hint}");
            }
        }
        node.send(raw_request("DELETE", "/v1/sessions/quoted")).await.expect(204);
    }
}

#[tokio::test]
async fn the_json_media_type_is_accepted_in_any_spelling() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        for (index, media_type) in [
            "application/json",
            "APPLICATION/JSON",
            "application/json; charset=utf-8",
            "application/json;x=y",
        ]
        .iter()
        .enumerate()
        {
            let session = format!("/v1/sessions/spelled-{}-{index}", node.via);
            let request =
                raw_request("PUT", &session).header("Content-Type", *media_type).body("{\"ttl_ms\":60000}");
            node.send(request).await.expect(201);
            node.send(raw_request("DELETE", &session)).await.expect(204);
        }
    }
}

#[tokio::test]
async fn every_text_of_the_node_names_its_charset() -> anyhow::Result<()> {
    let cluster = holdfast_tests::harness::Cluster::start(1).await?;
    let node = &cluster.nodes()[0];
    let of_api = [
        "/v1/namespaces/default/watch",
        "/v1/namespaces/default/locks/a/events",
        "/docs/",
        "/docs/swagger-ui.css",
        "/docs/swagger-ui-bundle.js",
        "/docs/swagger-initializer.js",
        "/errors/overloaded",
        "/console/",
    ];
    let of_ops = ["/livez", "/readyz", "/metrics"].map(|path| node.ops_url() + path);
    for url in of_api.map(|path| node.api_url() + path).into_iter().chain(of_ops) {
        let response = cluster.http().get(&url).send().await?.error_for_status()?;
        let media_type = response.headers()["content-type"].to_str()?;
        assert!(media_type.ends_with("; charset=utf-8"), "{url} has {media_type}");
    }
    Ok(())
}
