//! The OpenAPI document and the router have the same routes, and every node serves the document and its explorer page.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Seek as _, Write as _};
use std::process::Command;
use std::time::Duration;

use holdfast_tests::harness::openapi::{ApiOperation, SampleRequest, document};
use holdfast_tests::harness::{Binary, EventStream, http_client};

use super::open_routes;
use crate::rest::fixture::RestFixture;
use crate::rest::wire::{RawResponse, raw_request};

#[tokio::test]
async fn every_path_allows_exactly_the_documented_methods() {
    let fixture = RestFixture::shared().await;
    let mut paths: BTreeMap<&str, (String, BTreeSet<String>)> = BTreeMap::new();
    for operation in open_routes() {
        let target = SampleRequest::of(operation).target();
        let path = target.split('?').next().unwrap_or_default().to_owned();
        let (_, methods) = paths.entry(&operation.path).or_insert((path, BTreeSet::new()));
        methods.insert(operation.method.clone());
        if operation.method == "GET" {
            methods.insert("HEAD".to_owned());
        }
    }
    let nodes = fixture.nodes().await;
    for (template, (path, methods)) in &paths {
        let response = nodes[0].send(raw_request("PATCH", path)).await;
        response.rejected(405, "method-not-allowed");
        let allowed =
            response.header("Allow").unwrap_or_default().split(',').map(|method| method.trim().to_owned());
        assert_eq!(&allowed.collect::<BTreeSet<_>>(), methods, "{template}");
    }
}

#[tokio::test]
async fn every_node_serves_the_openapi_document_and_the_cli_prints_it() {
    let fixture = RestFixture::shared().await;
    let mut texts = BTreeSet::new();
    for node in fixture.nodes().await {
        texts.insert(node.send(raw_request("GET", "/openapi.json")).await.expect(200).text());
    }
    let binary = Binary::locate().unwrap_or_else(|error| panic!("{error:#}"));
    let printed = Command::new(binary.path()).arg("openapi").output().expect("it runs");
    assert!(printed.status.success());
    texts.insert(String::from_utf8(printed.stdout).expect("it is text"));
    assert_eq!(texts.len(), 1, "nodes and command line differ");
    let text: serde_json::Value = serde_json::from_str(&texts.pop_first().unwrap_or_default()).expect("JSON");
    assert_eq!(text, document().document);
}

#[tokio::test]
async fn every_stream_starts_with_a_documented_event() {
    let fixture = RestFixture::shared().await;
    let http = http_client();
    let is_stream =
        |operation: &&ApiOperation| operation.path.ends_with("/events") || operation.path.ends_with("/watch");
    for node in fixture.both().await {
        let session = format!("streamed-{}", node.via);
        node.session(&session).await;
        for operation in document().operations.iter().filter(is_stream) {
            let mut sample = SampleRequest::of(operation);
            if let Some(parameter) = sample.path.get_mut("session") {
                parameter.clone_from(&session);
            }
            for query in ["", "initial=state"] {
                sample.query = vec![query.to_owned()];
                let url = format!("http://{}{}", node.api(), sample.target());
                let stream = EventStream::open(&http, &url, None).await;
                let stream = stream.unwrap_or_else(|error| panic!("{}: {error:#}", operation.name()));
                let mut stream =
                    stream.unwrap_or_else(|rejected| panic!("{}: {rejected:?}", operation.name()));
                let event = stream.next_within(Duration::from_secs(20)).await;
                event.unwrap_or_else(|error| panic!("{}: {error:#}", operation.name()));
            }
        }
        node.send(raw_request("DELETE", format!("/v1/sessions/{session}"))).await.expect(204);
    }
}

/// The resources that a page loads: the values of its `href` and `src` attributes.
fn loaded(page: &str) -> Vec<&str> {
    let values = |name| page.split(name).skip(1).filter_map(|rest| rest.split('"').next());
    values("href=\"").chain(values("src=\"")).collect()
}

/// The text of a response, decompressed if necessary.
fn unpacked(response: &RawResponse) -> String {
    if response.header("Content-Encoding") != Some("gzip") {
        return response.text();
    }
    let mut packed = tempfile::tempfile().expect("a file");
    packed.write_all(&response.body).and_then(|()| packed.rewind()).expect("it is written");
    let output = Command::new("gzip").arg("-dc").stdin(packed).output().expect("gzip runs");
    String::from_utf8(output.stdout).expect("it is text")
}

#[tokio::test]
async fn the_api_explorer_loads_nothing_from_other_hosts() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        assert_eq!(
            node.send(raw_request("GET", "/docs")).await.expect(308).header("Location"),
            Some("docs/")
        );
        let page = node.send(raw_request("GET", "/docs/")).await.expect(200);
        let policy = page.header("Content-Security-Policy").unwrap_or_default();
        assert!(policy.starts_with("default-src 'self';"), "{policy}");
        let text = unpacked(&page);
        let files = loaded(&text);
        assert!(files.len() >= 5, "{text}");
        for file in files {
            assert!(!file.contains("//"), "{file} is elsewhere");
            let target = format!("/docs/{}", file.trim_start_matches("./"));
            let loaded = node.send(raw_request("GET", target)).await.expect(200);
            assert!(!loaded.body.is_empty(), "{file}");
        }
        let start =
            unpacked(&node.send(raw_request("GET", "/docs/swagger-initializer.js")).await.expect(200));
        assert!(start.contains("\"../openapi.json\"") && !start.contains("://"), "{start}");
        node.send(raw_request("GET", "/docs/no-such-file")).await.rejected(404, "route-not-found");
    }
}
