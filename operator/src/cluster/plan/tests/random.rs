//! Tests random sequences of faults and edits. No guarantee may be broken, and the cluster must converge once
//! they stop.
//!
//! A disk is lost only while the other voters have all data, because no operator can recover data without a
//! copy.

use holdfast_crds::{HoldfastClusterStatus, names};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use crate::cluster::plan::model::{BROKEN, ClusterModel, OLD_RELEASE, ReconcileEnd};
use crate::cluster::plan::{Decision, Step};

/// A fault or an edit.
#[derive(Debug, Clone, Copy)]
enum RandomEvent {
    PodEnds,
    KubeNodeStops,
    KubeNodeReturns,
    DiskIsEmptied,
    DataIsDamaged,
    PvcIsDeleted,
    Template(&'static str),
    Size(i32),
    Observers(u32),
    Hibernates(bool),
    Paused(bool),
    StatefulSetIsDeleted,
    StatefulSetIsScaled,
    StatusIsLost,
    /// The operator crashes between recording a step and executing it.
    OperatorDies,
    /// The operator stalls at that point, and executes the step after another replica has moved on.
    OperatorStalls,
    StalledOperatorResumes,
}

const EVENTS: [RandomEvent; 23] = [
    RandomEvent::PodEnds,
    RandomEvent::KubeNodeStops,
    RandomEvent::KubeNodeReturns,
    RandomEvent::DiskIsEmptied,
    RandomEvent::DataIsDamaged,
    RandomEvent::PvcIsDeleted,
    RandomEvent::Template("a"),
    RandomEvent::Template("b"),
    RandomEvent::Template(BROKEN),
    RandomEvent::Template(OLD_RELEASE),
    RandomEvent::Size(1),
    RandomEvent::Size(3),
    RandomEvent::Size(5),
    RandomEvent::Hibernates(true),
    RandomEvent::Hibernates(false),
    RandomEvent::Paused(true),
    RandomEvent::Paused(false),
    RandomEvent::StatefulSetIsDeleted,
    RandomEvent::StatefulSetIsScaled,
    RandomEvent::StatusIsLost,
    RandomEvent::OperatorDies,
    RandomEvent::OperatorStalls,
    RandomEvent::StalledOperatorResumes,
];

struct RandomRun {
    model: ClusterModel,
    stalled: Option<Step>,
}

impl RandomRun {
    /// Whether the other voters have everything on a slot's disk, and a quorum without it.
    fn can_lose(&self, slot: u32) -> bool {
        let model = &self.model;
        let (Some(now), Some(pvc), Some(_)) =
            (model.membership(), model.pvcs.get(&slot), model.status.cluster_id.as_ref())
        else {
            return false;
        };
        let is_voter = pvc.disk.node.is_some_and(|node| now.voters.contains(&node));
        let whole = model.pvcs.iter().filter(|(other, pvc)| {
            let is_voter = pvc.disk.node.is_some_and(|node| now.voters.contains(&node));
            **other != slot && is_voter && !pvc.is_deleting && model.runs(**other)
        });
        !is_voter || (now.voters.len() >= 3 && whole.count() == now.voters.len() - 1)
    }

