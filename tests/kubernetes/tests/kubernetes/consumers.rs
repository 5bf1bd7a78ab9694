//! Programs for ZooKeeper and etcd keep their locks on an enforced cluster, with the credentials of the guide.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use holdfast_runtime::pki::{self, CertificateInfo};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use serde_json::{Value, json};

use crate::cluster::{KubeCluster, leader};
use crate::examples::{APIS, CERTIFICATE, PASSWORD, follow};
use crate::kube::Kube;
use crate::retry::{TIMEOUT, eventually};
use crate::suite::Suite;
use crate::tour::follow_readme;

/// Longer than the session of any of the holders, so that one which is no longer renewed has ended.
const SESSIONS_END: Duration = Duration::from_secs(20);
const HOLDERS: [&str; 3] = ["curator", "kazoo", "etcdctl"];

pub(crate) async fn run_steps(suite: &Suite) -> Result<()> {
    let cluster = follow_readme(suite).await?;
    let holding = async {
        let locks = suite.stage("Curator, kazoo and etcdctl acquire locks", acquire(&cluster)).await?;
        suite.step("they keep them through three quick restarts", restart_all(&cluster, &locks)).await?;
        suite
            .step("they keep them through a renewal and a change of leader", renew(&cluster, &locks))
            .await?;
        suite
            .step("Curator and kazoo keep them through a rotation of the CA", rotate(&cluster, &locks[..2]))
            .await?;
        suite.step("a certificate stops working when its resource is deleted", withdraw(&cluster)).await
    };
    // The holders mostly wait.
    let results = tokio::join!(Box::pin(holding), Box::pin(crate::diagnoses::run_steps(suite)));
    if let (Err(_), Err(error)) = &results {
        suite.report(&format!("{error:#}"));
    }
    results.0.and(results.1)
}

/// Starts the holders, and returns the keys of their locks.
async fn acquire(cluster: &KubeCluster) -> Result<Vec<String>> {
    let kube = &cluster.kube;
    for section in [APIS, CERTIFICATE, PASSWORD] {
        follow(kube, section).await?;
    }
    for name in ["orders", "jobs"] {
        let object = format!("holdfastaccess/{name}");
        kube.patch(&object, &json!({ "spec": { "certificate": { "lifetimeMinutes": 5 } } })).await?;
        kube.wait(&object, "jsonpath={.status.observedGeneration}=2", TIMEOUT).await?;
    }
    let servers = APIS.block_with("prod-0.")?;
    let script = PASSWORD.block_with("KazooClient")?
        + "client.add_listener(print)\nclient.Lock('/locks/kazoo').acquire()\nprint('held')\n__import__('signal').pause()";
    let commands = [
        (
            "JAVA_TOOL_OPTIONS",
            json!(["java", "-Xmx64m", "-cp", "/classes:/jars/*", "Holder", servers.trim()]),
        ),
        ("secretKeyRef", json!(["python", "-uc", script])),
        ("ETCDCTL_CERT", json!(["etcdctl", "lock", "/locks/etcdctl"])),
    ];
    for (name, (marker, command)) in HOLDERS.into_iter().zip(commands) {
        let given: Value = serde_yaml::from_str(&CERTIFICATE.block_with(marker)?)?;
        let container = json!({
            "name": name, "image": "local/consumers:dev", "command": command, "env": given["env"], "volumeMounts": given["volumeMounts"],
        });
        kube.run_pod(name, container, json!({ "volumes": given["volumes"] })).await?;
    }
    let mut locks = Vec::new();
    for (name, line) in HOLDERS.into_iter().zip(["held", "held", "/locks/etcdctl/"]) {
        expect_output(kube, name, line).await?;
        locks.push(lock_of(cluster, name).await?.context("its lock has no key")?);
    }
    Ok(locks)
}

async fn expect_output(kube: &Kube, pod: &str, text: &str) -> Result<()> {
    let check = async || {
        let log = kube.kubectl(&["logs", pod]).await?;
        ensure!(log.contains(text), "{log}");
        Ok(())
    };
    eventually(&format!("{pod} to print {text}"), Duration::from_secs(90), check).await
}

