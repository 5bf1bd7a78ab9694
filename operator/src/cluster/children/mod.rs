//! Applies a cluster's supporting objects: Services, the keys Secret, the PodDisruptionBudget, the
//! NetworkPolicy, the ServiceMonitor, and labels on pods.
//!
//! No plan depends on this module, and a failure here never blocks a repair: it is reported and retried in
//! the next reconcile. Some of these objects are named after the cluster, so an unrelated object may have the
//! same name. Such an object is never modified.

mod labels;
mod monitor;
mod outage;
mod readiness;
mod relabel;

use std::fmt::Debug;

use futures_util::future::join_all;
use holdfast_crds::names;
use k8s_openapi::api::core::v1::{Secret, Service};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::api::{DeleteParams, DynamicObject, Patch, Preconditions};
use kube::core::ApiResource;
use kube::{Api, ResourceExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::cluster::build::{self, Budget, NetworkRules};
use crate::cluster::desired::Desired;
use crate::cluster::observed::Observed;
use crate::cluster::plan::Situation;
use crate::kubernetes::{ApiCapabilities, CallError, failed, is_forbidden, patch_params, post_params};

pub(crate) use labels::label_pods;
pub(crate) use monitor::Monitor;
use outage::Outage;
pub(crate) use relabel::relabel;

/// Failure to apply a supporting object.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ChildError {
    /// A request to the API server failed.
    #[error(transparent)]
    Kubernetes(#[from] CallError),
    /// An object of that name exists and does not belong to the cluster.
    #[error(
        "{operation}: an object named {name} already exists and does not belong to this cluster; delete it, or \
         use another name for the HoldfastCluster"
    )]
    Foreign { operation: &'static str, name: String },
    /// The ServiceMonitor CRD is not installed.
    #[error(
        "spec.monitoring.serviceMonitor is set, but the ServiceMonitor CRD is not installed; install the \
         Prometheus operator, or unset the field"
    )]
    NoServiceMonitors,
}

impl ChildError {
    /// Whether the object changed concurrently, so that the next reconcile resolves the error.
    pub(crate) fn is_stale(&self) -> bool {
        match self {
            Self::Kubernetes(error) => error.is_stale(),
            Self::Foreign { .. } | Self::NoServiceMonitors => false,
        }
    }

    /// Whether the cluster lacks an object until a user acts. A ServiceMonitor is promised only where its CRD exists.
    pub(crate) fn needs_user(&self) -> bool {
        match self {
            Self::Kubernetes(error) => error.is_rejected(),
            Self::Foreign { .. } => true,
            Self::NoServiceMonitors => false,
        }
    }
}

/// Applies the Services, the PodDisruptionBudget, the NetworkPolicy and the ServiceMonitor, and returns the errors.
pub(crate) async fn apply(
    kube: &kube::Client,
    capabilities: &ApiCapabilities,
    situation: &Situation<'_>,
    network_rules: Option<&NetworkRules>,
) -> Vec<ChildError> {
    let desired = situation.desired;
    let services: Api<Service> = Api::namespaced(kube.clone(), &desired.identity.namespace);
    let nodes = to_json(&build::nodes_service(desired));
    let mut clients = to_json(&build::client_service(desired));
    if let Some(outage) = Outage::of(situation) {
        outage.keep_stale_reads(&mut clients);
    }
    // Those of slots that a scale-in has removed stay, so that a later member there gets the same address.
    let members = Vec::from_iter(build::member_services(desired).iter().map(to_json));
    let members =
        members.iter().map(|one| apply_owned(&services, desired, one, "apply the Service of a member"));
    let (members, nodes, clients, budget, policy, monitor) = tokio::join!(
        join_all(members),
        apply_owned(&services, desired, &nodes, "apply the headless Service"),
        apply_owned(&services, desired, &clients, "apply the client Service"),
        budget(kube, capabilities, situation),
        network_policy(kube, desired, network_rules),
        service_monitor(kube, capabilities, desired),
    );
    [nodes, clients, budget, policy, monitor].into_iter().chain(members).filter_map(Result::err).collect()
}

