//! One cluster of three nodes that all tests of this module share while any of them runs.

use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use holdfast_tests::harness::{Addresses, Cluster, NodeOptions, Polled, poll};
use serde_json::{Value, json};
use tokio::sync::{Mutex, OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock};

use super::wire::{NoResponse, RawRequest, RawResponse, exchange, raw_request};

/// The cluster of the running tests. It is dropped with the last of them.
static SHARED: Mutex<Weak<SharedCluster>> = Mutex::const_new(Weak::new());

#[derive(Debug)]
struct SharedCluster {
    cluster: Cluster,
    nodes: Vec<NodeClient>,
    /// Held for reading by tests that change the store, for writing by those that prove that nothing changes.
    changes: Arc<RwLock<()>>,
}

/// A client of one node of the cluster.
#[derive(Clone, Debug)]
pub(crate) struct NodeClient {
    /// The node's current role: `leader` or `follower`. Tests put it in their names, so that the two runs do not
    /// collide.
    pub(crate) via: &'static str,
    pub(crate) addresses: Addresses,
    node_id: String,
    node_ids: Arc<[String]>,
    cluster_id: String,
}

/// A test's handle on the cluster.
#[derive(Debug)]
pub(crate) struct RestFixture {
    shared: Arc<SharedCluster>,
    _changes: StoreAccess,
}

#[derive(Debug)]
enum StoreAccess {
    Concurrent { _guard: OwnedRwLockReadGuard<()> },
    Exclusive { _guard: OwnedRwLockWriteGuard<()> },
}

impl RestFixture {
    /// The shared cluster, for a test that changes the store concurrently with others.
    pub(crate) async fn shared() -> Self {
        let shared = shared().await;
        let guard = Arc::clone(&shared.changes).read_owned().await;
        Self { shared, _changes: StoreAccess::Concurrent { _guard: guard } }
    }

    /// The shared cluster, with no other test changing the store.
    pub(crate) async fn alone() -> Self {
        let shared = shared().await;
        let guard = Arc::clone(&shared.changes).write_owned().await;
        Self { shared, _changes: StoreAccess::Exclusive { _guard: guard } }
    }

    /// A cluster for one test, which then neither waits for other tests nor blocks them.
    pub(crate) async fn own() -> Self {
        let shared = start().await;
        let guard = Arc::clone(&shared.changes).write_owned().await;
        Self { shared, _changes: StoreAccess::Exclusive { _guard: guard } }
    }

    /// All nodes, the leader first.
    pub(crate) async fn nodes(&self) -> Vec<NodeClient> {
        let mut nodes = self.shared.nodes.clone();
        let leader = poll("a leader", Duration::from_secs(60), async || {
            let view = nodes[0].send(raw_request("GET", "/v1/cluster")).await.value();
            view["leader"]
                .as_str()
                .map_or_else(|| Polled::NotYet(view.to_string()), |id| Polled::Ready(id.to_owned()))
        });
        let leader = leader.await.expect("the shared cluster works");
        for node in &mut nodes {
            node.via = if node.node_id == leader { "leader" } else { "follower" };
        }
        nodes.sort_by_key(|node| node.via == "follower");
        assert_eq!(nodes[0].via, "leader", "{leader} is no node of this cluster");
        nodes
    }

    /// A follower and the leader.
    pub(crate) async fn both(&self) -> [NodeClient; 2] {
        let nodes = self.nodes().await;
        [nodes[1].clone(), nodes[0].clone()]
    }

    /// The logs of all nodes.
    pub(crate) fn logs(&self) -> Vec<String> {
        let nodes = self.shared.cluster.nodes().iter();
        nodes
            .map(|node| String::from_utf8_lossy(&std::fs::read(node.log()).expect("the log")).into_owned())
            .collect()
    }

