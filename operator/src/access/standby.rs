//! Gives pods their credentials while the other region is active. A standby has the policy of that region, and cannot change it.

use holdfast_crds::access::ALL_NAMESPACES;
use holdfast_crds::{HoldfastAccess, HoldfastCluster};
use kube::ResourceExt;

use crate::access::observe::{self, AccessList, TenantNamespace};
use crate::access::plan::{Region, has_tenant, records_open_past};
use crate::access::reconciler::{AccessReconciler, CALL_DEADLINE, CERTIFICATE_PENDING, Issuer};
use crate::access::records::Policy;
use crate::access::trust::TrustMaps;
use crate::access::{ClusterKey, apply, certificate_binding};
use crate::kubernetes::CallError;
use crate::members::service_client;

fn selected_tenants(cluster: &HoldfastCluster) -> &[String] {
    cluster.spec.security.as_ref().map(|security| security.tenants.as_slice()).unwrap_or_default()
}

impl AccessReconciler {
    /// Reads the policy from a standby, unless none responds.
    pub(super) async fn followed_policy(&self, cluster: &HoldfastCluster) -> Option<Policy> {
        let client = service_client(&self.context.kube, cluster).await.ok()?;
        apply::read_records(&client.with_deadline(CALL_DEADLINE).with_stale_reads()).await.ok()
    }

    /// Lets the pods start that have a binding in that policy.
    pub(super) async fn write_maps_of_standby(
        &self,
        key: &ClusterKey,
        cluster: &HoldfastCluster,
        ca: &str,
        policy: &Policy,
        maps: &mut TrustMaps<'_>,
        problems: &mut Vec<String>,
    ) -> Result<(), CallError> {
        maps.began_open = records_open_past(policy);
        let namespaces = observe::tenants(&self.context, key, selected_tenants(cluster), problems).await?;
        let is_tenant = |(name, namespace): &(String, TenantNamespace)| {
            matches!(namespace, TenantNamespace::Exists { is_terminating: false, .. })
                && has_tenant(policy, name)
        };
        for name in namespaces.into_iter().filter(is_tenant).map(|(name, _)| name).chain(cluster.namespace())
        {
            problems.extend(maps.write(cluster, ca, &name, false).await.err());
        }
        Ok(())
    }

    /// Issues each certificate for the binding of its namesake in the active region, which it keeps after a switch.
    pub(super) async fn report_of_standby(
        &self,
        cluster: &HoldfastCluster,
        policy: &Policy,
        accesses: &AccessList,
        issuer: &Issuer<'_>,
        problems: &mut Vec<String>,
    ) {
        // Only then are namespaces of the same name one tenant.
        let region = Region::of(cluster).filter(|region| region.trusts_other);
        let shares_certificate = |access: &HoldfastAccess| {
            let namespace = access.namespace().unwrap_or_default();
            let is_selected =
                selected_tenants(cluster).iter().any(|it| *it == namespace || it == ALL_NAMESPACES);
            region.is_some()
                && access.spec.certificate.is_some()
                && access.metadata.deletion_timestamp.is_none()
                && (is_selected || Some(namespace) == cluster.namespace())
        };
        let (shared, others): (Vec<_>, Vec<_>) = accesses.items.iter().cloned().partition(shares_certificate);
        for access in &shared {
            let reported = if let Some(binding) = certificate_binding::find(policy, access, region) {
                Box::pin(self.complete_grant(access, Some(binding), issuer)).await
            } else {
                let message =
                    "no certificate is issued: the active region has none for a HoldfastAccess of this name";
                self.write_status(access, CERTIFICATE_PENDING, message.to_owned()).await
            };
            problems.extend(reported.err());
        }
        let cause = "the cluster is a standby, so the resources of the active region are in force";
        self.report_unavailable(&others, issuer, cause, problems).await;
    }
}
