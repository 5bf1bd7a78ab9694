//! Reconciles the access to one cluster: its policy, its trust ConfigMaps, and the certificates and the status of its `HoldfastAccess`
//! resources.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_crds::{HoldfastAccess, HoldfastCluster, names};
use k8s_openapi::api::apps::v1::StatefulSet;
use kube::runtime::events::{EventType, Recorder};
use kube::{Api, Resource, ResourceExt};

use crate::access::apply::{self, WriteError};
use crate::access::certificate::{self, CertificateIssuer, NotIssued};
use crate::access::markers::{self, BEGAN_OPEN};
use crate::access::observe::{self, AccessList, TenantNamespace, is_available};
use crate::access::plan::{DEFAULT_NAMESPACE, Ineligible, access_binding};
use crate::access::planned::PlannedPolicy;
use crate::access::records::Origin;
use crate::access::trust::{TrustMaps, trusted_cas};
use crate::access::{ClusterKey, INCOMPLETE, standby};
use crate::cluster::security::goal;
use crate::condition::{ConditionStatus, ConditionValue, reason_of, set_condition, set_stalled};
use crate::controller::{ControllerContext, publish_event};
use crate::kubernetes::{CallError, failed, now, post_params};
use crate::members::{serves_tls, service_client};
use crate::other_region;

/// Deadline of a call to the cluster with all its retries. It outlasts an election.
pub(super) const CALL_DEADLINE: Duration = Duration::from_secs(5);

const READY: &str = "Ready";
const GRANTED: &str = "Granted";
const CLUSTER_NOT_FOUND: &str = "ClusterNotFound";
const CLUSTER_OPEN: &str = "ClusterOpen";
pub(super) const CLUSTER_UNAVAILABLE: &str = "ClusterUnavailable";
const NOT_A_TENANT: &str = "NotATenant";
const NOT_ALLOWED: &str = "NotAllowed";
const REJECTED: &str = "Rejected";
pub(super) const CERTIFICATE_PENDING: &str = "CertificatePending";
const CERTIFICATE_UNAVAILABLE: &str = "CertificateUnavailable";

type Issuer<'a> = Result<CertificateIssuer<'a>, NotIssued>;

pub(super) struct AccessReconciler {
    pub(super) context: ControllerContext,
    pub(super) recorder: Recorder,
    /// The ID of this installation.
    pub(super) operator: String,
}

/// When a cluster is to be reconciled again, if nothing changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Requeue {
    /// It is open or does not exist.
    Never,
    Periodically,
    /// Something failed that may succeed in a moment.
    Soon,
    /// The rights of a tenant must end as soon as its namespace is gone.
    Polling,
}

/// The result of writing a cluster's policy.
pub(super) struct WrittenPolicy {
    pub(super) planned: PlannedPolicy,
    /// For each group of the plan.
    pub(super) rejections: Vec<Option<String>>,
    /// On a standby, the reason and the message of each `HoldfastAccess` that is not in force, by UID.
    pub(super) pending: BTreeMap<String, (&'static str, String)>,
}

impl AccessReconciler {
    pub(super) async fn reconcile(&self, key: &ClusterKey) -> Result<Requeue, CallError> {
        let context = &self.context;
        let mut problems = Vec::new();
        let ClusterKey { namespace, name } = key;
        let mut cluster = None;
        if context.watches(namespace) {
            let clusters: Api<HoldfastCluster> = Api::namespaced(context.kube.clone(), namespace);
            cluster = clusters.get_opt(name).await.map_err(failed("read the HoldfastCluster"))?;
        }
        let is_secured = cluster.as_ref().is_some_and(|found| !goal::is_open(found) || serves_tls(found));
        if is_secured && self.has_other_owner(key).await? {
            return Ok(Requeue::Periodically);
        }
        let accesses = observe::accesses(context, key, &mut problems).await;
        let cluster = match cluster {
            Some(cluster) if is_secured => cluster,
            Some(_) => {
                let message = format!("the cluster {namespace}/{name} is open");
                return Ok(Box::pin(self.clean_up(key, &accesses, CLUSTER_OPEN, &message)).await);
            }
            None => {
                let message =
                    format!("there is no cluster {name} in {namespace}, or that namespace is not watched");
                return Ok(Box::pin(self.clean_up(key, &accesses, CLUSTER_NOT_FOUND, &message)).await);
            }
        };
        let requeue = Box::pin(self.reconcile_secured(key, &cluster, &accesses, &mut problems)).await?;
        if !problems.is_empty() {
            let about = cluster.object_ref(&());
            let note = problems.join("; ");
            publish_event(&self.recorder, &about, EventType::Warning, INCOMPLETE, &note).await;
        }
        Ok(requeue)
    }

