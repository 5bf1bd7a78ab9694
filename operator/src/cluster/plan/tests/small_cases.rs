//! All that can be the matter with three slots, all at once: there is always an answer, and it is one that may be given.

use holdfast_crds::cluster::Intent;
use jiff::{SignedDuration, Timestamp};

use crate::cluster::desired::{ClusterSize, Desired, SpecHash};
use crate::cluster::observed::Observed;
use crate::cluster::plan::invariants::check;
use crate::cluster::plan::model::{BROKEN, Reach, World};
use crate::cluster::plan::{Decision, Plan, Standing, plan, standing};

/// What can be the matter with a slot.
#[derive(Debug, Clone, Copy)]
enum Matter {
    Nothing,
    MachineStopped,
    ImageMissing,
    DataDamaged,
    DiskEmptied,
    PodMissing,
    AllMissing,
    ClaimGoing,
    PodEnding,
    Outdated,
}

const MATTERS: [Matter; 10] = [
    Matter::Nothing,
    Matter::MachineStopped,
    Matter::ImageMissing,
    Matter::DataDamaged,
    Matter::DiskEmptied,
    Matter::PodMissing,
    Matter::AllMissing,
    Matter::ClaimGoing,
    Matter::PodEnding,
    Matter::Outdated,
];

fn afflict(world: &mut World, slot: u32, matter: Matter) {
    match matter {
        Matter::Nothing => {}
        Matter::MachineStopped => {
            let machine = usize::try_from(slot).unwrap();
            world.machines[machine] = Some(world.now);
        }
        Matter::DataDamaged => world.damage_disk(slot),
        Matter::DiskEmptied => {
            world.empty_disk(slot);
            world.start_pods();
        }
        Matter::PodMissing => drop(world.pods.remove(&slot)),
        Matter::AllMissing => {
            world.pods.remove(&slot);
            world.claims.remove(&slot);
        }
        Matter::ClaimGoing => {
            if let Some(claim) = world.claims.get_mut(&slot) {
                claim.is_deleting = true;
            }
        }
        Matter::ImageMissing => {
            if let Some(pod) = world.pods.get_mut(&slot) {
                pod.spec_hash = SpecHash(BROKEN.to_owned());
                pod.is_started = false;
            }
        }
        Matter::PodEnding => {
            if let Some(pod) = world.pods.get_mut(&slot) {
                pod.is_deleting = true;
            }
        }
        Matter::Outdated => {
            if let Some(pod) = world.pods.get_mut(&slot) {
                pod.spec_hash = SpecHash("old".to_owned());
            }
        }
    }
}

/// Three voters; two, and one that was removed; one, and two that join.
fn beginnings() -> [World; 3] {
    let whole = World::founded(3);
    let mut leaving = whole.clone();
    leaving.resize(1);
    leaving.look(Reach::Acts);
    assert_eq!(leaving.steps, ["RemoveMember prod-2"]);
    let mut joining = World::founded(1);
    joining.resize(3);
    while !joining.steps.iter().any(|step| step == "AddMember pod prod-2") {
        joining.pass(1);
    }
    [whole, leaving, joining]
}

/// Whoever wants something else than the last time.
fn wishes(desired: &Desired) -> Vec<Desired> {
    let sizes = ClusterSize::ALL.into_iter().map(|size| Desired { size, ..desired.clone() });
    let others = [
        Desired { is_paused: true, ..desired.clone() },
        Desired { is_hibernating: true, ..desired.clone() },
        Desired { is_deleting: true, ..desired.clone() },
    ];
    sizes.chain(others).collect()
}

/// The step, if there is one.
fn judge(desired: &Desired, observed: &Observed, now: Timestamp, matters: [Matter; 3]) -> Option<Intent> {
    let Plan { decision, .. } = plan(desired, observed, now);
    match decision {
        Decision::Step(step) => {
            assert_eq!(check(&step, desired, observed, now), Ok(()), "{step:?}, {matters:?}, {desired:?}");
            assert!(!desired.is_paused, "{step:?}, {matters:?}");
            let intent = step.intent(now, "");
            // Else it would be taken for ever.
            let standing = standing(&intent, desired, observed);
            assert_eq!(standing, Standing::Pending, "{step:?}, {matters:?}, {desired:?}");
            Some(intent)
        }
        Decision::Hold(hold) => {
            assert!(!hold.next.is_empty() && !hold.reasons.is_empty(), "{hold:?}, {matters:?}");
            assert!(hold.reasons.iter().all(|blocked| !blocked.reason.is_empty()), "{hold:?}, {matters:?}");
            None
        }
        Decision::Done => None,
    }
}

#[test]
fn every_small_case_has_one_answer_and_no_step_breaks_an_invariant() {
    let (mut steps, mut holds) = (0, 0);
    let mut begun = None;
    for beginning in beginnings() {
        for number in 0..MATTERS.len().pow(3) {
            let matters = [1, 10, 100].map(|place| MATTERS[number / place % MATTERS.len()]);
            let mut world = beginning.clone();
            for (slot, matter) in (0..).zip(matters) {
                afflict(&mut world, slot, matter);
            }
            world.elect();
            world.remember_members();
            world.now += SignedDuration::from_secs(1_000);
            let mut observed = world.observe();
            for desired in wishes(&world.desired) {
                observed.status.intent = None;
                let intent = judge(&desired, &observed, world.now, matters);
                if intent.is_some() {
                    steps += 1;
                } else {
                    holds += 1;
                }
                // With a step that was begun in another world.
                observed.status.intent = begun;
                judge(&desired, &observed, world.now, matters);
                begun = intent.or(observed.status.intent.take());
            }
        }
    }
    assert!(5_000 < steps && 3_000 < holds, "{steps} steps, {holds} holds");
}
