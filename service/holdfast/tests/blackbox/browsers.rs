//! A web page can neither run on the API's origin nor write from another one.

use holdfast_tests::harness::openapi::{SampleRequest, document};

use crate::rest::fixture::RestFixture;
use crate::rest::wire::raw_request;

const PAGE: &str = "<script>document.title = location.origin</script>";

#[tokio::test]
async fn stored_pages_are_sandboxed_and_cross_origin_writes_are_forbidden() {
    let fixture = RestFixture::own().await;
    for node in fixture.both().await {
        let key = format!("/v1/namespaces/default/config/page-{}", node.via);
        let store = raw_request("PUT", &key).header("Content-Type", "text/html").body(PAGE);
        let revision = node.send(store.clone()).await.expect(201).etag();
        for (read, status) in [
            (raw_request("GET", &key), 200),
            (raw_request("GET", format!("{key}?consistency=stale&min_revision={revision}")), 200),
            (raw_request("GET", format!("{key}?at_revision={revision}")), 200),
            (raw_request("GET", &key).header("If-None-Match", format!("\"{revision}\"")), 304),
            (raw_request("GET", key.replace("/config/", "/history/")), 200),
            (raw_request("GET", "/v1/namespaces/default/config?values=true"), 200),
            (raw_request("GET", "/v1/namespaces/default/elections/any"), 200),
        ] {
            // A link from another site is a read, and is served.
            let response = node.send(read.header("Sec-Fetch-Site", "cross-site")).await.expect(status);
            assert_eq!(response.header("Content-Security-Policy"), Some("sandbox; default-src 'none'"));
            assert_eq!(response.header("X-Content-Type-Options"), Some("nosniff"));
        }

        for operation in document().operations.iter().filter(|operation| operation.method != "GET") {
            for (name, value) in [("Sec-Fetch-Site", "cross-site"), ("Origin", "http://other.test")] {
                let write =
                    raw_request(&operation.method, SampleRequest::of(operation).target()).header(name, value);
                node.send(write).await.rejected(403, "forbidden");
            }
        }
        assert_eq!(node.revision().await, revision);

        let proxied = store.clone().header("Origin", "http://proxy.test");
        for same_origin in [
            store.header("Origin", "http://localhost"),
            proxied.clone().header("Sec-Fetch-Site", "same-origin"),
            proxied.header("X-Requested-With", "XMLHttpRequest"),
        ] {
            node.send(same_origin).await.expect(200);
        }
    }
}
