//! Reconciles one `HoldfastCluster`. Each pass executes at most one step.
//!
//! 1. Read and validate the resource, and observe the cluster.
//! 2. Advance the certificates and the access mode. Apply the keys, the pod labels and the Services.
//! 3. Plan, and write the status with the planned step as its intent.
//! 4. Read the resource and observe the cluster again, and check the invariants.
//! 5. Execute the step, publish an event, and requeue at once.
//!
//! A pass may end at any point: the process is killed, another replica interferes, or the API server fails.
//! The next pass continues from the observed state, because no step depends on anything else.

use std::time::{Duration, Instant};

use holdfast_crds::cluster::Deletion;
use holdfast_crds::{HoldfastCluster, HoldfastClusterStatus};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;
use kube::core::DeserializeGuard;
use kube::{Api, Resource, ResourceExt};
use tracing::{debug, info};

use crate::cluster::children::ChildError;
use crate::cluster::conditions::needs_user_action;
use crate::cluster::context::ClusterContext;
use crate::cluster::desired::{Desired, Identity};
use crate::cluster::encryption::EncryptionProgress;
use crate::cluster::events::ClusterEvent;
use crate::cluster::execute::{self, FINALIZER, StepContext, StepError, StepOutcome};
use crate::cluster::last_valid::{self, InEffect};
use crate::cluster::observe::{self, ClusterLevels, Observation};
use crate::cluster::observed::{Observed, Slot};
use crate::cluster::plan::{Blocked, Decision, Guard, Hold, Plan, Situation, Step, invariants, plan};
use crate::cluster::security::{self, SecurityOutcome};
use crate::cluster::status::{self, StatusChange};
use crate::cluster::validate::inherited_image;
use crate::cluster::{children, effects, encryption, evidence, invalid, retention, stalls, standby};
use crate::kubernetes::{CallError, failed, now};
use crate::metrics::ReconcileResult;

/// A resource that may fail to deserialize. One invalid object must not break the watch of the others.
pub(crate) type GuardedCluster = DeserializeGuard<HoldfastCluster>;

/// Requeue delay after an executed step.
const REQUEUE_NOW: Duration = Duration::from_millis(50);
/// Requeue delay after a step that is stale or still in progress.
const REQUEUE_SOON: Duration = Duration::from_secs(1);
/// Requeue delay after a step that was rejected for now.
const REQUEUE_REJECTED: Duration = Duration::from_secs(3);
/// Minimum interval between status writes that change only messages.
const TEXT_WRITE_INTERVAL: Duration = Duration::from_secs(10);
/// Requeue delay for a cluster that is invalid or belongs to another operator.
const REQUEUE_UNMANAGED: Duration = Duration::from_secs(300);

/// Failure of a reconcile.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReconcileError {
    /// A request to the API server failed.
    #[error(transparent)]
    Kubernetes(#[from] CallError),
    /// A step failed.
    #[error("{step}: {source}")]
    Step {
        step: &'static str,
        #[source]
        source: StepError,
    },
    /// The reconcile timed out.
    #[error("reconcile timed out after {0:?} waiting for the API server")]
    Timeout(Duration),
}

impl ReconcileError {
    /// Whether the cause is only a concurrent modification.
    pub(crate) fn is_stale(&self) -> bool {
        match self {
            Self::Kubernetes(error) => error.is_stale(),
            Self::Step { source, .. } => source.is_stale(),
            Self::Timeout(_) => false,
        }
    }
}

