//! Keeps stale reads working through the client Service while a cluster has no quorum, and so no Ready pod.

use serde_json::{Value, json};

use crate::cluster::plan::Situation;
use crate::cluster::plan::recovery::proposal::newest_survivor;

/// The label with which a StatefulSet names each pod.
const LABEL_POD: &str = "statefulset.kubernetes.io/pod-name";

/// A cluster of which too few voters respond for a quorum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Outage {
    /// The pod with the newest data, once none is Ready. A Ready one may have a quorum that the operator cannot reach.
    only: Option<String>,
}

impl Outage {
    pub(crate) fn of(situation: &Situation<'_>) -> Option<Self> {
        let responding = situation.voters().filter_map(|voter| situation.response(voter.slot?)).count();
        if situation.leader_view.is_some()
            || situation.voters().count() < 2 * responding
            || situation.is_recovering()
        {
            return None;
        }
        let survivor = newest_survivor(situation, situation.observed.status.cluster_id.as_ref()?)?;
        let is_any_ready = situation.pods().any(|(_, pod)| pod.is_ready);
        Some(Self { only: (!is_any_ready).then(|| survivor.view.name.clone()) })
    }

    pub(super) fn keep_stale_reads(self, service: &mut Value) {
        service["spec"]["publishNotReadyAddresses"] = json!(true);
        if let Some(pod) = self.only {
            service["spec"]["selector"][LABEL_POD] = json!(pod);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Outage;
    use crate::cluster::plan::Situation;
    use crate::cluster::plan::model::ClusterModel;

    #[test]
    fn the_service_leads_to_the_survivor_only_while_no_quorum_responds() {
        let mut model = ClusterModel::bootstrapped(3);
        let outage =
            |model: &ClusterModel| Outage::of(&Situation::new(&model.desired, &model.observe(), model.now));
        model.kube_nodes[0] = Some(model.now);
        assert_eq!(outage(&model), None);
        model.kube_nodes[2] = Some(model.now);
        model.tick();
        assert_eq!(outage(&model), Some(Outage { only: Some("prod-1".to_owned()) }));
        model.kube_nodes[2] = None;
        assert_eq!(outage(&model), None);
    }
}
