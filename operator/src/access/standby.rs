//! The access to a cluster while the other region is active.

use holdfast_api::client::Client;
use holdfast_crds::HoldfastCluster;
use kube::ResourceExt;

use crate::access::observe::{self, AccessList};
use crate::access::plan::{Region, has_tenant};
use crate::access::planned::PlannedPolicy;
use crate::access::reconciler::{CALL_DEADLINE, CERTIFICATE_PENDING, CLUSTER_UNAVAILABLE, WrittenPolicy};
use crate::access::records::{Origin, PolicyKind};
use crate::access::regions::Comparison;
use crate::access::{ClusterKey, apply, markers};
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
    /// Whether the active region has `spec.standby`, and has not confirmed that its pods can use this one.
    pub(crate) is_unconfirmed: bool,
}

/// Reads them from the standbys.
pub(crate) async fn switch_outlook(
    context: &ControllerContext,
    cluster: &HoldfastCluster,
) -> Result<SwitchOutlook, String> {
    let problems = &mut Vec::new();
    let accesses = observe::accesses(context, &ClusterKey::of_cluster(cluster), problems).await;
    let standbys = own_client(context, cluster).await?;
    let copy = standbys.with_stale_reads();
    let planned = Box::pin(PlannedPolicy::new(context, cluster, &copy, &accesses, None, problems)).await?;
    let access = Box::pin(standbys.cluster_status()).await.map_err(|error| error.to_string())?.value.access;
    let fingerprint = access.map(|access| access.certificate_fingerprint).unwrap_or_default();
    Ok(SwitchOutlook {
        withdrawn: Comparison::new(&planned.plan, &planned.current).withdrawn(),
        is_unconfirmed: markers::is_unconfirmed(&planned.current, &fingerprint),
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
    let mut why_not_certified = NOT_SHARED.to_owned();
    // The primary comes first, because the copy can lag, or be of a cluster that a recovery has replaced.
    let mut planned = match Box::pin(write_to_primary(context, cluster, region, accesses, problems)).await {
        Ok(written) => written,
        Err(cause) => {
            let copy = own_client(context, cluster).await?.with_stale_reads();
            let planned =
                Box::pin(PlannedPolicy::new(context, cluster, &copy, accesses, None, problems)).await?;
            let changes = Comparison::new(&planned.plan, &planned.current).own_changes(region);
            if !changes.groups.is_empty() || !changes.stale.is_empty() {
                let cause = format!(
                    "the operator cannot change the policy at spec.standby.endpoints, which needs the role admin: {cause}"
                );
                why_not_certified = format!("no certificate is issued: {cause}");
                problems.push(cause);
            }
            planned
        }
    };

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

/// Returns a client of the standbys.
async fn own_client(context: &ControllerContext, cluster: &HoldfastCluster) -> Result<Client, String> {
    let client = service_client(&context.kube, cluster).await.map_err(|error| error.to_string())?;
    Ok(client.with_deadline(CALL_DEADLINE))
}

/// Plans against the primary's policy, and writes this region's changes. The result has the records that were written.
async fn write_to_primary(
    context: &ControllerContext,
    cluster: &HoldfastCluster,
    region: Region<'_>,
    accesses: &AccessList,
    problems: &mut Vec<String>,
) -> Result<PlannedPolicy, String> {
    let standby = cluster.spec.standby.as_ref().ok_or("the cluster has no spec.standby")?;
    let client = other_region::client(&context.kube, &cluster.namespace().unwrap_or_default(), standby).await;
    let mut client = client.map_err(|error| error.to_string())?.with_deadline(CALL_DEADLINE);
    let mut planned =
        Box::pin(PlannedPolicy::new(context, cluster, &client, accesses, None, problems)).await?;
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
