//! What gossip is good for: it shows how all nodes do, and leads a node to the leader that does not hear it itself.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::response::Response;
use bytes::Bytes;
use holdfast_api::cluster::{ClusterView, Phase};
use holdfast_api::path;
use holdfast_node::auth::{Resource, Verb};
use holdfast_raft::Status;
use http::StatusCode;
use http_body_util::BodyExt as _;

use crate::App;
use crate::cluster::api_id;
use crate::dispatch::Leader;
use crate::error::ApiError;
use crate::request::Context;
use crate::respond;

/// How long a node may take to confirm that it leads, as gossip says.
const CONFIRM_PATIENCE: Duration = Duration::from_millis(500);

/// `GET /v1/cluster/gossip`: how all nodes do, as far as this one has heard.
pub(crate) async fn get(State(app): State<Arc<App>>, request: Request) -> Result<Response, ApiError> {
    let (context, _) = Context::without_query(request)?;
    app.authorize(&context, Verb::Read, &[Resource::Cluster])?;
    Ok(respond::json(StatusCode::OK, &app.gossip_snapshot().view, app.raft.applied().revision))
}

impl App {
    /// The leader that gossip names, for a node that hears none. It is asked first: a leader that is gone, or that this node
    /// cannot reach, gets no request whose fate nobody would know. `may_ask` is false from then on.
    pub(super) async fn leader_by_hearsay(&self, status: &Status, may_ask: &mut bool) -> Option<Leader> {
        let told = self.gossip_snapshot().leader?;
        if told.node == self.node_id || told.term.0 < status.term {
            return None;
        }
        let leader = Leader { node: told.node, api: status.membership.members.get(&told.node)?.api.clone() };
        if !std::mem::take(may_ask) {
            return None;
        }
        let request = http::Request::get(path::CLUSTER).body(Bytes::new()).ok()?;
        let body = async { self.send_to(&leader, request).await.ok()?.into_body().collect().await.ok() };
        let body = tokio::time::timeout(CONFIRM_PATIENCE, body).await.ok()??.to_bytes();
        let view: ClusterView = serde_json::from_slice(&body).ok()?;
        let leads = view.leader == Some(api_id(told.node)) && view.node_id == api_id(told.node);
        (leads && view.phase == Phase::Serving).then_some(leader)
    }
}
