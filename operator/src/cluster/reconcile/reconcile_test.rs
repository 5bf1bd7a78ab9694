//! Tests which writes a reconcile makes, in which order, and when it makes none.

use holdfast_crds::HoldfastCluster;
use holdfast_crds::cluster::{BootstrapSpec, FromBackup, HoldfastClusterSpec, SecurityMode, SecuritySpec};
use holdfast_crds::names::ANNOTATION_LAST_VALID_SPEC;
use kube::core::Status;
use serde_json::{Value, json};

use super::{ClusterReconciler, REQUEUE_NOW, reconcile};
use crate::cluster::context::ClusterContext;
use crate::cluster::last_valid::InEffect;
use crate::cluster::observe::ClusterLevels;
use crate::cluster::plan::plan;
use crate::fixtures::api_server::ApiServer;
use crate::fixtures::{NAME, at, cluster, context, desired, node, observed};

pub(super) const CLUSTER: &str = "holdfastclusters/prod";

/// An API server with a new resource and its keys Secret.
pub(super) fn server(change: impl FnOnce(&mut HoldfastClusterSpec)) -> ApiServer {
    let mut cluster = serde_json::to_value(cluster(change)).unwrap();
    cluster["metadata"]["resourceVersion"] = json!("1");
    let keys = json!({"peer-key": "eA==", "gossip-key": "eA==", "admin-token": "eA=="});
    ApiServer::with([(CLUSTER, cluster), ("secrets/prod-keys", json!({"metadata": {}, "data": keys}))])
}

/// Returns the writes, except for events, Services and the record of the last valid spec.
pub(super) fn changes(server: &ApiServer) -> Vec<String> {
    let mut changes = server.changes();
    changes.retain(|change| !change.contains(" events") && !change.contains(" services"));
    changes.retain(|change| *change != format!("PATCH {CLUSTER}"));
    changes
}

#[tokio::test]
async fn a_step_is_recorded_before_it_is_executed() {
    let server = server(|_| {});
    let context = context(&server);
    for _ in 0..2 {
        Box::pin(reconcile(&context, "apps", NAME)).await.unwrap();
    }
    let expected = [
        "PUT holdfastclusters/prod/status: Grant",
        // The grant itself is part of the status.
        "PUT holdfastclusters/prod/status: Grant",
        "PUT holdfastclusters/prod/status: CreateStatefulSet",
        "POST statefulsets",
    ];
    assert_eq!(changes(&server), expected);
}

#[tokio::test]
async fn a_conflicting_status_write_executes_no_step() {
    let server = server(|_| {}).on_request(|asked, objects| {
        if asked.starts_with("PUT") {
            objects.get_mut(CLUSTER).unwrap()["metadata"]["resourceVersion"] = json!("2");
        }
        None
    });
    let error = Box::pin(reconcile(&context(&server), "apps", NAME)).await.unwrap_err();
    assert!(error.is_stale(), "{error}");
    assert_eq!(changes(&server), Vec::<String>::new());
}

#[tokio::test]
async fn a_step_is_skipped_if_the_resource_was_edited_after_planning() {
    let server = server(|_| {}).on_request(|asked, objects| {
        let cluster = objects.get_mut(CLUSTER).unwrap();
        if asked.starts_with("GET holdfastclusters") && cluster["status"]["intent"].is_object() {
            cluster["metadata"]["generation"] = json!(8);
        }
        None
    });
    let next = Box::pin(reconcile(&context(&server), "apps", NAME)).await.unwrap();
    assert_eq!(next, Some(REQUEUE_NOW));
    assert_eq!(changes(&server), ["PUT holdfastclusters/prod/status: Grant"]);
}

