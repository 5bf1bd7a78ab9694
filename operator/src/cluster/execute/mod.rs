//! Executes one step: one change at the API server or one request to a member.
//!
//! The caller has recorded the step in the status, observed the cluster again and checked the invariants.
//! Each step names its objects by UID or node ID, so it cannot affect their successors. Steps are idempotent:
//! an operator that finds one half done repeats it.

mod bootstrap;
mod finalizer;
mod membership;
mod pods;
mod pvcs;
mod recovery;
mod stateful_set;
mod switch;

#[cfg(test)]
mod execute_test;

use std::fmt::Debug;

use holdfast_api::client::{BuildError, ClientError};
use holdfast_api::cluster::JoinRole;
use holdfast_crds::{HoldfastCluster, HoldfastClusterStatus};
use k8s_openapi::NamespaceResourceScope;
use kube::api::{DeleteParams, Patch, Preconditions};
use kube::{Api, Resource, ResourceExt};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::cluster::desired::Desired;
use crate::cluster::observe::Observation;
use crate::cluster::plan::{Blocked, Step};
use crate::kubernetes::{CallError, failed, patch_params, post_params};

pub(crate) use finalizer::{FINALIZER, set_finalizer};
#[cfg(test)]
pub(super) use {
    recovery::without_cluster,
    switch::{begun, demoted},
};

/// Everything that a step needs to execute.
#[derive(Clone, Copy)]
pub(crate) struct StepContext<'a> {
    pub(crate) kube: &'a kube::Client,
    /// ID of this operator installation.
    pub(crate) operator: &'a str,
    pub(crate) desired: &'a Desired,
    /// The resource as last read, with the step in `status.intent`.
    pub(crate) cluster: &'a HoldfastCluster,
    /// The observation made after that read.
    pub(crate) observation: &'a Observation,
}

/// Outcome of a step that did not fail.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum StepOutcome {
    /// The request was accepted.
    Done,
    /// The step was requested, and has not finished or has an unknown outcome.
    InProgress,
    /// The API server or the leader rejects the step for now.
    Blocked(Blocked),
}