    /// Whether another installation owns the cluster. It may watch other namespaces, and so want another policy.
    async fn has_other_owner(&self, key: &ClusterKey) -> Result<bool, CallError> {
        let sets: Api<StatefulSet> = Api::namespaced(self.context.kube.clone(), &key.namespace);
        let set = sets.get_metadata_opt(&names::stateful_set(&key.name)).await;
        let set = set.map_err(failed("read the StatefulSet"))?;
        let owner = set.as_ref().and_then(|set| set.annotations().get(names::ANNOTATION_OPERATOR));
        Ok(owner.is_some_and(|owner| *owner != self.operator))
    }

    /// Deletes the trust ConfigMaps of a cluster that is open or gone, and reports that in its `HoldfastAccess`es.
    async fn clean_up(
        &self,
        key: &ClusterKey,
        accesses: &AccessList,
        reason: &'static str,
        message: &str,
    ) -> Requeue {
        let mut problems = Vec::new();
        if self.context.watches(&key.namespace) {
            let mut maps = TrustMaps::list(&self.context, key, &mut problems).await;
            for namespace in maps.namespaces() {
                problems.extend(maps.delete(&namespace).await.err());
            }
        }
        for access in &accesses.items {
            problems.extend(self.write_status(access, reason, message.to_owned()).await.err());
        }
        if problems.is_empty() {
            return Requeue::Never;
        }
        tracing::debug!(?key, ?problems, "cleaning up the access to a cluster failed");
        Requeue::Periodically
    }

    async fn reconcile_secured(
        &self,
        key: &ClusterKey,
        cluster: &HoldfastCluster,
        accesses: &AccessList,
        problems: &mut Vec<String>,
    ) -> Result<Requeue, CallError> {
        let mut maps = TrustMaps::list(&self.context, key, problems).await;
        let ca = Box::pin(trusted_cas(&self.context.kube, cluster)).await?;
        let issuer = Box::pin(CertificateIssuer::new(&self.context.kube, cluster, ca.as_deref())).await;
        // A new CA must reach the clients even while the cluster is unavailable.
        let mut failed_writes = BTreeMap::new();
        if let Some(ca) = &ca {
            for namespace in maps.namespaces() {
                failed_writes
                    .insert(namespace.clone(), maps.write(cluster, ca, &namespace, false).await.err());
            }
        }
        let refreshed: BTreeSet<String> = failed_writes.keys().cloned().collect();
        problems.extend(failed_writes.into_values().flatten());
        // Before the bootstrap the Service may not exist, and DNS would cache that for 30 seconds.
        let is_member = cluster.status.as_ref().is_some_and(|status| status.cluster_id.is_some());
        let is_standby = cluster.spec.standby.is_some() && !is_member && is_available(cluster);
        let is_serving = serves_tls(cluster) && (is_member || is_standby) && !goal::is_open(cluster);
        let Some(ca) = ca.as_ref().filter(|_| is_serving) else {
            let cause = "the members are starting, or changing their access mode";
            self.report_unavailable(accesses, &issuer, cause, problems).await;
            return Ok(Requeue::Periodically);
        };
        let written = if is_standby {
            Box::pin(standby::write_policy(&self.context, cluster, accesses, problems)).await
        } else {
            let reached = Box::pin(self.reach_other_region(cluster, problems)).await;
            let reached = reached.filter(|_| maps.has_ca_reached_pods(now()));
            Box::pin(self.write_policy(cluster, accesses, reached.as_deref(), problems)).await
        };
        let written = match written {
            Ok(written) => written,
            Err(cause) => {
                self.report_unavailable(accesses, &issuer, &cause, problems).await;
                // While the members start or are down, the cluster's own conditions have the cause.
                if is_available(cluster) {
                    problems.push(format!("update the access policy: {cause}"));
                }
                return Ok(Requeue::Soon);
            }
        };
        let PlannedPolicy { plan, current, namespaces } = &written.planned;
        maps.began_open = markers::is_set(current, BEGAN_OPEN);
        // A pod starts once its ConfigMap exists, so that comes after its binding.
        for (tenant, namespace) in namespaces {
            let is_active = matches!(namespace, TenantNamespace::Exists { is_terminating: false, .. });
            if is_active && plan.tenants.contains(tenant) && !refreshed.contains(tenant) {
                problems.extend(maps.write(cluster, ca, tenant, false).await.err());
            }
        }
        for namespace in refreshed {
            if namespace != key.namespace && !plan.tenants.contains(&namespace) {
                problems.extend(maps.delete(&namespace).await.err());
            }
        }
        let is_synced = !is_standby && written.rejections.first().is_some_and(Option::is_none);
        problems.extend(maps.write(cluster, ca, &key.namespace, is_synced).await.err());
        Box::pin(self.report(accesses, &issuer, &written, problems)).await;
        // Without a watch of namespaces, only the deletion of its ConfigMap has announced the end of one.
        let is_ending =
            |it: &TenantNamespace| matches!(it, TenantNamespace::Exists { is_terminating: true, .. });
        let must_poll = !self.context.namespaces.is_empty() && namespaces.values().any(is_ending);
        // The standbys restart after a switch, and the way back should not wait for the next period.
        let otherwise = if is_standby || problems.is_empty() || cluster.spec.standby.is_none() {
            Requeue::Periodically
        } else {
            Requeue::Soon
        };
        Ok(if must_poll { Requeue::Polling } else { otherwise })
    }

