//! Asks the other region whether it has an active cluster. A forced successor can retire only a cluster with a quorum, so
//! one without does not know that it was replaced.

use holdfast_api::cluster::ClusterHealth;
use jiff::{SignedDuration, Timestamp};

use crate::cluster::desired::Desired;
use crate::cluster::observed::{Observed, OtherRegion};
use crate::cluster::plan::{Blocked, Guard};
use crate::other_region;

/// The interval at which a cluster with a leader asks. One without asks in each reconcile, because it may be recovered.
const PERIOD: SignedDuration = SignedDuration::from_secs(30);

/// Sets `observed.other_region`, if the cluster has members and it is time to ask.
pub(in crate::cluster) async fn observe(
    kube: &kube::Client,
    desired: &Desired,
    observed: &mut Observed,
    asked_at: &mut Option<Timestamp>,
    now: Timestamp,
) {
    let Some((standby, own)) = desired.standby.as_ref().zip(observed.status.cluster_id.as_ref()) else {
        return;
    };
    let is_recent = asked_at.is_some_and(|at| now.duration_since(at) < PERIOD);
    if desired.is_hibernating || desired.is_deleting || (is_recent && observed.led().is_some()) {
        return;
    }
    let health = other_region::health(kube, &desired.identity.namespace, standby).await;
    let other = health.ok().map(|health| describe(&health, own));
    remember(other, observed);
    *asked_at = second_active(observed).is_none().then_some(now);
}

/// Keeps a successor in the status, so that a later partition cannot hide it.
fn remember(other: Option<OtherRegion>, observed: &mut Observed) {
    if let Some(successor) = other.as_ref().filter(|other| other.has_replaced) {
        observed.status.standby.get_or_insert_default().successor_cluster_id =
            Some(successor.cluster_id.clone());
    } else if observed.led().is_some()
        && !observed.is_retired()
        && let Some(status) = &mut observed.status.standby
    {
        status.successor_cluster_id = None;
    }
    let known = observed.status.standby.as_ref().and_then(|status| status.successor_cluster_id.clone());
    let known =
        known.map(|cluster_id| OtherRegion { cluster_id, has_replaced: true, ..OtherRegion::default() });
    observed.other_region = other.clone().filter(|other| other.has_replaced).or(known).or(other);
}

fn describe(health: &ClusterHealth, own: &str) -> OtherRegion {
    let view = &health.status.cluster;
    let is_member = health.standby.is_none();
    let is_retired = health.operating.as_ref().is_some_and(|state| state.retired);
    let cluster_id = view.cluster_id.clone().unwrap_or_default();
    let replaced = health.predecessors.iter().find(|old| is_member && old.cluster_id == own && !old.restored);
    OtherRegion {
        has_replaced: replaced.is_some(),
        kept_sessions: replaced.is_some_and(|old| old.kept_sessions),
        is_active: is_member && !is_retired && view.leader.is_some() && cluster_id != own,
        standby_revision: (!is_member && cluster_id == own).then_some(view.revision),
        cluster_id,
    }
}

/// Returns the guard for a cluster that serves beside another one.
pub(in crate::cluster) fn second_active(observed: &Observed) -> Option<Blocked> {
    let other = observed.other_region.as_ref().filter(|other| other.is_active)?;
    let reason = format!(
        "cluster {} in the other region is active too, so both may grant the same locks; run `holdfast cluster retire` in one",
        other.cluster_id
    );
    (observed.led().is_some() && !observed.is_retired())
        .then_some(Blocked { guard: Guard::ForeignData, reason })
}

#[cfg(test)]
mod tests {
    use super::{OtherRegion, remember};
    use crate::fixtures::{desired, observed};

    #[test]
    fn a_successor_stays_known_while_the_other_region_does_not_respond() {
        let mut observed = observed(&desired(|_| {}), 3);
        observed.slots.values_mut().for_each(|seen| seen.answer = None);
        remember(None, &mut observed);
        assert_eq!(observed.successor_found(), None);
        let successor =
            OtherRegion { cluster_id: "next".to_owned(), has_replaced: true, ..OtherRegion::default() };
        for response in [Some(successor), None, Some(OtherRegion::default())] {
            remember(response, &mut observed);
            assert_eq!(observed.successor_found(), Some("next"));
        }
    }
}
