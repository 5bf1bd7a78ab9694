//! The model of the operator: reconciles as the real one runs them, and steps as the API server and the
//! members apply them.

use holdfast_api::cluster::NodeId;
use holdfast_crds::cluster::{Grant, MemberStatus, Outcome, PastStep};
use holdfast_crds::names;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::{ClusterModel, ModelDisk, ModelPvc, ModelStatefulSet, OLD_RELEASE};
use crate::cluster::evidence::{MemberEvidence, assess, role_to_text};
use crate::cluster::observed::{JobState, ObservedJob, Slot};
use crate::cluster::plan::invariants::check;
use crate::cluster::plan::{
    Decision, IntentState, Plan, Situation, Step, intent_state, plan, recovery, remember,
};

/// How a reconcile ends after it has recorded its step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReconcileEnd {
    /// The operator executes the step.
    ExecutesStep,
    /// The operator crashes first.
    CrashesAfterIntent,
}

/// Reconciles within which every scenario must converge.
const RECONCILES_MAX: usize = 600;

impl ClusterModel {
    /// Runs one reconcile and returns its decision.
    pub(crate) fn reconcile(&mut self, end: ReconcileEnd) -> Decision {
        self.settle_role();
        self.close_intent();
        let observed = self.observe();
        self.remember_members();
        self.status.recovery = recovery::status(&Situation::new(&self.desired, &observed, self.now));
        let Plan { decision, activity, .. } = plan(&self.desired, &observed, self.now);
        match &decision {
            Decision::Step(step) => {
                let is_allowed = matches!(step, Step::UpdateTemplate { .. } | Step::GrowClaim { .. })
                    || self.desired.is_hibernating;
                if !is_allowed
                    && self.pods.iter().any(|(slot, pod)| pod.spec_hash.0 == OLD_RELEASE && self.runs(*slot))
                {
                    self.violations.push(format!("{} was planned beside an old member", step.name()));
                }
                self.status.intent = Some(step.intent(self.now, activity.name()));
                if end == ReconcileEnd::ExecutesStep {
                    self.take(step);
                }
            }
            Decision::Hold(hold) if hold.reasons.is_empty() => {
                self.violations.push(format!("nothing says why {:?} waits", hold.next));
            }
            Decision::Hold(_) | Decision::Done => {}
        }
        decision
    }

    /// Reconciles until there is nothing to do twice in a row. Returns the steps that were executed.
    pub(crate) fn settle(&mut self) -> Vec<String> {
        let before = self.steps.len();
        let mut last = Decision::Done;
        let mut calm = 0;
        for _ in 0..RECONCILES_MAX {
            last = self.reconcile(ReconcileEnd::ExecutesStep);
            self.tick();
            calm = if last == Decision::Done { calm + 1 } else { 0 };
            if calm == 2 {
                return self.steps[before..].to_vec();
            }
        }
        panic!("it never comes to rest: {last:?}\n{}", self.summary());
    }

    /// Runs a fixed number of reconciles and ticks, and returns the last decision.
    pub(crate) fn run_for(&mut self, reconciles: usize) -> Decision {
        let mut last = Decision::Done;
        for _ in 0..reconciles {
            last = self.reconcile(ReconcileEnd::ExecutesStep);
            self.tick();
        }
        last
    }

    /// Executes a step that was planned earlier, if the invariants still allow it.
    pub(crate) fn take(&mut self, step: &Step) {
        self.settle_role();
        if check(step, &self.desired, &self.observe(), self.now).is_ok() {
            self.act(step);
        }
    }

    /// Records the members' states in the status.
    pub(crate) fn remember_members(&mut self) {
        let members = assess(&self.desired, &self.observe(), self.now);
        self.status.members = members.iter().filter_map(member_status).collect();
    }

    fn close_intent(&mut self) {
        let Some(intent) = self.status.intent.take() else { return };
        let outcome = match intent_state(&intent, &self.desired, &self.observe()) {
            IntentState::Pending => {
                self.status.intent = Some(intent);
                return;
            }
            IntentState::Done => Outcome::Done,
            IntentState::Void => Outcome::Void,
        };
        let slot =
            intent.slot.map(|slot| names::pod(&self.desired.identity.name, u32::try_from(slot).unwrap()));
        let step = intent.step;
        let reason = intent.reason;
        let ended = Time(self.now);
        let about = slot.unwrap_or_default();
        remember(&mut self.status.past_steps, PastStep { step, ended, about, outcome, reason });
    }

    /// Applies a step with only the checks that the API server and the members make.
    pub(crate) fn act(&mut self, step: &Step) {
        let about = step.about(&self.desired.identity.name, &self.observe());
        self.steps.push(format!("{} {about}", step.name()));
        let had_quorum = self.has_quorum() && self.membership().is_some_and(|now| now.voters.len() > 1);
        self.change(step);
        let is_to_end = self.desired.is_hibernating || self.desired.is_deleting || self.desired.is_standby();
        if had_quorum && !is_to_end && !self.has_quorum() {
            self.violations.push(format!("{} cost the quorum", step.name()));
        }
    }

