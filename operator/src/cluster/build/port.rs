//! The ports of a member. Other objects refer to them by name, so that no number is repeated.

use k8s_openapi::api::core::v1::{ContainerPort, ServicePort};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use crate::cluster::desired::PodShape;

/// A port of a member.
#[derive(Debug, Clone, Copy)]
pub(super) struct Port {
    pub(super) name: &'static str,
    pub(super) number: i32,
    protocol: &'static str,
}

/// The REST API.
pub(super) const API: Port = Port { name: "api", number: 7700, protocol: "TCP" };
/// Raft replication.
pub(super) const PEER: Port = Port { name: "peer", number: 7701, protocol: "TCP" };
/// Gossip messages that fit into a datagram.
pub(super) const GOSSIP: Port = Port { name: "gossip", number: 7702, protocol: "UDP" };
/// Larger gossip messages.
pub(super) const GOSSIP_TCP: Port = Port { name: "gossip-tcp", number: GOSSIP.number, protocol: "TCP" };
/// Health checks and metrics.
pub(super) const OPS: Port = Port { name: "ops", number: 7703, protocol: "TCP" };

/// The etcd API.
pub(super) const ETCD: Port = Port { name: "etcd", number: 2379, protocol: "TCP" };
/// The ZooKeeper API.
pub(super) const ZOOKEEPER: Port = Port { name: "zookeeper", number: 2181, protocol: "TCP" };

/// The ports that every member has.
pub(super) const ALL: [Port; 5] = [API, PEER, GOSSIP, GOSSIP_TCP, OPS];

/// Returns `ports`, and those of the optional APIs that the members serve.
pub(super) fn with_optional(ports: &[Port], shape: &PodShape) -> impl Iterator<Item = Port> {
    ports
        .iter()
        .copied()
        .chain(shape.etcd_namespace.is_some().then_some(ETCD))
        .chain(shape.zookeeper_namespace.is_some().then_some(ZOOKEEPER))
}

impl Port {
    /// Returns the port as a container declares it.
    pub(super) fn container_port(self) -> ContainerPort {
        ContainerPort {
            name: Some(self.name.to_owned()),
            container_port: self.number,
            protocol: Some(self.protocol.to_owned()),
            ..ContainerPort::default()
        }
    }

    /// Returns the port as a Service exposes it, under the same number.
    pub(super) fn service_port(self) -> ServicePort {
        ServicePort {
            name: Some(self.name.to_owned()),
            port: self.number,
            protocol: Some(self.protocol.to_owned()),
            target_port: Some(IntOrString::String(self.name.to_owned())),
            ..ServicePort::default()
        }
    }
}

/// Whether a member has a port of this name or number.
pub(crate) fn is_member_port(port: &ContainerPort) -> bool {
    ALL.iter().any(|own| own.number == port.container_port || Some(own.name) == port.name.as_deref())
}
