//! The ConfigMap that keeps a primary from being created anew.
//!
//! A standby may have replaced it. If its resource is deleted and Git applies it again, the result would be a second active
//! cluster at the old address. So the ConfigMap has no owner, and only a user deletes it.

use std::collections::BTreeMap;

use holdfast_crds::names;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Api;
use kube::api::ObjectMeta;

use crate::cluster::build::{KEPT_BY_GITOPS, set_labels};
use crate::cluster::desired::Desired;
use crate::cluster::observed::{MemberResponse, Observed};
use crate::cluster::plan::{Blocked, Guard};
use crate::kubernetes::{CallError, failed, post_params};

const NOTE: &str =
    "While this exists, a HoldfastCluster of this name starts only with its old data, or as a standby.";

async fn exists(kube: &kube::Client, desired: &Desired) -> Result<bool, CallError> {
    let maps: Api<ConfigMap> = Api::namespaced(kube.clone(), &desired.identity.namespace);
    let name = names::succession_marker(&desired.identity.name);
    Ok(maps.get_metadata_opt(&name).await.map_err(failed("read the ConfigMap of the succession"))?.is_some())
}

/// Creates it once the cluster has a standby or a successor.
pub(in crate::cluster) async fn write(
    kube: &kube::Client,
    desired: &Desired,
    observed: &Observed,
) -> Result<(), CallError> {
    let is_followed =
        |it: &MemberResponse| it.standby.is_none() && (it.has_standbys || it.successor.is_some());
    if desired.is_paused || !observed.responses().any(is_followed) || exists(kube, desired).await? {
        return Ok(());
    }
    let mut metadata = ObjectMeta {
        name: Some(names::succession_marker(&desired.identity.name)),
        annotations: Some(KEPT_BY_GITOPS.map(|(key, value)| (key.to_owned(), value.to_owned())).into()),
        ..ObjectMeta::default()
    };
    set_labels(&mut metadata, &desired.pods.overrides.labels);
    let data = Some(BTreeMap::from([("note".to_owned(), NOTE.to_owned())]));
    let maps: Api<ConfigMap> = Api::namespaced(kube.clone(), &desired.identity.namespace);
    let created = maps.create(&post_params(), &ConfigMap { metadata, data, ..ConfigMap::default() }).await;
    created.map(drop).map_err(failed("create the ConfigMap of the succession"))
}

/// Returns the reason why no cluster may be bootstrapped, if there is one.
pub(in crate::cluster) async fn check(
    kube: &kube::Client,
    desired: &Desired,
) -> Result<Option<Blocked>, CallError> {
    let reason = format!(
        "an earlier cluster of this name had a standby, which may be active now; set spec.standby to follow that, or if no \
         other region is active, delete ConfigMap {}",
        names::succession_marker(&desired.identity.name)
    );
    Ok(exists(kube, desired).await?.then_some(Blocked { guard: Guard::ForeignData, reason }))
}
