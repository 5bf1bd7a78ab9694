//! The REST API (port 7700) and the ops port: routes, and what every request passes through.
//!
//! Handlers read a request into validated types, pass `authorize`, and hand the rest to `dispatch` (writes and linearizable
//! reads) or to the local state. Statuses are decided here and in `api` only.

mod abandoned;
mod acquire;
mod admission;
mod ages;
mod browser;
mod claims;
mod cluster;
mod config;
mod connection;
mod connections;
mod contest;
mod dispatch;
mod elections;
mod error;
mod explain;
mod gossip;
mod history;
mod item;
mod leader_client;
mod lock_sets;
mod locks;
mod markdown;
mod namespaces;
mod openapi;
mod ops;
mod pages;
mod read;
mod rebuild;
mod request;
mod respond;
mod server;
mod sessions;
mod snapshot;
mod text_diff;
mod txn;
mod unread_body;
mod watch;
mod write;

use std::sync::{Arc, OnceLock};

pub use admission::{Admission, Scarce};
use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get, post, put};
pub use connections::{Connections, raise_open_files};
use holdfast_api::claims::ContestKind;
use holdfast_api::{ErrorCode, header};
use holdfast_core::{NodeId, SessionId};
use holdfast_node::auth::{Resource, Verb};
use holdfast_node::metrics::RequestLabels;
use holdfast_node::ready::Readiness;
use holdfast_node::service::Service;
use holdfast_raft::Status;
use holdfast_storage::data_dir::DataDir;
pub use leader_client::LeaderClient;
pub use openapi::text as description;
pub use ops::OpsPort;
pub use server::serve;
use tracing::Instrument;

use crate::dispatch::Leader;
use crate::error::ApiError;
use crate::explain::Explaining;
use crate::request::Context;

/// What handlers work with: one per node.
pub struct App {
    /// The node.
    pub service: Arc<Service>,
    /// What this node takes on at a time.
    pub admission: Arc<Admission>,
    /// The connections of the REST API.
    pub connections: Arc<Connections>,
    /// The client to the leader.
    pub forward: LeaderClient,
    /// What every answer says of its sender.
    pub signature: Signature,
}

impl std::ops::Deref for App {
    type Target = Service;

    fn deref(&self) -> &Service {
        &self.service
    }
}

/// The headers by which an answer names this node and its cluster, made once.
pub struct Signature {
    served_by: HeaderValue,
    /// Set with the first answer after the node has a cluster, which is for ever.
    cluster: OnceLock<HeaderValue>,
}

impl Signature {
    /// The headers of a node.
    pub fn of(node: NodeId) -> Self {
        let served_by = HeaderValue::from_str(&node.to_string()).expect("hex digits are ASCII");
        Self { served_by, cluster: OnceLock::new() }
    }

    fn cluster(&self, data: &DataDir) -> Option<HeaderValue> {
        if let Some(known) = self.cluster.get() {
            return Some(known.clone());
        }
        let cluster = HeaderValue::from_str(&data.cluster_id()?).ok()?;
        Some(self.cluster.get_or_init(|| cluster).clone())
    }
}

impl App {
    /// The one place where rights are checked.
    pub(crate) fn authorize(
        &self,
        context: &Context,
        verb: Verb,
        resources: &[Resource],
    ) -> Result<(), ApiError> {
        self.policy.authorize(&context.identity, verb, resources).map_err(|denial| {
            self.metrics.denied(denial);
            error::unauthenticated(denial)
        })
    }

    /// Renews a session by a request that counts as its keepalive.
    pub(crate) async fn renew(&self, session: &SessionId, received_at_ms: u64) -> Result<(), ApiError> {
        let kept = self.leases.keepalive(&self.raft, session, received_at_ms).await;
        kept.map(drop).map_err(error::from_keepalive)
    }

