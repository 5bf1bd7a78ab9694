//! The Services and the ServiceMonitor of a cluster.

use holdfast_crds::cluster::ServiceType;
use holdfast_crds::names;
use k8s_openapi::api::core::v1::{Service, ServiceSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::json;

use crate::cluster::build::port::{self, Port};
use crate::cluster::build::{LABEL_POD_NAME, matching, owned, selector_labels};
use crate::cluster::desired::Desired;

/// Builds the Service through which clients reach Ready members.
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
        spec: Some(ServiceSpec {
            type_: Some(kind.to_owned()),
            ..service_spec(desired, &[port::API], with_families(desired))
        }),
        ..Service::default()
    }
}

/// Builds the headless Service that gives each member a DNS name. It includes pods that are not Ready,
/// because members must find each other to become Ready.
#[must_use]
pub fn nodes_service(desired: &Desired) -> Service {
    Service {
        metadata: owned(&desired.identity, names::nodes_service(&desired.identity.name)),
        spec: Some(ServiceSpec {
            cluster_ip: Some("None".to_owned()),
            publish_not_ready_addresses: Some(true),
            ..service_spec(desired, &port::ALL, ServiceSpec::default())
        }),
        ..Service::default()
    }
}

/// Builds a Service for each voter that serves ZooKeeper clients. Those can name each member, and cache its address for longer
/// than their sessions last.
pub(crate) fn member_services(desired: &Desired) -> Vec<Service> {
    let cluster = &desired.identity.name;
    let build = |slot| {
        let mut selector = selector_labels(&desired.identity);
        selector.insert(LABEL_POD_NAME.to_owned(), names::pod(cluster, slot));
        Service {
            metadata: owned(&desired.identity, names::member_service(cluster, slot)),
            spec: Some(ServiceSpec {
                selector: Some(selector),
                ports: Some(vec![port::ZOOKEEPER.service_port()]),
                ..with_families(desired)
            }),
            ..Service::default()
        }
    };
    (0..desired.size.voters()).filter(|_| desired.pods.zookeeper_namespace.is_some()).map(build).collect()
}

/// Builds the ServiceMonitor. It scrapes all members, Ready or not, because only the headless Service has the
/// `ops` port.
#[must_use]
pub fn service_monitor(desired: &Desired) -> serde_json::Value {
    let mut metadata = owned(&desired.identity, names::stateful_set(&desired.identity.name));
    metadata.labels.get_or_insert_default().extend(desired.monitor_labels.clone());
    json!({
        "apiVersion": "monitoring.coreos.com/v1",
        "kind": "ServiceMonitor",
        "metadata": metadata,
        "spec": {
            "selector": matching(selector_labels(&desired.identity)),
            "endpoints": [{"port": port::OPS.name, "path": "/metrics"}],
        },
    })
}

fn service_spec(desired: &Desired, ports: &[Port], base: ServiceSpec) -> ServiceSpec {
    ServiceSpec {
        selector: Some(selector_labels(&desired.identity)),
        ports: Some(port::with_optional(ports, &desired.pods).map(Port::service_port).collect()),
        ..base
    }
}

/// Returns the IP settings of a Service for clients.
fn with_families(desired: &Desired) -> ServiceSpec {
    let families = Vec::from_iter(desired.service.ip_families.iter().map(|family| format!("{family:?}")));
    ServiceSpec {
        ip_family_policy: desired.service.ip_family_policy.map(|policy| format!("{policy:?}")),
        ip_families: (!families.is_empty()).then_some(families),
        ..ServiceSpec::default()
    }
}