    fn apply(&mut self, event: RandomEvent, slot: u32) {
        let can_lose = self.can_lose(slot);
        let model = &mut self.model;
        let is_known = model.status.cluster_id.is_some();
        let kube_node = usize::try_from(slot).unwrap();
        match event {
            RandomEvent::PodEnds => {
                if let Some(pod) = model.pods.get_mut(&slot) {
                    pod.is_deleting = true;
                }
            }
            RandomEvent::KubeNodeStops => model.kube_nodes[kube_node] = Some(model.now),
            RandomEvent::KubeNodeReturns => model.kube_nodes[kube_node] = None,
            RandomEvent::DiskIsEmptied if can_lose => model.empty_disk(slot),
            RandomEvent::DataIsDamaged if can_lose => model.damage_disk(slot),
            RandomEvent::PvcIsDeleted if can_lose => {
                if let Some(pvc) = model.pvcs.get_mut(&slot) {
                    pvc.is_deleting = true;
                }
            }
            RandomEvent::DiskIsEmptied | RandomEvent::DataIsDamaged | RandomEvent::PvcIsDeleted => {}
            RandomEvent::Template(spec_hash) => model.change_template(spec_hash),
            RandomEvent::Size(voters) => model.resize(voters),
            RandomEvent::Observers(observers) => model.desired.observers = observers,
            RandomEvent::Hibernates(is_hibernating) => model.desired.is_hibernating = is_hibernating,
            RandomEvent::Paused(is_paused) => model.desired.is_paused = is_paused,
            RandomEvent::StatefulSetIsDeleted => model.orphan(),
            RandomEvent::StatefulSetIsScaled => {
                if let Some(set) = model.set.as_mut().filter(|_| is_known) {
                    set.replicas = slot;
                }
            }
            RandomEvent::StatusIsLost => {
                if is_known {
                    model.status = HoldfastClusterStatus::default();
                }
            }
            RandomEvent::OperatorDies => drop(model.reconcile(ReconcileEnd::CrashesAfterIntent)),
            RandomEvent::OperatorStalls => {
                if let Decision::Step(step) = model.reconcile(ReconcileEnd::CrashesAfterIntent) {
                    self.stalled = Some(step);
                }
            }
            RandomEvent::StalledOperatorResumes => {
                if let Some(step) = self.stalled.take() {
                    model.take(&step);
                }
            }
        }
    }

    /// Ends all faults, fixes an impossible spec, and lets the cluster converge.
    fn heal(&mut self) {
        let model = &mut self.model;
        model.kube_nodes = Default::default();
        model.desired.is_paused = false;
        model.desired.is_hibernating = false;
        if [BROKEN, OLD_RELEASE].contains(&model.desired.spec_hash.0.as_str()) {
            model.change_template("c");
        }
        model.run_for(1);
        model.delete_old_pods();
        model.settle();
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 150,
        rng_seed: RngSeed::Fixed(0x686f_6c64_6661_7374),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn random_faults_lose_no_write_and_the_cluster_converges(
        events in proptest::collection::vec((0..EVENTS.len(), 0_u32..5, 0_usize..16), 0..14),
    ) {
        let events = events.into_iter().map(|(event, slot, reconciles)| (EVENTS[event], slot, reconciles));
        converges(ClusterModel::new(3), events)?;
    }

    #[test]
    #[ignore = "the long form of the other tests of these modules: make soak"]
    fn random_faults_with_observers_lose_no_write_and_the_cluster_converges(
        events in proptest::collection::vec((0..EVENTS.len() + 4, 0_u32..7, 0_usize..16), 0..10),
    ) {
        let event = |at: usize, slot| EVENTS.get(at).copied().unwrap_or(RandomEvent::Observers(slot % 4));
        let events = events.into_iter().map(|(at, slot, reconciles)| (event(at, slot), slot, reconciles));
        converges(ClusterModel::with_observers(3, 2), events)?;
    }
}

fn converges(
    model: ClusterModel,
    events: impl Iterator<Item = (RandomEvent, u32, usize)>,
) -> Result<(), TestCaseError> {
    let mut run = RandomRun { model, stalled: None };
    for (event, slot, reconciles) in events {
        run.apply(event, slot);
        run.model.run_for(reconciles);
    }
    run.heal();
    let model = &run.model;
    prop_assert!(model.violations.is_empty(), "{}", model.summary());
    let observers = model.desired.observer_slots();
    let now = model.membership().unwrap();
    prop_assert_eq!(now.names.len(), now.voters.len() + now.observers.len());
    for (nodes, slots) in [(&now.voters, 0..observers.start), (&now.observers, observers.clone())] {
        let expected: Vec<String> = slots.map(|slot| names::pod("prod", slot)).collect();
        let mut members: Vec<String> = nodes.iter().map(|node| now.names[node].clone()).collect();
        members.sort();
        prop_assert_eq!(members, expected, "{}", model.summary());
    }
    prop_assert!(now.learners.is_empty() && model.has_quorum());
    prop_assert!(model.pvcs.keys().copied().eq(0..observers.end), "{}", model.summary());
    prop_assert!(model.pods.values().all(|pod| pod.spec_hash == model.desired.spec_hash));
    Ok(())
}
