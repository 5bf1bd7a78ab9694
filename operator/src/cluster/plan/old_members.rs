//! The rule for members that are too old for a rolling update. Newer members refuse them as peers, so restarting one at a
//! time would cost the quorum halfway. They must all restart together, and a user chooses the time of that outage.

use holdfast_crds::names;

use crate::cluster::observed::Slot;
use crate::cluster::plan::{Activity, Guard, ProposedAction, Situation};
use crate::cluster::status::version_order;

/// The oldest version that the operator manages, and that can run beside this one.
const OLDEST_VERSION: &str = "0.4.0";

/// Returns the slots whose members report an older version.
pub(super) fn slots(situation: &Situation<'_>) -> Vec<Slot> {
    let is_old = |slot: &Slot| {
        let version = situation.response(*slot).and_then(|view| view.version.as_deref());
        version.is_some_and(|version| version_order(version) < version_order(OLDEST_VERSION))
    };
    situation.slots().map(|(slot, _)| slot).filter(is_old).collect()
}

/// Blocks the plan while such a member runs.
pub(super) fn await_restart(situation: &Situation<'_>) -> Option<ProposedAction> {
    let pods = Vec::from_iter(slots(situation).iter().map(|slot| names::pod(situation.cluster(), slot.0)));
    if pods.is_empty() {
        return None;
    }
    let reason = format!(
        "members older than {OLDEST_VERSION} cannot run beside newer ones, so the operator restarts, replaces and removes \
         no member; take a backup, set spec.image to a current version, and once the StatefulSet has that image, delete \
         their pods together: kubectl -n {} delete pod {}",
        situation.desired.identity.namespace,
        pods.join(" "),
    );
    Some(ProposedAction::hold(Activity::Idle, "reconcile the cluster", Guard::ImageTooOld, reason))
}
