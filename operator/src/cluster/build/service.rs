//! The Services, and what tells Prometheus of them.

use holdfast_crds::cluster::ServiceType;
use holdfast_crds::names;
use k8s_openapi::api::core::v1::{Service, ServiceSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::json;

use crate::cluster::build::port::{self, Port};
use crate::cluster::build::{matching, owned, selector_labels};
use crate::cluster::desired::Desired;

/// The Service through which clients reach members that take requests.
#[must_use]
pub fn client_service(desired: &Desired) -> Service {
    let kind = match desired.service.kind {
        ServiceType::ClusterIP => "ClusterIP",
        ServiceType::NodePort => "NodePort",
        ServiceType::LoadBalancer => "LoadBalancer",
    };
    let annotations = &desired.service.annotations;
    Service {
        metadata: ObjectMeta {
            annotations: (!annotations.is_empty()).then(|| annotations.clone()),
            ..owned(&desired.identity, names::client_service(&desired.identity.name))
        },
        spec: Some(ServiceSpec { type_: Some(kind.to_owned()), ..service_spec(desired, &[port::API]) }),
        ..Service::default()
    }
}

/// The headless Service that gives each node a name, ready or not: nodes find each other before they can be ready.
#[must_use]
pub fn nodes_service(desired: &Desired) -> Service {
    Service {
        metadata: owned(&desired.identity, names::nodes_service(&desired.identity.name)),
        spec: Some(ServiceSpec {
            cluster_ip: Some("None".to_owned()),
            publish_not_ready_addresses: Some(true),
            ..service_spec(desired, &port::ALL)
        }),
        ..Service::default()
    }
}

/// The `ServiceMonitor` by which the Prometheus operator finds all nodes, ready or not: of the Services, only the headless one
/// has a port of that name.
#[must_use]
pub fn service_monitor(desired: &Desired) -> serde_json::Value {
    json!({
        "apiVersion": "monitoring.coreos.com/v1",
        "kind": "ServiceMonitor",
        "metadata": owned(&desired.identity, names::stateful_set(&desired.identity.name)),
        "spec": {
            "selector": matching(selector_labels(&desired.identity)),
            "endpoints": [{"port": port::OPS.name, "path": "/metrics"}],
        },
    })
}

fn service_spec(desired: &Desired, ports: &[Port]) -> ServiceSpec {
    ServiceSpec {
        selector: Some(selector_labels(&desired.identity)),
        ports: Some(ports.iter().map(|port| port.service_port()).collect()),
        ..ServiceSpec::default()
    }
}
