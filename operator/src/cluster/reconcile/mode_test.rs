//! Tests which access mode a resource without `spec.security` gets.

use holdfast_crds::names::{ANNOTATION_CLUSTER_UID, ANNOTATION_SPEC_HASH};
use kube::core::Status;
use serde_json::{Value, json};

use super::reconcile_test::{CLUSTER, assert_stalled, changes, edit, run, server};
use crate::cluster::build::stateful_set;
use crate::fixtures::api_server::ApiServer;
use crate::fixtures::{context, desired};

const SET: &str = "statefulsets/prod";

/// An API server with a new resource that has these fields, and no `security`.
fn unnamed(spec: &Value) -> ApiServer {
    let server = server(|own| *own = serde_json::from_value(spec.clone()).unwrap());
    // This server cannot replace a template. The operator takes that for a concurrent change.
    server.on_request(|asked, _| {
        (asked == "PATCH statefulsets/prod").then(|| Status::failure("", "NotFound").with_code(404))
    })
}

/// The mode that the pod template names.
fn mode(server: &ApiServer) -> String {
    let container = server.object(SET).unwrap()["spec"]["template"]["spec"]["containers"][0].take();
    let flag = container["command"][2].as_str().and_then(|flag| flag.strip_prefix("--access="));
    let variable = container["env"].as_array().unwrap().iter().find(|one| one["name"] == "HOLDFAST_ACCESS");
    flag.or_else(|| variable?["value"].as_str()).unwrap_or_default().to_owned()
}

fn security(server: &ApiServer) -> Value {
    server.object(CLUSTER).unwrap()["status"]["security"].take()
}

fn put(server: &ApiServer, name: &str, object: Value) {
    server.edit(|objects| drop(objects.insert(name.to_owned(), object)));
}

fn put_pvc(server: &ApiServer, owner: &str) {
    let metadata = json!({"name": "data-prod-0", "annotations": {ANNOTATION_CLUSTER_UID: owner}});
    put(server, "persistentvolumeclaims/data-prod-0", json!({"metadata": metadata}));
}

/// The StatefulSet of an open cluster of 0.4.0.
fn released_set(replicas: u32) -> Value {
    let mut set = json!(stateful_set(&desired(|_| {}), replicas, Some("c1"), "apps/holdfast"));
    let variables = set["spec"]["template"]["spec"]["containers"][0]["env"].as_array_mut().unwrap();
    variables.retain(|one| one["name"] != "HOLDFAST_ACCESS" && one["name"] != "HOLDFAST_ENDPOINT");
    set["metadata"]["uid"] = json!("s1");
    set["metadata"]["resourceVersion"] = json!("1");
    set
}

#[tokio::test]
async fn a_new_empty_cluster_is_enforced_and_stays_so_without_its_status() {
    let server = unnamed(&json!({}));
    for _ in 0..2 {
        run(&context(&server), 3).await;
        assert_eq!(mode(&server), "enforced");
        let status = security(&server);
        assert_eq!((&status["mode"], &status["beganOpen"]), (&json!("Enforced"), &json!(false)));
        edit(&server, |cluster| cluster["status"] = Value::Null);
    }
}

#[tokio::test]
async fn an_open_cluster_of_the_last_release_stays_open_and_keeps_the_hash_of_its_pods() {
    for (status, replicas) in [(json!({"clusterId": "c1"}), 3), (Value::Null, 3), (Value::Null, 0)] {
        let server = unnamed(&json!({"hibernate": replicas == 0}));
        let set = released_set(replicas);
        put(&server, SET, set.clone());
        edit(&server, |cluster| cluster["status"] = status.clone());
        for _ in 0..3 {
            run(&context(&server), 1).await;
            assert_eq!(security(&server), Value::Null, "{status} {replicas}");
        }
        assert_eq!(server.object("secrets/prod-tls"), None);
        if replicas > 0 {
            let intent = server.object(CLUSTER).unwrap()["status"]["intent"].take();
            let hash = &set["spec"]["template"]["metadata"]["annotations"][ANNOTATION_SPEC_HASH];
            assert_eq!((&intent["step"], &intent["target"]), (&json!("UpdateTemplate"), hash));
        }
    }
}

#[tokio::test]
async fn data_from_elsewhere_waits_for_a_mode() {
    for (spec, has_own_pvc, source) in [
        (json!({"bootstrap": {"fromBackup": {"claimName": "a", "file": "b"}}}), false, "a backup"),
        (json!({"standby": {"endpoints": ["http://127.0.0.1:1"]}}), false, "a primary"),
        (json!({"storage": {"adoptExisting": true}}), false, "existing PVCs"),
        (json!({}), true, "existing PVCs"),
    ] {
        let server = unnamed(&spec);
        if has_own_pvc {
            put_pvc(&server, "u1");
        }
        run(&context(&server), 3).await;
        assert_stalled(
            &server,
            "InvalidSpec",
            &format!("spec.security.mode: required, because the data comes from {source}"),
        );
        assert_eq!(changes(&server), ["PUT holdfastclusters/prod/status: -"], "{spec}");
        edit(&server, |cluster| cluster["spec"]["security"] = json!({"mode": "Enforced"}));
        run(&context(&server), 1).await;
        assert_eq!(security(&server)["mode"], "Enforced", "{spec}");
    }
}

#[tokio::test]
async fn leftovers_need_a_mode_once_they_are_adopted_and_can_then_begin_open() {
    let server = unnamed(&json!({}));
    put_pvc(&server, "earlier");
    run(&context(&server), 2).await;
    assert_stalled(&server, "ForeignData", "adoptExisting");
    edit(&server, |cluster| cluster["spec"]["storage"]["adoptExisting"] = json!(true));
    run(&context(&server), 2).await;
    assert_stalled(&server, "InvalidSpec", "spec.security.mode");
    edit(&server, |cluster| cluster["spec"]["security"] = json!({"mode": "Open"}));
    run(&context(&server), 2).await;
    assert_eq!(mode(&server), "open");
    edit(&server, |cluster| cluster["spec"]["security"] = json!({"mode": "Permissive"}));
    run(&context(&server), 1).await;
    assert_eq!(security(&server)["beganOpen"], true);
}

#[tokio::test]
async fn the_open_pods_of_an_earlier_resource_do_not_open_a_new_one() {
    let server = unnamed(&json!({}));
    let mut set = released_set(3);
    set["metadata"]["annotations"][ANNOTATION_CLUSTER_UID] = json!("earlier");
    put(&server, SET, set);
    run(&context(&server), 2).await;
    server.edit(|objects| drop(objects.remove(SET)));
    run(&context(&server), 2).await;
    assert_eq!((&*mode(&server), &security(&server)["beganOpen"]), ("enforced", &json!(false)));
}

#[tokio::test]
async fn removing_security_is_an_invalid_edit_where_the_crd_allows_it() {
    let server = unnamed(&json!({"security": {"mode": "Enforced"}}));
    run(&context(&server), 2).await;
    edit(&server, |cluster| cluster["spec"]["security"] = Value::Null);
    run(&context(&server), 2).await;
    assert_stalled(&server, "InvalidSpec", "spec.security: cannot be removed");
    assert_eq!(mode(&server), "enforced");
}