/// Reconciles a cluster. Returns the requeue delay, or `None` if the resource is gone.
pub(crate) async fn reconcile(
    context: &ClusterContext,
    namespace: &str,
    name: &str,
) -> Result<Option<Duration>, ReconcileError> {
    let Some(cluster) = read(context, namespace, name).await? else { return Ok(None) };
    let mut cluster = match cluster.0 {
        Ok(cluster) => cluster,
        Err(broken) => {
            invalid::report_unreadable(context, &broken).await?;
            return Ok(Some(REQUEUE_UNMANAGED));
        }
    };
    let has_finalizer = cluster.finalizers().iter().any(|finalizer| finalizer == FINALIZER);
    if cluster.metadata.deletion_timestamp.is_some() && !has_finalizer {
        // Garbage collection does the rest.
        return Ok(None);
    }
    // The platform is recorded once, with the default image. An existing cluster keeps its pod template.
    if cluster.status.as_ref().is_none_or(|status| status.image.is_none())
        && let Some(platform) = context.capabilities.get(&context.kube).await?.platform
    {
        cluster.status.get_or_insert_default().platform = Some(platform);
    }
    let remembered = || context.memories.with(&cluster.object_ref(&()), |memory| memory.last_valid.clone());
    let last = last_valid::recorded(&cluster).or_else(remembered);
    let unused = context.memories.with(&cluster.object_ref(&()), |memory| memory.unused_namespaces.clone());
    match Box::pin(last_valid::in_effect(&context.kube, &cluster, last, &unused, &context.image)).await? {
        Ok(in_effect) => Box::pin(ClusterReconciler::new(context, cluster, in_effect).run()).await.map(Some),
        Err(faults) => {
            invalid::report(context, &cluster, &faults).await?;
            Ok(Some(REQUEUE_UNMANAGED))
        }
    }
}

async fn read(
    context: &ClusterContext,
    namespace: &str,
    name: &str,
) -> Result<Option<GuardedCluster>, CallError> {
    let clusters: Api<GuardedCluster> = Api::namespaced(context.kube.clone(), namespace);
    clusters.get_opt(name).await.map_err(failed("read the HoldfastCluster"))
}

/// One reconcile of a resource that has a valid spec in effect.
struct ClusterReconciler<'a> {
    context: &'a ClusterContext,
    /// The resource, with the spec in effect in place of its own.
    cluster: HoldfastCluster,
    desired: Desired,
    /// Faults that need user action and that the plan does not depend on.
    stalls: Vec<Blocked>,
    reference: ObjectReference,
    now: Timestamp,
}

impl<'a> ClusterReconciler<'a> {
    fn new(context: &'a ClusterContext, cluster: HoldfastCluster, in_effect: InEffect) -> Self {
        let InEffect { spec, desired, faults } = in_effect;
        let mut stalls = Vec::new();
        if !faults.is_empty() {
            let reason = format!("{}. The last valid spec stays in effect", invalid::describe(&faults));
            stalls.push(Blocked { guard: Guard::InvalidSpec, reason });
        }
        let cluster = HoldfastCluster { spec, ..cluster };
        Self { reference: cluster.object_ref(&()), context, cluster, desired, stalls, now: now() }
    }

