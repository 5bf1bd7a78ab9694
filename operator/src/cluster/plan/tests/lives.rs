//! Random lives of a cluster. Whatever happens, nothing that was promised is lost; and once nothing happens any more, all is
//! as it should be.
//!
//! Disks are lost only while the others have everything: no operator brings back what nobody has.

use holdfast_crds::{HoldfastClusterStatus, names};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use crate::cluster::desired::SpecHash;
use crate::cluster::plan::model::{BROKEN, Reach, World};
use crate::cluster::plan::{Decision, Step};

/// What can happen.
#[derive(Debug, Clone, Copy)]
enum Event {
    PodEnds,
    MachineStops,
    MachineReturns,
    DiskIsEmptied,
    DataIsDamaged,
    ClaimIsDeleted,
    Template(&'static str),
    Size(i32),
    Hibernates(bool),
    Paused(bool),
    StatefulSetIsDeleted,
    StatefulSetIsScaled,
    StatusIsLost,
    /// The operator dies between writing a step down and taking it.
    OperatorDies,
    /// The same, but it was only slow: it takes the step when another one has gone on.
    OperatorStalls,
    StalledOneGoesOn,
}

const EVENTS: [Event; 22] = [
    Event::PodEnds,
    Event::MachineStops,
    Event::MachineReturns,
    Event::DiskIsEmptied,
    Event::DataIsDamaged,
    Event::ClaimIsDeleted,
    Event::Template("a"),
    Event::Template("b"),
    Event::Template(BROKEN),
    Event::Size(1),
    Event::Size(3),
    Event::Size(5),
    Event::Hibernates(true),
    Event::Hibernates(false),
    Event::Paused(true),
    Event::Paused(false),
    Event::StatefulSetIsDeleted,
    Event::StatefulSetIsScaled,
    Event::StatusIsLost,
    Event::OperatorDies,
    Event::OperatorStalls,
    Event::StalledOneGoesOn,
];

struct Life {
    world: World,
    stalled: Option<Step>,
}

impl Life {
    /// Whether all others have what is on a disk, and are enough without it.
    fn can_lose(&self, slot: u32) -> bool {
        let world = &self.world;
        let (Some(now), Some(claim), Some(_)) =
            (world.membership(), world.claims.get(&slot), world.status.cluster_id.as_ref())
        else {
            return false;
        };
        let is_voter = claim.disk.node.is_some_and(|node| now.voters.contains(&node));
        let whole = world.claims.iter().filter(|(other, claim)| {
            let is_voter = claim.disk.node.is_some_and(|node| now.voters.contains(&node));
            **other != slot && is_voter && !claim.is_deleting && world.runs(**other)
        });
        !is_voter || (3 <= now.voters.len() && whole.count() == now.voters.len() - 1)
    }

    fn happen(&mut self, event: Event, slot: u32) {
        let can_lose = self.can_lose(slot);
        let world = &mut self.world;
        let is_known = world.status.cluster_id.is_some();
        let machine = usize::try_from(slot).unwrap();
        match event {
            Event::PodEnds => {
                if let Some(pod) = world.pods.get_mut(&slot) {
                    pod.is_deleting = true;
                }
            }
            Event::MachineStops => world.machines[machine] = Some(world.now),
            Event::MachineReturns => world.machines[machine] = None,
            Event::DiskIsEmptied if can_lose => world.empty_disk(slot),
            Event::DataIsDamaged if can_lose => world.damage_disk(slot),
            Event::ClaimIsDeleted if can_lose => {
                if let Some(claim) = world.claims.get_mut(&slot) {
                    claim.is_deleting = true;
                }
            }
            Event::DiskIsEmptied | Event::DataIsDamaged | Event::ClaimIsDeleted => {}
            Event::Template(spec_hash) => world.change_template(spec_hash),
            Event::Size(voters) => world.resize(voters),
            Event::Hibernates(is_hibernating) => world.desired.is_hibernating = is_hibernating,
            Event::Paused(is_paused) => world.desired.is_paused = is_paused,
            Event::StatefulSetIsDeleted => world.orphan(),
            Event::StatefulSetIsScaled => {
                if let Some(set) = world.set.as_mut().filter(|_| is_known) {
                    set.replicas = slot;
                }
            }
            Event::StatusIsLost => {
                if is_known {
                    world.status = HoldfastClusterStatus::default();
                }
            }
            Event::OperatorDies => drop(world.look(Reach::WritesDown)),
            Event::OperatorStalls => {
                if let Decision::Step(step) = world.look(Reach::WritesDown) {
                    self.stalled = Some(step);
                }
            }
            Event::StalledOneGoesOn => {
                if let Some(step) = self.stalled.take() {
                    world.take(&step);
                }
            }
        }
    }

    /// Nothing happens any more, and nobody wants anything that cannot be.
    fn calm_down(&mut self) {
        let world = &mut self.world;
        world.machines = Default::default();
        world.desired.is_paused = false;
        world.desired.is_hibernating = false;
        if world.desired.spec_hash == SpecHash(BROKEN.to_owned()) {
            world.change_template("c");
        }
        world.settle();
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
    fn whatever_happens_nothing_is_lost_and_in_the_end_all_is_well(
        events in proptest::collection::vec((0..EVENTS.len(), 0_u32..5, 0_usize..16), 0..14),
    ) {
        let mut life = Life { world: World::new(3), stalled: None };
        for (event, slot, looks) in events {
            life.happen(EVENTS[event], slot);
            life.world.pass(looks);
        }
        life.calm_down();
        let world = &life.world;
        prop_assert!(world.violations.is_empty(), "{}", world.account());
        let voters = world.desired.size.voters();
        let expected: Vec<String> = (0..voters).map(|slot| names::pod("prod", slot)).collect();
        let now = world.membership().unwrap();
        let mut members: Vec<String> = now.names.values().cloned().collect();
        members.sort();
        prop_assert_eq!(members, expected, "{}", world.account());
        prop_assert!(now.learners.is_empty() && world.has_quorum());
        prop_assert!(world.claims.keys().copied().eq(0..voters), "{}", world.account());
        prop_assert!(world.pods.values().all(|pod| pod.spec_hash == world.desired.spec_hash));
    }
}
