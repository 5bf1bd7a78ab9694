//! Takes the pod of an unreachable member out of the client Service, and puts it back.
//!
//! The pods of a lost Kubernetes node stay Ready for the node grace period, 50 seconds by default. The operator sets
//! their `Ready` condition to False sooner, as the node controller would. A running kubelet overwrites that with its own
//! result, so a healthy pod returns to the Service even if the operator is down.

use holdfast_api::cluster::Phase;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::Patch;
use kube::{Api, ResourceExt};
use serde_json::json;
use tracing::info;

use crate::cluster::evidence::{PodEvidence, RaftEvidence, SelfReport, Sources};
use crate::kubernetes::{CallError, failed, patch_params};

/// The reason of a `Ready` condition that the operator has set to False.
const UNREACHABLE: &str = "MemberUnreachable";

/// Corrects the `Ready` condition of a pod, if the evidence contradicts it. `known` may be outdated.
///
/// # Errors
/// [`CallError`], also when the pod changes meanwhile.
pub(super) async fn correct(
    pods: &Api<Pod>,
    known: &Pod,
    sources: &Sources,
    now: Timestamp,
) -> Result<(), CallError> {
    let Some(is_ready) = correction(known, sources) else { return Ok(()) };
    let name = known.name_any();
    let pod = pods.get(&name).await.map_err(failed("read the pod"))?;
    if pod.uid() != known.uid() || correction(&pod, sources) != Some(is_ready) {
        return Ok(());
    }
    let (status, reason, message) = if is_ready {
        ("True", None, None)
    } else {
        ("False", Some(UNREACHABLE), Some(format!("{}; {}", sources.raft, sources.gossip)))
    };
    let condition = json!({"type": "Ready", "status": status, "reason": reason, "message": message, "lastTransitionTime": Time(now)});
    let patch = json!({"metadata": {"resourceVersion": pod.resource_version()}, "status": {"conditions": [condition]}});
    let patched = pods.patch_status(&name, &patch_params(), &Patch::Strategic(patch)).await;
    patched.map_err(failed("update the pod's Ready condition"))?;
    info!(
        pod = name,
        namespace = pod.namespace(),
        ready = is_ready,
        "changed the pod's readiness: {}",
        sources.raft
    );
    Ok(())
}

/// The readiness that a pod should have, if it has the other one.
///
/// Only reports of a serving leader and of a majority of the other voters take a pod out. A member that the operator
/// cannot reach therefore stays, and so does the leader. Only a pod that the operator took out is put back.
fn correction(pod: &Pod, sources: &Sources) -> Option<bool> {
    let conditions = pod.status.as_ref()?.conditions.as_deref()?;
    let condition = |kind: &str| conditions.iter().find(|one| one.type_ == kind);
    let ready = condition("Ready")?;
    if ready.status == "True" {
        return (sources.raft == RaftEvidence::Silent && sources.gossip.is_dead()).then_some(false);
    }
    let is_back = ready.reason.as_deref() == Some(UNREACHABLE)
        && condition("ContainersReady")?.status == "True"
        && sources.raft == RaftEvidence::Hears
        && sources.node == SelfReport::Does(Phase::Serving)
        && matches!(sources.kubernetes, PodEvidence::Ready | PodEvidence::NotReady(_));
    is_back.then_some(true)
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Pod;
    use kube::Api;
    use serde_json::{Value, from_value, json};

    use super::{UNREACHABLE, correct, correction};
    use crate::cluster::evidence::{Sources, assess};
    use crate::cluster::observed::Slot;
    use crate::cluster::plan::model::ClusterModel;
    use crate::fixtures::api_server::ApiServer;
    use crate::fixtures::at;

    fn pod(uid: &str, ready: &str, reason: Option<&str>, containers_ready: &str) -> Value {
        let conditions = json!([
            {"type": "Ready", "status": ready, "reason": reason},
            {"type": "ContainersReady", "status": containers_ready},
        ]);
        json!({"metadata": {"name": "prod-2", "uid": uid}, "status": {"conditions": conditions}})
    }

    /// The evidence about slot 2 of three, if its member has stopped or not, and the operator cannot reach `hidden`.
    fn sources(has_stopped: bool, hidden: &[u32]) -> Sources {
        let mut model = ClusterModel::bootstrapped(3);
        model.pods.get_mut(&2).unwrap().is_started = !has_stopped;
        let mut observed = model.observe();
        for slot in hidden {
            observed.slots.get_mut(&Slot(*slot)).unwrap().answer = None;
        }
        assess(&model.desired, &observed, model.now).remove(2).sources
    }

    #[test]
    fn a_pod_is_taken_out_only_if_the_leader_and_gossip_agree() {
        let ready: Pod = from_value(pod("p2", "True", None, "True")).unwrap();
        assert_eq!(correction(&ready, &sources(true, &[])), Some(false));
        for (has_stopped, hidden) in [(false, &[2][..]), (false, &[0, 1, 2]), (true, &[0]), (true, &[1])] {
            assert_eq!(correction(&ready, &sources(has_stopped, hidden)), None, "{has_stopped} {hidden:?}");
        }
    }

    #[test]
    fn only_a_pod_that_the_operator_took_out_is_put_back() {
        let corrected = |reason, containers_ready, sources: &Sources| {
            correction(&from_value(pod("p2", "False", reason, containers_ready)).unwrap(), sources)
        };
        let healthy = sources(false, &[]);
        assert_eq!(corrected(Some(UNREACHABLE), "True", &healthy), Some(true));
        assert_eq!(corrected(Some(UNREACHABLE), "False", &healthy), None);
        assert_eq!(corrected(None, "True", &healthy), None);
        assert_eq!(corrected(Some(UNREACHABLE), "True", &sources(true, &[])), None);
    }

    #[tokio::test]
    async fn a_successor_of_the_pod_keeps_its_readiness() {
        let known: Pod = from_value(pod("p2", "True", None, "True")).unwrap();
        for (uid, expected) in [("p2", "False"), ("successor", "True")] {
            let server = ApiServer::with([("pods/prod-2", pod(uid, "True", None, "True"))]);
            let pods = Api::namespaced(server.client(), "apps");
            Box::pin(correct(&pods, &known, &sources(true, &[]), at(10))).await.unwrap();
            assert_eq!(server.object("pods/prod-2").unwrap()["status"]["conditions"][0]["status"], expected);
        }
    }
}
