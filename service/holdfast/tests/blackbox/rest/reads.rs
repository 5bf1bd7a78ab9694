//! Read consistency: linearizable, at a revision, at a minimum revision, and stale.

use super::fixture::RestFixture;
use super::wire::raw_request;

const CONFIG: &str = "/v1/namespaces/default/config";

#[tokio::test]
async fn every_version_of_a_key_is_read_at_its_revision() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        let key = format!("{CONFIG}/versions-{}", node.via);
        let before = node.revision().await;
        let mut versions = Vec::new();
        for value in ["one", "two", "three"] {
            let written = node.send(raw_request("PUT", &key).body(value)).await;
            versions.push((written.etag(), value));
        }
        let deleted = node.send(raw_request("DELETE", &key)).await.expect(204).revision();
        let reborn = node.send(raw_request("PUT", &key).body("four")).await.expect(201).etag();
        let at = |revision: u64| raw_request("GET", format!("{key}?at_revision={revision}"));
        for (revision, value) in &versions {
            let read = node.send(at(*revision)).await.expect(200);
            assert_eq!((read.text().as_str(), read.etag()), (*value, *revision));
            assert!(reborn <= read.revision(), "the header has the store's revision");
        }
        let between = node.send(at(deleted - 1)).await.expect(200);
        assert_eq!(between.text(), "three");
        for absent in [0, before, versions[0].0 - 1, deleted] {
            node.send(at(absent)).await.rejected(404, "key-not-found");
        }
        assert_eq!(node.send(at(reborn)).await.expect(200).text(), "four");
    }
}

#[tokio::test]
async fn a_revision_that_does_not_exist_yet_cannot_be_read() {
    let fixture = RestFixture::alone().await;
    for node in fixture.both().await {
        let key = format!("{CONFIG}/future-{}", node.via);
        let revision = node.send(raw_request("PUT", &key).body("x")).await.revision();
        for future in [revision + 1, 1 << 53, u64::MAX] {
            for query in ["", "&consistency=stale"] {
                let read = raw_request("GET", format!("{key}?at_revision={future}{query}"));
                node.send(read).await.rejected(400, "future-revision");
            }
        }
        node.send(raw_request("GET", format!("{key}?at_revision={revision}"))).await.expect(200);
    }
}

#[tokio::test]
async fn min_revision_gives_read_your_writes_on_every_node() {
    let fixture = RestFixture::shared().await;
    let nodes = fixture.nodes().await;
    let key = format!("{CONFIG}/read-your-writes");
    for round in 0..20 {
        for writer in &nodes {
            let value = format!("{round} by a {}", writer.via);
            let written = writer.send(raw_request("PUT", &key).body(value.as_str())).await.revision();
            for reader in &nodes {
                let local = reader
                    .send(raw_request("GET", format!("{key}?min_revision={written}")))
                    .await
                    .expect(200);
                assert_eq!(local.text(), value);
                assert!(written <= local.revision());
                assert_eq!(local.header("Served-By"), Some(reader.node_id()), "min_revision reads locally");
                let confirmed = reader.send(raw_request("GET", &key)).await.expect(200);
                assert_eq!(confirmed.text(), value);
                assert_eq!(confirmed.header("Served-By"), Some(nodes[0].node_id()), "the leader confirms");
                let both = format!("{key}?min_revision={written}&consistency=stale");
                assert_eq!(reader.send(raw_request("GET", both)).await.expect(200).text(), value);
                let stale =
                    reader.send(raw_request("GET", format!("{key}?consistency=stale"))).await.expect(200);
                assert_eq!(stale.text(), value, "it had applied that before");
                assert_eq!(stale.header("Served-By"), Some(reader.node_id()));
            }
        }
    }
}

#[tokio::test]
async fn a_read_of_an_unreached_revision_times_out_as_retryable() {
    let fixture = RestFixture::shared().await;
    let nodes = fixture.nodes().await;
    let far = (1_u64 << 53) - 1;
    for path in ["config/never", "config", "locks", "locks/never", "locks/never/claims/never"] {
        let target = format!("/v1/namespaces/default/{path}?min_revision={far}");
        let began = std::time::Instant::now();
        let responses = tokio::join!(
            nodes[0].send(raw_request("GET", &target)),
            nodes[1].send(raw_request("GET", &target))
        );
        for response in [responses.0, responses.1] {
            let problem = response.rejected(503, "revision-not-reached");
            assert_eq!(problem["retryable"], true, "{problem}");
            assert!(response.header("Retry-After").is_some(), "{}", response.shown());
        }
        let waited = began.elapsed().as_secs_f64();
        assert!((4.5..15.0).contains(&waited), "waited {waited} s, 5 are documented");
    }
}
