//! The headers of every response, and the request id that links a response to the logs.

use std::time::Duration;

use holdfast_tests::harness::{Polled, poll};
use serde_json::Value;

use super::fixture::RestFixture;
use super::wire::{exchange, raw_request};

#[tokio::test]
async fn a_given_request_id_comes_back_and_is_in_the_log_of_every_node_it_passed() {
    let fixture = RestFixture::shared().await;
    let [follower, leader] = fixture.both().await;
    for (node, lines) in [(&follower, 2), (&leader, 1)] {
        for (method, path, status) in [
            ("PUT", "config/traced", 200..=201),
            ("GET", "config/traced", 200..=200),
            ("PUT", "locks", 405..=405),
        ] {
            let id = format!("trace-{}-{method}-{}", node.via, path.replace('/', "."));
            let target = format!("/v1/namespaces/default/{path}");
            let response =
                node.send(raw_request(method, target).header("Request-Id", id.as_str()).body("x")).await;
            assert!(status.contains(&response.status), "{}", response.shown());
            assert_eq!(response.header("Request-Id"), Some(id.as_str()));
            let lines = if response.status == 405 { 1 } else { lines };
            let logged = poll("the request in the logs", Duration::from_secs(10), async || {
                let logs = fixture.logs();
                let found: Vec<String> = logs
                    .iter()
                    .flat_map(|log| log.lines())
                    .filter(|line| line.contains(&id))
                    .map(str::to_owned)
                    .collect();
                if lines <= found.len() { Polled::Ready(found) } else { Polled::NotYet(format!("{found:?}")) }
            });
            let logged = logged.await.unwrap_or_else(|error| panic!("{error:#}"));
            for line in logged {
                let line: Value =
                    serde_json::from_str(&line).unwrap_or_else(|error| panic!("{error}: {line}"));
                let text = line.to_string();
                assert!(text.contains(&id), "{line}");
                assert!(text.contains(node.node_id()) || text.contains(leader.node_id()), "no node: {line}");
            }
        }
    }
}

#[tokio::test]
async fn every_request_gets_an_id_of_its_own_and_an_unusable_one_is_replaced() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        let mut ids = Vec::new();
        for _ in 0..5 {
            let response = node.send(raw_request("GET", "/v1/cluster")).await.expect(200);
            ids.push(response.header("Request-Id").expect("an id").to_owned());
        }
        let long = "x".repeat(129);
        for bad in ["", "two words", long.as_str()] {
            let response = node.send(raw_request("GET", "/nowhere").header("Request-Id", bad)).await;
            response.rejected(404, "route-not-found");
            ids.push(response.header("Request-Id").expect("an id").to_owned());
            assert_ne!(ids.last().map(String::as_str), Some(bad));
        }
        let count = ids.len();
        ids.sort_unstable();
        ids.dedup();
        assert_eq!(ids.len(), count, "{ids:?}");
        let longest = "x".repeat(128);
        let response =
            node.send(raw_request("GET", "/v1/cluster").header("Request-Id", longest.as_str())).await;
        assert_eq!(response.header("Request-Id"), Some(longest.as_str()));
    }
}

#[tokio::test]
async fn a_forwarded_prefix_goes_before_links_only_if_it_is_a_plain_path() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        for (sent, prefix) in
            [("/a/b/", "/a/b"), ("/", ""), ("//host", ""), ("/\\host", ""), ("http://host", "")]
        {
            let problem =
                node.send(raw_request("GET", "/v1/sessions/absent").header("X-Forwarded-Prefix", sent)).await;
            assert_eq!(problem.value()["type"], format!("{prefix}/errors/session-not-found"));
        }
    }
}

