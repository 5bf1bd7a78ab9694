//! The guide's releases reach ten pods of a real nginx.

use anyhow::{Result, bail, ensure};
use k8s_openapi::api::core::v1::Pod;

use crate::cluster::{KubeCluster, leader};
use crate::examples::{self, UserShell};
use crate::kube::Kube;
use crate::nodes::NodeControl;
use crate::pods;
use crate::sidecar::serves;

pub(crate) async fn roll_out(kube: &Kube, cluster: &KubeCluster, nodes: Option<&NodeControl>) -> Result<()> {
    let shell = UserShell::open(kube).await?;
    let scripts = examples::RELEASES.scripts()?;
    let [manifest, function, first, broken, fatal, good, wait] = &scripts[..] else {
        bail!("the guide has other steps")
    };
    let run = async |script: &str| shell.run(&format!("{function}\n{script}")).await;
    cluster.scale(3).await?.text()?;
    cluster.settled().await?;
    run(&manifest.replace("nginx-holdfast", "local/nginx:dev")).await?;
    run(first).await?;
    let site: Vec<Pod> = kube.list("pods", "app=site").await?;
    let printed = run(broken).await?;
    ensure!(printed.contains("withdrawn:  v2") && printed.contains("The rollout failed"), "{printed}");
    let printed = run(fatal).await?;
    ensure!(
        printed.contains("withdrawn:  v3") && printed.contains("failed while it ran the release"),
        "{printed}"
    );
    let mut rejections = 0;
    let mut victims = 0;
    for pod in &site {
        serves(kube, pods::name(pod), "green").await?;
        let log = kube.kubectl(&["logs", pods::name(pod), "-c", "sync"]).await?;
        ensure!(!log.contains("synced release v2"), "{log}");
        rejections += usize::from(log.contains("retrun"));
        victims += usize::from(log.contains("synced release v3"));
    }
    ensure!(
        (site.len(), rejections, victims) == (10, 2, 2),
        "of {} pods, {rejections} saw the broken release and {victims} the fatal one",
        site.len()
    );
    ensure!(pods::runs(&site) == pods::runs(&kube.list("pods", "app=site").await?), "a pod restarted");

    let before = cluster.view().await?;
    run(good).await?;
    match nodes {
        Some(nodes) => nodes.pod_processes(kube.namespace(), leader(&before)).await?.kill(),
        None => kube.delete(&format!("pod/{}", leader(&before))).await?,
    }
    let printed = run(wait).await?;
    ensure!(printed.contains("current:    v4"), "{printed}");
    ensure!(before.term < cluster.settled().await?.term, "there was no election");
    let mut replaced: Vec<Pod> = kube.list("pods", "app=site").await?;
    replaced.retain(|pod| site.iter().all(|old| pods::name(old) != pods::name(pod)));
    ensure!(replaced.len() == 10, "{} pods were replaced", replaced.len());
    for pod in &replaced {
        serves(kube, pods::name(pod), "blue").await?;
    }
    kube.delete("deployment/site").await
}
