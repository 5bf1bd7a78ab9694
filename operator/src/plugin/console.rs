//! `kubectl holdfast console`: forwards a local port to a member's web console.

use holdfast_api::terminal::printable;
use serde::Serialize;

use crate::members;
use crate::plugin::error::PluginError;
use crate::plugin::output::{self, OutputFormat};
use crate::plugin::target::KubeTarget;

#[derive(Serialize)]
struct ConsoleAddress {
    url: String,
}

/// Prints the URL, and forwards connections until the process is interrupted.
///
/// # Errors
/// [`PluginError`] if no pod can be reached, or the port is in use.
pub(super) async fn run(
    target: &KubeTarget,
    cluster: Option<&str>,
    port: u16,
    format: OutputFormat,
) -> Result<(), PluginError> {
    let cluster = target.cluster_name(cluster).await?;
    let mut pod = target.reachable_pods(&cluster).await?.swap_remove(0);
    let mut forward = target.forward_to(&pod, port).await?;
    let address = forward.address();
    let url = format!("{}/console/", members::url(&address.to_string(), pod.is_secured));
    output::print_result(format, &ConsoleAddress { url }, |address| format!("{}\n", address.url))?;
    output::note(&format!("Forwarding to pod {}. Ctrl-C stops.", pod.name));
    if pod.is_secured {
        output::note(
            "Sign in with a token. The browser will warn about the certificate, which does not name 127.0.0.1; \
             the connection to the pod goes through the Kubernetes API server.",
        );
    }
    while let Some(error) = forward.next_error().await {
        // An open page retries by itself, and its next failure leads here again.
        let Ok(mut pods) = target.reachable_pods(&cluster).await else { continue };
        if pods[0].name != pod.name {
            pod = pods.swap_remove(0);
            output::warning(&format!("{}; forwarding to pod {}", printable(&error), pod.name));
            forward.close().await;
            forward = target.forward_to(&pod, address.port()).await?;
        }
    }
    Ok(())
}