fn to_json(object: &impl Serialize) -> Value {
    serde_json::to_value(object).expect("an object is plain data, which always is JSON")
}

fn name_of(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}

/// Applies an object with `spec.labels`, unless a foreign one has its name. Taking that one over would break its purpose, and it
/// would be deleted with the cluster.
pub(super) async fn apply_owned<K>(
    api: &Api<K>,
    desired: &Desired,
    object: &Value,
    operation: &'static str,
) -> Result<(), ChildError>
where
    K: Clone + DeserializeOwned + Debug,
{
    let name = name_of(object);
    let found = api.get_metadata_opt(name).await.map_err(failed(operation))?;
    let labels = found.map(|found| found.metadata.labels.unwrap_or_default());
    if labels.is_some_and(|labels| labels.get(names::LABEL_CLUSTER) != Some(&desired.identity.name)) {
        return Err(ChildError::Foreign { operation, name: name.to_owned() });
    }
    let mut object = object.clone();
    for (key, value) in &desired.pods.overrides.labels {
        let label = &mut object["metadata"]["labels"][key];
        if label.is_null() {
            *label = Value::String(value.clone());
        }
    }
    api.patch(name, &patch_params().force(), &Patch::Apply(object)).await.map_err(failed(operation))?;
    Ok(())
}

async fn budget(
    kube: &kube::Client,
    capabilities: &ApiCapabilities,
    situation: &Situation<'_>,
) -> Result<(), ChildError> {
    let Some(kind) = &capabilities.budgets else { return Ok(()) };
    let desired = situation.desired;
    let mut budget = match build::current_budget(situation) {
        Budget::Unknown => return Ok(()),
        Budget::Absent => {
            return remove(kube, kind, desired, &names::stateful_set(&desired.identity.name)).await;
        }
        Budget::Present(budget) => to_json(&budget),
    };
    budget["apiVersion"] = Value::String(kind.api_version.clone());
    apply_owned(&objects(kube, kind, desired), desired, &budget, "apply the PodDisruptionBudget").await
}

async fn network_policy(
    kube: &kube::Client,
    desired: &Desired,
    rules: Option<&NetworkRules>,
) -> Result<(), ChildError> {
    let kind = &ApiResource::erase::<NetworkPolicy>(&());
    let Some(rules) = rules else {
        return remove(kube, kind, desired, &names::nodes_service(&desired.identity.name)).await;
    };
    let policy = to_json(&build::network_policy(desired, rules));
    apply_owned(&objects(kube, kind, desired), desired, &policy, "apply the NetworkPolicy").await
}

async fn service_monitor(
    kube: &kube::Client,
    capabilities: &ApiCapabilities,
    desired: &Desired,
) -> Result<(), ChildError> {
    let Some(kind) = &capabilities.service_monitors else {
        return if desired.has_service_monitor { Err(ChildError::NoServiceMonitors) } else { Ok(()) };
    };
    let monitor = build::service_monitor(desired);
    if desired.has_service_monitor {
        return apply_owned(&objects(kube, kind, desired), desired, &monitor, "apply the ServiceMonitor")
            .await;
    }
    remove(kube, kind, desired, name_of(&monitor)).await
}

fn objects(kube: &kube::Client, kind: &ApiResource, desired: &Desired) -> Api<DynamicObject> {
    Api::namespaced_with(kube.clone(), &desired.identity.namespace, kind)
}

