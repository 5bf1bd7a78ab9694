//! The manual's init container and sidecar deliver a `HoldfastConfig` to a real nginx.

use anyhow::{Context, Result, ensure};

use crate::examples::{self, UserShell};
use crate::kube::Kube;
use crate::retry::{TIMEOUT, eventually};

/// The image in the manual, and the one that `.ci/run-e2e` packs, because the cluster has no registry.
const IMAGES: (&str, &str) = ("image: nginx:stable", "image: local/nginx:dev");

pub(crate) async fn reloads(kube: &Kube) -> Result<()> {
    let shell = UserShell::open(kube).await?;
    let scripts = examples::SIDECAR.scripts()?;
    let (change, setup) = scripts.split_last().context("the section has examples")?;
    shell.run(&setup.join("\n").replace(IMAGES.0, IMAGES.1)).await?;
    serves(kube, "web", "green").await?;
    shell.run(change).await?;
    serves(kube, "web", "blue").await?;
    let restarts = kube
        .kubectl(&["get", "pod/web", "-o", "jsonpath={.status.containerStatuses[*].restartCount}"])
        .await?;
    ensure!(restarts.trim() == "0 0", "the containers restarted: {restarts}");
    kube.delete("pod/web").await?;
    kube.delete("holdfastconfigs/web").await
}

pub(crate) async fn serves(kube: &Kube, pod: &str, wanted: &str) -> Result<()> {
    let path = format!("/api/v1/namespaces/{}/pods/{pod}:8080/proxy/", kube.namespace());
    eventually(&format!("nginx to serve {wanted}"), TIMEOUT, async || {
        let page = kube.kubectl(&["get", "--raw", &path]).await?;
        ensure!(page.trim() == wanted, "it serves {page:?}");
        Ok(())
    })
    .await
}