    async fn run(mut self) -> Result<Duration, ReconcileError> {
        let wants_finalizer = self.desired.storage.on_cluster_delete == Deletion::Delete;
        if !self.desired.is_deleting
            && execute::set_finalizer(&self.context.kube, &self.cluster, wants_finalizer).await?
        {
            return Ok(REQUEUE_NOW);
        }
        let (mut observation, levels) =
            Box::pin(observe::all_with_levels(&self.context.kube, &self.cluster)).await?;
        if let Some(owner) = self.other_owner(&observation.observed) {
            self.report_other_owner(&owner).await;
            return Ok(REQUEUE_UNMANAGED);
        }
        if let Err(fault) = security::goal::settle(&self.cluster, &mut self.desired, &observation) {
            invalid::report(self.context, &self.cluster, &[fault]).await?;
            return Ok(REQUEUE_UNMANAGED);
        }
        standby::settle_role(&mut self.desired, &mut observation.observed);
        self.context.monitor.update(&self.desired, &observation);
        if !self.desired.is_deleting {
            Box::pin(last_valid::record(&self.context.kube, &mut self.cluster)).await?;
            let spec = self.cluster.spec.clone();
            self.context.memories.with(&self.reference, |memory| memory.last_valid = Some(spec));
        }
        let security =
            security::reconcile(self.context, &self.cluster, &mut self.desired, &mut observation, self.now);
        let mut security = Box::pin(security).await;
        let encryption =
            Box::pin(encryption::observe(&self.context.kube, &self.desired, &observation)).await?;
        match &encryption {
            Some(encryption) => encryption.record(
                &mut observation.observed.status,
                self.desired.identity.generation,
                self.now,
            ),
            None => encryption::forget(&self.desired, &mut observation.observed.status),
        }
        Box::pin(self.observe_regions(&mut observation)).await;
        status::settle(&self.desired, &mut observation.observed, self.now);
        if !self.desired.is_deleting {
            Box::pin(self.apply_children(&mut observation)).await;
        }
        self.stalls.extend(stalls::pod(&self.desired, &observation.observed, self.now));
        let plan = plan(&self.desired, &observation.observed, self.now);
        if plan.decision == Decision::Step(Step::Grant) && security.no_bootstrap.is_none() {
            security.no_bootstrap =
                Box::pin(standby::marker::check(&self.context.kube, &self.desired)).await?;
        }
        let plan = Box::pin(standby::checks::guard(self.context, &self.cluster, &self.desired, plan)).await;
        let plan = self.with_security(plan, security);
        Box::pin(self.apply_settings(&observation, &levels, &plan)).await;
        let plan = self.with_apis(plan, &observation.observed, &levels);
        let plan = self.with_encryption(plan, &observation.observed, encryption.as_ref());
        Box::pin(self.write_status(&observation.observed, &levels, &plan)).await?;
        match plan.decision {
            Decision::Step(step) => Box::pin(self.execute_step(&step)).await,
            Decision::Hold(_) | Decision::Done => {
                // If that step is planned again, its old rejection may no longer hold.
                self.context.memories.with(&self.reference, |memory| memory.rejected = None);
                Ok(plan.look_again)
            }
        }
    }

    /// Records what concerns the other region, in the status and in the ConfigMap that outlives it.
    async fn observe_regions(&mut self, observation: &mut Observation) {
        let ClusterContext { kube, memories, .. } = self.context;
        standby::record(&self.desired, &mut observation.observed, self.now);
        let last = memories.with(&self.reference, |memory| memory.rehearsal.take());
        let checks = standby::checks::run(self.context, &self.cluster, &[]);
        let rehearsal = Box::pin(standby::rehearse(&self.desired, observation, checks, last, self.now)).await;
        memories.with(&self.reference, |memory| memory.rehearsal = rehearsal);
        let mut asked = memories.with(&self.reference, |memory| memory.rival_asked_at);
        Box::pin(standby::rival::observe(
            kube,
            &self.desired,
            &mut observation.observed,
            &mut asked,
            self.now,
        ))
        .await;
        memories.with(&self.reference, |memory| memory.rival_asked_at = asked);
        self.stalls.extend(standby::rival::second_active(&observation.observed));
        let retired = Box::pin(standby::retire_primary(kube, &self.desired, observation, self.now)).await;
        let marked = Box::pin(standby::marker::write(kube, &self.desired, &observation.observed)).await;
        for error in [retired, marked].into_iter().filter_map(Result::err) {
            self.report_child_error(error.into()).await;
        }
    }

