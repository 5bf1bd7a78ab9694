//! Membership changes that are rejected because they are unsafe or their precondition is stale.

use std::net::SocketAddr;
use std::time::Duration;

use holdfast_tests::harness::{Cluster, NodeOptions, Polled, poll};
use serde_json::{Value, json};

use crate::rest::wire::{RawRequest, RawResponse, exchange, raw_request};

struct MembershipFixture {
    cluster: Cluster,
}

impl MembershipFixture {
    async fn waiting(count: usize) -> Self {
        let cluster = Cluster::launch(count, &NodeOptions::default()).await;
        Self { cluster: cluster.unwrap_or_else(|error| panic!("{error:#}")) }
    }

    fn api(&self, index: usize) -> SocketAddr {
        self.cluster.nodes()[index].addresses().api
    }

    async fn send(&self, index: usize, request: RawRequest) -> RawResponse {
        exchange(self.api(index), &request.bytes())
            .await
            .unwrap_or_else(|error| panic!("{} {}: {error}", request.method, request.target))
    }

    async fn view(&self, index: usize) -> Value {
        self.send(index, raw_request("GET", "/v1/cluster")).await.expect(200).value()
    }

    async fn id(&self, index: usize) -> String {
        self.view(index).await["node_id"].as_str().expect("an id").to_owned()
    }

    async fn membership(&self, index: usize) -> String {
        self.view(index).await["membership_log_id"].as_str().expect("a membership").to_owned()
    }

    async fn bootstrap(&self, index: usize, cluster_id: &str) -> RawResponse {
        let body = json!({ "node_id": self.id(index).await, "cluster_id": cluster_id });
        self.send(index, raw_request("POST", "/v1/cluster/bootstrap").json(&body)).await
    }

    /// Waits until the leader has noticed that a member is dead. Until then, that member counts as live.
    async fn wait_unreachable(&self, leader: usize, id: &str) {
        let noticed = poll("the leader to notice", Duration::from_secs(20), async || {
            let view = self.view(leader).await;
            let member =
                view["members"].as_array().expect("members").iter().find(|member| member["id"] == id);
            let health = member.map(|member| member["health"].clone()).unwrap_or_default();
            if health == "unreachable" { Polled::Ready(()) } else { Polled::NotYet(health.to_string()) }
        });
        noticed.await.unwrap_or_else(|error| panic!("{error:#}"));
    }

    /// The request that adds a node with the identity and addresses that it reports.
    async fn add(&self, index: usize, expected: &str) -> RawRequest {
        let own = self.view(index).await["self"].clone();
        let body = json!({
            "id": own["id"], "name": own["name"], "api": own["api"], "peer": own["peer"], "gossip": own["gossip"],
            "role": "voter", "expected_membership_log_id": expected,
        });
        raw_request("POST", "/v1/cluster/members").json(&body)
    }
}

fn promote(id: &str, expected: &str) -> RawRequest {
    let body = json!({ "expected_membership_log_id": expected });
    raw_request("POST", format!("/v1/cluster/members/{id}/promote")).json(&body)
}

fn remove(id: &str, expected: &str) -> RawRequest {
    raw_request("DELETE", format!("/v1/cluster/members/{id}?expected_membership_log_id={expected}"))
}

