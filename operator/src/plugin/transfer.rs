//! `kubectl holdfast transfer-leader`: transfers leadership to another voter.

use holdfast_api::client::ClientError;
use holdfast_api::cluster::{ClusterView, MemberRole, NodeId, TransferRequest, TransferView};
use holdfast_api::terminal::printable;

use crate::exit::ExitReason;
use crate::plugin::error::PluginError;
use crate::plugin::output::{self, OutputFormat};
use crate::plugin::target::KubeTarget;

/// Runs the command.
pub(super) async fn run(
    target: &KubeTarget,
    cluster: Option<&str>,
    to: Option<&str>,
    format: OutputFormat,
) -> Result<(), PluginError> {
    let what =
        to.map_or_else(|| "transfer leadership".to_owned(), |to| format!("transfer leadership to {to}"));
    let cluster = target.cluster_name(cluster).await?;
    let members = target.connect(&cluster).await?;
    let failed = |error: ClientError| members.failed(&what, &error);
    let view = members.client.cluster().await.map_err(failed)?.value;
    let to = to.map(|named| voter(&view, &what, named)).transpose()?;
    let transferred = members.client.transfer_leader(&TransferRequest { to }).await.map_err(failed)?.value;
    if Some(transferred.leader) == view.leader && transferred.term == view.term {
        let why = if to.is_some() { "that member is already the leader" } else { "there is no other voter" };
        output::warning(&format!("leadership was not transferred: {why}"));
    }
    output::print_result(format, &transferred, |transferred| text(&view, transferred))
}

/// Finds a voter by name or node ID. After a disk loss, two node IDs may share a name for a while, but only
/// one votes.
fn voter(view: &ClusterView, what: &str, named: &str) -> Result<NodeId, PluginError> {
    let voters = || view.members.iter().filter(|member| member.role == MemberRole::Voter);
    let found = voters().find(|member| member.name == named || member.id.to_string() == named);
    found.map(|member| member.id).ok_or_else(|| {
        let names: Vec<&str> = voters().map(|member| &*member.name).collect();
        let why = format!("no voter has the name or id {named}");
        PluginError::with_advice(
            ExitReason::NotFound,
            what,
            &why,
            &format!("specify one of {}", names.join(", ")),
        )
    })
}

fn text(view: &ClusterView, TransferView { leader, term }: &TransferView) -> String {
    let name = view.members.iter().find(|member| member.id == *leader).map_or("?", |member| &*member.name);
    format!("{} ({leader}) is the leader in term {term}\n", printable(name))
}

#[cfg(test)]
mod tests {
    use holdfast_api::cluster::{ClusterView, NodeId, TransferView};
    use serde_json::{Value, json};

    use super::{text, voter};

    fn view() -> ClusterView {
        let member = |id: u64, name: &str, role: &str| -> Value {
            json!({"id": NodeId(id), "name": name, "role": role, "api": "a:1", "peer": "a:2", "gossip": "a:3"})
        };
        serde_json::from_value(json!({
            "cluster_id": "7f3a", "node_id": NodeId(1), "name": "prod-0", "leader": NodeId(1), "term": 3,
            "phase": "serving", "revision": 8, "applied_index": 9, "membership_log_id": "3-1-7",
            "members": [member(1, "prod-0", "voter"), member(2, "prod-1", "voter"), member(3, "prod-2", "learner")],
            "self": {"id": NodeId(1), "name": "prod-0", "api": "a:1", "peer": "a:2", "gossip": "a:3", "ops": "a:4"},
            "policy": "open", "joint": null, "removed": [], "quorum_ack_ms": 4, "snapshot_progress": null,
        }))
        .unwrap()
    }

    #[test]
    fn a_voter_is_named_by_its_pod_or_its_id() {
        assert_eq!(voter(&view(), "x", "prod-1"), Ok(NodeId(2)));
        assert_eq!(voter(&view(), "x", "0000000000000001"), Ok(NodeId(1)));
        let learner = voter(&view(), "transfer leadership to prod-2", "prod-2").unwrap_err();
        assert_eq!(
            learner.reason,
            "cannot transfer leadership to prod-2: no voter has the name or id prod-2\n  next:  specify one \
             of prod-0, prod-1"
        );
    }

    #[test]
    fn the_new_leader_is_shown_by_name_and_id() {
        let transferred = TransferView { leader: NodeId(2), term: 4 };
        assert_eq!(text(&view(), &transferred), "prod-1 (0000000000000002) is the leader in term 4\n");
    }
}