/// Failure of a step.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StepError {
    /// The step's objects have changed since they were observed.
    #[error("{0}")]
    Stale(&'static str),
    /// A request to the API server failed.
    #[error(transparent)]
    Kubernetes(#[from] CallError),
    /// A request to a member failed.
    #[error("{operation}: {source}")]
    Member {
        operation: &'static str,
        #[source]
        source: Box<ClientError>,
    },
    /// No client could be created for the member.
    #[error("create a client for a member: {0}")]
    Client(#[from] BuildError),
}

impl StepError {
    /// Whether the step is outdated, so that the next reconcile plans a better one.
    pub(crate) fn is_stale(&self) -> bool {
        match self {
            Self::Stale(_) => true,
            Self::Kubernetes(error) => error.is_stale(),
            // The member stopped or lost leadership. The next reconcile finds the new leader.
            Self::Member { source, .. } => source.is_retryable(),
            Self::Client(_) => false,
        }
    }
}

/// Executes a step.
///
/// # Errors
/// [`StepError`] if the step failed or its outcome is unknown.
pub(crate) async fn run(context: StepContext<'_>, step: &Step) -> Result<StepOutcome, StepError> {
    match step {
        Step::Grant => bootstrap::grant(context).await,
        Step::Restore => bootstrap::restore(context).await,
        Step::DeleteRestoreJob { job_uid } => bootstrap::delete_restore_job(context, job_uid).await,
        Step::CreateStatefulSet { replicas } => stateful_set::create(context, *replicas).await,
        Step::BindGrant { claim_uid, node } => bootstrap::bind_grant(context, claim_uid, *node).await,
        Step::Bootstrap { slot, node, cluster_id } => {
            bootstrap::bootstrap(context, *slot, *node, cluster_id).await
        }
        Step::Latch { cluster_id } => bootstrap::record_cluster_id(context, cluster_id).await,
        Step::SetReplicas { stateful_set_uid, from, to } => {
            stateful_set::set_replicas(context, stateful_set_uid, *from, *to).await
        }
        Step::UpdateTemplate { stateful_set_uid, spec_hash } => {
            stateful_set::update_template(context, stateful_set_uid, spec_hash).await
        }
        Step::OrphanStatefulSet { stateful_set_uid } => stateful_set::orphan(context, stateful_set_uid).await,
        Step::GrowClaim { slot, claim_uid, size } => pvcs::grow(context, *slot, claim_uid, size).await,
        Step::AddMember { slot, node, membership_log_id } => {
            membership::add(context, *slot, *node, JoinRole::Voter, membership_log_id).await
        }
        Step::AddObserver { slot, node, membership_log_id } => {
            membership::add(context, *slot, *node, JoinRole::Observer, membership_log_id).await
        }
        Step::Promote { node, membership_log_id } => {
            membership::promote(context, *node, membership_log_id).await
        }
        Step::RemoveMember { node, membership_log_id } => {
            membership::remove(context, *node, membership_log_id).await
        }
        Step::TransferLeader { from, to } => membership::transfer(context, *from, *to).await,
        Step::DeletePod { slot, pod_uid, way, reason: _ } => {
            pods::delete(context, *slot, pod_uid, *way).await
        }
        Step::DeleteClaim { slot, claim_uid, keeps_volume } => {
            pvcs::delete(context, *slot, claim_uid, *keeps_volume).await
        }
        Step::Recover(step) => Box::pin(recovery::run(context, step)).await,
        Step::Release => {
            set_finalizer(context.kube, context.cluster, false).await?;
            Ok(StepOutcome::Done)
        }
    }
}

/// Writes the status unless the resource was modified since it was read, and returns the updated resource.
///
/// # Errors
/// [`CallError`], which is stale after a concurrent modification.
pub(crate) async fn write_status(
    kube: &kube::Client,
    cluster: &HoldfastCluster,
    status: HoldfastClusterStatus,
) -> Result<HoldfastCluster, CallError> {
    let clusters: Api<HoldfastCluster> =
        Api::namespaced(kube.clone(), &cluster.namespace().unwrap_or_default());
    let next = HoldfastCluster { status: Some(status), ..cluster.clone() };
    clusters
        .replace_status(&next.name_any(), &post_params(), &next)
        .await
        .map_err(failed("update the status"))
}

impl StepContext<'_> {
    /// Returns the API for a kind of object in the cluster's namespace.
    fn api<K>(self) -> Api<K>
    where
        K: Resource<Scope = NamespaceResourceScope>,
        K::DynamicType: Default,
    {
        Api::namespaced(self.kube.clone(), &self.desired.identity.namespace)
    }
}

/// Creates an object unless it exists.
async fn create_if_missing<K>(api: &Api<K>, object: &K, operation: &'static str) -> Result<(), StepError>
where
    K: Clone + DeserializeOwned + serde::Serialize + Debug,
{
    let Err(error) = api.create(&post_params(), object).await else { return Ok(()) };
    let exists = matches!(&error, kube::Error::Api(status) if status.is_already_exists());
    if exists { Ok(()) } else { Err(failed(operation)(error).into()) }
}

/// Deletes the object with this UID, but no other object of the same name.
async fn delete<K>(
    api: &Api<K>,
    name: &str,
    uid: &str,
    how: DeleteParams,
    operation: &'static str,
) -> Result<StepOutcome, StepError>
where
    K: Clone + DeserializeOwned + Debug,
{
    let itself = Preconditions { uid: Some(uid.to_owned()), resource_version: None };
    api.delete(name, &how.preconditions(itself)).await.map_err(failed(operation))?;
    Ok(StepOutcome::Done)
}

/// Reads an object, and fails as stale if its UID differs.
async fn read<K>(api: &Api<K>, name: &str, uid: &str, operation: &'static str) -> Result<K, StepError>
where
    K: Resource + Clone + DeserializeOwned + Debug,
{
    let object = api.get(name).await.map_err(failed(operation))?;
    if object.uid().as_deref() == Some(uid) {
        Ok(object)
    } else {
        Err(StepError::Stale("the object was replaced by another of the same name"))
    }
}

/// Patches an object unless it was modified since it was read.
async fn patch_observed<K>(
    api: &Api<K>,
    object: &K,
    mut patch: Value,
    operation: &'static str,
) -> Result<(), StepError>
where
    K: Resource + Clone + DeserializeOwned + Debug,
{
    patch["metadata"]["resourceVersion"] = json!(object.resource_version());
    api.patch(&object.name_any(), &patch_params(), &Patch::Merge(patch)).await.map_err(failed(operation))?;
    Ok(())
}
