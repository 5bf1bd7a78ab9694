//! The NetworkPolicy of a cluster.

use std::collections::BTreeMap;
use std::str::FromStr;

use holdfast_crds::names;
use k8s_openapi::api::networking::v1::{NetworkPolicy, NetworkPolicyIngressRule, NetworkPolicySpec};
use serde::Deserialize;

use crate::cluster::build::{matching, owned, selector_labels};
use crate::cluster::desired::Desired;

/// The traffic that may reach members.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NetworkRules {
    ingress: Vec<NetworkPolicyIngressRule>,
    /// The clusters with rules of their own, by `NAMESPACE/NAME`.
    #[serde(default)]
    clusters: BTreeMap<String, Vec<NetworkPolicyIngressRule>>,
}

impl FromStr for NetworkRules {
    type Err = serde_json::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        serde_json::from_str(text)
    }
}

/// Builds the policy that admits only that traffic to the members of a cluster.
pub(crate) fn network_policy(desired: &Desired, rules: &NetworkRules) -> NetworkPolicy {
    let identity = &desired.identity;
    let own = rules.clusters.get(&format!("{}/{}", identity.namespace, identity.name));
    NetworkPolicy {
        metadata: owned(identity, names::nodes_service(&identity.name)),
        spec: Some(NetworkPolicySpec {
            pod_selector: Some(matching(selector_labels(identity))),
            policy_types: Some(vec!["Ingress".to_owned()]),
            ingress: Some(own.unwrap_or(&rules.ingress).clone()),
            egress: None,
        }),
    }
}