    /// Blocks a bootstrap that security forbids, and adds the guards of security to those that the status reports. One
    /// that clears by itself is added only if the plan has nothing else to do.
    fn with_security(&mut self, mut plan: Plan, security: SecurityOutcome) -> Plan {
        let SecurityOutcome { mut blocked, no_bootstrap, look_again } = security;
        let begins = |step: &Step| {
            matches!(step, Step::Grant | Step::Restore | Step::Bootstrap { .. })
                || (self.desired.is_standby() && matches!(step, Step::CreateStatefulSet { .. }))
        };
        if matches!(&plan.decision, Decision::Step(step) if begins(step))
            && let Some(cause) = no_bootstrap
        {
            blocked.retain(|other| *other != cause);
            plan.decision =
                Decision::Hold(Hold { next: "bootstrap the cluster".to_owned(), reasons: vec![cause] });
            plan.look_again = REQUEUE_REJECTED;
        }
        // A standby has its primary's policy, which this operator cannot complete.
        let is_settled = plan.decision == Decision::Done && !self.desired.is_standby();
        blocked.retain(|blocked| needs_user_action(blocked.guard) || is_settled);
        self.stalls.extend(blocked);
        Plan { look_again: look_again.map_or(plan.look_again, |soon| soon.min(plan.look_again)), ..plan }
    }

    /// Applies the fields of the spec that the cluster itself stores.
    async fn apply_settings(&mut self, observation: &Observation, levels: &ClusterLevels, plan: &Plan) {
        let Observation { observed, .. } = observation;
        let is_own = observed.led().is_some_and(|leader| leader.cluster_id == observed.status.cluster_id);
        let may_change =
            is_own && !observed.is_retired() && !self.desired.is_paused && !self.desired.is_deleting;
        let spec = &self.cluster.spec;
        let level = spec
            .level
            .map(i32::unsigned_abs)
            .filter(|wanted| levels.level.is_some_and(|level| level < *wanted));
        if !may_change || (spec.retention.is_none() && level.is_none()) {
            return;
        }
        let Some(leader) = leader_client(observation) else { return };
        // During a rollout, the old image may be the cause of a failure, and the user may still want it back.
        let is_done = plan.decision == Decision::Done;
        // This does not wait for the plan, because a shorter retention may be what frees a full disk.
        if let Some(retention) = &spec.retention {
            self.stalls.extend(retention::apply(retention, &leader).await.filter(|_| is_done));
        }
        if let Some(level) = level.filter(|_| is_done) {
            self.stalls.extend(super::level::raise(level, &leader).await);
        }
    }

    /// Adds the guards of the APIs that serve no clients, once the members run with the spec.
    fn with_apis(&mut self, mut plan: Plan, observed: &Observed, levels: &ClusterLevels) -> Plan {
        let mut unused = effects::UnusedNamespaces::new();
        if plan.decision == Decision::Done {
            unused = effects::unused_namespaces(&levels.refusals);
            for refusal in levels.refusals.values() {
                self.stalls.push(stalls::api(refusal.detail.clone(), &self.desired, observed, self.now));
                plan.look_again = plan.look_again.min(REQUEUE_REJECTED);
            }
        }
        self.context.memories.with(&self.reference, |memory| memory.unused_namespaces = unused);
        plan
    }

    fn with_encryption(
        &mut self,
        plan: Plan,
        observed: &Observed,
        progress: Option<&EncryptionProgress>,
    ) -> Plan {
        let Some(progress) = progress else { return plan };
        let (plan, blocked) = progress.guard(plan, observed);
        self.stalls.extend(blocked);
        plan
    }

    /// Returns the operator installation that owns the cluster, if it is another one.
    fn other_owner(&self, observed: &Observed) -> Option<String> {
        let owner = observed.stateful_set.as_ref()?.operator.clone()?;
        (owner != self.context.operator).then_some(owner)
    }

    /// Reports another owner only in an event and the metrics. Two operators that both wrote the status would
    /// overwrite each other forever.
    async fn report_other_owner(&self, owner: &str) {
        let Identity { name, namespace, .. } = &self.desired.identity;
        let note = format!(
            "cluster {name} is owned by operator {owner}, not by this operator ({0}). To transfer \
             ownership, run: kubectl -n {namespace} annotate statefulset {name} {1}={0} --overwrite",
            self.context.operator,
            holdfast_crds::names::ANNOTATION_OPERATOR,
        );
        let guard = Guard::OwnedByOtherOperator;
        self.context.metrics.record_unmanaged(namespace, name, guard);
        self.context.warn(&self.reference, guard.name(), note).await;
    }

