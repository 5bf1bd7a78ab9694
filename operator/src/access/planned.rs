//! Gathers the inputs of the plan for one cluster, and computes it.

use std::collections::BTreeMap;

use holdfast_api::client::Client;
use holdfast_crds::HoldfastCluster;
use kube::ResourceExt;

use crate::access::observe::{self, AccessList, TenantNamespace};
use crate::access::plan::{PlanInputs, PolicyPlan, Region, plan};
use crate::access::records::Policy;
use crate::access::{ClusterKey, apply, certificate};
use crate::cluster::security::goal::Goal;
use crate::cluster::{effects, last_valid};
use crate::controller::ControllerContext;
use crate::members::began_open;

/// A plan, and what it was computed from.
pub(super) struct PlannedPolicy {
    pub(super) plan: PolicyPlan,
    pub(super) current: Policy,
    pub(super) namespaces: BTreeMap<String, TenantNamespace>,
}

impl PlannedPolicy {
    /// Plans against the policy that `client` reads. `reached` is that of [`PlanInputs`].
    pub(super) async fn new(
        context: &ControllerContext,
        cluster: &HoldfastCluster,
        client: &Client,
        accesses: &AccessList,
        reached: Option<&str>,
        problems: &mut Vec<String>,
    ) -> Result<Self, String> {
        let key = ClusterKey::of_cluster(cluster);
        let security = &Goal::of(cluster).security().ok_or("the cluster is open")?;
        let current = apply::read(client).await.map_err(|error| error.to_string())?;
        let namespaces = observe::tenants(context, &key, &security.tenants, problems).await;
        let namespaces = namespaces.map_err(|error| error.to_string())?;
        // While an edit is invalid, the members run with the recorded spec.
        let recorded = last_valid::recorded(cluster);
        let apis = recorded.iter().chain([&cluster.spec]).flat_map(effects::api_namespaces);
        let api_namespaces = &apis.filter_map(|(_, namespace)| namespace.map(str::to_owned)).collect();
        let plan = plan(&PlanInputs {
            home: &key.namespace,
            uid: &cluster.uid().unwrap_or_default(),
            security,
            api_namespaces,
            namespaces: &namespaces,
            accesses,
            current: &current,
            began_open: began_open(cluster),
            region: Region::of(cluster),
            reached,
            nonce: certificate::nonce(),
        });
        Ok(Self { plan, current, namespaces })
    }
}
