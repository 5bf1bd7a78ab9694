//! Standbys never become a cluster by themselves, and a promotion waits for what its mode requires.

use holdfast_api::operating::StandbyView;
use holdfast_crds::cluster::{PromoteMode, PromoteSpec, RecoveryStatus, StandbySpec};

use crate::cluster::desired::Desired;
use crate::cluster::observed::{MemberResponse, Observed, Slot};
use crate::cluster::plan::{Decision, RecoveryStep, Situation, Step, plan, recovery};
use crate::cluster::standby::has_member_data;
use crate::fixtures::{at, desired, observed};

fn standby_spec(mode: Option<PromoteMode>) -> Desired {
    let mut standby = StandbySpec::new(vec!["http://eu:7700".to_owned()]);
    standby.replicas = 2;
    standby.promote = mode.map(PromoteSpec::new);
    let mut desired = desired(|spec| spec.standby = Some(standby));
    desired.identity.generation = 2;
    desired
}

/// Two standbys that follow. That in slot 1 is ahead.
fn following(desired: &Desired) -> Observed {
    let mut observed = observed(desired, 2);
    observed.status.cluster_id = None;
    observed.stateful_set.as_mut().unwrap().cluster_id = None;
    for (slot, seen) in &mut observed.slots {
        seen.claim.as_mut().unwrap().cluster_id = None;
        let answer = seen.answer.as_mut().unwrap();
        answer.cluster.members.clear();
        answer.cluster.leader = None;
        answer.cluster.revision = 10 + u64::from(slot.0);
        answer.standby.insert(StandbyView::default()).complete_as_of =
            Some("2027-01-01T00:00:00.000Z".to_owned());
    }
    observed
}

fn answer(observed: &mut Observed, slot: u32) -> &mut MemberResponse {
    observed.slots.get_mut(&Slot(slot)).unwrap().answer.as_mut().unwrap()
}

/// Returns the recovery that begins now, or the reason to wait.
fn promotion(desired: &Desired, observed: &Observed, seconds: i64) -> Result<RecoveryStatus, String> {
    match plan(desired, observed, at(seconds)).decision {
        Decision::Step(Step::Recover(RecoveryStep::Begin { .. })) => {
            Ok(recovery::status(&Situation::new(desired, observed, at(seconds))).unwrap())
        }
        Decision::Hold(hold) => Err(hold.reasons[0].reason.clone()),
        other @ (Decision::Step(_) | Decision::Done) => panic!("{other:?}"),
    }
}

#[test]
fn standbys_are_neither_bootstrapped_nor_adopted_and_a_promotion_restarts_none() {
    let desired = standby_spec(None);
    let mut observed = following(&desired);
    assert_eq!(plan(&desired, &observed, at(100)).decision, Decision::Done);
    assert!(!has_member_data(&observed));
    assert_eq!(desired.spec_hash, standby_spec(Some(PromoteMode::Planned)).spec_hash);

    answer(&mut observed, 0).standby = None;
    assert!(has_member_data(&observed), "a promoted cluster whose status was lost would follow again");

    observed.slots.clear();
    observed.stateful_set = None;
    assert_eq!(
        plan(&desired, &observed, at(100)).decision,
        Decision::Step(Step::CreateStatefulSet { replicas: 2 })
    );
}

#[test]
fn a_planned_promotion_needs_a_recent_report_of_the_retirement() {
    let desired = standby_spec(Some(PromoteMode::Planned));
    let mut observed = following(&desired);
    assert!(promotion(&desired, &observed, 100).unwrap_err().contains("not retired"));

    answer(&mut observed, 1).is_retired = true;
    let recovery = promotion(&desired, &observed, 100).unwrap();
    assert_eq!((recovery.member.as_deref(), recovery.switchover), (Some("prod-1"), true));

    answer(&mut observed, 1).standby.as_mut().unwrap().lag_ms = 10_000;
    assert!(promotion(&desired, &observed, 100).unwrap_err().contains("Forced"));
}

#[test]
fn a_forced_promotion_waits_only_for_a_starting_pod_and_says_what_is_lost() {
    let mut desired = standby_spec(Some(PromoteMode::Forced));
    let mut observed = following(&desired);
    observed.slots.get_mut(&Slot(1)).unwrap().answer = None;
    answer(&mut observed, 0).standby.as_mut().unwrap().cause = Some("unreachable".to_owned());
    assert!(promotion(&desired, &observed, 30).unwrap_err().contains("prod-1 is starting"));

    let recovery = promotion(&desired, &observed, 100).unwrap();
    assert_eq!((recovery.member.as_deref(), recovery.switchover), (Some("prod-0"), false));
    assert!(recovery.message.contains("after 2027-01-01T00:00:00.000Z may be lost"), "{}", recovery.message);

    desired.identity.generation = 1;
    assert!(promotion(&desired, &observed, 100).unwrap_err().contains("set at creation"));
}
