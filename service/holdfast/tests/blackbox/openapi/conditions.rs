//! Every route rejects the conditions that the OpenAPI document does not list for it.

use holdfast_tests::harness::openapi::SampleRequest;

use super::{open_routes, request};
use crate::rest::fixture::RestFixture;
use crate::rest::wire::raw_request;

const CONDITIONS: [(&str, &str); 9] = [
    ("If-Match", "\"1\""),
    ("If-None-Match", "*"),
    ("Holdfast-Guard", "lock=a; token=1"),
    ("Holdfast-Gaurd", "lock=a; token=1"),
    ("Holdfast-Path", "/v1/another"),
    ("If-Unmodified-Since", "Sat, 01 Jan 2000 00:00:00 GMT"),
    ("If", "(<urn:lock:a>)"),
    ("Content-Range", "bytes 2-3/10"),
    ("X-HTTP-Method-Override", "DELETE"),
];
/// A read may respond to these with the complete resource.
const READ_SHORTCUTS: [(&str, &str); 4] = [
    ("If-None-Match", "\"1\""),
    ("If-Modified-Since", "Sat, 01 Jan 2000 00:00:00 GMT"),
    ("If-Range", "\"1\""),
    ("Range", "bytes=0-1"),
];

#[tokio::test]
async fn no_route_ignores_a_condition() {
    let fixture = RestFixture::alone().await;
    for node in fixture.both().await {
        let before = node.revision().await;
        for operation in open_routes() {
            let sample = SampleRequest::of(operation);
            let shortcuts = READ_SHORTCUTS.iter().filter(|_| operation.method != "GET");
            for (name, value) in CONDITIONS.iter().chain(shortcuts) {
                if sample.takes("header", name) {
                    continue;
                }
                let response = node.send(request(&sample).header(name, *value)).await;
                assert_eq!(response.status, 400, "{} with {name}: {}", operation.name(), response.shown());
                let detail = response.rejected(400, "invalid-header")["detail"].to_string();
                assert!(detail.contains(&name.to_lowercase()), "{}: {detail}", operation.name());
            }
            if sample.body.is_some() {
                let compressed = request(&sample).header("Content-Encoding", "gzip");
                node.send(compressed).await.rejected(415, "unsupported-media-type");
            } else if operation.path.starts_with("/v1/") {
                let is_keepalive = operation.path.ends_with("/keepalive");
                let (status, code) = if is_keepalive { (413, "too-large") } else { (400, "invalid-field") };
                node.send(request(&sample).json_text(r#"{"fencing_token":1}"#)).await.rejected(status, code);
            }
        }
        assert_eq!(node.revision().await, before);
    }
}

#[tokio::test]
async fn a_read_ignores_range_and_cache_conditions() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        for (name, value) in READ_SHORTCUTS {
            let read = raw_request("GET", "/v1/namespaces/default").header(name, value);
            assert_eq!(node.send(read).await.expect(200).value()["name"], "default");
        }
    }
}
