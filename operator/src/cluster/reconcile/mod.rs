//! One look at one cluster, and at most one step.
//!
//! ```text
//!   read the resource ─► validate ─► observe ─► keys · marks · Services ─► plan ─► write status, with the intent of the step
//!                                                                                        │
//!   again at once ◄─ event ◄─ one change ◄─ invariants hold ◄─ observe again ◄─ read the resource again
//! ```
//!
//! It may end anywhere: the process is killed, another copy does the same, the API server goes away. Whoever looks next
//! goes on from what there is, because nothing is known but what was just read.

use std::time::{Duration, Instant};

use holdfast_crds::cluster::Deletion;
use holdfast_crds::{HoldfastCluster, HoldfastClusterStatus};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;
use kube::core::DeserializeGuard;
use kube::{Api, Resource, ResourceExt};
use tracing::{debug, info};

use crate::cluster::act::{self, ActError, FINALIZER, Scene, Taken};
use crate::cluster::build::Headcount;
use crate::cluster::children::ChildError;
use crate::cluster::conditions::needs_somebody;
use crate::cluster::context::Context;
use crate::cluster::desired::{Desired, Identity};
use crate::cluster::events::Told;
use crate::cluster::last_valid::{self, InEffect};
use crate::cluster::observe::{self, Look};
use crate::cluster::observed::{Observed, Slot};
use crate::cluster::plan::{Blocked, Decision, Guard, Hold, Plan, Step, invariants, plan};
use crate::cluster::status::{self, Difference};
use crate::cluster::validate::inherited_image;
use crate::cluster::{children, evidence, invalid, stalls};
use crate::kubernetes::{CallError, failed, now};
use crate::metrics::Ended;

/// A resource that may not be one: one bad object holds only itself.
pub(crate) type Guarded = DeserializeGuard<HoldfastCluster>;

/// After a step: its effect is there, or on its way.
const AT_ONCE: Duration = Duration::from_millis(50);
/// After a step that takes its time, or for which something has changed.
const SOON: Duration = Duration::from_secs(1);
/// After somebody refused a step for the moment.
const REFUSED: Duration = Duration::from_secs(3);
/// Between two writes of a status that differ in nothing but words.
const WORDS: Duration = Duration::from_secs(10);
/// Between two looks at a cluster that is left alone: it is somebody else's, or its resource is not valid.
const LEFT_ALONE: Duration = Duration::from_secs(300);

/// Why a look, or its step, came to nothing.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReconcileError {
    /// The API server refused, or did not answer.
    #[error(transparent)]
    Kubernetes(#[from] CallError),
    /// A step was not taken.
    #[error("{step}: {source}")]
    Act {
        /// Its name.
        step: &'static str,
        /// Why.
        #[source]
        source: ActError,
    },
    /// It took so long that somebody does not answer.
    #[error("reconcile timed out after {0:?} waiting for the API server")]
    Silent(Duration),
}

impl ReconcileError {
    /// Whether something has only changed in the meantime.
    pub(crate) fn is_stale(&self) -> bool {
        match self {
            Self::Kubernetes(error) => error.is_stale(),
            Self::Act { source, .. } => source.is_stale(),
            Self::Silent(_) => false,
        }
    }
}

/// Looks at a cluster and takes a step if there is one to take. Returns when to look again though nothing is heard;
/// never, if it is gone.
///
/// # Errors
/// [`ReconcileError`] says what failed.
pub(crate) async fn reconcile(
    context: &Context,
    namespace: &str,
    name: &str,
) -> Result<Option<Duration>, ReconcileError> {
    let Some(cluster) = read(context, namespace, name).await? else { return Ok(None) };
    let cluster = match cluster.0 {
        Ok(cluster) => cluster,
        Err(broken) => {
            invalid::tell_unreadable(context, &broken).await?;
            return Ok(Some(LEFT_ALONE));
        }
    };
    let is_held = cluster.finalizers().iter().any(|finalizer| finalizer == FINALIZER);
    if cluster.metadata.deletion_timestamp.is_some() && !is_held {
        // All that is left to do is Kubernetes' own.
        return Ok(None);
    }
    let remembered = || context.memories.with(&cluster.object_ref(&()), |memory| memory.last_valid.clone());
    let last = last_valid::recorded(&cluster).or_else(remembered);
    match Box::pin(last_valid::in_effect(&context.kube, &cluster, last, &context.image)).await? {
        Ok(in_effect) => Box::pin(Visit::new(context, cluster, in_effect).go()).await.map(Some),
        Err(faults) => {
            invalid::tell(context, &cluster, &faults).await?;
            Ok(Some(LEFT_ALONE))
        }
    }
}