    /// Returns the fingerprint of the certificate with which the other region responds to the settings in `spec.standby`.
    async fn reach_other_region(
        &self,
        cluster: &HoldfastCluster,
        problems: &mut Vec<String>,
    ) -> Option<String> {
        let namespace = cluster.namespace().unwrap_or_default();
        match Box::pin(other_region::health(&self.context.kube, &namespace, cluster.spec.standby.as_ref()?))
            .await
        {
            Ok(health) => Some(health.status.access?.certificate_fingerprint),
            Err(error) => {
                problems.push(format!("reach the other region with the settings in spec.standby: {error}"));
                None
            }
        }
    }

    async fn write_policy(
        &self,
        cluster: &HoldfastCluster,
        accesses: &AccessList,
        reached: Option<&str>,
        problems: &mut Vec<String>,
    ) -> Result<WrittenPolicy, String> {
        let client = service_client(&self.context.kube, cluster).await.map_err(|error| error.to_string())?;
        let mut client = client.with_deadline(CALL_DEADLINE);
        let planned =
            Box::pin(PlannedPolicy::new(&self.context, cluster, &client, accesses, reached, problems))
                .await?;
        let rejections = apply::apply(&mut client, &planned.plan, &planned.current).await;
        let rejections = rejections.map_err(|error: WriteError| error.to_string())?;
        Ok(WrittenPolicy { planned, rejections, pending: BTreeMap::new() })
    }

    /// Writes the result of each `HoldfastAccess` to its status, and adds the other failures to `problems`.
    async fn report(
        &self,
        accesses: &AccessList,
        issuer: &Issuer<'_>,
        written: &WrittenPolicy,
        problems: &mut Vec<String>,
    ) {
        let WrittenPolicy { planned: PlannedPolicy { plan, .. }, rejections, pending } = written;
        let mut results = BTreeMap::new();
        for (group, rejection) in plan.groups.iter().zip(rejections) {
            match (&group.origin, rejection) {
                (Origin::Access { uid, .. }, None) => {
                    results.insert(uid, (GRANTED, String::new()));
                }
                (Origin::Access { uid, .. }, Some(cause)) => {
                    drop(results.insert(uid, (REJECTED, cause.clone())))
                }
                (Origin::Tenant(name), Some(cause)) => problems.push(format!("tenant {name}: {cause}")),
                (Origin::Cluster, Some(cause)) => problems.push(cause.clone()),
                (Origin::Tenant(_) | Origin::Cluster, None) | (Origin::Certificate { .. }, _) => {}
            }
        }
        results.extend(pending.iter().map(|(uid, result)| (uid, result.clone())));
        results.extend(plan.ineligible.iter().map(|(uid, ineligible)| match ineligible {
            Ineligible::NotATenant(message) => (uid, (NOT_A_TENANT, message.clone())),
            Ineligible::NotAllowed(message) => (uid, (NOT_ALLOWED, message.clone())),
        }));
        // Every Kubernetes has a namespace `default`, and `*` never makes it a tenant.
        problems.extend(plan.withheld.iter().filter(|name| *name != DEFAULT_NAMESPACE).map(|name| {
            format!(
                "{name} is not a tenant, because the Holdfast namespace {name} was not created for it, or is that of the \
                 etcd or ZooKeeper API; to give it all that data, add it to spec.security.tenants"
            )
        }));
        for access in &accesses.items {
            let reported = match results.remove(&access.uid().unwrap_or_default()) {
                Some((GRANTED, _)) => {
                    let binding = access.uid().and_then(|uid| plan.certificate_bindings.get(&uid));
                    Box::pin(self.complete_grant(access, binding.map(String::as_str), issuer)).await
                }
                Some((reason, message)) => self.write_status(access, reason, message).await,
                None => Ok(()),
            };
            problems.extend(reported.err());
        }
    }

