//! The ports of a node. Objects name them, so that none of them repeats a number.

use k8s_openapi::api::core::v1::{ContainerPort, ServicePort};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

/// A port of a node.
#[derive(Debug, Clone, Copy)]
pub(super) struct Port {
    pub(super) name: &'static str,
    pub(super) number: i32,
    protocol: &'static str,
}

/// The REST API.
pub(super) const API: Port = Port { name: "api", number: 7700, protocol: "TCP" };
/// Replication.
pub(super) const PEER: Port = Port { name: "peer", number: 7701, protocol: "TCP" };
/// Gossip, as long as it fits into a datagram.
pub(super) const GOSSIP: Port = Port { name: "gossip", number: 7702, protocol: "UDP" };
/// Gossip that does not.
pub(super) const GOSSIP_TCP: Port = Port { name: "gossip-tcp", number: GOSSIP.number, protocol: "TCP" };
/// Health checks and metrics.
pub(super) const OPS: Port = Port { name: "ops", number: 7703, protocol: "TCP" };

/// All of them.
pub(super) const ALL: [Port; 5] = [API, PEER, GOSSIP, GOSSIP_TCP, OPS];

impl Port {
    /// As a container opens it.
    pub(super) fn container_port(self) -> ContainerPort {
        ContainerPort {
            name: Some(self.name.to_owned()),
            container_port: self.number,
            protocol: Some(self.protocol.to_owned()),
            ..ContainerPort::default()
        }
    }

    /// As a Service leads to it, by the same number.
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