async fn read(context: &Context, namespace: &str, name: &str) -> Result<Option<Guarded>, CallError> {
    let clusters: Api<Guarded> = Api::namespaced(context.kube.clone(), namespace);
    clusters.get_opt(name).await.map_err(failed("read the HoldfastCluster"))
}

/// One reconcile of a resource that has a valid spec in effect.
struct Visit<'a> {
    context: &'a Context,
    /// The resource, with the spec in effect in place of its own.
    cluster: HoldfastCluster,
    desired: Desired,
    /// Faults that need user action and that the plan does not depend on.
    stalls: Vec<Blocked>,
    reference: ObjectReference,
    now: Timestamp,
}

impl<'a> Visit<'a> {
    fn new(context: &'a Context, cluster: HoldfastCluster, in_effect: InEffect) -> Self {
        let InEffect { spec, desired, faults } = in_effect;
        let mut stalls = Vec::new();
        if !faults.is_empty() {
            let reason = format!("{}. The last valid spec stays in effect", invalid::describe(&faults));
            stalls.push(Blocked { guard: Guard::InvalidSpec, reason });
        }
        let cluster = HoldfastCluster { spec, ..cluster };
        Self { reference: cluster.object_ref(&()), context, cluster, desired, stalls, now: now() }
    }

    async fn go(mut self) -> Result<Duration, ReconcileError> {
        let wants_finalizer = self.desired.storage.on_cluster_delete == Deletion::Delete;
        if !self.desired.is_deleting
            && act::set_finalizer(&self.context.kube, &self.cluster, wants_finalizer).await?
        {
            return Ok(AT_ONCE);
        }
        let mut look = Box::pin(observe::look(&self.context.kube, &self.cluster)).await?;
        if let Some(owner) = self.other_owner(&look.observed) {
            self.tell_other_owner(&owner).await;
            return Ok(LEFT_ALONE);
        }
        status::settle(&self.desired, &mut look.observed, self.now);
        self.context.monitor.update(&self.desired, &look);
        if !self.desired.is_deleting {
            Box::pin(last_valid::record(&self.context.kube, &mut self.cluster)).await?;
            let spec = self.cluster.spec.clone();
            self.context.memories.with(&self.reference, |memory| memory.last_valid = Some(spec));
            Box::pin(self.surround(&mut look)).await;
        }
        self.stalls.extend(stalls::pod(&self.desired, &look.observed, self.now));
        let plan = plan(&self.desired, &look.observed, self.now);
        Box::pin(self.write_status(&look.observed, &plan)).await?;
        match plan.decision {
            Decision::Step(step) => Box::pin(self.take(&step)).await,
            Decision::Hold(_) | Decision::Done => Ok(plan.look_again),
        }
    }

    /// Another installation of the operator that the cluster belongs to.
    fn other_owner(&self, observed: &Observed) -> Option<String> {
        let owner = observed.stateful_set.as_ref()?.operator.clone()?;
        (owner != self.context.operator).then_some(owner)
    }

    /// Only an event and the metrics say so: the status is the owner's, and two that write it would never end.
    async fn tell_other_owner(&self, owner: &str) {
        let Identity { name, namespace, .. } = &self.desired.identity;
        let note = format!(
            "cluster {name} is owned by operator {owner}, not by this operator ({0}). To transfer \
             ownership, run: kubectl -n {namespace} annotate statefulset {name} {1}={0} --overwrite",
            self.context.operator,
            holdfast_crds::names::ANNOTATION_OPERATOR,
        );
        let guard = Guard::OwnedByOtherOperator;
        self.context.metrics.left_alone(namespace, name, guard);
        self.context.warn(&self.reference, guard.name(), note).await;
    }

