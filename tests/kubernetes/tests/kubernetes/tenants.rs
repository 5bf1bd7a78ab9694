//! Tenants of an enforced cluster: isolation, `HoldfastAccess`, and a namespace that is created again.

use anyhow::{Result, ensure};
use holdfast_crds::access::trust_config_map;
use serde_json::{Value, json};

use crate::applications::{Application, run_once};
use crate::cluster::KubeCluster;
use crate::examples::{self, follow};
use crate::kube::Kube;
use crate::retry::{TIMEOUT, eventually};
use crate::suite::Suite;

/// The tenants of the examples.
pub(crate) const BILLING: &str = "billing";
pub(crate) const SHOP: &str = "shop";
/// A key of `billing` that the example of a grant covers, and its value.
const KEY: &str = "prices/tea";
const VALUE: &str = "only-for-billing";
const READ: [&str; 5] = ["--namespace", BILLING, "config", "get", KEY];

pub(crate) async fn run_steps(suite: &Suite, cluster: &KubeCluster) -> Result<()> {
    let billing = suite.kube.within(BILLING);
    let shop = suite.kube.within(SHOP);
    let started = async {
        let runs = cluster.runs().await?;
        tokio::try_join!(billing.create_namespace(), shop.create_namespace())?;
        follow(&suite.kube, examples::TENANTS).await?;
        let start = |kube, name| Box::pin(Application::start(kube, cluster, name, true));
        let (owner, other) = tokio::try_join!(start(&billing, "invoices"), start(&shop, "carts"))?;
        owner.holdfast(&["config", "put", KEY, VALUE]).await?.text()?;
        ensure!(cluster.runs().await? == runs, "new tenants restarted the members");
        Ok(other)
    };
    let other = suite.stage("pods of two tenants acquire locks", started).await?;
    suite.step("a tenant gets 403 in other namespaces, and sees nothing of them", isolation(&other)).await?;
    suite.step("a HoldfastAccess grants and revokes, within its tenant", grants(cluster, &other)).await?;
    suite.step("a namespace that is created again inherits nothing by \"*\"", recreation(cluster)).await?;
    other.still_holds().await
}

/// Checks that a command failed for a missing right of this subject.
fn check_denied(output: &str, subject: &str) -> Result<()> {
    let is_denied = output.contains(subject) && output.contains("HoldfastAccess");
    ensure!(is_denied && !output.contains(VALUE), "{output}");
    Ok(())
}

async fn isolation(other: &Application) -> Result<()> {
    let commands: [&[&str]; 6] = [
        &["config", "get", KEY],
        &["config", "get", "missing"],
        &["config", "put", KEY, "cheap"],
        &["config", "list"],
        &["lock", "get", "invoices"],
        &["lock", "run", "invoices", "--", "holdfast", "whoami"],
    ];
    for command in commands {
        let error = other.holdfast(&[&["--namespace", BILLING], command].concat()).await?.failure()?;
        check_denied(&error, "sa:shop/default")?;
        ensure!(!error.contains("sa:billing"), "{error}");
    }
    check_denied(
        &other.holdfast(&["--namespace", "default", "lock", "list"]).await?.failure()?,
        "sa:shop/default",
    )?;
    for list in ["namespace", "session", "lock", "config"] {
        let listed = other.holdfast(&[list, "list", "-o", "json"]).await?.text()?;
        ensure!(
            ![BILLING, "invoices", KEY].iter().any(|name| listed.contains(name)),
            "{list} list: {listed}"
        );
    }
    Ok(())
}

/// Waits until the `Ready` condition of a `HoldfastAccess` has this reason.
async fn wait_for_reason(kube: &Kube, name: &str, reason: &str) -> Result<()> {
    let condition = format!("jsonpath={{.status.conditions[?(@.type==\"Ready\")].reason}}={reason}");
    kube.wait(&format!("holdfastaccesses/{name}"), &condition, TIMEOUT).await
}

fn access(cluster: &KubeCluster, role: &str, subject: &str) -> Value {
    let home = cluster.kube.namespace();
    json!({ "clusterRef": cluster.name, "clusterNamespace": home, "role": role, "subjects": [subject] })
}

async fn grants(cluster: &KubeCluster, other: &Application) -> Result<()> {
    let billing = cluster.kube.within(BILLING);
    let shop = cluster.kube.within(SHOP);
    let mut into_billing = access(cluster, "viewer", "sa:shop/*");
    into_billing["namespace"] = json!(BILLING);
    let mut missing = access(cluster, "viewer", "sa:shop/*");
    missing["clusterRef"] = json!("missing");
    for (name, spec, reason) in [
        ("admin", access(cluster, "admin", "sa:shop/*"), "NotAllowed"),
        ("billing", into_billing, "NotAllowed"),
        ("malformed", access(cluster, "viewer", "shop"), "Rejected"),
        ("missing", missing, "ClusterNotFound"),
    ] {
        shop.make("HoldfastAccess", name, &spec).await?;
        wait_for_reason(&shop, name, reason).await?;
    }
    check_denied(&other.holdfast(&READ).await?.failure()?, "sa:shop/default")?;

    follow(&cluster.kube, examples::GRANT).await?;
    let value = other.holdfast(&READ).await?.text()?;
    ensure!(value == VALUE, "read {value:?}");
    let write = other.holdfast(&["--namespace", BILLING, "config", "put", KEY, "cheap"]).await?;
    check_denied(&write.failure()?, "sa:shop/default")?;
    billing.delete("holdfastaccesses/prices").await?;
    let revoked = async || check_denied(&other.holdfast(&READ).await?.failure()?, "sa:shop/default");
    eventually("the grant to be revoked", TIMEOUT, revoked).await
}

async fn recreation(cluster: &KubeCluster) -> Result<()> {
    let home = &cluster.kube;
    let billing = cluster.kube.within(BILLING);
    let trust = format!("configmaps/{}", trust_config_map(&cluster.name, home.namespace()));
    cluster.edit(&json!({ "security": { "tenants": ["*"] } })).await?;
    home.delete(&format!("namespaces/{BILLING}")).await?;
    billing.create_namespace().await?;
    billing.make("HoldfastAccess", "mine", &access(cluster, "owner", "sa:billing/*")).await?;
    wait_for_reason(&billing, "mine", "NotATenant").await?;
    billing.try_kubectl(&["get", &trust]).await?.failure()?;

    // The CA is no secret, so the new namespace can have a copy.
    let mut copy: Value = home.json(&["get", &trust, "-o", "json"]).await?;
    copy["metadata"] = json!({ "name": copy["metadata"]["name"] });
    billing.apply(&copy.to_string()).await?;
    let (is_read, output) = run_once(&billing, cluster, "heir", &READ).await?;
    ensure!(!is_read, "the new namespace read {output}");
    check_denied(&output, "sa:billing/default")?;

    cluster.edit(&json!({ "security": { "tenants": ["*", BILLING] } })).await?;
    wait_for_reason(&billing, "mine", "Granted").await?;
    let read = run_once(&billing, cluster, "named", &READ).await?;
    ensure!(read == (true, VALUE.to_owned()), "the named tenant read {read:?}");
    let kept: Value = billing.json(&["get", &trust, "-o", "json"]).await?;
    ensure!(kept["data"] == copy["data"], "the operator overwrote a user's ConfigMap: {kept}");
    Ok(())
}
