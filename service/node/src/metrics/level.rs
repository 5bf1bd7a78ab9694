//! Metrics of the cluster level, and of the level and version of each member.

use holdfast_raft::{LevelReport, supported_level};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::service::Service;

#[derive(Default)]
pub(super) struct LevelGauges {
    cluster: Gauge,
    supported: Gauge,
    members: Family<MemberLevelLabels, Gauge>,
}

/// One series per member, so the membership bounds their number.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct MemberLevelLabels {
    member: String,
    version: String,
}

impl LevelGauges {
    pub(super) fn register(&self, registry: &mut Registry) {
        let registry = registry.sub_registry_with_prefix("cluster");
        registry.register(
            "level",
            "Cluster level, as far as this node has applied the Raft log",
            self.cluster.clone(),
        );
        registry.register(
            "supported_level",
            "Highest cluster level that this node supports",
            self.supported.clone(),
        );
        registry.register(
            "member_supported_level",
            "Highest cluster level that each member supports, by node id and version; 0 if the member did not \
             respond. Reported only by the leader",
            self.members.clone(),
        );
    }

    pub(super) fn observe(&self, service: &Service) {
        self.cluster.set(service.raft.cluster_level().0.into());
        self.supported.set(supported_level().0.into());
        self.members.clear();
        if service.raft.status().leading.is_none() {
            return;
        }
        for LevelReport { node, version, supported, name: _ } in service.raft.latest_level_reports() {
            // The encoder does not escape label values, and this one comes from a peer.
            let mut version = version.unwrap_or_default();
            version.retain(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '+'));
            let labels = MemberLevelLabels { member: node.to_string(), version };
            self.members.get_or_create(&labels).set(supported.map_or(0, |level| level.0.into()));
        }
    }
}
