//! The cluster: what it looks like, and the steps that change it.

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::response::Response;
use holdfast_api::ErrorCode;
use holdfast_api::cluster::{
    AddMemberRequest, BootstrapRequest, ClusterHealth, JoinRole, NodeId as ApiNodeId, PromoteRequest,
    RaiseLevelRequest, RebuildView, SetAddressRequest, TransferRequest,
};
use holdfast_api::operating::OperatingView;
use holdfast_core::domain::Level;
use holdfast_core::{Member, NodeId, Suffrage};
use holdfast_node::service::{MemberChange, Revised};
use http::StatusCode;
use serde::Serialize;

use crate::error::ApiError;
use crate::request::{self, Context, invalid_field};
use crate::{App, read, respond};

fn ok(view: &Revised<impl Serialize>) -> Response {
    respond::json(StatusCode::OK, &view.value, view.revision)
}

fn node_id(id: ApiNodeId, pointer: &str) -> Result<NodeId, ApiError> {
    NodeId::new(id.0).map_err(|invalid| invalid_field(pointer, invalid.to_string()))
}

/// `GET /v1/cluster`: this node's view, also while it waits or has no quorum.
pub(crate) async fn status(State(app): State<Arc<App>>, request: Request) -> Result<Response, ApiError> {
    let (context, _) = Context::without_query(request)?;
    // This is read first, so that the revision is at least as new.
    let standby = app.service.standby_view();
    let Revised { value: status, revision } = app.service.cluster_status(&context.caller).await?;
    let mut health = ClusterHealth::new(status, app.service.member_problems());
    health.operating = Some(app.service.operating_view()).filter(|view| *view != OperatingView::default());
    health.last_log = app.service.last_entry_without_leader();
    health.standby = standby;
    let succession = app.service.succession_view();
    health.predecessors = succession.predecessors;
    health.successor = succession.successor;
    health.has_standbys = app.service.has_standbys();
    let config = app.service.config();
    health.zookeeper_plaintext =
        config.access.mode.is_secure() && config.zookeeper.as_ref().is_some_and(|api| api.allows_plaintext);
    Ok(respond::json(StatusCode::OK, &health, revision))
}

/// `GET /v1/cluster/gossip`: the health of all nodes, as far as this one knows it.
pub(crate) async fn gossip(State(app): State<Arc<App>>, request: Request) -> Result<Response, ApiError> {
    let (context, _) = Context::without_query(request)?;
    Ok(ok(&app.service.gossip_view(&context.caller).await?))
}

/// `POST /v1/cluster/bootstrap`: make this node the first member of a new cluster.
pub(crate) async fn bootstrap(State(app): State<Arc<App>>, request: Request) -> Result<Response, ApiError> {
    let (context, body) = Context::without_query(request)?;
    let admin = app.service.cluster_admin(&context.caller).await?;
    let (BootstrapRequest { node_id: named, cluster_id }, _) = request::json(&context, body).await?;
    let Revised { value: (view, is_new), revision } =
        admin.bootstrap(node_id(named, "/node_id")?, cluster_id).await?;
    Ok(respond::json(if is_new { StatusCode::CREATED } else { StatusCode::OK }, &view, revision))
}

/// Query parameters for adding a member.
#[derive(serde::Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
pub(super) struct AddQuery {
    /// The node's current IP address, for when the name in `peer` may not resolve yet. It is not stored, and helps only
    /// if the request goes to the leader.
    #[param(value_type = Option<String>, example = "10.0.0.2")]
    ip: Option<IpAddr>,
}

/// `POST /v1/cluster/members`: add a waiting node as a learner, or as an observer for good.
pub(crate) async fn add(State(app): State<Arc<App>>, request: Request) -> Result<Response, ApiError> {
    let (context, body) = Context::split(request);
    let admin = app.service.cluster_admin(&context.caller).await?;
    let AddQuery { ip } = read::query(&context)?;
    let (request, _) = request::json::<AddMemberRequest>(&context, body).await?;
    let AddMemberRequest { id, name, api, peer, gossip, role, expected_membership_log_id } = request;
    let suffrage = match role {
        JoinRole::Voter => Suffrage::Voter,
        JoinRole::Observer => Suffrage::Observer,
    };
    let id = node_id(id, "/id")?;
    for (pointer, address) in [("/api", &api), ("/peer", &peer), ("/gossip", &gossip)] {
        check_address(pointer, address)?;
    }
    if let Some(ip) = ip {
        admin.note_ip(id, &peer, ip);
    }
    let member = Member { name: request::short_text("/name", name, 253)?, api, peer, gossip, suffrage };
    Ok(ok(&admin.change_member(id, MemberChange::Add(member), expected_membership_log_id).await?))
}

