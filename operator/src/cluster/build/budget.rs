//! The PodDisruptionBudget.
//!
//! It selects pods by the labels of their template, so it covers a pod that restarts while the operator is down. It
//! therefore cannot distinguish voters from learners, and counts every pod that is Ready or can become so. The pods of
//! observers are excluded by name.

use std::collections::BTreeSet;

use holdfast_api::cluster::MemberRole;
use holdfast_crds::names;
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelectorRequirement;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use crate::cluster::build::{LABEL_POD_NAME, matching, owned, selector_labels};
use crate::cluster::desired::Desired;
use crate::cluster::observed::Observed;
use crate::cluster::plan::{Situation, evictions_must_wait};

/// The budget that a cluster should have.
pub(crate) enum Budget {
    /// Without a leader, the number of voters is unknown, and the budget stays unchanged.
    Unknown,
    Absent,
    Present(Box<PodDisruptionBudget>),
}

/// The counts from which a PodDisruptionBudget is computed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Headcount {
    pub voters: usize,
    /// The voters, and all other pods that can be Ready before the next reconcile.
    pub pods: usize,
    /// The pods of observers, which are neither counted nor selected.
    pub observers: BTreeSet<String>,
}

impl Headcount {
    /// Counts them, if the cluster has a leader. A pod that waits to join counts already: it is Ready as soon as it is
    /// a learner, and the operator may stop right after adding it. A pod that does not run cannot be added.
    #[must_use]
    pub fn of(desired: &Desired, observed: &Observed) -> Option<Self> {
        let cluster = &desired.identity.name;
        let members = &observed.led()?.members;
        let observing = members.iter().filter(|member| member.role == MemberRole::Observer);
        let observing = observing.filter_map(|member| names::slot_of_pod(cluster, &member.name));
        let mut observers: BTreeSet<String> =
            observing.chain(desired.observer_slots()).map(|slot| names::pod(cluster, slot)).collect();
        // After a scale-in, a voter keeps its slot until it is removed.
        for member in members.iter().filter(|member| member.role != MemberRole::Observer) {
            observers.remove(&member.name);
        }
        let voters = members.iter().filter(|member| member.role == MemberRole::Voter).count();
        let counted = members.iter().filter(|member| {
            member.role == MemberRole::Voter || names::slot_of_pod(cluster, &member.name).is_some()
        });
        let running = observed.slots.iter().filter(|(_, seen)| {
            seen.pod.as_ref().is_some_and(|pod| !pod.is_deleting && (pod.is_ready || seen.answer.is_some()))
        });
        let running = running.map(|(slot, _)| names::pod(cluster, slot.0));
        let pods: BTreeSet<String> = counted.map(|member| member.name.clone()).chain(running).collect();
        Some(Self { voters, pods: pods.difference(&observers).count().max(voters), observers })
    }
}

/// Builds the budget of a cluster whose pods are all voters. See [`budget_for`].
#[must_use]
pub fn budget(desired: &Desired, voters: u32) -> Option<PodDisruptionBudget> {
    let voters = usize::try_from(voters).ok()?;
    budget_for(desired, &Headcount { voters, pods: voters, observers: BTreeSet::new() })
}

/// Builds a budget that allows one pod to be unavailable, or none while the cluster has or is about to have fewer than
/// three voters. A single pod has no budget, because its Kubernetes node could never be drained.
#[must_use]
pub fn budget_for(desired: &Desired, headcount: &Headcount) -> Option<PodDisruptionBudget> {
    budget_with(desired, headcount, true)
}

/// Builds the budget for now.
pub(crate) fn current_budget(situation: &Situation<'_>) -> Budget {
    let Some(headcount) = Headcount::of(situation.desired, situation.observed) else {
        return Budget::Unknown;
    };
    let budget = budget_with(situation.desired, &headcount, !evictions_must_wait(situation));
    budget.map_or(Budget::Absent, |budget| Budget::Present(Box::new(budget)))
}