#[tokio::test]
async fn a_foreign_job_is_not_mistaken_for_the_restore_job() {
    let from_backup =
        FromBackup { claim_name: "backups".to_owned(), file: "monday".to_owned(), ..FromBackup::default() };
    let server = server(|spec| spec.bootstrap = Some(BootstrapSpec { from_backup }));
    let server = server.on_request(|_, objects| {
        let theirs = json!({"metadata": {"name": "prod-restore", "uid": "j1"}});
        objects.entry("jobs/prod-restore".to_owned()).or_insert(theirs);
        None
    });
    let context = context(&server);
    for _ in 0..3 {
        Box::pin(reconcile(&context, "apps", NAME)).await.unwrap();
    }
    let expected = [
        "PUT holdfastclusters/prod/status: Grant",
        "PUT holdfastclusters/prod/status: Grant",
        "PUT holdfastclusters/prod/status: Restore",
        "POST persistentvolumeclaims",
        // Reports the foreign Job.
        "PUT holdfastclusters/prod/status: Restore",
    ];
    assert_eq!(changes(&server), expected);
    let cluster = server.object(CLUSTER).unwrap();
    assert_eq!(cluster["status"]["plan"]["blockedBy"][0]["guard"], "RestoreFailed");
}

#[tokio::test]
async fn a_lasting_warning_is_not_repeated_by_every_reconcile() {
    // This server has no ServiceMonitor CRD.
    let server = server(|spec| spec.monitoring.service_monitor = true);
    let context = context(&server);
    for _ in 0..2 {
        Box::pin(reconcile(&context, "apps", NAME)).await.unwrap();
    }
    let mut events = server.changes();
    events.retain(|change| change.contains(" events"));
    assert_eq!(events, ["POST events"; 3], "one warning and two steps");
}

/// Reconciles so many times with one operator process.
pub(super) async fn run(context: &ClusterContext, times: usize) {
    for _ in 0..times {
        Box::pin(reconcile(context, "apps", NAME)).await.unwrap();
    }
}

/// Edits the resource as a user does.
pub(super) fn edit(server: &ApiServer, change: impl FnOnce(&mut Value)) {
    server.edit(|objects| {
        let cluster = objects.get_mut(CLUSTER).unwrap();
        cluster["metadata"]["generation"] = json!(8);
        change(cluster);
    });
}

#[track_caller]
pub(super) fn assert_stalled(server: &ApiServer, reason: &str, text: &str) {
    let cluster = server.object(CLUSTER).unwrap();
    assert_eq!(cluster["status"]["observedGeneration"], cluster["metadata"]["generation"]);
    let conditions = cluster["status"]["conditions"].as_array().unwrap();
    let condition = |kind: &str| conditions.iter().find(|one| one["type"] == kind).unwrap();
    assert_eq!(condition("Reconciling")["status"], "False");
    for (kind, status) in [("Ready", "False"), ("Stalled", "True")] {
        let found = condition(kind);
        assert!(found["status"] == status && found["reason"] == reason, "{found}");
        assert!(found["message"].as_str().unwrap().contains(text), "{found}");
    }
}

/// The log level in the StatefulSet's pod template.
fn log_level(server: &ApiServer) -> Option<Value> {
    let set = server.object("statefulsets/prod")?;
    let variables = set["spec"]["template"]["spec"]["containers"][0]["env"].as_array().unwrap();
    variables.iter().find(|one| one["name"] == "HOLDFAST_LOG_LEVEL").map(|one| one["value"].clone())
}

fn make_invalid(cluster: &mut Value) {
    cluster["spec"]["log"]["level"] = json!("debug");
    cluster["spec"]["podTemplate"]["labels"] = json!({"team": "not valid!"});
}

#[tokio::test]
async fn a_restarted_operator_continues_with_the_last_valid_spec() {
    let server = server(|_| {});
    run(&context(&server), 1).await;
    edit(&server, make_invalid);
    run(&context(&server), 2).await;
    assert_eq!(log_level(&server), Some(json!("info")), "no part of the edit applies");
    assert_stalled(&server, "InvalidSpec", "spec.podTemplate.labels.team");
    let cluster = server.object(CLUSTER).unwrap();
    assert_eq!(
        (&cluster["status"]["phase"], &cluster["status"]["replicas"]),
        (&json!("InvalidSpec"), &json!(1))
    );
}

