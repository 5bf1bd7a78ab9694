//! A web page can neither run on the API's origin nor write from another one.

use holdfast_tests::harness::openapi::{SampleRequest, document};

use crate::rest::fixture::Fixture;
use crate::rest::wire::ask;

const PAGE: &str = "<script>document.title = location.origin</script>";

#[tokio::test]
async fn stored_pages_are_sandboxed_and_cross_origin_writes_are_forbidden() {
    let fixture = Fixture::own().await;
    for door in fixture.both().await {
        let key = format!("/v1/namespaces/default/config/page-{}", door.via);
        let store = ask("PUT", &key).header("Content-Type", "text/html").body(PAGE);
        let revision = door.send(store.clone()).await.expect(201).etag();
        for (read, status) in [
            (ask("GET", &key), 200),
            (ask("GET", format!("{key}?consistency=stale&min_revision={revision}")), 200),
            (ask("GET", format!("{key}?at_revision={revision}")), 200),
            (ask("GET", &key).header("If-None-Match", format!("\"{revision}\"")), 304),
            (ask("GET", key.replace("/config/", "/history/")), 200),
            (ask("GET", "/v1/namespaces/default/config?values=true"), 200),
            (ask("GET", "/v1/namespaces/default/elections/any"), 200),
        ] {
            // A link from another site is a read, and is served.
            let response = door.send(read.header("Sec-Fetch-Site", "cross-site")).await.expect(status);
            assert_eq!(response.header("Content-Security-Policy"), Some("sandbox; default-src 'none'"));
            assert_eq!(response.header("X-Content-Type-Options"), Some("nosniff"));
        }

        for operation in document().operations.iter().filter(|operation| operation.method != "GET") {
            for (name, value) in [("Sec-Fetch-Site", "cross-site"), ("Origin", "http://other.test")] {
                let write = ask(&operation.method, SampleRequest::of(operation).target()).header(name, value);
                door.send(write).await.refused(403, "forbidden");
            }
        }
        assert_eq!(door.revision().await, revision);

        let proxied = store.clone().header("Origin", "http://proxy.test");
        for same_origin in [
            store.header("Origin", "http://holdfast.test"),
            proxied.clone().header("Sec-Fetch-Site", "same-origin"),
            proxied.header("X-Requested-With", "XMLHttpRequest"),
        ] {
            door.send(same_origin).await.expect(200);
        }
    }
}
