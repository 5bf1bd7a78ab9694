//! Where a request is carried out: here when this node leads, on the leader otherwise, sent on once and never twice.
//!
//! ```text
//!   client ──► any node ──(leads?)──► serve
//!                  └──────► leader ──► serve        one hop, marked by Holdfast-Forwarded
//! ```
//!
//! The request names the leader that it is meant for: an address may have gone to another node, even to one that leads another
//! cluster, and that one must not carry it out.
//!
//! The node that took the request from the client keeps it through a change of leader: it sends it again after a
//! certain 503, and after a lost answer only when the request replays by id or key. It never sends on what it cannot
//! take back. When it hears no leader, it goes once to the one that gossip names.
//!
//! An isolated node keeps no request: it ends those in flight and does not wait for a leader, so that the
//! client can try another node.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use holdfast_api::{ErrorCode, header};
use holdfast_core::{LeaderId, NodeId};
use holdfast_raft::{ProposeError, ReadError, Status};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Body as _;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::App;
use crate::error::{self, ApiError};
use crate::leader_client::SendError;
use crate::request::Context;

/// How long a request waits for a leader before it is refused: longer than an election, shorter than a client's patience.
const LEADER_PATIENCE: Duration = Duration::from_millis(5_000);
/// How long a request that replays is repeated. Half of the bound within which an ended id may be forgotten
/// (`limits::TOMBSTONE_MS_MIN`), less what the last attempt may take.
const REPLAY_PATIENCE: Duration = Duration::from_millis(20_000);
/// How long one attempt may take, besides the wait that the request asks for.
const ATTEMPT_PATIENCE: Duration = Duration::from_millis(10_000);
/// How long a deposed leader may take to respond to a request that cannot be repeated. After a leadership
/// transfer it usually does.
const DEPOSED_LEADER_TIMEOUT: Duration = Duration::from_millis(1_000);
/// The pause before a failed request is sent again, unless the leader changes meanwhile.
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// The pause doubles up to this: thousands may wait for the same leader.
const PAUSE_MAX: Duration = Duration::from_millis(400);
const NO_RESPONSE: &str = "the request was forwarded to the leader, but no response arrived";
/// The headers of a request that reach the leader.
const PASSED_ON: [&str; 8] = [
    "authorization",
    "content-type",
    "if-match",
    "if-none-match",
    header::GUARD,
    header::MANAGED_BY,
    header::IDEMPOTENCY_KEY,
    header::REQUEST_ID,
];

/// Another node that leads.
#[derive(Debug)]
pub(super) struct Leader {
    /// Which one.
    pub(super) node: NodeId,
    /// Where its API is, as the membership has it.
    pub(super) api: String,
}

/// A request as the leader would get it.
pub(crate) struct Call<'a> {
    /// What the client sent.
    pub(crate) context: &'a Context,
    /// The method, `PUT` for a `POST` whose id this node chose.
    pub(crate) method: Method,
    /// Path and query.
    pub target: String,
    /// The body of an attempt that begins at the given instant.
    pub body: &'a (dyn Fn(Instant) -> Bytes + Send + Sync),
    /// How long the request wants to be held.
    pub wait: Duration,
    /// Whether repeating it is harmless.
    pub(crate) replays: bool,
}

impl<'a> Call<'a> {
    /// The call of a request that is passed on as it came.
    pub(crate) fn same(
        context: &'a Context,
        body: &'a (dyn Fn(Instant) -> Bytes + Send + Sync),
        replays: bool,
    ) -> Self {
        let target = context.uri.path_and_query().map_or_else(|| "/".to_owned(), ToString::to_string);
        Self { context, method: context.method.clone(), target, body, wait: Duration::ZERO, replays }
    }
}

/// Returns the context for a request that this node makes on the client's behalf.
pub(super) fn without_conditions(context: &Context) -> Context {
    let mut headers = HeaderMap::new();
    for name in ["authorization", "request-id"] {
        if let Some(value) = context.headers.get(name) {
            headers.insert(name, value.clone());
        }
    }
    Context { headers, ..context.clone() }
}