    /// Applies the pod labels, the keys and the other supporting objects. Failures are reported and block no
    /// step.
    async fn apply_children(&mut self, observation: &mut Observation) {
        let ClusterContext { kube, capabilities, network_rules, .. } = self.context;
        let identity = &self.desired.identity;
        children::label_pods(kube, observation, &identity.name, &identity.namespace, self.now).await;
        if self.desired.is_paused {
            return;
        }
        let mut errors = Vec::new();
        if children::may_create_keys(&observation.observed) {
            match children::create_keys(kube, &self.desired).await {
                Ok(()) => observation.observed.has_keys = true,
                Err(error) => errors.push(ChildError::from(error)),
            }
        }
        match capabilities.get(kube).await {
            Ok(capabilities) => {
                let situation = Situation::new(&self.desired, &observation.observed, self.now);
                let applied =
                    Box::pin(children::apply(kube, &capabilities, &situation, network_rules.as_ref()));
                errors.extend(applied.await);
            }
            Err(error) => errors.push(error.into()),
        }
        errors.extend(
            Box::pin(children::relabel(kube, &self.desired, observation)).await.err().map(ChildError::from),
        );
        for error in errors {
            self.report_child_error(error).await;
        }
    }

    async fn report_child_error(&mut self, error: ChildError) {
        if error.is_stale() {
            return;
        }
        debug!(cluster = self.desired.identity.name, %error, "failed to apply a child resource");
        self.context.warn(&self.reference, "ChildNotApplied", error.to_string()).await;
        if error.needs_user() {
            self.stalls.push(Blocked { guard: Guard::ApplyFailed, reason: error.to_string() });
        }
    }

    /// Writes the status if it has changed, with the planned step as its intent.
    async fn write_status(
        &mut self,
        observed: &Observed,
        levels: &ClusterLevels,
        plan: &Plan,
    ) -> Result<(), ReconcileError> {
        let earlier = self.cluster.status.clone().unwrap_or_default();
        let describe = |step: &Step| step.in_words(&self.desired.identity.name, observed);
        let reported = self.with_rejection(observed, plan).blocked_by(self.stalls.clone(), describe);
        let overdue = stalls::no_progress(&reported, &self.desired, observed, self.now);
        let reported = reported.blocked_by(overdue.into_iter().collect(), describe);
        let evidence = evidence::assess(&self.desired, observed, self.now);
        let mut next = status::next(&self.desired, observed, &evidence, &reported, self.now);
        crate::cluster::conditions::add_stalls(
            &mut next.conditions,
            &earlier.conditions,
            &levels.stalls,
            self.now,
        );
        effects::report_variables(&mut next.conditions, &self.cluster, self.now);
        status::add_levels(&mut next, levels);
        super::level::report(&mut next, self.now);
        next.image.get_or_insert_with(|| inherited_image(&self.cluster, &self.context.image));
        if let Decision::Step(step) = &plan.decision {
            let cluster = &self.desired.identity.name;
            status::begin(&mut next, step, cluster, plan.activity.name(), self.now);
        }
        let identity = &self.desired.identity;
        self.context.metrics.record_status(&identity.namespace, &identity.name, next.clone());
        let is_due = match status::difference(&earlier, &next) {
            StatusChange::None => false,
            StatusChange::State => true,
            // Messages may change in every reconcile, and each write triggers another reconcile.
            StatusChange::Text => self.context.memories.with(&self.reference, |memory| {
                let is_due =
                    memory.text_written_at.is_none_or(|written| written.elapsed() > TEXT_WRITE_INTERVAL);
                if is_due {
                    memory.text_written_at = Some(Instant::now());
                }
                is_due
            }),
        };
        if is_due {
            let written = execute::write_status(&self.context.kube, &self.cluster, next).await?;
            self.cluster.metadata = written.metadata;
            self.cluster.status = written.status;
        }
        self.report_new_guards(&earlier, &reported).await;
        Ok(())
    }

