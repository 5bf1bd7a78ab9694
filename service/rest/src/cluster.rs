//! The cluster: what it looks like, and the steps that change it.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, Request, State};
use axum::response::Response;
use bytes::Bytes;
use holdfast_api::cluster::{
    AccessPolicy, AddMemberRequest, BootstrapRequest, BootstrapView, ClusterView, DiskRoom, DiskView, Health,
    JoinRole, MemberRole, MemberView, MembershipView, NodeId as ApiNodeId, NodeView, PromoteRequest,
    SetAddressRequest, SnapshotProgress, TransferRequest, TransferView,
};
use holdfast_api::{ErrorCode, Problem};
use holdfast_core::agreement::Standing;
use holdfast_core::membership::{CAUGHT_UP_LAG_MAX, LIVE_ACK_MS_MAX, StepRefusal};
use holdfast_core::{Member, NodeId, Suffrage};
use holdfast_node::auth::{Policy, Resource, Verb};
use holdfast_peer::SOFTWARE;
use holdfast_raft::{MembershipError, Status};
use holdfast_storage::data_dir::OpenError;
use holdfast_storage::space::{Fullness, Space};
use http::StatusCode;

use crate::App;
use crate::dispatch::{Call, dispatch};
use crate::error::{self, ApiError};
use crate::read;
use crate::request::{self, Context, invalid_field};
use crate::respond;

/// How long bootstrapping may take: one election and one entry.
const BOOTSTRAP_PATIENCE: Duration = Duration::from_secs(10);
/// The longest cluster id: a UUID or a name.
const CLUSTER_ID_BYTES_MAX: usize = 64;

pub(super) fn api_id(node: NodeId) -> ApiNodeId {
    ApiNodeId(node.as_u64())
}

fn node_id(id: ApiNodeId, pointer: &str) -> Result<NodeId, ApiError> {
    NodeId::new(id.0).map_err(|invalid| invalid_field(pointer, invalid.to_string()))
}

/// `GET /v1/cluster`: this node's view, also while it waits or has no quorum.
pub(crate) async fn status(State(app): State<Arc<App>>, request: Request) -> Result<Response, ApiError> {
    let (context, _) = Context::without_query(request)?;
    app.authorize(&context, Verb::Read, &[Resource::Cluster])?;
    let status = app.raft.status();
    let removed = app.raft.read(|view| view.removed_nodes()).map_err(error::from_read)?;
    let applied = app.raft.applied();
    let readiness = app.readiness(&status);
    let config = &app.config;
    let [old, new] = match status.membership.voter_sets.as_slice() {
        [old, new] => [old.clone(), new.clone()],
        _ => Default::default(),
    };
    let ids = |nodes: std::collections::BTreeSet<NodeId>| nodes.into_iter().map(api_id).collect::<Vec<_>>();
    let view = ClusterView {
        cluster_id: app.data.cluster_id(),
        node_id: api_id(app.node_id),
        name: config.name.clone(),
        leader: readiness.leader().map(api_id),
        term: status.term,
        phase: readiness.phase(),
        revision: applied.revision.as_u64(),
        applied_index: applied.index.unwrap_or(0),
        membership_log_id: status.membership.log_id.clone(),
        members: members(&app, &status),
        this_node: NodeView {
            id: api_id(app.node_id),
            name: config.name.clone(),
            api: config.api_advertised.clone(),
            peer: config.peer_advertised.clone(),
            gossip: config.gossip_advertised.clone(),
            ops: config.ops_advertised.clone(),
        },
        // Of data: admin tokens guard none of it.
        policy: match &app.policy {
            Policy::Open | Policy::Administered(_) => AccessPolicy::Open,
        },
        disk: Some(disk(app.data.space())),
        joint: status.membership.is_joint().then(|| [ids(old), ids(new)]),
        removed: removed.into_iter().map(api_id).collect(),
        quorum_ack_ms: status.quorum_ack_ms(),
        snapshot_progress: app
            .raft
            .arriving()
            .map(|bytes| SnapshotProgress { bytes_done: bytes.done, bytes_total: bytes.total }),
        version: Some(version(SOFTWARE)),
    };
    Ok(respond::json(StatusCode::OK, &view, applied.revision))
}