/// Returns the key of a holder's lock, which no later session would have.
async fn lock_of(cluster: &KubeCluster, holder: &str) -> Result<Option<String>> {
    let namespace = if holder == "etcdctl" { "default" } else { "zookeeper" };
    let prefix = format!("/locks/{holder}/");
    let list = cluster.holdfast(&["config", "list", "-n", namespace, &prefix]).await?.text()?;
    Ok(list.split_whitespace().find(|word| word.starts_with(&prefix)).map(str::to_owned))
}

async fn expect_held(cluster: &KubeCluster, locks: &[String]) -> Result<()> {
    tokio::time::sleep(SESSIONS_END).await;
    for (holder, lock) in HOLDERS.into_iter().zip(locks) {
        let log = cluster.kube.kubectl(&["logs", holder]).await?;
        let is_held = lock_of(cluster, holder).await?.as_ref() == Some(lock);
        ensure!(is_held && !log.contains("LOST"), "{holder} has lost {lock}: {log}");
    }
    Ok(())
}

pub(crate) async fn certificates(kube: &Kube, secret: &str, key: &str) -> Result<Vec<CertificateInfo>> {
    let secret: Secret = kube.json(&["get", "secret", secret, "-o", "json"]).await?;
    let pem = secret.data.unwrap_or_default().remove(key).context("no such entry")?;
    Ok(pki::inspect(&String::from_utf8(pem.0)?)?)
}

async fn change_leader(cluster: &KubeCluster) -> Result<()> {
    let before = cluster.settled().await?;
    let pod = cluster.pod(leader(&before)).await?;
    cluster.kube.kubectl(&["delete", "pod", leader(&before), "--wait=false"]).await?;
    cluster.replaced(&pod).await?;
    ensure!(before.term < cluster.settled().await?.term);
    Ok(())
}

/// Replaces the pods faster than the caches of a Java client forget their addresses.
async fn restart_all(cluster: &KubeCluster, locks: &[String]) -> Result<()> {
    for pod in cluster.pods().await? {
        cluster.kube.kubectl(&["delete", "pod", crate::pods::name(&pod), "--wait=false"]).await?;
        cluster.replaced(&pod).await?;
    }
    expect_held(cluster, locks).await
}

async fn renew(cluster: &KubeCluster, locks: &[String]) -> Result<()> {
    let expiry = certificates(&cluster.kube, "jobs-tls", "tls.crt").await?[0].not_after;
    change_leader(cluster).await?;
    expect_held(cluster, locks).await?;
    // Only then must they have the renewed certificates.
    tokio::time::sleep(expiry.duration_since(Timestamp::now()).try_into()?).await;
    expect_held(cluster, locks).await?;
    change_leader(cluster).await?;
    expect_held(cluster, locks).await
}

async fn rotate(cluster: &KubeCluster, locks: &[String]) -> Result<()> {
    let kube = &cluster.kube;
    let trusted = async || {
        anyhow::Ok(
            [
                certificates(kube, "orders-tls", "ca.crt").await?,
                certificates(kube, "prod-clients.ca", "ca.crt").await?,
            ]
            .concat(),
        )
    };
    let old = trusted().await?;
    cluster.edit(&json!({ "security": { "tls": { "caOverlapHours": 0 } } })).await?;
    let rotate = ["holdfast", "rotate-ca", &cluster.name, "--namespace", kube.namespace()];
    crate::program::run("kubectl", &rotate, "").await?.text()?;
    let is_rotated = async || {
        ensure!(trusted().await?.iter().all(|ca| !old.contains(ca)), "an old CA is still trusted");
        Ok(())
    };
    eventually("both CAs to be replaced", 2 * TIMEOUT, is_rotated).await?;
    // Every holder must connect again, to a member that has only the new CAs.
    cluster.edit(&json!({ "podTemplate": { "annotations": { "restarted": "once" } } })).await?;
    cluster.settled().await?;
    expect_held(cluster, locks).await
}

async fn withdraw(cluster: &KubeCluster) -> Result<()> {
    let kube = &cluster.kube;
    cluster
        .holdfast(&["access", "grant", "cert:holdfast://data/orders", "user", "-n", "zookeeper"])
        .await?
        .text()?;
    kube.delete("holdfastaccess/orders").await?;
    expect_output(kube, "curator", "LOST").await?;
    kube.wait("secret/orders-tls", "delete", TIMEOUT).await?;
    let is_free = async || {
        ensure!(lock_of(cluster, "curator").await?.is_none(), "it is still held");
        Ok(())
    };
    eventually("the lock to be free", SESSIONS_END, is_free).await
}
