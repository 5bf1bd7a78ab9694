//! The security suite: the README's enforced cluster and its tenants, beside a cluster that is being secured.

use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_crds::access::trust_config_map;
use holdfast_tests::harness::TestCa;
use serde_json::{Value, json};

use crate::applications::run_once;
use crate::cluster::KubeCluster;
use crate::helm_release::{HelmRelease, TAG, chart, values};
use crate::kube::Kube;
use crate::nodes::NodeControl;
use crate::retry::TIMEOUT;
use crate::suite::Suite;
use crate::tour::{RELEASE, SYSTEM, follow_readme};
use crate::{examples, migration, modes, outage, resources, tenants};

pub(crate) async fn run_steps(suite: &Suite, nodes: Option<&NodeControl>) -> Result<()> {
    let cluster = follow_readme(suite).await?;
    let forwarded = async { examples::follow(&suite.kube, examples::FORWARD).await.map(drop) };
    suite.step("a client verifies TLS through a port-forward", forwarded).await?;
    let of_readme = async {
        tenants::run_steps(suite, &cluster).await?;
        resources::run_steps(suite, &cluster).await?;
        suite.step("a user's Secret is the source of the certificate", own_certificate(&suite.kube)).await
    };
    let migrated =
        suite.step("an open cluster is secured, and its CA is rotated", migration::run_steps(suite));
    // Each runs to its end, so that one failure does not hide the other's result.
    let (of_readme, migrated) = tokio::join!(Box::pin(of_readme), migrated);
    if let (Err(_), Err(error)) = (&of_readme, &migrated) {
        suite.report(&format!("{error:#}"));
    }
    of_readme.and(migrated)?;
    modes::run_steps(suite).await?;
    suite.step("with watchNamespaces, helm test runs as a tenant", chart_values(&cluster)).await?;
    if let Some(nodes) = nodes {
        let kept = outage::lock_is_kept(&cluster, nodes, Duration::from_secs(5));
        suite.step("a lock is kept while the API server is stopped and the leader crashes", kept).await?;
    } else {
        suite.skip("a lock is kept while the API server is stopped", "root and control of the nodes");
    }
    cluster.delete().await?;
    let trust = format!("configmaps/{}", trust_config_map(&cluster.name, suite.kube.namespace()));
    suite.kube.within(tenants::SHOP).wait(&trust, "delete", TIMEOUT).await
}

async fn own_certificate(kube: &Kube) -> Result<()> {
    let ca = TestCa::generate("company")?;
    let name = format!("own.{}.svc", kube.namespace());
    let issued = ca.issue(&name, &[&name])?;
    let files = json!({ "tls.crt": issued.cert_pem, "tls.key": issued.key_pem, "ca.crt": ca.pem() });
    let secret =
        json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "mine" }, "stringData": files });
    kube.apply(&secret.to_string()).await?;
    let security = json!({ "mode": "Enforced", "tls": { "secretName": "mine" } });
    let spec = json!({ "replicas": 1, "storage": { "size": "1Gi" }, "security": security });
    let cluster = KubeCluster::create(kube, "own", &spec).await?;
    cluster.settled().await?;
    let trust = trust_config_map(&cluster.name, kube.namespace());
    let trust: Value = kube.json(&["get", "configmap", &trust, "-o", "json"]).await?;
    ensure!(
        trust["data"]["ca.crt"].as_str().map(str::trim) == Some(ca.pem().trim()),
        "clients trust {trust}"
    );
    let locked = ["lock", "run", "own", "--", "holdfast", "whoami"];
    let (is_locked, output) = run_once(kube, &cluster, "own-client", &locked).await?;
    ensure!(is_locked, "{output}");
    cluster.delete().await
}

async fn chart_values(cluster: &KubeCluster) -> Result<()> {
    let kube = &cluster.kube;
    let system = cluster.kube.within(SYSTEM);
    let trust = format!("configmaps/{}", trust_config_map(&cluster.name, kube.namespace()));
    cluster.edit(&json!({ "security": { "tenants": [tenants::SHOP] } })).await?;
    system.wait(&trust, "delete", TIMEOUT).await?;
    let mut values = values(TAG);
    values["watchNamespaces"] = json!([kube.namespace(), SYSTEM, tenants::SHOP]);
    values["test"] = json!({ "endpoint": format!("https://{}.{}.svc:7700", cluster.name, kube.namespace()) });
    HelmRelease::named(&system, RELEASE).upgrade(&chart(), &values).await?;
    cluster.edit(&json!({ "security": { "tenants": [tenants::SHOP, SYSTEM] } })).await?;
    let output = system.helm(&["test", RELEASE, "--logs"]).await?;
    ensure!(output.contains("helm-test"), "the test acquired no lock: {output}");
    Ok(())
}