fn disk(Space { fullness, free_bytes, reserve_bytes, is_low: _ }: Space) -> DiskView {
    let room = match fullness {
        Fullness::Ample => DiskRoom::Ample,
        Fullness::Reserve => DiskRoom::Reserve,
        Fullness::Spent => DiskRoom::Spent,
        Fullness::Exhausted => DiskRoom::Exhausted,
    };
    DiskView { room, free_bytes, reserve_bytes }
}

/// What a node says that it runs, without the program's name.
fn version(software: &str) -> String {
    software.rsplit_once('/').map_or(software, |(_, version)| version).to_owned()
}

fn role(status: &Status, node: NodeId, member: &Member) -> MemberRole {
    if status.membership.is_voter(node) {
        return MemberRole::Voter;
    }
    match member.suffrage {
        Suffrage::Voter => MemberRole::Learner,
        Suffrage::Observer => MemberRole::Observer,
    }
}

fn members(app: &App, status: &Status) -> Vec<MemberView> {
    let leads = status.leading.is_some();
    let last = status.last_log_index.unwrap_or(0);
    let member = |(node, member): (&NodeId, &Member)| {
        let own = *node == status.node;
        let matched = if own { Some(last) } else { status.matched.get(node).copied().flatten() };
        let last_ack_ms = if own { Some(0) } else { status.last_ack_ms(*node) };
        let lag = last.saturating_sub(matched.unwrap_or(0));
        let standing = app.raft.consistency_of(*node);
        let health = match last_ack_ms {
            Some(ms) if ms <= LIVE_ACK_MS_MAX && standing == Some(Standing::Differs) => Health::StateDiffers,
            Some(ms) if ms <= LIVE_ACK_MS_MAX && lag <= CAUGHT_UP_LAG_MAX => Health::Ok,
            Some(ms) if ms <= LIVE_ACK_MS_MAX => Health::Lagging,
            Some(_) | None => Health::Unreachable,
        };
        MemberView {
            id: api_id(*node),
            name: member.name.clone(),
            role: role(status, *node, member),
            api: member.api.clone(),
            peer: member.peer.clone(),
            gossip: member.gossip.clone(),
            matched_index: if leads { matched } else { None },
            lag: leads.then_some(lag),
            health: leads.then_some(health),
            last_ack_ms: if leads { last_ack_ms } else { None },
            version: if own {
                Some(version(SOFTWARE))
            } else {
                app.peers.software_of(*node).filter(|_| leads).map(|software| version(&software))
            },
            state_hash_ok: standing.map(|standing| standing == Standing::Agrees),
        }
    };
    status.membership.members.iter().map(member).collect()
}

/// `POST /v1/cluster/bootstrap`: make this node the first member of a new cluster.
pub(crate) async fn bootstrap(State(app): State<Arc<App>>, request: Request) -> Result<Response, ApiError> {
    let (context, body) = Context::without_query(request)?;
    app.authorize(&context, Verb::Administer, &[Resource::Cluster])?;
    let (BootstrapRequest { node_id: named, cluster_id }, _) = request::json(&context, body).await?;
    if app.raft.is_removed() {
        let why = "this node was permanently removed from its cluster; restart it with an empty data \
                   directory first; nothing was changed";
        return Err(ApiError::new(ErrorCode::AlreadyBootstrapped, why));
    }
    if node_id(named, "/node_id")? != app.node_id {
        return Err(invalid_field(
            "/node_id",
            format!("node_id does not match this node's id {}; get the id from GET /v1/cluster", app.node_id),
        ));
    }
    // Without a name the same request again would be for another cluster.
    let is_named = cluster_id.is_some();
    let cluster_id = match (cluster_id, app.data.cluster_id()) {
        (Some(id), _) => checked_cluster_id(id)?,
        (None, Some(known)) => return Err(already(&known)),
        (None, None) => format!("{:032x}", rand::random::<u128>()),
    };
    let data = Arc::clone(&app.data);
    let stored = tokio::task::spawn_blocking({
        let cluster_id = cluster_id.clone();
        move || data.bootstrap_cluster(&cluster_id)
    });
    match stored.await {
        Ok(Ok(())) => {}
        Ok(Err(OpenError::AnotherCluster { found, .. })) => return Err(already(&found)),
        Ok(Err(failure)) => return Err(error::outcome_unknown(failure.to_string(), is_named)),
        Err(failure) => return Err(error::outcome_unknown(failure.to_string(), is_named)),
    }
    app.peers.join_cluster(&cluster_id).map_err(|found| already(&found))?;
    let fresh = app.raft.status().membership.members.is_empty();
    app.raft
        .initialize(app.config.member())
        .await
        .map_err(|failure| membership_problem(failure, is_named))?;
    wait_founded(&app, is_named).await?;
    let status = app.raft.status();
    let view = BootstrapView {
        cluster_id,
        node_id: api_id(app.node_id),
        membership_log_id: status.membership.log_id.clone().unwrap_or_default(),
    };
    let code = if fresh { StatusCode::CREATED } else { StatusCode::OK };
    Ok(respond::json(code, &view, app.raft.applied().revision))
}

