//! The routes of the REST API, and the middleware that every request passes through.

use std::sync::Arc;

use crate::{config_releases, secrets};
use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{MethodRouter, get, post, put};
use holdfast_api::ErrorCode;
use holdfast_api::claims::ContestKind;
use holdfast_core::NodeId;
use holdfast_node::front_end::OfCluster;
use holdfast_node::metrics::RequestLabels;
use holdfast_node::service::Service;
use holdfast_runtime::seeded_bugs::{SeededBug, active};
use tracing::Instrument;

use crate::error::{self, ApiError};
use crate::explain::Explaining;
use crate::respond::{self, hex_header, node_header};
use crate::unread_body::UnreadBody;
use crate::{
    App, access, authentication, backup, claims, cluster, config, console, elections, history, lock_sets,
    locks, namespaces, openapi, pages, prefix, request, retention, schemas, sessions, succession, txn, watch,
};

/// The predecessors that a response names. Each adds to the size of every response.
const REPLACES_MAX: usize = 8;

/// The header values that name this node and its cluster, built once.
pub(crate) struct NodeHeaders {
    served_by: HeaderValue,
    cluster: OfCluster<ClusterHeaders>,
}

#[derive(Clone)]
struct ClusterHeaders {
    id: HeaderValue,
    replaces: Option<HeaderValue>,
}

impl NodeHeaders {
    pub(crate) fn of(node: NodeId) -> Self {
        Self { served_by: node_header(node), cluster: OfCluster::default() }
    }

    fn cluster(&self, service: &Service) -> Option<ClusterHeaders> {
        self.cluster.get(service, |id, lineage| {
            let replaces = Vec::from_iter(lineage.succession.replaced_names().take(REPLACES_MAX)).join(", ");
            let is_sent = !replaces.is_empty() && !active(SeededBug::PredecessorsHidden);
            ClusterHeaders {
                id: HeaderValue::from_str(id).unwrap_or(HeaderValue::from_static("")),
                replaces: HeaderValue::from_str(&replaces).ok().filter(|_| is_sent),
            }
        })
    }
}

