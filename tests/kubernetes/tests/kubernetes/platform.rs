//! The smoke scenario on a Kubernetes that has only IPv6 and assigns user IDs.
//!
//! OpenShift itself is not available to the tests. Its API group and an admission policy take its place.

use std::net::Ipv6Addr;

use anyhow::{Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use serde_json::json;

use crate::kube::Kube;
use crate::retry::{TIMEOUT, eventually};
use crate::suite::Suite;
use crate::{pods, tour};

/// A user ID from a range that OpenShift would give a namespace. The image has no such user.
const USER: i64 = 1_000_680_000;

pub(crate) async fn run_steps(suite: &Suite) -> Result<()> {
    suite.stage("pods without a user ID get an arbitrary one", assign_users(&suite.kube)).await?;
    let cluster = tour::follow_readme(suite).await?;
    let checked = async {
        let operators = suite.kube.within(tour::SYSTEM).list::<Pod>("pods", "").await?;
        let others = [cluster.backup_pod("arbitrary").await?];
        for pod in cluster.pods().await?.iter().chain(&operators).chain(&others) {
            let context = &json!(pod)["spec"]["securityContext"];
            let is_assigned = context["runAsUser"] == USER && context["runAsGroup"] == 0;
            ensure!(is_assigned, "{} has the security context {context}", pods::name(pod));
        }
        for pod in cluster.pods().await? {
            let addresses = &json!(pod)["status"]["podIPs"];
            let is_ipv6 = addresses[0]["ip"].as_str().is_some_and(|ip| ip.parse::<Ipv6Addr>().is_ok());
            ensure!(is_ipv6 && addresses[1].is_null(), "{} has the addresses {addresses}", pods::name(&pod));
        }
        Ok(())
    };
    suite.step("the operator, the members and a backup run as that user, on IPv6", checked).await?;
    tour::smoke_steps(suite, &cluster).await
}

async fn assign_users(kube: &Kube) -> Result<()> {
    let version = json!({
        "name": "v1", "served": true, "storage": true, "schema": { "openAPIV3Schema": { "type": "object" } },
    });
    let group = json!({
        "group": "security.openshift.io",
        "names": { "kind": "SecurityContextConstraints", "plural": "securitycontextconstraints" },
        "scope": "Cluster",
        "versions": [version],
    });
    let assigned =
        format!("Object.spec.securityContext{{runAsUser: {USER}, runAsGroup: 0, fsGroup: {USER}}}");
    let policy = json!({
        "matchConstraints": { "resourceRules": [
            { "apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"] },
        ] },
        "matchConditions": [{ "name": "unset", "expression": "!object.spec.?securityContext.?runAsUser.hasValue()" }],
        "reinvocationPolicy": "Never",
        "mutations": [{
            "patchType": "ApplyConfiguration",
            "applyConfiguration": { "expression": format!("Object{{spec: Object.spec{{securityContext: {assigned}}}}}") },
        }],
    });
    let crd = "securitycontextconstraints.security.openshift.io";
    let admission = "admissionregistration.k8s.io/v1beta1";
    for (version, kind, name, spec) in [
        (admission, "MutatingAdmissionPolicy", "users", policy),
        (admission, "MutatingAdmissionPolicyBinding", "users", json!({ "policyName": "users" })),
        ("apiextensions.k8s.io/v1", "CustomResourceDefinition", crd, group),
    ] {
        let object =
            json!({ "apiVersion": version, "kind": kind, "metadata": { "name": name }, "spec": spec });
        kube.apply(&object.to_string()).await?;
    }
    // The API server loads both in the background.
    eventually("the policy to take effect", TIMEOUT, async || {
        kube.kubectl(&["get", crd]).await?;
        let run =
            ["run", "probe", "--image=none", "--dry-run=server", "-o", "jsonpath={.spec.securityContext}"];
        let context = kube.within("default").kubectl(&run).await?;
        ensure!(context.contains(&USER.to_string()), "a pod gets {context}");
        Ok(())
    })
    .await
}