    /// Keys, marks on pods, Services and the like. What fails is told, and holds back nothing.
    async fn surround(&mut self, look: &mut Look) {
        let Context { kube, abilities, .. } = self.context;
        let identity = &self.desired.identity;
        children::mark(kube, look, &identity.name, &identity.namespace, self.now).await;
        if self.desired.is_paused {
            return;
        }
        let mut troubles = Vec::new();
        if children::may_make_keys(&look.observed) {
            match children::make_keys(kube, &self.desired).await {
                Ok(()) => look.observed.has_keys = true,
                Err(error) => troubles.push(ChildError::from(error)),
            }
        }
        match abilities.get(kube).await {
            Ok(abilities) => {
                let headcount = Headcount::of(&identity.name, &look.observed);
                let applied = Box::pin(children::apply(kube, &abilities, &self.desired, headcount));
                troubles.extend(applied.await);
            }
            Err(error) => troubles.push(error.into()),
        }
        troubles.retain(|trouble| !trouble.is_stale());
        for trouble in troubles {
            debug!(cluster = identity.name, %trouble, "failed to apply a child resource");
            self.context.warn(&self.reference, "ChildNotApplied", trouble.to_string()).await;
            if trouble.needs_user() {
                self.stalls.push(Blocked { guard: Guard::ApplyFailed, reason: trouble.to_string() });
            }
        }
    }

    /// Writes what is told and what has to be remembered, the step that is about to be taken among it.
    async fn write_status(&mut self, observed: &Observed, plan: &Plan) -> Result<(), ReconcileError> {
        let earlier = self.cluster.status.clone().unwrap_or_default();
        let words = |step: &Step| step.in_words(&self.desired.identity.name, observed);
        let told = self.with_refusal(observed, plan).blocked_by(self.stalls.clone(), words);
        let evidence = evidence::assess(&self.desired, observed, self.now);
        let mut next = status::next(&self.desired, observed, &evidence, &told, self.now);
        next.image.get_or_insert_with(|| inherited_image(&self.cluster, &self.context.image));
        if let Decision::Step(step) = &plan.decision {
            let cluster = &self.desired.identity.name;
            status::begin(&mut next, step, cluster, plan.activity.name(), self.now);
        }
        let identity = &self.desired.identity;
        self.context.metrics.told(&identity.namespace, &identity.name, next.clone());
        let is_due = match status::difference(&earlier, &next) {
            Difference::None => false,
            Difference::Facts => true,
            // Words may change with every look, and a write calls for another look.
            Difference::Words => self.context.memories.with(&self.reference, |memory| {
                let is_due = memory.words_written.is_none_or(|written| WORDS < written.elapsed());
                if is_due {
                    memory.words_written = Some(Instant::now());
                }
                is_due
            }),
        };
        if is_due {
            let written = act::write_status(&self.context.kube, &self.cluster, next).await?;
            (self.cluster.metadata, self.cluster.status) = (written.metadata, written.status);
        }
        self.tell_holds(&earlier, &told).await;
        Ok(())
    }

    /// The plan as it is told: a step that somebody refuses is held back by that.
    fn with_refusal(&self, observed: &Observed, plan: &Plan) -> Plan {
        let refused = self.context.memories.with(&self.reference, |memory| memory.refused.clone());
        let (Decision::Step(step), Some((refused, blocked))) = (&plan.decision, refused) else {
            return plan.clone();
        };
        if *step != refused {
            return plan.clone();
        }
        let next = step.in_words(&self.desired.identity.name, observed);
        Plan { decision: Decision::Hold(Hold { next, reasons: vec![blocked] }), ..plan.clone() }
    }

    /// An event for each guard that did not hold anything back before.
    async fn tell_holds(&self, earlier: &HoldfastClusterStatus, plan: &Plan) {
        let Decision::Hold(hold) = &plan.decision else { return };
        for Blocked { guard, reason } in &hold.reasons {
            let name = guard.name();
            if earlier.plan.blocked_by.iter().any(|blocked| blocked.guard == name) {
                continue;
            }
            let note = format!("waiting to {}: {reason}", hold.next);
            let told = Told { is_warning: needs_somebody(*guard), reason: name, note };
            self.context.events.tell(&self.reference, None, told).await;
        }
    }

