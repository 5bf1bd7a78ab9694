//! Tests steps that the API server rejects, or whose objects have changed since they were planned.

use std::collections::BTreeMap;

use holdfast_crds::HoldfastCluster;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::core::Status;
use serde_json::{Value, json};

use super::{StepContext, StepError, StepOutcome, run};
use crate::cluster::desired::{Desired, SpecHash};
use crate::cluster::observe::Observation;
use crate::cluster::observed::Slot;
use crate::cluster::plan::{DeletionWay, Guard, PodReason, Step};
use crate::fixtures::api_server::ApiServer;
use crate::fixtures::{cluster, desired, observed};
use crate::members::Members;

/// An observation of three healthy members, independent of the objects in the API server.
struct StepFixture {
    kube: kube::Client,
    desired: Desired,
    cluster: HoldfastCluster,
    observation: Observation,
}

impl StepFixture {
    fn before(server: &ApiServer) -> Self {
        let desired = desired(|_| {});
        let observed = observed(&desired, 3);
        let observation = Observation {
            set_metadata: None,
            pvc_metadata: Vec::new(),
            observed,
            members: Members::new(None),
            pods: BTreeMap::new(),
            template_mode: None,
            keys: None,
            tls: None,
        };
        Self { kube: server.client(), desired, cluster: cluster(|_| {}), observation }
    }

    async fn run(&self, step: &Step) -> Result<StepOutcome, StepError> {
        let Self { kube, desired, cluster, observation } = self;
        Box::pin(run(StepContext { kube, operator: "apps/holdfast", desired, cluster, observation }, step))
            .await
    }
}

/// The pod and PVC of slot 1, with these UIDs.
fn second(pod: &str, pvc: &str) -> [(&'static str, Value); 2] {
    let object = |name: &str, uid: &str| json!({"metadata": {"name": name, "uid": uid}});
    [
        ("pods/prod-1", object("prod-1", pod)),
        ("persistentvolumeclaims/data-prod-1", object("data-prod-1", pvc)),
    ]
}

fn delete_pod(way: DeletionWay) -> Step {
    Step::DeletePod { slot: Slot(1), pod_uid: "p1".to_owned(), way, reason: PodReason::Outdated }
}

/// Returns the guard that blocks a step if the API server rejects it with this status.
async fn blocking_guard(step: &Step, code: u16, reason: &'static str) -> Guard {
    let server = ApiServer::with(second("p1", "c1")).on_request(move |asked, _| {
        let rejected = Status::failure("it may not be", reason).with_code(code);
        (!asked.starts_with("GET")).then_some(rejected)
    });
    let outcome = StepFixture::before(&server).run(step).await.unwrap();
    let StepOutcome::Blocked(blocked) = outcome else { panic!("{} is not held back", step.name()) };
    assert!(blocked.reason.contains("it may not be"), "{}", blocked.reason);
    blocked.guard
}

#[tokio::test]
async fn a_temporary_rejection_by_the_api_server_blocks_the_step() {
    let evict = delete_pod(DeletionWay::Evict);
    assert_eq!(blocking_guard(&evict, 429, "TooManyRequests").await, Guard::QuorumMargin);
    let size = Quantity("20Gi".to_owned());
    let grow = Step::GrowClaim { slot: Slot(1), claim_uid: "c1".to_owned(), size };
    assert_eq!(blocking_guard(&grow, 403, "Forbidden").await, Guard::VolumeExpansion);
}

#[tokio::test]
async fn the_pod_with_the_planned_uid_is_deleted() {
    for way in [DeletionWay::Evict, DeletionWay::Delete] {
        let server = ApiServer::with(second("p1", "c1"));
        assert_eq!(StepFixture::before(&server).run(&delete_pod(way)).await.unwrap(), StepOutcome::Done);
        assert_eq!(server.object("pods/prod-1"), None, "{way:?}");
    }
}

#[tokio::test]
async fn a_stale_step_changes_nothing() {
    let set = json!({
        "metadata": {"name": "prod", "uid": "s1", "resourceVersion": "7"},
        "spec": {"replicas": 5, "selector": {}, "template": {}},
    });
    let others = second("another", "another");
    let server = ApiServer::with(others.into_iter().chain([("statefulsets/prod", set)]));
    let stage = StepFixture::before(&server);
    let set_replicas = |uid: &str, from, to| Step::SetReplicas { stateful_set_uid: uid.to_owned(), from, to };
    for step in [
        Step::CreateStatefulSet { replicas: 3 },
        set_replicas("s1", 3, 4),
        set_replicas("s0", 5, 6),
        Step::UpdateTemplate { stateful_set_uid: "s1".to_owned(), spec_hash: SpecHash("b".to_owned()) },
        Step::OrphanStatefulSet { stateful_set_uid: "s0".to_owned() },
        delete_pod(DeletionWay::Evict),
        delete_pod(DeletionWay::Delete),
        Step::DeleteClaim { slot: Slot(1), claim_uid: "c1".to_owned(), keeps_volume: false },
    ] {
        let error = stage.run(&step).await.unwrap_err();
        assert!(error.is_stale(), "{}: {error}", step.name());
    }
    assert_eq!(server.changes(), Vec::<String>::new());
}