    /// Maintains the certificate of a resource whose bindings exist, and writes its status. `binding` is that of the certificate.
    async fn complete_grant(
        &self,
        access: &HoldfastAccess,
        binding: Option<&str>,
        issuer: &Issuer<'_>,
    ) -> Result<(), String> {
        let Some((wanted, binding)) = access.spec.certificate.as_ref().zip(binding) else {
            let binding = access_binding(&access.uid().unwrap_or_default());
            return self
                .write_status(access, GRANTED, format!("the cluster has the binding {binding}"))
                .await;
        };
        let bound = format!("the cluster has the binding {binding}");
        let issued = match issuer {
            Ok(issuer) => issuer.maintain(access, wanted, binding, now()).await,
            Err(cause) => Err(cause.clone()),
        };
        let subject = certificate::subject(access);
        let (reason, message) = match issued {
            Ok(expiry) => (GRANTED, format!("{bound}; the certificate of {subject} is valid until {expiry}")),
            Err(NotIssued::Pending(why)) => (CERTIFICATE_PENDING, format!("no certificate is issued: {why}")),
            Err(NotIssued::Unavailable(why)) => {
                (CERTIFICATE_UNAVAILABLE, format!("no certificate is issued: {why}"))
            }
        };
        self.write_status_with(access, reason, message, Some(binding)).await
    }

    /// Reports that the policy cannot be written, in the resources whose current generation has no result yet.
    async fn report_unavailable(
        &self,
        accesses: &AccessList,
        issuer: &Issuer<'_>,
        cause: &str,
        problems: &mut Vec<String>,
    ) {
        for access in &accesses.items {
            let status = access.status.as_ref();
            let status = status.filter(|status| status.observed_generation == access.metadata.generation);
            let reason = status.and_then(|status| reason_of(&status.conditions, READY));
            // An unchanged reason keeps its message: each write would trigger another reconcile.
            if matches!(reason, None | Some(CLUSTER_NOT_FOUND | CLUSTER_OPEN)) {
                problems.extend(self.write_status(access, CLUSTER_UNAVAILABLE, cause.to_owned()).await.err());
            } else if matches!(reason, Some(GRANTED | CERTIFICATE_PENDING))
                && access.metadata.deletion_timestamp.is_none()
                && let Some(binding) = status.and_then(|status| status.certificate_binding.as_deref())
            {
                // Clients need a valid certificate and the new CA when the cluster returns.
                problems.extend(Box::pin(self.complete_grant(access, Some(binding), issuer)).await.err());
            }
        }
    }

    /// Writes the status of a resource whose certificate, if any, is not maintained.
    async fn write_status(
        &self,
        access: &HoldfastAccess,
        reason: &'static str,
        message: String,
    ) -> Result<(), String> {
        self.write_status_with(access, reason, message, None).await
    }

    /// Writes the status if it has changed. A resource that changed meanwhile triggers another reconcile.
    async fn write_status_with(
        &self,
        access: &HoldfastAccess,
        reason: &'static str,
        message: String,
        certificate_binding: Option<&str>,
    ) -> Result<(), String> {
        let mut status = access.status.clone().unwrap_or_default();
        status.certificate_binding = certificate_binding.map(str::to_owned);
        let generation = access.metadata.generation;
        let is_ready = if reason == GRANTED { ConditionStatus::True } else { ConditionStatus::False };
        let value = ConditionValue { status: is_ready, reason: reason.into(), message };
        let stalled = [NOT_A_TENANT, NOT_ALLOWED, REJECTED, CERTIFICATE_UNAVAILABLE]
            .contains(&reason)
            .then(|| value.clone());
        status.observed_generation = generation;
        set_condition(&mut status.conditions, READY, value, generation, now());
        set_stalled(&mut status.conditions, stalled, generation, now());
        if access.status.as_ref() == Some(&status) {
            return Ok(());
        }
        let api: Api<HoldfastAccess> =
            Api::namespaced(self.context.kube.clone(), &access.namespace().unwrap_or_default());
        let updated = HoldfastAccess { status: Some(status), ..access.clone() };
        let written = api.replace_status(&access.name_any(), &post_params(), &updated).await;
        match written.map_err(failed("update the status of a HoldfastAccess")) {
            Err(error) if !error.is_stale() => Err(error.to_string()),
            _ => Ok(()),
        }
    }
}
