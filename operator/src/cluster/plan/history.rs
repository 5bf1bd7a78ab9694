//! The history of finished steps in `status.pastSteps`.

use holdfast_crds::HoldfastClusterStatus;
use holdfast_crds::cluster::{Outcome, PastStep};
use holdfast_crds::names;

use crate::cluster::plan::{Activity, Situation};

/// The CRD's limit for `status.pastSteps`.
const STEPS_MAX: usize = 10;
/// The window in which replacements are counted.
const HOUR_SECONDS: i64 = 3_600;
/// The step that destroys data, and counts as a replacement.
const DELETE_PVC: &str = "DeleteClaim";

/// Counts the PVCs that were deleted to replace a member within the last hour. Those of surplus slots do not
/// count, nor do those deleted by a scale-in.
pub(crate) fn replacements(situation: &Situation<'_>) -> usize {
    let is_replacement = |past: &&PastStep| {
        past.step == DELETE_PVC
            && past.outcome == Outcome::Done
            && past.reason != Activity::ScalingIn.name()
            && names::slot_of_pod(situation.cluster(), &past.about)
                .is_some_and(|slot| slot < situation.wanted())
            && situation.now.duration_since(past.ended.0).as_secs() < HOUR_SECONDS
    };
    situation.observed.status.past_steps.iter().filter(is_replacement).count()
}

/// Whether a bootstrap request was sent, or may have been.
pub(crate) fn has_bootstrapped(status: &HoldfastClusterStatus) -> bool {
    let intent = status.intent.iter().map(|intent| &intent.step);
    intent.chain(status.past_steps.iter().map(|past| &past.step)).any(|step| step == "Bootstrap")
}

/// Adds a step to the history. If that is full, drops the oldest step that the replacement limit does not
/// need.
pub fn remember(past: &mut Vec<PastStep>, step: PastStep) {
    past.insert(0, step);
    while past.len() > STEPS_MAX {
        let spare = past.iter().rposition(|past| past.step != DELETE_PVC);
        past.remove(spare.unwrap_or(STEPS_MAX));
    }
}

#[cfg(test)]
mod tests {
    use holdfast_crds::cluster::{Outcome, PastStep};
    use jiff::Timestamp;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

    use super::{STEPS_MAX, remember};

    fn step(name: &str, about: usize) -> PastStep {
        PastStep {
            step: name.to_owned(),
            ended: Time(Timestamp::UNIX_EPOCH),
            about: about.to_string(),
            outcome: Outcome::Done,
            reason: String::new(),
        }
    }

    #[test]
    fn pvc_deletions_stay_longest_in_the_history() {
        let mut past = Vec::new();
        remember(&mut past, step("DeleteClaim", 0));
        for number in 1..=20 {
            remember(&mut past, step("DeletePod", number));
        }
        assert_eq!(past.len(), STEPS_MAX);
        assert_eq!(past[0].about, "20");
        assert_eq!(past[STEPS_MAX - 1], step("DeleteClaim", 0));
        for number in 21..=40 {
            remember(&mut past, step("DeleteClaim", number));
        }
        let kept: Vec<&str> = past.iter().map(|past| past.about.as_str()).collect();
        assert_eq!(kept, ["40", "39", "38", "37", "36", "35", "34", "33", "32", "31"]);
    }
}
