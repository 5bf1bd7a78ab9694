//! The etcd v3 API: gRPC and the JSON gateway on one port, as a front end of the [`Service`].
//!
//! Only this crate knows etcd's status codes and error texts. The semantics are in `holdfast-core`.

mod authority;
mod call;
mod cluster;
mod connection;
mod cost;
mod election;
mod encode;
mod error;
mod format;
mod gzip;
mod http2;
mod kv;
mod lease;
mod limits;
mod method;
mod metrics;
mod probes;
mod range_stream;
mod request;
mod send;
mod server;
mod socket;
mod watch;

use std::sync::Arc;

use holdfast_core::{NamespaceName, Revision};
use holdfast_etcd_wire::ResponseHeader;
use holdfast_node::config::EtcdConfig;
use holdfast_node::front_end::{ConnectionLimit, OfCluster};
use holdfast_node::service::Service;
use sha2::{Digest as _, Sha256};

/// The version of etcd whose behavior this API has. Clients decide by it which features to use.
const ETCD_VERSION: &str = "3.7.4";
/// The same without the patch, as etcd reports it for a cluster and for its storage.
const CLUSTER_VERSION: &str = "3.7.0";

/// The etcd API of one node.
pub struct EtcdApi {
    service: Arc<Service>,
    namespace: NamespaceName,
    connections: Arc<ConnectionLimit>,
    cluster_id: OfCluster<u64>,
    txn_ops_max: usize,
    write_bytes_max: usize,
    metrics: metrics::CallMetrics,
}

impl EtcdApi {
    /// Returns the API for the keys of one namespace. Its connections count against `connections`.
    pub fn new(service: Arc<Service>, config: EtcdConfig, connections: Arc<ConnectionLimit>) -> Arc<Self> {
        let namespace = config.namespace;
        let txn_ops_max = config.txn_ops_max;
        let write_bytes_max = config.write_bytes_max;
        Arc::new(Self {
            service,
            namespace,
            connections,
            cluster_id: OfCluster::default(),
            txn_ops_max,
            write_bytes_max,
            metrics: metrics::CallMetrics::new(),
        })
    }

    /// Returns an id that also changes with a restore, after which revisions mean something else.
    fn cluster_id(&self) -> Option<u64> {
        self.cluster_id.get(&self.service, |cluster, lineage| {
            let digest =
                Sha256::new().chain_update(cluster).chain_update(lineage.history_id.to_be_bytes()).finalize();
            u64::from_be_bytes(*digest.first_chunk().expect("a digest has 32 bytes"))
        })
    }

    fn header(&self, revision: Revision) -> ResponseHeader {
        ResponseHeader {
            cluster_id: self.cluster_id().unwrap_or(0),
            member_id: self.service.node_id().as_u64(),
            revision: signed(revision.as_u64()),
            raft_term: self.service.term(),
        }
    }
}

/// Converts a revision or a count to the type that the messages have.
fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// Returns the revision of a request. Zero and below stand for none.
fn revision_of(number: i64) -> Option<Revision> {
    u64::try_from(number).ok().filter(|number| *number != 0).map(Revision::new)
}