#[tokio::test]
async fn a_waiting_node_serves_nothing_and_is_bootstrapped_once() {
    let nodes = MembershipFixture::waiting(1).await;
    let view = nodes.view(0).await;
    assert_eq!(
        (&view["phase"], &view["cluster_id"], &view["members"]),
        (&json!("waiting"), &Value::Null, &json!([]))
    );
    for request in [
        raw_request("GET", "/v1/namespaces/default/config/a"),
        raw_request("GET", "/v1/namespaces/default/config/a?consistency=stale"),
        raw_request("GET", "/v1/namespaces/default/watch?consistency=stale"),
        raw_request("GET", "/v1/namespaces/default/config/a?min_revision=1"),
        raw_request("PUT", "/v1/namespaces/default/config/a").body("x"),
        raw_request("PUT", "/v1/sessions/a"),
        raw_request("POST", "/v1/sessions/a/keepalive"),
        raw_request("GET", "/v1/namespaces/default/locks/a"),
        promote("00000000000000ab", "1-00000000000000ab-1"),
    ] {
        let shown = format!("{} {}", request.method, request.target);
        let response = nodes.send(0, request).await;
        assert_eq!(response.status, 503, "{shown}: {}", response.shown());
        response.rejected(503, "not-bootstrapped");
        assert!(response.header("Retry-After").is_some(), "{}", response.shown());
    }

    let bootstrap = |body: Value| nodes.send(0, raw_request("POST", "/v1/cluster/bootstrap").json(&body));
    let wrong = json!({ "node_id": "00000000000000ab", "cluster_id": "first" });
    let problem = bootstrap(wrong).await.rejected(400, "invalid-field");
    assert_eq!(problem["pointer"], "/node_id");
    let id = nodes.id(0).await;
    for (bad, pointer) in [
        (json!({ "node_id": "ab" }), "/node_id"),
        (json!({ "node_id": 7 }), "/node_id"),
        (json!({ "node_id": id.to_uppercase() + "0" }), "/node_id"),
        (json!({ "node_id": id, "cluster_id": "" }), "/cluster_id"),
        (json!({ "node_id": id, "cluster_id": "a b" }), "/cluster_id"),
        (json!({ "node_id": id, "cluster_id": "x".repeat(65) }), "/cluster_id"),
    ] {
        let problem = bootstrap(bad.clone()).await.rejected(400, "invalid-field");
        assert_eq!(problem["pointer"], pointer, "{bad}: {problem}");
    }
    assert_eq!(nodes.view(0).await["phase"], "waiting");

    let made = nodes.bootstrap(0, "first").await.expect(201).value();
    assert_eq!((&made["cluster_id"], &made["node_id"]), (&json!("first"), &json!(id)));
    let again = nodes.bootstrap(0, "first").await.expect(200).value();
    assert_eq!((&again["cluster_id"], &again["node_id"]), (&json!("first"), &json!(id)));
    nodes.bootstrap(0, "second").await.rejected(409, "already-bootstrapped");
    bootstrap(json!({ "node_id": id })).await.rejected(409, "already-bootstrapped");
    nodes.cluster.wait_node_serving(0).await.unwrap_or_else(|error| panic!("{error:#}"));
    assert_eq!(nodes.view(0).await["cluster_id"], "first");
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_membership_change_needs_the_current_membership_and_never_loses_the_quorum() {
    let mut nodes = MembershipFixture::waiting(3).await;
    nodes.bootstrap(0, "stepwise").await.expect(201);
    nodes.cluster.wait_node_serving(0).await.unwrap_or_else(|error| panic!("{error:#}"));
    let first = nodes.membership(0).await;
    let ids = [nodes.id(0).await, nodes.id(1).await, nodes.id(2).await];
    let absent_id = "00000000000000ab";

    nodes.send(0, remove(&ids[0], &first)).await.rejected(409, "last-voter");
    nodes.send(0, promote(absent_id, &first)).await.rejected(404, "member-not-found");
    nodes.send(0, remove(absent_id, &first)).await.rejected(404, "member-not-found");
    nodes.send(0, promote("nobody", &first)).await.rejected(400, "invalid-name");
    nodes
        .send(0, raw_request("DELETE", format!("/v1/cluster/members/{absent_id}")))
        .await
        .rejected(400, "invalid-field");
    for stale in ["", "1", "1-00000000000000ab-1", "99-00000000000000ab-99"] {
        for request in [nodes.add(1, stale).await, promote(&ids[0], stale), remove(&ids[0], stale)] {
            let is_noop = request.target.ends_with("/promote");
            let response = nodes.send(0, request).await;
            if is_noop {
                // It is already a voter, so nothing changes and the precondition does not matter.
                response.expect(200);
            } else {
                let problem = response.rejected(412, "membership-changed");
                assert_eq!(problem["membership_log_id"], first, "{problem}");
            }
        }
    }
    assert_eq!(nodes.membership(0).await, first, "refused steps changed the membership");

    // A learner that stops responding is never promoted.
    let mut spare = MembershipFixture::waiting(1).await;
    let own = spare.view(0).await["self"].clone();
    let absent_id = own["id"].as_str().expect("an id");
    let absent = json!({
        "id": absent_id, "name": "absent", "api": own["api"], "peer": own["peer"], "gossip": own["gossip"],
        "role": "voter", "expected_membership_log_id": first,
    });
    for (member, bad) in
        [("api", "nowhere"), ("peer", "a:0"), ("gossip", ":1"), ("id", "ab"), ("role", "king")]
    {
        let mut body = absent.clone();
        body[member] = json!(bad);
        let problem = nodes.send(0, raw_request("POST", "/v1/cluster/members").json(&body)).await;
        assert_eq!(problem.rejected(400, "invalid-field")["pointer"], format!("/{member}"));
    }
    nodes.send(0, raw_request("POST", "/v1/cluster/members").json(&absent)).await.expect(200);
    let second = nodes.membership(0).await;
    assert_ne!(first, second);
    spare.cluster.node_mut(0).kill().unwrap_or_else(|error| panic!("{error:#}"));
    nodes.wait_unreachable(0, absent_id).await;
    nodes.send(0, promote(absent_id, &first)).await.rejected(412, "membership-changed");
    // The change completes once its entry is known to be committed, a moment after the response.
    let rejected = poll("the change to be finished", Duration::from_secs(5), async || {
        let response = nodes.send(0, promote(absent_id, &second)).await;
        match response.value()["code"].as_str() {
            Some("change-in-flight") => Polled::NotYet(response.shown()),
            _ => Polled::Ready(response),
        }
    });
    rejected.await.unwrap_or_else(|error| panic!("{error:#}")).rejected(409, "not-caught-up");
    let mut moved = absent.clone();
    moved["peer"] = json!("127.0.0.1:2");
    moved["expected_membership_log_id"] = json!(second);
    nodes
        .send(0, raw_request("POST", "/v1/cluster/members").json(&moved))
        .await
        .rejected(412, "membership-changed");
    nodes.send(0, remove(absent_id, &second)).await.expect(200);

    // A removed id can never be added again.
    let mut back = absent.clone();
    back["expected_membership_log_id"] = json!(nodes.membership(0).await);
    nodes
        .send(0, raw_request("POST", "/v1/cluster/members").json(&back))
        .await
        .rejected(412, "membership-changed");
    assert_eq!(nodes.view(0).await["removed"], json!([absent_id]));

    for index in [1, 2] {
        nodes.cluster.add_voter(index).await.unwrap_or_else(|error| panic!("{error:#}"));
    }
    nodes.cluster.wait_serving().await.unwrap_or_else(|error| panic!("{error:#}"));
    nodes.bootstrap(1, "stepwise").await.rejected(409, "already-bootstrapped");
    nodes.bootstrap(1, "another").await.rejected(409, "already-bootstrapped");
    assert_eq!(nodes.view(1).await["cluster_id"], "stepwise");

    let leader = nodes.cluster.wait_leader().await.unwrap_or_else(|error| panic!("{error:#}"));
    let others: Vec<usize> = (0..3).filter(|index| *index != leader).collect();
    let [down, up] = others.as_slice() else { panic!("two followers expected: {others:?}") };
    nodes.cluster.node_mut(*down).kill().unwrap_or_else(|error| panic!("{error:#}"));
    nodes.wait_unreachable(leader, &ids[*down]).await;
    let before = nodes.membership(leader).await;
    nodes.send(leader, remove(&ids[*up], &before)).await.rejected(409, "would-lose-quorum");
    let transfer = |to: &str| raw_request("POST", "/v1/cluster/transfer-leader").json(&json!({ "to": to }));
    nodes.send(leader, transfer(&ids[*down])).await.rejected(409, "not-caught-up");
    nodes.send(leader, transfer(absent_id)).await.rejected(404, "member-not-found");
    assert_eq!(nodes.membership(leader).await, before);
    // The dead node can be removed, because the remaining two are a quorum.
    nodes.send(*up, remove(&ids[*down], &before)).await.expect(200);
    let view = nodes.view(leader).await;
    assert_eq!(view["removed"], json!(sorted(&[absent_id, ids[*down].as_str()])), "{view}");
    assert_eq!(view["members"].as_array().map(Vec::len), Some(2), "{view}");
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_leader_without_a_quorum_completes_no_membership_change() {
    // A leader without its followers stays leader for three of these timeouts: long enough for all requests.
    let args =
        ["--raft-election-ms-min", "4000", "--raft-election-ms-max", "8000"].map(str::to_owned).to_vec();
    let cluster = Cluster::launch(4, &NodeOptions { args, env: vec![] }).await;
    let mut nodes = MembershipFixture { cluster: cluster.unwrap_or_else(|error| panic!("{error:#}")) };
    nodes.bootstrap(0, "halved").await.expect(201);
    nodes.cluster.wait_node_serving(0).await.unwrap_or_else(|error| panic!("{error:#}"));
    for index in [1, 2] {
        nodes.cluster.add_voter(index).await.unwrap_or_else(|error| panic!("{error:#}"));
    }
    let learner = nodes.id(3).await;
    let expected = nodes.membership(0).await;
    nodes.send(0, nodes.add(3, &expected).await).await.expect(200);
    let member = |view: &Value, id: &str, what: &str| {
        let members = view["members"].as_array().into_iter().flatten();
        members.into_iter().find(|member| member["id"] == id).map(|member| member[what].clone())
    };
    let caught_up = poll("the learner to catch up", Duration::from_secs(20), async || {
        let view = nodes.view(0).await;
        if member(&view, &learner, "health") == Some(json!("ok")) {
            Polled::Ready(())
        } else {
            Polled::NotYet(view.to_string())
        }
    });
    caught_up.await.unwrap_or_else(|error| panic!("{error:#}"));
    let lost = [nodes.id(1).await, nodes.id(2).await];
    for index in [1, 2] {
        nodes.cluster.node_mut(index).kill().unwrap_or_else(|error| panic!("{error:#}"));
    }
    let noticed = poll("the leader to notice", Duration::from_secs(20), async || {
        let view = nodes.view(0).await;
        let gone = lost.iter().all(|id| member(&view, id, "health") == Some(json!("unreachable")));
        if gone { Polled::Ready(()) } else { Polled::NotYet(view.to_string()) }
    });
    noticed.await.unwrap_or_else(|error| panic!("{error:#}"));

    let before = nodes.membership(0).await;
    nodes.send(0, promote(&learner, &before)).await.rejected(409, "would-lose-quorum");
    // Removing a learner passes the quorum check, so it starts, but it cannot commit.
    let api = nodes.api(0);
    let begun = tokio::spawn({
        let remove = remove(&learner, &before).bytes();
        async move { exchange(api, &remove).await }
    });
    let under_way = poll("the step to begin", Duration::from_secs(5), async || {
        let transfer = raw_request("POST", "/v1/cluster/transfer-leader").json(&json!({ "to": lost[0] }));
        let response = nodes.send(0, transfer).await;
        match response.value()["code"].as_str() {
            Some("change-in-flight") => Polled::Ready(()),
            _ => Polled::NotYet(response.shown()),
        }
    });
    under_way.await.unwrap_or_else(|error| panic!("{error:#}"));
    let now = nodes.membership(0).await;
    let at = "127.0.0.1:1";
    let moved = json!({ "api": at, "peer": at, "gossip": at, "expected_membership_log_id": now });
    let moved = raw_request("PUT", format!("/v1/cluster/members/{}/address", lost[0])).json(&moved);
    for request in [nodes.add(3, &now).await, promote(&learner, &now), remove(&lost[0], &now), moved] {
        let shown = format!("{} {}", request.method, request.target);
        let response = nodes.send(0, request).await;
        assert_eq!(response.value()["code"], "change-in-flight", "{shown}: {}", response.shown());
    }
    // The outcome is unknown, because another leader may complete the change.
    let open = begun.await.expect("the request task completes").unwrap_or_else(|error| panic!("{error}"));
    assert_eq!((open.status, &open.value()["code"]), (504, &json!("outcome-unknown")), "{}", open.shown());
}

fn sorted(ids: &[&str]) -> Vec<String> {
    let mut ids: Vec<String> = ids.iter().map(|id| (*id).to_owned()).collect();
    ids.sort_unstable();
    ids
}