    /// This node's place in the cluster.
    pub(crate) fn readiness<'a>(&self, status: &'a Status) -> Readiness<'a> {
        Readiness::new(&self.raft, status, self.config.raft.election_ms_max)
    }

    /// The leader, when that is another node and is heard. Nothing is sent to one that is silent: the network may lose it, and
    /// then nobody knows what became of it.
    fn heard_leader(&self, status: &Status) -> Option<Leader> {
        let node = self.readiness(status).leader().filter(|leader| *leader != self.node_id)?;
        status.membership.members.get(&node).map(|member| Leader { node, api: member.api.clone() })
    }
}

/// The routes of the REST API. A list of its own, because a router does not tell what it has.
fn routes() -> Vec<(String, MethodRouter<Arc<App>>)> {
    let namespace = "/v1/namespaces/{namespace}";
    let lock = "/v1/namespaces/{namespace}/locks/{lock}";
    let election = "/v1/namespaces/{namespace}/elections/{election}";
    let at = |path: &str, methods| (path.to_owned(), methods);
    vec![
        at("/v1/namespaces", get(namespaces::list)),
        at(namespace, put(namespaces::put).get(namespaces::get).delete(namespaces::delete)),
        at("/v1/sessions", get(sessions::list).post(sessions::post)),
        at("/v1/sessions/{session}", put(sessions::put).get(sessions::get).delete(sessions::delete)),
        at("/v1/sessions/{session}/keepalive", post(sessions::keepalive)),
        at("/v1/sessions/{session}/events", get(watch::session)),
        at(&format!("{namespace}/locks"), get(locks::list)),
        at(lock, get(locks::get)),
        at(&format!("{lock}/force-release"), post(locks::force_release)),
        at(&format!("{lock}/events"), watch::contest(ContestKind::Lock)),
        at(&format!("{lock}/claims"), claims::all(ContestKind::Lock)),
        at(&format!("{lock}/claims/{{claim}}"), claims::one(ContestKind::Lock)),
        at(
            &format!("{namespace}/lock-sets/{{claim}}"),
            put(lock_sets::put).get(lock_sets::get).delete(lock_sets::delete),
        ),
        at(election, get(elections::get)),
        at(&format!("{election}/value"), put(elections::proclaim)),
        at(&format!("{election}/events"), watch::contest(ContestKind::Election)),
        at(&format!("{election}/candidates"), claims::all(ContestKind::Election)),
        at(&format!("{election}/candidates/{{claim}}"), claims::one(ContestKind::Election)),
        at(&format!("{namespace}/watch"), get(watch::config)),
        at(&format!("{namespace}/config"), get(config::list)),
        at(&format!("{namespace}/config/{{*key}}"), get(config::get).put(config::put).delete(config::delete)),
        at(&format!("{namespace}/history/{{*key}}"), get(history::list)),
        at(&format!("{namespace}/diff/{{*key}}"), get(history::diff)),
        at(&format!("{namespace}/rollback/{{*key}}"), post(history::rollback)),
        at(&format!("{namespace}/txn"), post(txn::post)),
        at("/v1/cluster", get(cluster::status)),
        at("/v1/cluster/gossip", get(gossip::get)),
        at("/v1/cluster/bootstrap", post(cluster::bootstrap)),
        at("/v1/cluster/members", post(cluster::add)),
        at("/v1/cluster/members/{id}", axum::routing::delete(cluster::remove)),
        at("/v1/cluster/members/{id}/address", put(cluster::set_address)),
        at("/v1/cluster/members/{id}/promote", post(cluster::promote)),
        at("/v1/cluster/members/{id}/rebuild", post(rebuild::post)),
        at("/v1/cluster/transfer-leader", post(cluster::transfer)),
        at("/v1/cluster/snapshot", get(snapshot::get)),
        at("/errors", get(pages::to_index)),
        at("/errors/", get(pages::index)),
        at("/errors/{code}", get(pages::show)),
        at("/openapi.json", get(openapi::show)),
        at("/docs", get(openapi::to_page)),
        at("/docs/", get(openapi::index)),
        at("/docs/{file}", get(openapi::file)),
    ]
}