    /// Returns the plan as the status reports it: a step that was just rejected appears as blocked.
    fn with_rejection(&self, observed: &Observed, plan: &Plan) -> Plan {
        let rejected = self.context.memories.with(&self.reference, |memory| memory.rejected.clone());
        let (Decision::Step(step), Some((rejected, generation, blocked))) = (&plan.decision, rejected) else {
            return plan.clone();
        };
        if *step != rejected || generation != self.desired.identity.generation {
            return plan.clone();
        }
        let next = step.in_words(&self.desired.identity.name, observed);
        Plan { decision: Decision::Hold(Hold { next, reasons: vec![blocked] }), ..plan.clone() }
    }

    /// Publishes an event for each guard that the previous status did not have.
    async fn report_new_guards(&self, earlier: &HoldfastClusterStatus, plan: &Plan) {
        let Decision::Hold(hold) = &plan.decision else { return };
        for Blocked { guard, reason } in &hold.reasons {
            let name = guard.name();
            if earlier.plan.blocked_by.iter().any(|blocked| blocked.guard == name) {
                continue;
            }
            let note = format!("waiting to {}: {reason}", hold.next);
            let event = ClusterEvent { is_warning: needs_user_action(*guard), reason: name, note };
            self.context.events.publish(&self.reference, None, event).await;
        }
    }

    /// Executes a step if a fresh observation still allows it.
    async fn execute_step(&self, step: &Step) -> Result<Duration, ReconcileError> {
        let identity = &self.desired.identity;
        let fresh = read(self.context, &identity.namespace, &identity.name).await?;
        let Some(fresh) = fresh.and_then(|fresh| fresh.0.ok()).filter(|fresh| self.is_same(fresh)) else {
            return Ok(REQUEUE_NOW);
        };
        let fresh = HoldfastCluster { spec: self.cluster.spec.clone(), ..fresh };
        let mut observation = Box::pin(observe::all(&self.context.kube, &fresh)).await?;
        let mut desired = self.desired.clone();
        standby::settle_role(&mut desired, &mut observation.observed);
        if desired != self.desired {
            return Ok(REQUEUE_NOW);
        }
        if let Err(broken) = invariants::check(step, &self.desired, &observation.observed, self.now) {
            debug!(cluster = identity.name, step = step.name(), %broken, "step skipped as unsafe or stale");
            self.context.metrics.record_step(step.name(), ReconcileResult::Stale);
            return Ok(REQUEUE_SOON);
        }
        let context = StepContext {
            kube: &self.context.kube,
            operator: &self.context.operator,
            desired: &self.desired,
            cluster: &fresh,
            observation: &observation,
        };
        let outcome = Box::pin(execute::run(context, step)).await;
        self.record_outcome(step, &observation.observed, outcome).await
    }

    /// Whether the resource is unchanged since the step was planned, and still has it as its intent.
    fn is_same(&self, fresh: &HoldfastCluster) -> bool {
        let intent =
            |cluster: &HoldfastCluster| cluster.status.as_ref().and_then(|status| status.intent.clone());
        fresh.uid() == self.cluster.uid()
            && fresh.metadata.generation == self.cluster.metadata.generation
            && fresh.metadata.deletion_timestamp == self.cluster.metadata.deletion_timestamp
            && intent(fresh) == intent(&self.cluster)
    }