#[tokio::test]
async fn every_error_code_has_a_page_on_every_node() {
    let fixture = RestFixture::shared().await;
    let codes = "invalid-json invalid-field invalid-name invalid-header future-revision unauthenticated forbidden \
        namespace-not-found session-not-found claim-not-found key-not-found member-not-found route-not-found \
        method-not-allowed too-large unsupported-media-type wait-timeout session-exists claim-conflict lock-held \
        lock-mode-conflict would-deadlock namespace-not-empty idempotency-in-flight already-bootstrapped \
        change-in-flight not-caught-up would-lose-quorum last-voter claim-ended session-expired \
        revision-compacted history-changed revision-mismatch stale-token token-mismatch membership-changed \
        out-of-range idempotency-key-reused queue-full overloaded no-leader shutting-down not-bootstrapped \
        revision-not-reached outcome-unknown disk-reserve";
    for node in fixture.both().await {
        for code in codes.split_whitespace() {
            let page = node.send(raw_request("GET", format!("/errors/{code}"))).await.expect(200);
            assert!(page.text().starts_with(&format!("# {code}\n")), "{}", page.shown());
            assert_eq!(page.header("Content-Type"), Some("text/markdown; charset=utf-8"));
            let browser = "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8";
            let page = node
                .send(raw_request("GET", format!("/errors/{code}")).header("Accept", browser))
                .await
                .expect(200);
            assert_eq!(page.header("Content-Type"), Some("text/html; charset=utf-8"));
            assert!(page.text().contains(&format!("<h1>{code}</h1>")), "{}", page.shown());
            let file = node
                .send(raw_request("GET", format!("/errors/{code}.md")).header("Accept", browser))
                .await
                .expect(200);
            assert!(file.text().starts_with(&format!("# {code}\n")), "{}", file.shown());
        }
        let list = node.send(raw_request("GET", "/errors/")).await.expect(200);
        let listed = list.text().lines().filter(|line| line.starts_with("- [")).count();
        assert_eq!(listed, codes.split_whitespace().count(), "{}", list.shown());
        let moved = node.send(raw_request("GET", "/errors")).await.expect(308);
        assert_eq!(moved.header("Location"), Some("errors/"));
        node.send(raw_request("GET", "/errors/no-such-code")).await.rejected(404, "route-not-found");
    }
}

#[tokio::test]
async fn every_node_serves_its_probes_and_metrics() {
    let fixture = RestFixture::shared().await;
    for node in fixture.nodes().await {
        for (path, body) in [("/livez", "ok\n"), ("/readyz", "ok\n")] {
            let response =
                exchange(node.addresses.ops, &raw_request("GET", path).bytes()).await.expect("a response");
            assert_eq!((response.status, response.text().as_str()), (200, body), "{path}");
        }
        let metrics =
            exchange(node.addresses.ops, &raw_request("GET", "/metrics").bytes()).await.expect("a response");
        assert_eq!(metrics.status, 200);
        assert!(metrics.text().ends_with("# EOF\n"), "{}", metrics.shown());
        let missing = exchange(node.addresses.ops, &raw_request("GET", "/v1/cluster").bytes())
            .await
            .expect("a response");
        assert_eq!(missing.status, 404, "the API is not on the ops port");
    }
}

#[tokio::test]
async fn every_node_reports_the_same_cluster() {
    let fixture = RestFixture::shared().await;
    let nodes = fixture.nodes().await;
    for node in &nodes {
        let view = node.send(raw_request("GET", "/v1/cluster")).await.expect(200).value();
        assert_eq!(view["node_id"], node.node_id());
        assert_eq!((&view["phase"], &view["policy"]), (&Value::from("serving"), &Value::from("open")));
        assert_eq!(view["leader"], nodes[0].node_id());
        assert_eq!(view["self"]["api"], node.api().to_string());
        let members = view["members"].as_array().expect("members");
        assert_eq!(members.len(), 3);
        assert!(members.iter().all(|member| member["role"] == "voter"), "{view}");
        assert_eq!(view["removed"], serde_json::json!([]));
        if node.via == "leader" {
            assert!(members.iter().all(|member| member["health"] == "ok"), "{view}");
            assert!(members.iter().all(|member| member["lag"].is_u64()), "{view}");
        }
    }
}