    /// Fails if a node has panicked, has exited or is not ready.
    pub(crate) async fn assert_healthy(&self) {
        for log in self.logs() {
            let panic = log.lines().find(|line| line.contains("panicked at"));
            assert_eq!(panic, None, "a node panicked");
        }
        for node in &self.shared.nodes {
            let ready = exchange(node.addresses.ops, &raw_request("GET", "/readyz").bytes())
                .await
                .expect("a response");
            assert_eq!((ready.status, ready.text().as_str()), (200, "ok\n"));
            node.send(raw_request("GET", "/v1/namespaces/default")).await.expect(200);
        }
    }
}

async fn shared() -> Arc<SharedCluster> {
    let mut slot = SHARED.lock().await;
    if let Some(running) = slot.upgrade() {
        return running;
    }
    let shared = start().await;
    *slot = Arc::downgrade(&shared);
    shared
}

async fn start() -> Arc<SharedCluster> {
    // Without the explicit mode, a request with an odd `Host` would get no further than the check of that.
    let options =
        NodeOptions { args: ["--log-level=debug", "--access=open"].map(str::to_owned).into(), env: vec![] };
    let cluster = Cluster::start_with(3, &options).await.unwrap_or_else(|error| panic!("{error:#}"));
    let mut seen = Vec::new();
    for node in cluster.nodes() {
        let response = exchange(node.addresses().api, &raw_request("GET", "/v1/cluster").bytes())
            .await
            .expect("a response");
        seen.push((node.addresses(), response.value()));
    }
    let text = |view: &Value, member: &str| view[member].as_str().expect("a text").to_owned();
    let node_ids: Arc<[String]> = seen.iter().map(|(_, view)| text(view, "node_id")).collect();
    let nodes = seen.iter().map(|(addresses, view)| NodeClient {
        via: "node",
        addresses: *addresses,
        node_id: text(view, "node_id"),
        node_ids: Arc::clone(&node_ids),
        cluster_id: text(view, "cluster_id"),
    });
    Arc::new(SharedCluster { nodes: nodes.collect(), cluster, changes: Arc::new(RwLock::new(())) })
}

impl NodeClient {
    /// The address of the API.
    pub(crate) fn api(&self) -> SocketAddr {
        self.addresses.api
    }

    /// Sends a request and checks the headers that every response has.
    pub(crate) async fn send(&self, request: RawRequest) -> RawResponse {
        match self.try_send(&request).await {
            Ok(reply) => reply,
            Err(error) => panic!("{} {} through a {}: {error}", request.method, request.target, self.via),
        }
    }

    /// Like [`Self::send`], but returns a missing response as an error.
    pub(crate) async fn try_send(&self, request: &RawRequest) -> Result<RawResponse, NoResponse> {
        let reply = exchange(self.api(), &request.bytes()).await?;
        self.check_headers(&reply);
        Ok(reply)
    }

    /// Checks that a response identifies its cluster, node, revision and request, and forbids caching.
    pub(crate) fn check_headers(&self, reply: &RawResponse) {
        assert!(reply.revision() > 0, "{}", reply.shown());
        assert_eq!(reply.header("Cluster-Id"), Some(self.cluster_id.as_str()), "{}", reply.shown());
        let served_by =
            reply.header("Served-By").unwrap_or_else(|| panic!("no Served-By: {}", reply.shown()));
        assert!(self.node_ids.iter().any(|id| id == served_by), "{served_by} is no member");
        assert_eq!(reply.header("Cache-Control"), Some("no-store"), "{}", reply.shown());
        assert!(reply.header("Request-Id").is_some_and(|id| !id.is_empty()), "{}", reply.shown());
    }

    /// This node's id.
    pub(crate) fn node_id(&self) -> &str {
        &self.node_id
    }

    /// The store's revision, as the leader confirms it.
    pub(crate) async fn revision(&self) -> u64 {
        self.send(raw_request("GET", "/v1/namespaces/default")).await.expect(200).revision()
    }

    /// Creates a session that outlives its test.
    pub(crate) async fn session(&self, id: &str) {
        let body = json!({ "ttl_ms": 3_600_000 });
        self.send(raw_request("PUT", format!("/v1/sessions/{id}")).json(&body)).await.expect(201);
    }
}