    fn change(&mut self, step: &Step) {
        match step {
            Step::Grant => {
                let cluster_id = self.uid("cluster");
                self.status.grant = Some(Grant { cluster_id, slot: 0, claim_uid: None, node_id: None });
            }
            Step::Restore => self.restore_backup(),
            Step::DeleteRestoreJob { .. } => self.restore = None,
            Step::CreateStatefulSet { replicas } => {
                let claim_size = self.desired.storage.size.clone();
                let spec_hash = self.desired.spec_hash.clone();
                let cluster_id = self.status.cluster_id.clone();
                let set = ModelStatefulSet {
                    uid: self.uid("set"),
                    replicas: *replicas,
                    spec_hash,
                    claim_size,
                    cluster_id,
                };
                self.set = Some(set);
            }
            Step::BindGrant { claim_uid, node } => {
                if let Some(grant) = &mut self.status.grant {
                    grant.claim_uid = Some(claim_uid.clone());
                    grant.node_id = Some(node.to_string());
                }
            }
            Step::Bootstrap { slot, cluster_id, .. } => self.bootstrap_cluster(slot.0, cluster_id),
            Step::Latch { cluster_id } => {
                self.status.cluster_id = Some(cluster_id.clone());
                if let Some(set) = &mut self.set {
                    set.cluster_id = Some(cluster_id.clone());
                }
                for pvc in self.pvcs.values_mut().filter(|pvc| pvc.disk.membership.is_some()) {
                    pvc.cluster_id = Some(cluster_id.clone());
                }
            }
            Step::SetReplicas { to, .. } => {
                if let Some(set) = &mut self.set {
                    set.replicas = *to;
                }
                for (_, pod) in self.pods.range_mut(*to..) {
                    pod.is_deleting = true;
                }
            }
            Step::UpdateTemplate { spec_hash, .. } => {
                if let Some(set) = &mut self.set {
                    set.spec_hash = spec_hash.clone();
                }
            }
            Step::OrphanStatefulSet { .. } => self.orphan(),
            Step::GrowClaim { slot, size, .. } => {
                if let Some(pvc) = self.pvcs.get_mut(&slot.0) {
                    pvc.size = size.clone();
                }
            }
            Step::AddMember { slot, .. } if self.pvcs[&slot.0].disk.is_standby => {
                self.prepare_to_join(slot.0)
            }
            Step::AddMember { slot, node, membership_log_id } => {
                let name = names::pod(&self.desired.identity.name, slot.0);
                self.change_members(membership_log_id, |members| {
                    members.learners.insert(*node);
                    members.names.insert(*node, name);
                });
            }
            Step::AddObserver { slot, node, membership_log_id } => {
                let name = names::pod(&self.desired.identity.name, slot.0);
                self.change_members(membership_log_id, |members| {
                    members.observers.insert(*node);
                    members.names.insert(*node, name);
                });
            }
            Step::Promote { node, membership_log_id } => self.change_members(membership_log_id, |members| {
                members.learners.remove(node);
                members.voters.insert(*node);
            }),
            Step::RemoveMember { node, membership_log_id } => {
                self.change_members(membership_log_id, |members| {
                    members.learners.remove(node);
                    members.observers.remove(node);
                    members.voters.remove(node);
                    members.names.remove(node);
                    members.removed.insert(*node);
                })
            }
            Step::TransferLeader { to, .. } => self.transfer_leadership(*to),
            Step::DeletePod { slot, pod_uid, .. } => {
                if let Some(pod) = self.pods.get_mut(&slot.0).filter(|pod| pod.uid == *pod_uid) {
                    pod.is_deleting = true;
                }
            }
            Step::DeleteClaim { slot, claim_uid, .. } => {
                if let Some(pvc) = self.pvcs.get_mut(&slot.0).filter(|pvc| pvc.uid == *claim_uid) {
                    pvc.is_deleting = true;
                }
            }
            Step::Release => self.is_released = true,
            Step::Recover(step) => self.recover(step),
        }
    }

    /// Deletes the StatefulSet and orphans its pods.
    pub(crate) fn orphan(&mut self) {
        self.set = None;
        for pod in self.pods.values_mut() {
            pod.is_owned = false;
        }
    }

    fn restore_backup(&mut self) {
        let node = NodeId(self.number());
        let uid = self.uid("claim");
        let size = self.desired.storage.size.clone();
        let disk = ModelDisk { node: Some(node), ..ModelDisk::default() };
        let pvc = ModelPvc { uid, is_deleting: false, kube_node: None, size, cluster_id: None, disk };
        self.pvcs.insert(0, pvc);
        self.bootstrap_cluster(0, "restored");
        self.start_job(None);
    }

    pub(super) fn start_job(&mut self, prepared: Option<(Slot, String)>) {
        let (slot, claim_uid) = prepared.unzip();
        let state = JobState::Running;
        self.restore = Some(ObservedJob {
            uid: self.uid("job"),
            state,
            obstacle: None,
            claim_uid,
            slot,
            is_stranded: false,
        });
    }
}

/// Returns the status of a member. A member without a slot has none.
fn member_status(member: &MemberEvidence) -> Option<MemberStatus> {
    let Slot(slot) = member.slot?;
    Some(MemberStatus {
        name: member.name.clone(),
        slot: i32::try_from(slot).unwrap(),
        node_id: member.node.map(|node| node.to_string()),
        role: role_to_text(member.role).to_owned(),
        state: member.state,
        since: Time(member.since),
        reason: member.reason.clone(),
        node: None,
        version: None,
        supported_level: None,
    })
}
