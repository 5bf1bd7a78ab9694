//! The description and the router have the same routes, and every node serves the description and the page that shows it.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Seek as _, Write as _};
use std::process::Command;
use std::time::Duration;

use holdfast_tests::harness::openapi::{ApiOperation, SampleRequest, document};
use holdfast_tests::harness::{Binary, EventStream};

use crate::rest::fixture::Fixture;
use crate::rest::wire::{Reply, ask};

#[tokio::test]
async fn every_path_takes_the_methods_that_the_description_has() {
    let fixture = Fixture::shared().await;
    let mut paths: BTreeMap<&str, (String, BTreeSet<String>)> = BTreeMap::new();
    for operation in &document().operations {
        let target = SampleRequest::of(operation).target();
        let path = target.split('?').next().unwrap_or_default().to_owned();
        let (_, methods) = paths.entry(&operation.path).or_insert((path, BTreeSet::new()));
        methods.insert(operation.method.clone());
        if operation.method == "GET" {
            methods.insert("HEAD".to_owned());
        }
    }
    let doors = fixture.doors().await;
    for (template, (path, methods)) in &paths {
        let answer = doors[0].send(ask("PATCH", path)).await;
        answer.refused(405, "method-not-allowed");
        let allowed =
            answer.header("Allow").unwrap_or_default().split(',').map(|method| method.trim().to_owned());
        assert_eq!(&allowed.collect::<BTreeSet<_>>(), methods, "{template}");
    }
}

#[tokio::test]
async fn every_node_serves_the_description_and_the_command_line_prints_it() {
    let fixture = Fixture::shared().await;
    let mut texts = BTreeSet::new();
    for door in fixture.doors().await {
        texts.insert(door.send(ask("GET", "/openapi.json")).await.expect(200).text());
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
async fn every_stream_begins_with_an_event_that_is_described() {
    let fixture = Fixture::shared().await;
    let http = reqwest::Client::builder().no_proxy().build().expect("a client");
    let is_stream =
        |operation: &&ApiOperation| operation.path.ends_with("/events") || operation.path.ends_with("/watch");
    for door in fixture.both().await {
        let session = format!("streamed-{}", door.via);
        door.session(&session).await;
        for operation in document().operations.iter().filter(is_stream) {
            let mut sample = SampleRequest::of(operation);
            if let Some(parameter) = sample.path.get_mut("session") {
                parameter.clone_from(&session);
            }
            for query in ["", "initial=state"] {
                sample.query = vec![query.to_owned()];
                let url = format!("http://{}{}", door.api(), sample.target());
                let stream = EventStream::open(&http, &url, None).await;
                let stream = stream.unwrap_or_else(|error| panic!("{}: {error:#}", operation.name()));
                let mut stream = stream.unwrap_or_else(|refused| panic!("{}: {refused:?}", operation.name()));
                let event = stream.next_within(Duration::from_secs(20)).await;
                event.unwrap_or_else(|error| panic!("{}: {error:#}", operation.name()));
            }
        }
        door.send(ask("DELETE", format!("/v1/sessions/{session}"))).await.expect(204);
    }
}

/// What a page loads: the values of its `href` and `src`.
fn loaded(page: &str) -> Vec<&str> {
    let values = |name| page.split(name).skip(1).filter_map(|rest| rest.split('"').next());
    values("href=\"").chain(values("src=\"")).collect()
}

/// What a file of the page says, which is sent compressed.
fn unpacked(answer: &Reply) -> String {
    if answer.header("Content-Encoding") != Some("gzip") {
        return answer.text();
    }
    let mut packed = tempfile::tempfile().expect("a file");
    packed.write_all(&answer.body).and_then(|()| packed.rewind()).expect("it is written");
    let output = Command::new("gzip").arg("-dc").stdin(packed).output().expect("gzip runs");
    String::from_utf8(output.stdout).expect("it is text")
}

#[tokio::test]
async fn the_page_is_there_as_a_whole_without_any_other_network() {
    let fixture = Fixture::shared().await;
    for door in fixture.both().await {
        assert_eq!(door.send(ask("GET", "/docs")).await.expect(308).header("Location"), Some("docs/"));
        let page = door.send(ask("GET", "/docs/")).await.expect(200);
        let policy = page.header("Content-Security-Policy").unwrap_or_default();
        assert!(policy.starts_with("default-src 'self';"), "{policy}");
        let text = unpacked(&page);
        let files = loaded(&text);
        assert!(5 <= files.len(), "{text}");
        for file in files {
            assert!(!file.contains("//"), "{file} is elsewhere");
            let target = format!("/docs/{}", file.trim_start_matches("./"));
            let loaded = door.send(ask("GET", target)).await.expect(200);
            assert!(!loaded.body.is_empty(), "{file}");
        }
        let start = unpacked(&door.send(ask("GET", "/docs/swagger-initializer.js")).await.expect(200));
        assert!(start.contains("\"../openapi.json\"") && !start.contains("://"), "{start}");
        door.send(ask("GET", "/docs/no-such-file")).await.refused(404, "route-not-found");
    }
}