/// `PUT /v1/cluster/members/{id}/address`: change the addresses of a member.
pub(crate) async fn set_address(
    State(app): State<Arc<App>>,
    Path(id): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, body) = Context::without_query(request)?;
    let admin = app.service.cluster_admin(&context.caller).await?;
    let id = path_id(&id)?;
    let (request, _) = request::json::<SetAddressRequest>(&context, body).await?;
    let SetAddressRequest { api, peer, gossip, expected_membership_log_id: expected, local } = request;
    for (pointer, address) in [("/api", &api), ("/peer", &peer), ("/gossip", &gossip)] {
        check_address(pointer, address)?;
    }
    Ok(ok(&if local {
        admin.set_local_address(id, &peer, &expected).await?
    } else {
        admin.change_member(id, MemberChange::SetAddresses([api, peer, gossip]), expected).await?
    }))
}

fn check_address(pointer: &str, address: &str) -> Result<(), ApiError> {
    let valid = address.rsplit_once(':').is_some_and(|(host, port)| {
        let is_port = port.parse::<u16>().is_ok_and(|number| number != 0 && number.to_string() == port);
        !host.is_empty() && host.len() <= 253 && is_port
    });
    let graphic = address.bytes().all(|b| b.is_ascii_graphic());
    if valid && graphic {
        Ok(())
    } else {
        Err(invalid_field(pointer, format!("{address:?} is not a valid host:port address")))
    }
}

/// `POST /v1/cluster/members/{id}/promote`: let a caught-up learner vote.
pub(crate) async fn promote(
    State(app): State<Arc<App>>,
    Path(id): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, body) = Context::without_query(request)?;
    let admin = app.service.cluster_admin(&context.caller).await?;
    let id = path_id(&id)?;
    let (PromoteRequest { expected_membership_log_id }, _) = request::json(&context, body).await?;
    Ok(ok(&admin.change_member(id, MemberChange::Promote, expected_membership_log_id).await?))
}

/// Query parameters for removing a member.
#[derive(serde::Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
pub(super) struct RemoveQuery {
    /// The `membership_log_id` that the caller last read. The request fails with 412 if it has changed.
    expected_membership_log_id: String,
}

/// `DELETE /v1/cluster/members/{id}`: remove a member for ever.
pub(crate) async fn remove(
    State(app): State<Arc<App>>,
    Path(id): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, _) = Context::split(request);
    let admin = app.service.cluster_admin(&context.caller).await?;
    let id = path_id(&id)?;
    let RemoveQuery { expected_membership_log_id } = read::query(&context)?;
    Ok(ok(&admin.change_member(id, MemberChange::Remove, expected_membership_log_id).await?))
}

fn path_id(id: &str) -> Result<NodeId, ApiError> {
    id.parse().map_err(|invalid: holdfast_core::InvalidNodeId| {
        ApiError::new(ErrorCode::InvalidName, format!("{id:?}: {invalid}"))
    })
}

/// `GET /v1/cluster/level`: the cluster level, and the version and supported level of each member.
pub(crate) async fn level(State(app): State<Arc<App>>, request: Request) -> Result<Response, ApiError> {
    let (context, _) = Context::without_query(request)?;
    Ok(ok(&app.service.cluster_level(&context.caller).await?))
}

/// `POST /v1/cluster/level`: raise the cluster level.
pub(crate) async fn raise_level(State(app): State<Arc<App>>, request: Request) -> Result<Response, ApiError> {
    let (context, body) = Context::without_query(request)?;
    let admin = app.service.cluster_admin(&context.caller).await?;
    let (RaiseLevelRequest { level }, _) = request::json(&context, body).await?;
    if level == 0 {
        return Err(invalid_field("/level", "the lowest cluster level is 1".to_owned()));
    }
    // A cluster can pass a level by itself, which must not fail the scripts that ask for that level.
    Ok(ok(&admin.raise_level(Level(level)).await?))
}

/// `GET /v1/cluster/encryption`: the encryption keys of the cluster and of each member.
pub(crate) async fn encryption(State(app): State<Arc<App>>, request: Request) -> Result<Response, ApiError> {
    let (context, _) = Context::without_query(request)?;
    Ok(ok(&app.service.encryption(&context.caller).await?))
}

/// `POST /v1/cluster/transfer-leader`: hand the leadership over.
pub(crate) async fn transfer(State(app): State<Arc<App>>, request: Request) -> Result<Response, ApiError> {
    let (context, body) = Context::without_query(request)?;
    let admin = app.service.cluster_admin(&context.caller).await?;
    let (TransferRequest { to }, _) = request::json(&context, body).await?;
    let to = to.map(|to| node_id(to, "/to")).transpose()?;
    Ok(ok(&admin.transfer_leader(to).await?))
}

/// `POST /v1/cluster/members/{id}/rebuild`: replace a member's state by the leader's.
pub(crate) async fn rebuild(
    State(app): State<Arc<App>>,
    Path(id): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, _) = Context::without_query(request)?;
    let admin = app.service.cluster_admin(&context.caller).await?;
    let id = path_id(&id)?;
    let Revised { value: rebuilt, revision } = admin.rebuild_member(id).await?;
    Ok(respond::json(StatusCode::OK, &RebuildView { id: ApiNodeId(id.as_u64()), rebuilt }, revision))
}