fn budget_with(desired: &Desired, headcount: &Headcount, may_evict: bool) -> Option<PodDisruptionBudget> {
    let Headcount { voters, pods, ref observers } = *headcount;
    if pods < 2 {
        return None;
    }
    let tolerates_failure = voters >= 3 && desired.size.voters() >= 3;
    let needed = i32::try_from(pods - usize::from(tolerates_failure && may_evict)).ok()?;
    let mut selector = matching(selector_labels(&desired.identity));
    if !observers.is_empty() {
        selector.match_expressions = Some(vec![LabelSelectorRequirement {
            key: LABEL_POD_NAME.to_owned(),
            operator: "NotIn".to_owned(),
            values: Some(observers.iter().cloned().collect()),
        }]);
    }
    Some(PodDisruptionBudget {
        metadata: owned(&desired.identity, names::stateful_set(&desired.identity.name)),
        spec: Some(PodDisruptionBudgetSpec {
            min_available: Some(IntOrString::Int(needed)),
            selector: Some(selector),
            ..PodDisruptionBudgetSpec::default()
        }),
        ..PodDisruptionBudget::default()
    })
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

    use super::{Budget, Headcount, Situation, budget_for, current_budget};
    use crate::cluster::evidence::assess;
    use crate::cluster::observed::Slot;
    use crate::cluster::plan::model::{ClusterModel, ReconcileEnd};
    use crate::cluster::plan::plan;
    use crate::cluster::status;
    use crate::fixtures::{at, desired, observed};

    fn min_available(model: &ClusterModel) -> Option<usize> {
        let budget = budget_for(&model.desired, &Headcount::of(&model.desired, &model.observe())?)?;
        let Some(IntOrString::Int(needed)) = budget.spec?.min_available else { panic!("not a count") };
        usize::try_from(needed).ok()
    }

    #[test]
    fn a_settled_cluster_allows_one_eviction() {
        let needed = [1, 3, 5, 7].map(|voters| min_available(&ClusterModel::bootstrapped(voters)));
        assert_eq!(needed, [None, Some(2), Some(4), Some(6)]);
    }

    #[test]
    fn no_pod_is_evicted_while_zookeeper_clients_may_have_the_old_address_of_another() {
        let desired = desired(|_| {});
        for (serves_zookeeper, age, expected) in [(false, 0, 2), (true, 64, 3), (true, 65, 2)] {
            let mut observed = observed(&desired, 3);
            let plan = plan(&desired, &observed, at(0));
            observed.status =
                status::next(&desired, &observed, &assess(&desired, &observed, at(0)), &plan, at(0));
            let pod = observed.slots.get_mut(&Slot(1)).unwrap().pod.as_mut().unwrap();
            pod.serves_zookeeper = serves_zookeeper;
            pod.created = Some(at(1000));
            let Budget::Present(budget) =
                current_budget(&Situation::new(&desired, &observed, at(1000 + age)))
            else {
                panic!("there is no budget")
            };
            assert_eq!(budget.spec.unwrap().min_available, Some(IntOrString::Int(expected)));
        }
    }

    #[test]
    fn observers_are_neither_counted_nor_selected() {
        let mut model = ClusterModel::with_observers(3, 2);
        model.pods.remove(&4);
        assert_eq!(min_available(&model), Some(2));
        let budget = budget_for(&model.desired, &Headcount::of(&model.desired, &model.observe()).unwrap());
        let expected = serde_json::json!([{"key": super::LABEL_POD_NAME, "operator": "NotIn", "values": ["prod-3", "prod-4"]}]);
        assert_eq!(serde_json::json!(budget)["spec"]["selector"]["matchExpressions"], expected);
        assert_eq!(min_available(&ClusterModel::with_observers(1, 2)), None);
    }

    #[test]
    fn a_new_pod_that_cannot_start_does_not_block_drains() {
        let mut observed = observed(&desired(|_| {}), 3);
        let mut pending = observed.slots[&Slot(2)].clone();
        pending.answer = None;
        pending.pod.as_mut().unwrap().is_ready = false;
        observed.slots.insert(Slot(3), pending);
        assert_eq!(
            Headcount::of(&desired(|_| {}), &observed),
            Some(Headcount { voters: 3, pods: 3, observers: [].into() })
        );
    }

    /// The operator applies the budget, executes one step and stops. Drains then evict as many voters as they may.
    #[test]
    fn the_budget_keeps_the_quorum_if_the_operator_stops_after_any_step() {
        let resizes = [(1, 3), (3, 5), (5, 3), (3, 1)];
        for ((from, to), observers) in resizes.into_iter().flat_map(|resize| [(resize, 0), (resize, 2)]) {
            let mut model = ClusterModel::with_observers(from, observers);
            model.resize(to);
            for _ in 0..40 {
                let needed = min_available(&model);
                let excluded = Headcount::of(&model.desired, &model.observe()).unwrap().observers;
                model.reconcile(ReconcileEnd::ExecutesStep);
                model.tick();
                let observed = model.observe();
                let selected =
                    observed.slots.iter().filter(|(slot, _)| !excluded.contains(&format!("prod-{}", slot.0)));
                let ready =
                    selected.filter_map(|(_, seen)| seen.pod.as_ref()).filter(|pod| pod.is_ready).count();
                let now = model.membership().unwrap();
                assert!(now.voters.iter().all(|voter| !excluded.contains(&now.names[voter])), "{excluded:?}");
                let voters = now.voters.len();
                let evicted = ready.saturating_sub(needed.unwrap_or(0));
                assert!(voters == 1 || evicted <= (voters - 1) / 2, "{from} to {to}: {}", model.summary());
            }
            assert_eq!(model.membership().unwrap().voters.len(), usize::try_from(to).unwrap());
        }
    }
}
