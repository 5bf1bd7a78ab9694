//! `holdfast cluster bootstrap`: forms a cluster of the nodes at all endpoints.

use holdfast_api::cluster::BootstrapRequest;
use holdfast_api::terminal::printable;
use holdfast_runtime::exit::{ExitReason, Fatal};

use crate::membership::{ClusterClient, JoinGoal};
use crate::output::{self, Format};

/// Founds the cluster on the first node, and adds the others. It changes nothing unless all respond, and none has another cluster.
pub(crate) async fn run(
    listed: &ClusterClient,
    cluster_id: Option<String>,
    output: Format,
) -> Result<(), Fatal> {
    const WHAT: &str = "bootstrap a cluster";
    let mut nodes = Vec::new();
    for node in listed.each()? {
        nodes.push((node.view().await?, node));
    }
    let ((view, first), others) = nodes.split_first().expect("a client has an endpoint");
    for (other, node) in others {
        let is_standby =
            node.status_client().cluster_health().await.is_ok_and(|health| health.value.standby.is_some());
        // If the first node has only lost its disk, it must not found a second cluster.
        let why = match &other.cluster_id {
            _ if is_standby => "is a standby".to_owned(),
            Some(id) if other.cluster_id != view.cluster_id => {
                format!("already belongs to cluster {}", printable(id))
            }
            Some(_) | None => continue,
        };
        let why = format!("{} ({}) {why}", printable(&other.name), other.node_id);
        let advice = "list only new nodes; to add one to an existing cluster, use `holdfast cluster add`";
        return Err(listed.refused(ExitReason::Conflict, WHAT, &why, advice));
    }

    // A repeated command goes on with the cluster that it has founded.
    let cluster_id = cluster_id.or_else(|| view.cluster_id.clone().filter(|_| !others.is_empty()));
    let founded = first.client().bootstrap(&BootstrapRequest { node_id: view.node_id, cluster_id }).await;
    let founded = founded.map_err(|error| first.failed(WHAT, &error))?.value;
    let done = if view.members.is_empty() { "bootstrapped" } else { "was already bootstrapped" };
    let mut lines =
        vec![format!("cluster {} {done} with {} ({})", founded.cluster_id, view.name, founded.node_id)];
    for (other, node) in others {
        first.join(node, &other.this_node, JoinGoal::Voter, |_| ()).await?;
        lines.push(format!("{} ({}) is a member", printable(&other.name), other.node_id));
    }
    output::result(output, &founded, |_| output::line(&lines.join("\n")))
}