#[tokio::test]
async fn the_last_valid_spec_survives_a_replace_of_the_resource() {
    let server = server(|_| {});
    let operator = context(&server);
    run(&operator, 1).await;
    edit(&server, |cluster| {
        make_invalid(cluster);
        cluster["metadata"]["annotations"] = json!({});
    });
    run(&operator, 1).await;
    assert_eq!(log_level(&server), Some(json!("info")));
    assert!(
        server.object(CLUSTER).unwrap()["metadata"]["annotations"][ANNOTATION_LAST_VALID_SPEC].is_string()
    );
}

#[tokio::test]
async fn an_invalid_spec_can_pause_the_operator_and_a_copied_record_does_not_count() {
    for (pointer, value) in [("/spec/paused", json!(true)), ("/metadata/uid", json!("u2"))] {
        let server = server(|_| {});
        run(&context(&server), 1).await;
        edit(&server, |cluster| {
            make_invalid(cluster);
            *cluster.pointer_mut(pointer).unwrap() = value;
        });
        run(&context(&server), 2).await;
        assert_eq!(log_level(&server), None, "{pointer}");
        assert_stalled(&server, "InvalidSpec", "spec.podTemplate.labels.team");
    }
}

/// An API server that rejects one request.
fn rejecting(request: &'static str, code: u16, message: &'static str) -> ApiServer {
    server(|_| {})
        .on_request(move |asked, _| (asked == request).then(|| Status::failure(message, "").with_code(code)))
}

#[tokio::test]
async fn a_pod_template_that_the_api_server_rejects_is_an_invalid_edit() {
    let server = rejecting("PATCH statefulsets/prod", 422, "denied by a policy");
    let operator = context(&server);
    run(&operator, 1).await;
    edit(&server, |cluster| cluster["spec"]["log"]["level"] = json!("debug"));
    run(&operator, 2).await;
    assert_eq!(log_level(&server), Some(json!("info")));
    assert_stalled(&server, "InvalidSpec", "denied by a policy");
}

#[tokio::test]
async fn a_rejected_step_or_child_object_stalls_the_cluster_with_the_servers_message() {
    for request in ["POST statefulsets", "PATCH services/prod"] {
        let server = rejecting(request, 403, "exceeded quota");
        run(&context(&server), 3).await;
        assert_stalled(&server, "ApplyFailed", "exceeded quota");
    }
}

#[tokio::test]
async fn a_pod_that_a_quota_rejects_is_reported_with_the_event() {
    let server = server(|_| {});
    let operator = context(&server);
    run(&operator, 2).await;
    server.edit(|objects| {
        objects.get_mut("statefulsets/prod").unwrap()["metadata"]["uid"] = json!("s1");
        let event = json!({"metadata": {}, "reason": "FailedCreate", "message": "exceeded quota"});
        objects.insert("events/e1".to_owned(), event);
    });
    run(&operator, 1).await;
    edit(&server, |cluster| {
        let mut conditions = cluster["status"]["conditions"].as_array_mut().unwrap().iter_mut();
        let blocked = conditions.find(|one| one["type"] == "PodsBlocked").unwrap();
        assert_eq!(blocked["reason"], "FailedCreate");
        blocked["lastTransitionTime"] = json!("2020-01-01T00:00:00Z");
    });
    run(&operator, 1).await;
    assert_stalled(&server, "PodBlocked", "StatefulSet prod: FailedCreate: exceeded quota");
}