    /// Records the outcome of a step in the metrics and events, and returns the requeue delay.
    async fn record_outcome(
        &self,
        step: &Step,
        observed: &Observed,
        outcome: Result<StepOutcome, StepError>,
    ) -> Result<Duration, ReconcileError> {
        let ClusterContext { metrics, memories, .. } = self.context;
        let outcome = match outcome {
            Err(StepError::Kubernetes(error)) if error.is_rejected() => {
                Ok(StepOutcome::Blocked(Blocked { guard: Guard::ApplyFailed, reason: error.to_string() }))
            }
            other => other,
        };
        let rejected = match &outcome {
            Ok(StepOutcome::Blocked(blocked)) => {
                Some((step.clone(), self.desired.identity.generation, blocked.clone()))
            }
            Ok(StepOutcome::Done | StepOutcome::InProgress) | Err(_) => None,
        };
        memories.with(&self.reference, |memory| memory.rejected = rejected);
        let name = step.name();
        let cluster = &self.desired.identity.name;
        match outcome {
            Ok(StepOutcome::Done) => {
                metrics.record_step(name, ReconcileResult::Ok);
                let is_first = self.report_step(step, observed).await;
                Ok(if is_first { REQUEUE_NOW } else { REQUEUE_SOON })
            }
            Ok(StepOutcome::InProgress) => {
                self.report_step(step, observed).await;
                Ok(REQUEUE_SOON)
            }
            Ok(StepOutcome::Blocked(_)) => {
                metrics.record_step(name, ReconcileResult::Blocked);
                Ok(REQUEUE_REJECTED)
            }
            Err(error) if error.is_stale() => {
                debug!(cluster, step = name, %error, "step is stale; planning again");
                metrics.record_step(name, ReconcileResult::Stale);
                Ok(REQUEUE_SOON)
            }
            Err(error) => {
                metrics.record_step(name, ReconcileResult::Error);
                Err(ReconcileError::Step { step: name, source: error })
            }
        }
    }

    /// Publishes an event for a step unless this process has just done so, and returns whether it did. A
    /// restarted operator publishes it again, because its predecessor may have crashed first.
    async fn report_step(&self, step: &Step, observed: &Observed) -> bool {
        let before =
            self.context.memories.with(&self.reference, |memory| memory.last_reported.replace(step.clone()));
        if before.as_ref() == Some(step) {
            return false;
        }
        let cluster = &self.desired.identity.name;
        let note = step.in_words(cluster, observed);
        info!(cluster, namespace = self.desired.identity.namespace, step = step.name(), "{note}");
        let event = ClusterEvent { is_warning: false, reason: step.name(), note };
        self.context.events.publish(&self.reference, slot(step), event).await;
        true
    }
}

/// Returns the slot that a step applies to.
const fn slot(step: &Step) -> Option<Slot> {
    match step {
        Step::Bootstrap { slot, .. }
        | Step::AddMember { slot, .. }
        | Step::AddObserver { slot, .. }
        | Step::DeletePod { slot, .. }
        | Step::GrowClaim { slot, .. }
        | Step::DeleteClaim { slot, .. } => Some(*slot),
        Step::Grant
        | Step::Restore
        | Step::DeleteRestoreJob { .. }
        | Step::CreateStatefulSet { .. }
        | Step::BindGrant { .. }
        | Step::Latch { .. }
        | Step::SetReplicas { .. }
        | Step::UpdateTemplate { .. }
        | Step::OrphanStatefulSet { .. }
        | Step::Promote { .. }
        | Step::RemoveMember { .. }
        | Step::TransferLeader { .. }
        | Step::Recover(_)
        | Step::Release => None,
    }
}

/// Returns a client of the leader, if there is one.
fn leader_client(observation: &Observation) -> Option<holdfast_api::client::Client> {
    let observed = &observation.observed;
    let leader = observed.slots.get(&observed.slot_of(observed.led()?.node_id)?)?;
    observation.members.client(leader.pod.as_ref()?.ip.as_deref()?).ok()
}

#[cfg(test)]
mod mode_test;
#[cfg(test)]
mod reconcile_test;
