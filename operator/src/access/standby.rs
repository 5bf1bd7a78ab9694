//! The access to a cluster while the other region is active.

use holdfast_crds::HoldfastCluster;
use kube::ResourceExt;

use crate::access::observe::{self, AccessList};
use crate::access::plan::{Region, has_tenant, records_unreached};
use crate::access::planned::PlannedPolicy;
use crate::access::reconciler::{CALL_DEADLINE, CERTIFICATE_PENDING, CLUSTER_UNAVAILABLE, WrittenPolicy};
use crate::access::records::{Origin, PolicyKind};
use crate::access::regions::Comparison;
use crate::access::{ClusterKey, apply};
use crate::controller::ControllerContext;
use crate::members::service_client;
use crate::other_region;

const NOT_IN_FORCE: &str =
    "the cluster is a standby, and the active region does not grant these rights; they begin with a switch";
const NOT_SHARED: &str =
    "no certificate is issued: a standby issues one only if both regions have spec.standby with an issuer";

/// The inputs of the operator's checks before a switch, from the access policy.
pub(crate) struct SwitchOutlook {
    /// The rights that would end.
    pub(crate) withdrawn: Vec<String>,
    /// Whether the active region has `spec.standby`, and cannot reach this one with it.
    pub(crate) is_unreached: bool,
    /// Whether the active region has issued client certificates, and this one has no `clientCA` for them.
    pub(crate) lacks_client_ca: bool,
}

/// Reads them from the standbys.
pub(crate) async fn switch_outlook(
    context: &ControllerContext,
    cluster: &HoldfastCluster,
) -> Result<SwitchOutlook, String> {
    let problems = &mut Vec::new();
    let accesses = observe::accesses(context, &ClusterKey::of_cluster(cluster), problems).await;
    let planned = Box::pin(plan_for_copy(context, cluster, &accesses, problems)).await?;
    let comparison = Comparison::new(&planned.plan, &planned.current);
    let has_client_ca = cluster.spec.security.as_ref().is_some_and(|security| security.client_ca.is_some());
    Ok(SwitchOutlook {
        withdrawn: comparison.withdrawn(),
        is_unreached: records_unreached(&planned.current),
        lacks_client_ca: !has_client_ca
            && comparison.has_foreign_certificates(&cluster.uid().unwrap_or_default()),
    })
}

/// Writes this region's own records, and returns what the policy then has of its plan.
pub(super) async fn write_policy(
    context: &ControllerContext,
    cluster: &HoldfastCluster,
    accesses: &AccessList,
    problems: &mut Vec<String>,
) -> Result<WrittenPolicy, String> {
    let region = Region::of(cluster).ok_or("the cluster has no spec.standby")?;
    let mut planned = Box::pin(plan_for_copy(context, cluster, accesses, problems)).await?;
    let changes = Comparison::new(&planned.plan, &planned.current).own_changes(region);
    let mut why_not_certified = NOT_SHARED.to_owned();
    if !changes.groups.is_empty() || !changes.stale.is_empty() {
        match Box::pin(write_to_primary(context, cluster, region, accesses)).await {
            Ok(written) => planned = written,
            Err(cause) => {
                let cause = format!(
                    "the operator cannot change the policy at spec.standby.endpoints, which needs the role admin: {cause}"
                );
                why_not_certified = format!("no certificate is issued: {cause}");
                problems.push(cause);
            }
        }
    }

    let comparison = Comparison::new(&planned.plan, &planned.current);
    let lacks_binding = |name: &String| !planned.current.contains_key(&(PolicyKind::Binding, name.clone()));
    let pending = planned.plan.groups.iter().filter_map(|group| {
        let Origin::Access { uid, .. } = &group.origin else { return None };
        if !comparison.is_in_force(group) {
            return Some((uid.clone(), (CLUSTER_UNAVAILABLE, NOT_IN_FORCE.to_owned())));
        }
        let is_pending = planned.plan.certificate_bindings.get(uid).is_some_and(lacks_binding);
        is_pending.then(|| (uid.clone(), (CERTIFICATE_PENDING, why_not_certified.clone())))
    });
    let pending = pending.collect();
    planned.plan.tenants.retain(|tenant| has_tenant(&planned.current, tenant));
    Ok(WrittenPolicy { rejections: vec![None; planned.plan.groups.len()], planned, pending })
}

/// Plans against the policy that the standbys have.
async fn plan_for_copy(
    context: &ControllerContext,
    cluster: &HoldfastCluster,
    accesses: &AccessList,
    problems: &mut Vec<String>,
) -> Result<PlannedPolicy, String> {
    let client = service_client(&context.kube, cluster).await.map_err(|error| error.to_string())?;
    let client = client.with_deadline(CALL_DEADLINE).with_stale_reads();
    PlannedPolicy::new(context, cluster, &client, accesses, problems).await
}

/// Plans again, because the copy can lag, and writes the changes. The result has the records that were written.
async fn write_to_primary(
    context: &ControllerContext,
    cluster: &HoldfastCluster,
    region: Region<'_>,
    accesses: &AccessList,
) -> Result<PlannedPolicy, String> {
    let standby = cluster.spec.standby.as_ref().ok_or("the cluster has no spec.standby")?;
    let client = other_region::client(&context.kube, &cluster.namespace().unwrap_or_default(), standby).await;
    let mut client = client.map_err(|error| error.to_string())?.with_deadline(CALL_DEADLINE);
    let mut planned =
        Box::pin(PlannedPolicy::new(context, cluster, &client, accesses, &mut Vec::new())).await?;
    let changes = Comparison::new(&planned.plan, &planned.current).own_changes(region);
    let rejections =
        apply::apply(&mut client, &changes, &planned.current).await.map_err(|error| error.to_string())?;
    if let Some(rejection) = rejections.into_iter().flatten().next() {
        return Err(rejection);
    }
    planned.current.retain(|key, _| !changes.stale.contains(key));
    let written = changes.groups.into_iter().flat_map(|group| group.records);
    planned.current.extend(written.map(|record| (record.key(), record)));
    Ok(planned)
}