    /// Takes a step, if a fresh look still allows it.
    async fn take(&self, step: &Step) -> Result<Duration, ReconcileError> {
        let identity = &self.desired.identity;
        let fresh = read(self.context, &identity.namespace, &identity.name).await?;
        let Some(fresh) = fresh.and_then(|fresh| fresh.0.ok()).filter(|fresh| self.is_same(fresh)) else {
            return Ok(AT_ONCE);
        };
        let fresh = HoldfastCluster { spec: self.cluster.spec.clone(), ..fresh };
        let look = Box::pin(observe::look(&self.context.kube, &fresh)).await?;
        if let Err(broken) = invariants::check(step, &self.desired, &look.observed, self.now) {
            debug!(cluster = identity.name, step = step.name(), %broken, "step skipped as unsafe or stale");
            self.context.metrics.stepped(step.name(), Ended::Stale);
            return Ok(SOON);
        }
        let scene = Scene {
            kube: &self.context.kube,
            operator: &self.context.operator,
            desired: &self.desired,
            cluster: &fresh,
            look: &look,
        };
        let taken = Box::pin(act::take(scene, step)).await;
        self.taken(step, &look.observed, taken).await
    }

    /// Whether a resource is the one that the step was chosen for, with that step in its status.
    fn is_same(&self, fresh: &HoldfastCluster) -> bool {
        let intent =
            |cluster: &HoldfastCluster| cluster.status.as_ref().and_then(|status| status.intent.clone());
        fresh.uid() == self.cluster.uid()
            && fresh.metadata.generation == self.cluster.metadata.generation
            && fresh.metadata.deletion_timestamp == self.cluster.metadata.deletion_timestamp
            && intent(fresh) == intent(&self.cluster)
    }

    /// Tells how a step went that was taken after this look.
    async fn taken(
        &self,
        step: &Step,
        observed: &Observed,
        taken: Result<Taken, ActError>,
    ) -> Result<Duration, ReconcileError> {
        let Context { metrics, memories, .. } = self.context;
        let taken = match taken {
            Err(ActError::Kubernetes(error)) if error.is_rejected() => {
                Ok(Taken::Held(Blocked { guard: Guard::ApplyFailed, reason: error.to_string() }))
            }
            other => other,
        };
        let refused = match &taken {
            Ok(Taken::Held(blocked)) => Some((step.clone(), blocked.clone())),
            Ok(Taken::Done | Taken::UnderWay) | Err(_) => None,
        };
        memories.with(&self.reference, |memory| memory.refused = refused);
        let (name, cluster) = (step.name(), &self.desired.identity.name);
        match taken {
            Ok(Taken::Done) => {
                metrics.stepped(name, Ended::Ok);
                let is_first = self.tell_step(step, observed).await;
                Ok(if is_first { AT_ONCE } else { SOON })
            }
            Ok(Taken::UnderWay) => {
                self.tell_step(step, observed).await;
                Ok(SOON)
            }
            Ok(Taken::Held(_)) => {
                metrics.stepped(name, Ended::Held);
                Ok(REFUSED)
            }
            Err(error) if error.is_stale() => {
                debug!(cluster, step = name, %error, "step is stale; planning again");
                metrics.stepped(name, Ended::Stale);
                Ok(SOON)
            }
            Err(error) => {
                metrics.stepped(name, Ended::Error);
                Err(ReconcileError::Act { step: name, source: error })
            }
        }
    }

    /// Writes an event about a step, unless this process has just done so. Whoever was killed after a step may have
    /// told nobody, so the next one does. Returns whether there was something to tell.
    async fn tell_step(&self, step: &Step, observed: &Observed) -> bool {
        let before = self.context.memories.with(&self.reference, |memory| memory.told.replace(step.clone()));
        if before.as_ref() == Some(step) {
            return false;
        }
        let cluster = &self.desired.identity.name;
        let note = step.in_words(cluster, observed);
        info!(cluster, namespace = self.desired.identity.namespace, step = step.name(), "{note}");
        let told = Told { is_warning: false, reason: step.name(), note };
        self.context.events.tell(&self.reference, slot(step), told).await;
        true
    }
}

/// The slot whose pod a step is about.
const fn slot(step: &Step) -> Option<Slot> {
    match step {
        Step::Bootstrap { slot, .. }
        | Step::AddMember { slot, .. }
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
        | Step::Release => None,
    }
}

#[cfg(test)]
mod reconcile_test;