/// The routes that every access mode has. They are a list, because a router cannot enumerate its routes.
pub(crate) fn routes() -> Vec<(String, MethodRouter<Arc<App>>)> {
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
        at("/v1/sessions/{session}/force-end", post(sessions::force_end)),
        at(holdfast_api::path::KEEPALIVES, post(sessions::keepalives)),
        at("/v1/sessions/{session}/events", get(watch::session)),
        at(&format!("{namespace}/locks"), get(locks::list)),
        at(&format!("{namespace}/etcd-locks"), get(locks::list_etcd)),
        at(lock, get(locks::get)),
        at(&format!("{lock}/force-release"), post(locks::force_release)),
        at(&format!("{lock}/events"), watch::contest(ContestKind::Lock)),
        at(&format!("{lock}/claims"), claims::all(ContestKind::Lock)),
        at(&format!("{lock}/claims/{{claim}}"), claims::one(ContestKind::Lock)),
        at(&format!("{lock}/claims/{{claim}}/hold"), post(claims::hold)),
        at(&format!("{lock}/claims/{{claim}}/downgrade"), post(claims::downgrade)),
        at(&format!("{namespace}/holds/{{lock}}"), post(locks::close)),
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
        at(&format!("{namespace}/batch"), post(prefix::batch)),
        at(&format!("{namespace}/prefix"), axum::routing::delete(prefix::delete)),
        at(&format!("{namespace}/prefix/history"), get(prefix::history)),
        at(&format!("{namespace}/prefix/diff"), get(prefix::diff)),
        at(&format!("{namespace}/prefix/rollback"), post(prefix::rollback)),
        at(&format!("{namespace}/schema"), get(schemas::get).put(schemas::put).delete(schemas::delete)),
        at(&format!("{namespace}/schemas"), get(schemas::list)),
        at(&format!("{namespace}/releases"), get(config_releases::list).post(config_releases::create)),
        at(&format!("{namespace}/release"), get(config_releases::get).delete(config_releases::delete)),
        at(&format!("{namespace}/rollout"), get(config_releases::status).post(config_releases::roll_out)),
        at(&format!("{namespace}/consumers"), post(config_releases::report)),
        at(&format!("{namespace}/secrets"), get(secrets::list).post(secrets::mark)),
        at(&format!("{namespace}/znodes"), post(crate::znodes::import)),
        at(&format!("{namespace}/erase"), post(retention::erase)),
        at(
            &format!("{namespace}/retention"),
            get(retention::get).post(retention::set).delete(retention::reset),
        ),
        at("/v1/cluster/retention", get(retention::get).post(retention::set)),
        at("/v1/cluster", get(cluster::status)),
        at("/v1/cluster/gossip", get(cluster::gossip)),
        at("/v1/cluster/bootstrap", post(cluster::bootstrap)),
        at("/v1/cluster/members", post(cluster::add)),
        at("/v1/cluster/members/{id}", axum::routing::delete(cluster::remove)),
        at("/v1/cluster/members/{id}/address", put(cluster::set_address)),
        at("/v1/cluster/members/{id}/promote", post(cluster::promote)),
        at("/v1/cluster/members/{id}/rebuild", post(cluster::rebuild)),
        at("/v1/cluster/level", get(cluster::level).post(cluster::raise_level)),
        at("/v1/cluster/encryption", get(cluster::encryption)),
        at("/v1/cluster/state", post(crate::operating::change)),
        at("/v1/cluster/succession", get(succession::get).post(succession::hand_over)),
        at("/v1/cluster/switchover", post(succession::switch_over)),
        at("/v1/cluster/replaced", post(succession::replaced)),
        at("/v1/cluster/join", post(succession::join)),
        at("/v1/cluster/revision", post(crate::operating::raise_revision)),
        at("/v1/cluster/transfer-leader", post(cluster::transfer)),
        at("/v1/cluster/snapshot", get(backup::get)),
        at("/v1/cluster/log", get(backup::log)),
        at("/v1/cluster/log/base", get(backup::base)),
        at("/errors", get(pages::to_index)),
        at("/errors/", get(pages::index)),
        at("/errors/{code}", get(pages::show)),
        at("/openapi.json", get(openapi::show)),
        at("/docs", get(openapi::to_page)),
        at("/docs/", get(openapi::index)),
        at("/docs/{file}", get(openapi::file)),
    ]
}

/// Returns the routes with their middleware.
pub(crate) fn router(app: Arc<App>) -> Explaining {
    let of_access = if app.service.tls().is_some() { access::routes() } else { Vec::new() };
    let routes = routes()
        .into_iter()
        .chain(of_access)
        .fold(Router::new(), |router, (path, methods)| router.route(&path, methods));
    let routes = routes
        .merge(app.console.as_ref().map(console::Console::router).unwrap_or_default())
        .fallback(no_route)
        .layer(axum::middleware::from_fn_with_state(Arc::clone(&app), around))
        .with_state(app);
    Explaining::new(routes)
}

async fn no_route(State(app): State<Arc<App>>, request: Request) -> ApiError {
    let path = request.uri().path();
    let mut detail = request::target::no_route(path);
    if path.starts_with("/v1/access/") && app.service.tls().is_none() {
        detail.push_str("; this node has no access control: it runs with `--access open`");
    }
    ApiError::new(ErrorCode::RouteNotFound, detail)
}

/// Returns the request's id: the client's if it is usable, else a new one.
fn request_id(request: &Request) -> HeaderValue {
    let given = request.headers().get(respond::REQUEST_ID).and_then(|value| value.to_str().ok());
    match given {
        Some(id) if !id.is_empty() && id.len() <= 128 && id.bytes().all(|b| b.is_ascii_graphic()) => {
            // A copy, so that the read buffer of the connection can be reused.
            HeaderValue::from_str(id).expect("it is visible ASCII")
        }
        Some(_) | None => hex_header(rand::random()),
    }
}