fn already(cluster: &str) -> ApiError {
    ApiError::new(
        ErrorCode::AlreadyBootstrapped,
        format!("this node already belongs to cluster {cluster}; nothing was changed"),
    )
}

fn checked_cluster_id(id: String) -> Result<String, ApiError> {
    let fine = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    if id.is_empty() || CLUSTER_ID_BYTES_MAX < id.len() || !id.chars().all(fine) {
        let why = format!(
            "a cluster id must be 1 to {CLUSTER_ID_BYTES_MAX} characters: letters, digits, '-', '_' or '.'"
        );
        return Err(invalid_field("/cluster_id", why));
    }
    Ok(id)
}

/// Waits until the first entry of the store is applied. `replayable` as in [`error::outcome_unknown`].
async fn wait_founded(app: &App, replayable: bool) -> Result<(), ApiError> {
    match tokio::time::timeout(BOOTSTRAP_PATIENCE, app.raft.wait_revision(1)).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(_)) | Err(_) => Err(error::outcome_unknown(
            "bootstrap has started, but the cluster is not serving requests yet",
            replayable,
        )),
    }
}

/// `POST /v1/cluster/members`: add a waiting node as a learner, or as an observer for good.
pub(crate) async fn add(State(app): State<Arc<App>>, request: Request) -> Result<Response, ApiError> {
    let (context, body) = Context::without_query(request)?;
    app.authorize(&context, Verb::Administer, &[Resource::Cluster])?;
    let (request, sent) = request::json::<AddMemberRequest>(&context, body).await?;
    let AddMemberRequest { id, name, api, peer, gossip, role, expected_membership_log_id } = request;
    let suffrage = match role {
        JoinRole::Voter => Suffrage::Voter,
        JoinRole::Observer => Suffrage::Observer,
    };
    let id = node_id(id, "/id")?;
    for (pointer, address) in [("/api", &api), ("/peer", &peer), ("/gossip", &gossip)] {
        check_address(pointer, address)?;
    }
    let member = Member { name: request::short_text("/name", name, 253)?, api, peer, gossip, suffrage };
    change(&app, &context, sent, || async {
        app.raft.add_learner(id, member.clone(), &expected_membership_log_id).await
    })
    .await
}

/// `PUT /v1/cluster/members/{id}/address`: change the addresses of a member.
pub(crate) async fn set_address(
    State(app): State<Arc<App>>,
    Path(id): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, body) = Context::without_query(request)?;
    app.authorize(&context, Verb::Administer, &[Resource::Cluster])?;
    let id = path_id(&id)?;
    let (request, sent) = request::json::<SetAddressRequest>(&context, body).await?;
    let SetAddressRequest { api, peer, gossip, expected_membership_log_id: expected, local } = request;
    for (pointer, address) in [("/api", &api), ("/peer", &peer), ("/gossip", &gossip)] {
        check_address(pointer, address)?;
    }
    if local {
        let set = app.raft.set_local_address(id, &peer, &expected).await;
        return set.map(|()| membership(&app)).map_err(|failure| membership_problem(failure, false));
    }
    change(&app, &context, sent, || app.raft.set_address(id, [&api, &peer, &gossip], &expected)).await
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
    app.authorize(&context, Verb::Administer, &[Resource::Cluster])?;
    let id = path_id(&id)?;
    let (PromoteRequest { expected_membership_log_id }, sent) = request::json(&context, body).await?;
    change(&app, &context, sent, || async { app.raft.promote(id, &expected_membership_log_id).await }).await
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
    app.authorize(&context, Verb::Administer, &[Resource::Cluster])?;
    let id = path_id(&id)?;
    let RemoveQuery { expected_membership_log_id } = read::query(&context)?;
    change(&app, &context, Bytes::new(), || async { app.raft.remove(id, &expected_membership_log_id).await })
        .await
}