#[tokio::test]
async fn a_cluster_has_a_network_policy_with_its_own_rules_while_the_operator_has_any() {
    let server = server(|_| {}).on_request(|asked, _| {
        (asked == "PATCH statefulsets/prod").then(|| Status::failure("", "NotFound").with_code(404))
    });
    let to = |port: u16| json!([{ "ports": [{ "port": port }] }]);
    for (listed, port) in [("apps/other", 1), ("apps/prod", 2)] {
        let rules = json!({ "ingress": to(1), "clusters": { listed: to(2) } }).to_string();
        run(&ClusterContext { network_rules: rules.parse().ok(), ..context(&server) }, 2).await;
        let policy = server.object("networkpolicies/prod-nodes").unwrap();
        assert_eq!(policy["spec"]["ingress"], to(port));
        assert_eq!(policy["spec"]["podSelector"]["matchLabels"]["holdfast.dev/cluster"], "prod");
    }
    run(&context(&server), 1).await;
    assert_eq!(server.object("networkpolicies/prod-nodes"), None);
}

#[tokio::test]
async fn a_secured_cluster_is_not_bootstrapped_without_its_certificate() {
    let mut security = SecuritySpec::new(Some(SecurityMode::Enforced));
    security.tls.secret_name = Some("mine".to_owned());
    let server = server(|spec| spec.security = Some(security));
    run(&context(&server), 3).await;
    assert_stalled(&server, "CertificateUnavailable", "Secret mine");
    assert_eq!(changes(&server), ["PUT holdfastclusters/prod/status: -"]);
}

#[tokio::test]
async fn on_openshift_only_new_clusters_lose_their_fixed_user() {
    for is_new in [true, false] {
        let server = server(|_| {});
        server.edit(|objects| {
            let versions = json!([{"groupVersion": "security.openshift.io/v1", "version": "v1"}]);
            objects.insert(
                "apigroup".to_owned(),
                json!({"name": "security.openshift.io", "versions": versions}),
            );
            if !is_new {
                objects.get_mut(CLUSTER).unwrap()["status"] = json!({"image": crate::fixtures::image()});
            }
        });
        for _ in 0..2 {
            Box::pin(reconcile(&context(&server), "apps", NAME)).await.unwrap();
        }
        let template = server.object("statefulsets/prod").unwrap()["spec"]["template"].take();
        assert_eq!(template["spec"]["securityContext"]["runAsUser"].is_null(), is_new);
        let is_unchanged =
            template["metadata"]["annotations"]["holdfast.dev/spec-hash"] == desired(|_| {}).spec_hash.0;
        assert_eq!(is_unchanged, !is_new);
    }
}

#[tokio::test]
async fn a_cluster_whose_api_refuses_all_clients_is_not_ready_and_then_stalls() {
    let server = server(|_| {});
    let context = context(&server);
    let desired = desired(|_| {});
    let mut observed = observed(&desired, 3);
    let problem = holdfast_api::cluster::MemberProblem::new(
        node(0),
        "etcd".to_owned(),
        "serves no etcd clients".to_owned(),
    );
    let mut levels = ClusterLevels::default();
    levels.record_problems("prod-0", &[problem]);
    for (seconds, reason) in [(0, "InFlight"), (30, "ApiUnavailable"), (31, "ApiUnavailable")] {
        let cluster: HoldfastCluster = serde_json::from_value(server.object(CLUSTER).unwrap()).unwrap();
        let in_effect = InEffect { spec: cluster.spec.clone(), desired: desired.clone(), faults: Vec::new() };
        let mut reconciler =
            ClusterReconciler { now: at(seconds), ..ClusterReconciler::new(&context, cluster, in_effect) };
        let plan = reconciler.with_apis(plan(&desired, &observed, at(seconds)), &observed, &levels);
        Box::pin(reconciler.write_status(&observed, &levels, &plan)).await.unwrap();
        observed.status = reconciler.cluster.status.unwrap();
        let ready = &observed.status.conditions[0];
        assert_eq!(
            [&ready.status, &ready.reason, &ready.message],
            ["False", reason, "prod-0 serves no etcd clients"]
        );
    }
}