/// Middleware that gives a request its id, span and metrics, and its response the common headers. The other steps of every
/// request are functions that it calls, because each layer of a router costs several allocations per request.
async fn around(State(app): State<Arc<App>>, request: Request, next: Next) -> Response {
    // Boxed, because every function below would have two copies of it in its future.
    let mut request = Box::new(request);
    let unread = UnreadBody::track(&mut request);
    let began = std::time::Instant::now();
    let id = request_id(&request);
    request.headers_mut().insert(respond::REQUEST_ID, id.clone());
    let method = request.method().clone();
    let matched = request.extensions().get::<axum::extract::MatchedPath>().cloned();
    let route = matched.as_ref().map_or("unmatched", axum::extract::MatchedPath::as_str);
    // At debug level, so that it costs nothing otherwise.
    let span = tracing::debug_span!("request", request_id = %id.to_str().unwrap_or_default(), node = %app.service.node_id(), method = %method, route);
    let in_flight = app.service.metrics().request_began();
    let mut response = if is_known_as_replaced(&app, &request) {
        let detail = "the client has used a cluster that has replaced this one; nothing was changed";
        error::no_leader(detail).with_cause(Some("cluster-replaced")).into_response()
    } else if let Err(closed) = app.service.check_open()
        && !route.starts_with("/v1/cluster")
    {
        ApiError::from(closed).into_response()
    } else if app.console.is_some() && console::is_browser_at_root(&request) {
        Redirect::to("console/").into_response()
    } else if let Some(console) = app.console.as_ref().filter(|_| route.starts_with("/console")) {
        // Boxed, so that other requests need no memory for this case.
        Box::pin(console::handle(&app, console, *request, route, next).instrument(span.clone())).await
    } else {
        authentication::handle(&app, request, route, next).instrument(span.clone()).await
    };
    drop(in_flight);
    if is_router_rejection(&response) {
        response = ApiError::new(ErrorCode::InvalidName, "the percent-decoded path is not valid UTF-8")
            .into_response();
    }
    let headers = response.headers_mut();
    headers.insert(respond::REQUEST_ID, id);
    if !headers.contains_key(respond::SERVED_BY) {
        headers.insert(respond::SERVED_BY, app.headers.served_by.clone());
    }
    if let Some(ClusterHeaders { id, replaces }) = app.headers.cluster(&app.service) {
        headers.insert(respond::CLUSTER_ID, id);
        headers.extend(replaces.map(|replaces| (respond::CLUSTER_REPLACES, replaces)));
    }
    headers
        .extend(app.service.node_state().map(|state| (respond::NODE_STATE, HeaderValue::from_static(state))));
    if !headers.contains_key(respond::REVISION) {
        headers.insert(respond::REVISION, HeaderValue::from(app.service.revision().as_u64()));
    }
    // Behind a load balancer, a client that keeps its connection never reaches another node.
    if response.status() == StatusCode::SERVICE_UNAVAILABLE || app.service.is_out_of_service() {
        response.headers_mut().insert(http::header::CONNECTION, HeaderValue::from_static("close"));
    }
    let status = response.status().as_u16();
    span.in_scope(|| tracing::debug!(status, elapsed_ms = began.elapsed().as_millis(), "request completed"));
    app.service.metrics().request_ended(RequestLabels::new(method.as_str(), route, status), began.elapsed());
    unread.discard_or_close(&mut response).await;
    response
}

/// Returns whether the client lists this node's cluster among those that were replaced.
fn is_known_as_replaced(app: &App, request: &Request) -> bool {
    let Some(listed) = request.headers().get(respond::REPLACED) else { return false };
    let Some(own) = app.headers.cluster(&app.service) else { return false };
    let lineage = app.service.lineage();
    let is_own =
        |name: &str| own.id == name || lineage.succession.is_outranked_by(name, app.service.revision());
    listed.to_str().is_ok_and(|listed| listed.split(',').map(str::trim).any(is_own))
}

/// Returns whether the router rejected the path before a handler saw it, which it does in plain text.
fn is_router_rejection(response: &Response) -> bool {
    let content_type = response.headers().get(axum::http::header::CONTENT_TYPE);
    response.status() == StatusCode::BAD_REQUEST
        && content_type.is_some_and(|value| value.as_bytes().starts_with(b"text/plain"))
}