pub(super) fn path_id(id: &str) -> Result<NodeId, ApiError> {
    id.parse().map_err(|invalid: holdfast_core::InvalidNodeId| {
        ApiError::new(ErrorCode::InvalidName, format!("{id:?}: {invalid}"))
    })
}

async fn change<F, Fut>(app: &App, context: &Context, sent: Bytes, step: F) -> Result<Response, ApiError>
where
    F: Fn() -> Fut,
    Fut: Future<Output = Result<(), MembershipError>>,
{
    let same_body = |_| sent.clone();
    // The expected membership makes a repeated step harmless: it happens at most once.
    dispatch(app, Call::same(context, &same_body, false), || async {
        step().await.map_err(|failure| membership_problem(failure, false))?;
        Ok(membership(app))
    })
    .await
}

fn membership(app: &App) -> Response {
    let status = app.raft.status();
    let view = MembershipView {
        membership_log_id: status.membership.log_id.clone().unwrap_or_default(),
        members: members(app, &status),
    };
    respond::json(StatusCode::OK, &view, app.raft.applied().revision)
}

/// `POST /v1/cluster/transfer-leader`: hand the leadership over.
pub(crate) async fn transfer(State(app): State<Arc<App>>, request: Request) -> Result<Response, ApiError> {
    let (context, body) = Context::without_query(request)?;
    app.authorize(&context, Verb::Administer, &[Resource::Cluster])?;
    let (TransferRequest { to }, sent) = request::json(&context, body).await?;
    let to = to.map(|to| node_id(to, "/to")).transpose()?;
    let same_body = |_| sent.clone();
    dispatch(&app, Call::same(&context, &same_body, false), || async {
        let status = app.raft.transfer(to).await.map_err(|failure| membership_problem(failure, false))?;
        let leader = status.leader.unwrap_or(app.node_id);
        Ok(respond::json(
            StatusCode::OK,
            &TransferView { leader: api_id(leader), term: status.term },
            app.raft.applied().revision,
        ))
    })
    .await
}

fn membership_problem(failure: MembershipError, replayable: bool) -> ApiError {
    let detail = failure.to_string();
    match failure {
        MembershipError::NotLeading => error::no_leader("this node is not the leader; nothing was changed"),
        MembershipError::Changed { actual, .. } => {
            Problem::new(ErrorCode::MembershipChanged, detail).with_membership_log_id(actual).into()
        }
        MembershipError::OtherMember(_) => ApiError::new(ErrorCode::MembershipChanged, detail),
        MembershipError::PartlyConnected(_) => ApiError::new(ErrorCode::NotCaughtUp, detail),
        MembershipError::LevelUnsupported(_) => {
            invalid_field("/id", format!("{detail}; nothing was changed"))
        }
        MembershipError::Unverified(_) => invalid_field("/peer", detail),
        MembershipError::Unknown { reason } => error::outcome_unknown(reason, replayable),
        MembershipError::Refused(refusal) => ApiError::new(refusal_code(&refusal), detail),
    }
}

fn refusal_code(refusal: &StepRefusal) -> ErrorCode {
    match refusal {
        StepRefusal::ChangeInFlight => ErrorCode::ChangeInFlight,
        StepRefusal::NotMember(_) => ErrorCode::MemberNotFound,
        StepRefusal::Removed(_) => ErrorCode::MembershipChanged,
        // It names a node that no wait makes fit.
        StepRefusal::Observer(_) => ErrorCode::InvalidName,
        StepRefusal::NotVoter(_) | StepRefusal::NotCaughtUp { .. } => ErrorCode::NotCaughtUp,
        StepRefusal::NoQuorum { .. } | StepRefusal::WouldLoseQuorum { .. } => ErrorCode::WouldLoseQuorum,
        StepRefusal::LastVoter => ErrorCode::LastVoter,
    }
}