/// Deletes an obsolete object if the cluster owns it.
pub(super) async fn remove(
    kube: &kube::Client,
    kind: &ApiResource,
    desired: &Desired,
    name: &str,
) -> Result<(), ChildError> {
    let objects = objects(kube, kind, desired);
    let found = match objects.get_metadata_opt(name).await {
        Ok(Some(found)) => found,
        Ok(None) => return Ok(()),
        // An operator that may not read this kind has never created one.
        Err(error) if is_forbidden(&error) => return Ok(()),
        Err(error) => {
            return Err(failed("check for an obsolete object")(error).into());
        }
    };
    if !found.owner_references().iter().any(|owner| owner.uid == desired.identity.uid) {
        return Ok(());
    }
    let itself = Preconditions { uid: found.uid(), resource_version: None };
    let deleted = objects.delete(name, &DeleteParams::background().preconditions(itself)).await;
    match deleted.map_err(failed("delete an obsolete object")) {
        Ok(_) => Ok(()),
        Err(error) if error.is_stale() => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Whether keys may be generated: none exist, and no running member has earlier ones.
pub(crate) fn may_create_keys(observed: &Observed) -> bool {
    // A pod gets its IP address only after its volumes are mounted, the keys included.
    let runs = observed.slots.values().any(|slot| slot.pod.as_ref().is_some_and(|pod| pod.ip.is_some()));
    !observed.has_keys && !runs
}

/// Creates the keys Secret. An existing one is never overwritten.
///
/// # Errors
/// [`CallError`], also if the Secret exists.
pub(crate) async fn create_keys(kube: &kube::Client, desired: &Desired) -> Result<(), CallError> {
    let secrets: Api<Secret> = Api::namespaced(kube.clone(), &desired.identity.namespace);
    let random = [(); 3].map(|()| rand::random::<[u8; 32]>());
    secrets
        .create(&post_params(), &build::keys(desired, random))
        .await
        .map_err(failed("create the keys Secret"))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{Situation, apply, may_create_keys};
    use crate::cluster::observed::Slot;
    use crate::fixtures::api_server::ApiServer;
    use crate::fixtures::{at, desired, observed};
    use crate::kubernetes::ApiCapabilities;

    #[tokio::test]
    async fn a_foreign_service_is_not_modified() {
        let theirs = json!({"metadata": {"name": "prod"}, "spec": {"selector": {"app": "shop"}}});
        let server = ApiServer::with([("services/prod", theirs.clone())]);
        let desired = desired(|spec| spec.monitoring.service_monitor = true);
        let capabilities = ApiCapabilities { budgets: None, service_monitors: None, platform: None };
        let kube = server.client();
        let observed = observed(&desired, 1);
        let situation = Situation::new(&desired, &observed, at(0));
        let errors = Box::pin(apply(&kube, &capabilities, &situation, None)).await;
        let errors: Vec<String> = errors.iter().map(ToString::to_string).collect();
        let [foreign, missing] = &errors[..] else { panic!("{errors:?}") };
        assert!(
            foreign.starts_with("apply the client Service: an object named prod already exists"),
            "{foreign}"
        );
        assert!(missing.contains("ServiceMonitor CRD is not installed"), "{missing}");
        assert_eq!(server.object("services/prod"), Some(theirs));
        assert_eq!(server.changes(), ["PATCH services/prod-nodes"]);
    }

    #[tokio::test]
    async fn each_voter_with_the_zookeeper_api_has_a_service_that_its_certificate_names() {
        let server = ApiServer::with([]);
        let desired =
            desired(|spec| spec.zookeeper = serde_json::from_value(json!({"enabled": true})).unwrap());
        let capabilities = ApiCapabilities { budgets: None, service_monitors: None, platform: None };
        let observed = observed(&desired, 3);
        let situation = Situation::new(&desired, &observed, at(0));
        assert!(Box::pin(apply(&server.client(), &capabilities, &situation, None)).await.is_empty());
        let names = super::build::certificate_names(&desired, &[]);
        for name in ["prod-0", "prod-1", "prod-2"] {
            let spec = &server.object(&format!("services/{name}")).unwrap()["spec"];
            assert_eq!(spec["selector"]["statefulset.kubernetes.io/pod-name"], name);
            assert_eq!((&spec["clusterIP"], &spec["ports"][0]["port"]), (&json!(null), &json!(2181)));
            assert!(names.contains(&format!("{name}.apps.svc")), "{names:?}");
        }
    }

    #[test]
    fn keys_are_created_only_while_no_member_runs() {
        let mut observed = observed(&desired(|_| {}), 1);
        assert!(!may_create_keys(&observed), "they are there");
        observed.has_keys = false;
        assert!(!may_create_keys(&observed), "a node runs");
        observed.slots.get_mut(&Slot(0)).unwrap().pod.as_mut().unwrap().ip = None;
        assert!(may_create_keys(&observed), "a pod that waits for them does not run");
    }
}