/// Carries a request out, here or on the leader.
#[expect(clippy::wildcard_enum_match_arm, reason = "every other code is the final response")]
pub(crate) async fn dispatch<F, Fut>(app: &App, call: Call<'_>, serve: F) -> Result<Response, ApiError>
where
    F: Fn() -> Fut,
    Fut: Future<Output = Result<Response, ApiError>>,
{
    let began = Instant::now();
    let mut status = app.raft.watch_status();
    let mut lost_answer = None;
    let mut pause = PAUSE_MIN;
    let mut may_ask_around = true;
    loop {
        let now = status.borrow_and_update().clone();
        if let Some(failure) = stands_still(app) {
            return Err(lost_answer.unwrap_or(failure));
        }
        let attempt = if now.leading.is_some() {
            tokio::select! {
                biased;
                response = serve() => response,
                () = becomes_isolated(app) => Err(if call.method.is_safe() {
                    error::from_read(ReadError::NoQuorum)
                } else {
                    error::outcome_unknown("the leader lost contact with a quorum during the request", call.replays)
                }),
            }
        } else if call.context.forwarded {
            return Err(error::no_leader("this node is not the leader; nothing was changed"));
        } else {
            let leader = match app.heard_leader(&now) {
                None => Box::pin(app.leader_by_hearsay(&now, &mut may_ask_around)).await,
                heard => heard,
            };
            match leader {
                // Boxed, so that requests that are served here need no room for what a client does.
                Some(leader) => Box::pin(forward(app, &call, &leader, now.term, lost_answer.is_some())).await,
                None if now.membership.members.is_empty() => return Err(error::not_bootstrapped()),
                None => Err(error::no_leader("the cluster currently has no leader; nothing was changed")),
            }
        };
        let failure = match attempt {
            Ok(response) => return Ok(response),
            Err(failure) => failure,
        };
        if call.context.forwarded {
            return Err(failure);
        }
        let patience = match failure.code() {
            // An earlier attempt may have been carried out, whatever the last one says.
            ErrorCode::NoLeader | ErrorCode::ShuttingDown | ErrorCode::OutcomeUnknown
                if is_out_of_service(app) =>
            {
                return Err(lost_answer.unwrap_or(failure));
            }
            ErrorCode::NoLeader | ErrorCode::ShuttingDown => LEADER_PATIENCE,
            ErrorCode::OutcomeUnknown if call.replays => {
                lost_answer = Some(error::outcome_unknown(failure.0.detail.clone(), true));
                REPLAY_PATIENCE
            }
            // It says nothing of an attempt that was under way before. One that never was goes back to its client.
            ErrorCode::Overloaded if lost_answer.is_some() && failure.0.retryable => REPLAY_PATIENCE,
            ErrorCode::DiskReserve if lost_answer.is_some() => REPLAY_PATIENCE,
            _ => return Err(failure),
        };
        let may_repeat = || began.elapsed() < call.wait + patience;
        let news = call.context.pass.outside(wait_for_news(&mut status, pause));
        let leader_changed = if may_repeat() { news.await.ok() } else { None };
        let Some(leader_changed) = leader_changed.filter(|_| may_repeat()) else {
            return Err(lost_answer.unwrap_or(failure));
        };
        // Another leader is asked at once, and again soon: it may not serve yet.
        pause = if leader_changed { PAUSE_MIN } else { PAUSE_MAX.min(pause * 2) };
    }
}

/// Whether clients are better off on another node.
fn is_out_of_service(app: &App) -> bool {
    app.drain.is_closed() || app.drain.is_isolated()
}

/// Closes the connection after the response if this node cannot serve. Behind a load balancer, a client that
/// keeps its connection never reaches another node.
pub(super) fn close_if_unavailable(app: &App, response: &mut Response) {
    if response.status() == StatusCode::SERVICE_UNAVAILABLE || is_out_of_service(app) {
        response.headers_mut().insert(http::header::CONNECTION, HeaderValue::from_static("close"));
    }
}

/// Resolves when the node becomes isolated. An attempt that starts on an isolated node has found a leader
/// after all, so it is left alone.
async fn becomes_isolated(app: &App) {
    if app.drain.is_isolated() {
        std::future::pending::<()>().await;
    }
    app.drain.isolated().await;
}

/// Why nothing can be carried out here, when waiting for it would not help.
fn stands_still(app: &App) -> Option<ApiError> {
    if app.raft.is_removed() {
        return Some(error::no_leader(error::REMOVED));
    }
    app.raft.has_lost_quorum().then(|| error::from_propose(ProposeError::NoQuorum, false))
}

/// Waits for the leader to change, at most for a pause: the failure may also have been a broken connection.
async fn wait_for_news(status: &mut watch::Receiver<Arc<Status>>, pause: Duration) -> bool {
    let before = leadership(status);
    let changed = status.wait_for(|now| (now.leader, now.leading) != before);
    // Either way the caller looks again; a closed channel means that the node ends.
    tokio::time::timeout(pause, changed).await.is_ok()
}

/// Who leads, in one look. A second look while the first one lasts would wait for a writer that waits for the first: both
/// for ever, and with them everybody who wants to know.
fn leadership(status: &watch::Receiver<Arc<Status>>) -> (Option<NodeId>, Option<LeaderId>) {
    let now = status.borrow();
    (now.leader, now.leading)
}

/// Sends the request to the leader of `term`, once, and waits for as long as a response can be expected.
async fn forward(
    app: &App,
    call: &Call<'_>,
    leader: &Leader,
    term: u64,
    repeats: bool,
) -> Result<Response, ApiError> {
    if !call.wait.is_zero() {
        call.context.pass.leave();
    }
    let deposed = async {
        let mut status = app.raft.watch_status();
        // A closed channel means that the node ends.
        drop(status.wait_for(|now| term < now.term && now.leader.is_some()).await);
        if !call.replays {
            tokio::time::sleep(DEPOSED_LEADER_TIMEOUT).await;
        }
    };
    let detail = tokio::select! {
        biased;
        response = exchange(app, call, leader, repeats) => return response,
        () = becomes_isolated(app) => "this node lost contact with the leader during the request",
        () = deposed => "the leader changed during the request",
        () = tokio::time::sleep(call.wait + ATTEMPT_PATIENCE) => NO_RESPONSE,
        () = app.drain.closing(), if !call.wait.is_zero() => "this node is going out of service",
    };
    Err(error::outcome_unknown(detail, call.replays))
}

/// Sends the request and reads the response. A response that does not settle the request is an error.
async fn exchange(app: &App, call: &Call<'_>, leader: &Leader, repeats: bool) -> Result<Response, ApiError> {
    let request = build(app, call, leader)?;
    let only_reads = request.method() == Method::GET;
    let (head, body) = match app.send_to(leader, request).await {
        Ok(response) => response.into_parts(),
        Err(SendError::NotSent) => {
            return Err(error::no_leader("cannot connect to the leader; nothing was changed"));
        }
        Err(SendError::NoResponse) => return Err(error::outcome_unknown(NO_RESPONSE, call.replays)),
    };
    if only_reads && let Some(bytes) = body.size_hint().exact() {
        call.context.pass.reserve_answer(bytes).await?;
    }
    let Ok(body) = body.collect().await.map(|body| body.to_bytes()) else {
        return Err(error::outcome_unknown("the response from the leader was interrupted", call.replays));
    };
    let undecided = head.status == StatusCode::SERVICE_UNAVAILABLE
        || head.status == StatusCode::GATEWAY_TIMEOUT
        || (repeats
            && [StatusCode::TOO_MANY_REQUESTS, StatusCode::INSUFFICIENT_STORAGE].contains(&head.status));
    if undecided && let Ok(problem) = serde_json::from_slice::<holdfast_api::Problem>(&body) {
        return Err(problem.into());
    }
    let mut response = Response::new(Body::from(body));
    *response.status_mut() = head.status;
    for (name, value) in &head.headers {
        if !is_of_the_connection(name) {
            response.headers_mut().append(name, value.clone());
        }
    }
    Ok(response)
}

fn build(app: &App, call: &Call<'_>, leader: &Leader) -> Result<Request<Bytes>, ApiError> {
    // The router drops the body of a response to HEAD after it has taken its length, as on the leader.
    let method = if call.method == Method::HEAD { Method::GET } else { call.method.clone() };
    let mut request = Request::builder()
        .method(method)
        .uri(&call.target)
        .header(header::FORWARDED, id_header(app.node_id))
        .header(header::FORWARDED_TO, id_header(leader.node));
    for name in PASSED_ON {
        // Also a second one, which the leader refuses.
        for value in call.context.headers.get_all(name) {
            request = request.header(name, value.clone());
        }
    }
    request.body((call.body)(Instant::now())).map_err(|failure| {
        error::no_leader(format!("cannot forward the request to the leader at {}: {failure}", leader.api))
    })
}

fn id_header(node: NodeId) -> HeaderValue {
    HeaderValue::from_str(&node.to_string()).expect("hex digits are ASCII")
}

/// Headers that belong to the connection to the leader, not to the answer.
fn is_of_the_connection(name: &HeaderName) -> bool {
    matches!(name.as_str(), "connection" | "keep-alive" | "transfer-encoding" | "content-length" | "date")
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::mpsc;
    use std::time::Duration;

    use holdfast_core::NodeId;
    use holdfast_raft::Status;
    use tokio::sync::watch;

    use super::leadership;

    /// Looks enough for a writer to come between the parts of one, if it had any.
    const LOOKS: u64 = 200_000;

    fn status(term: u64) -> Arc<Status> {
        Arc::new(Status { term, ..Status::initial(NodeId::new(1).unwrap()) })
    }

    #[test]
    fn who_leads_can_be_asked_while_it_changes() {
        let (sender, receiver) = watch::channel(status(0));
        let (done, all_done) = mpsc::channel();
        let told = done.clone();
        std::thread::spawn(move || {
            (1..=LOOKS).for_each(|term| drop(sender.send_replace(status(term))));
            told.send(()).unwrap();
        });
        std::thread::spawn(move || {
            (0..LOOKS).for_each(|_| assert_eq!(leadership(&receiver), (None, None)));
            done.send(()).unwrap();
        });
        for _ in 0..2 {
            all_done.recv_timeout(Duration::from_secs(60)).expect("reader and writer wait for each other");
        }
    }
}