/// The REST API.
pub fn router(app: Arc<App>) -> Explaining {
    let conditions = axum::middleware::from_fn(request::conditions::reject_unsupported);
    let routes = routes().into_iter().fold(Router::new(), |router, (path, methods)| {
        router.route(&path, methods.route_layer(conditions.clone()))
    });
    let routes = routes
        .fallback(no_route)
        .layer(axum::middleware::from_fn_with_state(app.config.hosts, browser::guard))
        .layer(axum::middleware::from_fn_with_state(Arc::clone(&app), around))
        .layer(axum::middleware::from_fn(unread_body::discard_or_close))
        .with_state(app);
    Explaining::new(routes)
}

async fn no_route(request: Request) -> ApiError {
    ApiError::new(ErrorCode::RouteNotFound, request::target::no_route(request.uri().path()))
}

/// The request's id: the caller's if it is usable, else a new one.
fn request_id(request: &Request) -> String {
    let given = request.headers().get(header::REQUEST_ID).and_then(|value| value.to_str().ok());
    match given {
        Some(id) if !id.is_empty() && id.len() <= 128 && id.bytes().all(|b| b.is_ascii_graphic()) => {
            id.to_owned()
        }
        Some(_) | None => format!("{:016x}", rand::random::<u64>()),
    }
}

/// What every request passes through: its id, its span, its count, and the headers that every answer has.
async fn around(State(app): State<Arc<App>>, mut request: Request, next: Next) -> Response {
    let began = std::time::Instant::now();
    let id = request_id(&request);
    let id_header = HeaderValue::from_str(&id).expect("a request id is visible ASCII");
    request.headers_mut().insert(header::REQUEST_ID, id_header.clone());
    let method = request.method().clone();
    let matched = request.extensions().get::<axum::extract::MatchedPath>().cloned();
    let route = matched.as_ref().map_or("unmatched", axum::extract::MatchedPath::as_str);
    // Whoever wants to follow requests in the log asks for debug; nobody else pays for it.
    let span =
        tracing::debug_span!("request", request_id = %id, node = %app.node_id, method = %method, route);
    let in_flight = app.metrics.request_began();
    let mut response = if is_for_another(&app, &request) {
        error::no_leader(
            "the request was forwarded to a different node that previously had this address; nothing was \
             changed",
        )
        .into_response()
    } else if app.drain.is_closed() && !route.starts_with("/v1/cluster") {
        error::closed(&app.drain).into_response()
    } else {
        app.admission.admit(request, route, next).instrument(span.clone()).await
    };
    drop(in_flight);
    if is_plain_refusal(&response) {
        response = ApiError::new(ErrorCode::InvalidName, "the percent-decoded path is not valid UTF-8")
            .into_response();
    }
    let headers = response.headers_mut();
    headers.insert(header::REQUEST_ID, id_header);
    if !headers.contains_key(header::SERVED_BY) {
        headers.insert(header::SERVED_BY, app.signature.served_by.clone());
    }
    if let Some(cluster) = app.signature.cluster(&app.data) {
        headers.insert(header::CLUSTER_ID, cluster);
    }
    if !headers.contains_key(header::REVISION) {
        headers.insert(header::REVISION, HeaderValue::from(app.raft.applied().revision.as_u64()));
    }
    dispatch::close_if_unavailable(&app, &mut response);
    let status = response.status().as_u16();
    span.in_scope(|| tracing::debug!(status, elapsed_ms = began.elapsed().as_millis(), "request completed"));
    app.metrics.request_ended(RequestLabels::new(method.as_str(), route, status), began.elapsed());
    response
}

/// Whether another node passed the request on to a third one.
fn is_for_another(app: &App, request: &Request) -> bool {
    request.headers().get(header::FORWARDED_TO).is_some_and(|meant| *meant != app.signature.served_by)
}

/// Whether the router refused the path before a handler saw it: it says so in plain text.
fn is_plain_refusal(response: &Response) -> bool {
    let content_type = response.headers().get(axum::http::header::CONTENT_TYPE);
    response.status() == StatusCode::BAD_REQUEST
        && content_type.is_some_and(|value| value.as_bytes().starts_with(b"text/plain"))
}
