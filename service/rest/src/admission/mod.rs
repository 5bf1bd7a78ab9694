//! Applies the node's admission limits to HTTP: states the priority of each request, and counts large bodies and responses.

mod body;

use std::sync::Arc;

use axum::body::HttpBody as _;
use axum::extract::Request;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use holdfast_api::{header, path};
use holdfast_node::front_end::{ClientConnection, OverflowConnection};
use holdfast_node::service::{Admission, Demand, Limit, Permit, Priority, SMALL_BYTES_MAX, ServiceError};
use http::Method;

use crate::authentication::{Identified, closing, is_public};
use crate::connection::OVERFLOW_TIMEOUT;
use crate::error::ApiError;
use crate::request::{Admitted, BATCH_BODY_BYTES_MAX, TXN_BODY_BYTES_MAX, conditions, idempotency};
use crate::respond::{self, node_header};
use crate::{App, browser};

fn priority(method: &Method, route: &str) -> Priority {
    match *method {
        Method::DELETE if route == "/v1/sessions/{session}" || route.ends_with("/{claim}") => {
            Priority::Exempt
        }
        Method::POST if route.ends_with("/keepalive") => Priority::Exempt,
        // A caller without a credential must not use the room of administrators.
        _ if is_public(route) => Priority::Normal,
        _ if route.ends_with("/force-release")
            || route.ends_with("/force-end")
            || route.ends_with("/holds/{lock}")
            || route.starts_with("/v1/cluster") =>
        {
            Priority::Admin
        }
        // Access can be withdrawn under any load.
        _ if route.starts_with("/v1/access/")
            && ![path::ACCESS_SELF, path::ACCESS_CHECK].contains(&route) =>
        {
            Priority::Admin
        }
        _ => Priority::Normal,
    }
}

/// Returns whether a route acts on one lock, election, lock set or session, with little work and a small body.
fn is_for_locks(route: &str) -> bool {
    match route.strip_prefix("/v1/namespaces/{namespace}/") {
        Some(rest) => {
            ["locks/", "holds/", "elections/", "lock-sets/"].iter().any(|kind| rest.starts_with(kind))
        }
        None => route.starts_with("/v1/sessions/") || route == path::KEEPALIVES,
    }
}

/// Returns whether requests of a route, with its method in lower case, are admitted regardless of load.
pub(super) fn is_exempt(method: &str, route: &str) -> bool {
    method.to_uppercase().parse().is_ok_and(|method| priority(&method, route) == Priority::Exempt)
}

/// Returns the bytes that a request will buffer, or `None` for a chunked body, which is charged as it arrives.
fn body_bytes(request: &Request, priority: Priority) -> Option<usize> {
    let is_batch = request.method() == Method::POST
        && ["/batch", "/znodes"].iter().any(|end| request.uri().path().ends_with(end));
    let bytes_max = if is_batch { BATCH_BODY_BYTES_MAX } else { TXN_BODY_BYTES_MAX };
    match request.body().size_hint().exact().map(usize::try_from) {
        // These routes read no body.
        _ if priority == Priority::Exempt => Some(0),
        Some(Ok(bytes)) if bytes <= bytes_max => Some(bytes),
        // It is rejected for its size, and never buffered.
        Some(_) => Some(0),
        None => None,
    }
}

/// Handles a request if the node has capacity for it, and rejects it otherwise.
pub(super) async fn admit(
    app: &App,
    identified: Identified,
    connection: &ClientConnection,
    request: Box<Request>,
    route: &str,
    next: Next,
) -> Response {
    let admission = app.service.admission();
    let priority = priority(request.method(), route);
    let is_overflow = request.extensions().get::<OverflowConnection>().is_some();
    let shared = if is_overflow { Ok(()) } else { share_connection(app, &identified, connection, route) };
    // A connection beyond a limit gets one request, and only an urgent one.
    let is_excess = is_overflow || shared.is_err();
    if is_excess && priority == Priority::Normal {
        let error = shared.err().unwrap_or_else(|| admission.reject(Limit::Connections));
        return closing(ApiError::from(error).into_response());
    }
    // Sessions are also created by a `POST` to their list.
    let is_for_locks = is_for_locks(route) || (route == "/v1/sessions" && request.method() == Method::POST);
    if is_overflow && route.ends_with("/keepalive") && request.body().is_end_stream() {
        connection.activity().protect();
    }
    let may_hold = is_for_locks && !request.method().is_safe();
    let response = handle(app, identified, request, route, (priority, is_for_locks), is_excess, next)
        .await
        .into_response();
    if response.status().is_success() && (route.ends_with("/watch") || route.ends_with("/events")) {
        connection.activity().mark_streaming();
    }
    if may_hold && response.status().is_success() {
        connection.activity().protect();
    }
    if is_excess { closing(response) } else { response }
}

/// Counts a connection against the account of its first authenticated request.
fn share_connection(
    app: &App,
    identified: &Identified,
    connection: &ClientConnection,
    route: &str,
) -> Result<(), ServiceError> {
    if let Some(account) = &identified.account
        && connection.share().get().is_none()
        && !is_public(route)
    {
        let share = app.service.admission().share_connection(account, app.connections.max())?;
        connection.share().get_or_init(|| share);
    }
    Ok(())
}

async fn handle(
    app: &App,
    Identified { caller, account }: Identified,
    mut request: Box<Request>,
    route: &str,
    (priority, is_for_locks): (Priority, bool),
    is_excess: bool,
    next: Next,
) -> Result<Response, ApiError> {
    let admission = app.service.admission();
    let body_bytes = body_bytes(&request, priority);
    let demand = Demand::new(priority, body_bytes.unwrap_or(0)).for_locks(is_for_locks);
    let permit = Arc::new(admission.admit_demand(account.as_ref(), demand).await?);
    // The loss of a response to keepalives is harmless too.
    let only_reads = request.method().is_safe() || route == path::KEEPALIVES;
    let wants_leader = wants_leader_address(request.headers());
    let admitted = Admitted::new(&request, caller, Arc::clone(&permit));
    request.extensions_mut().insert(admitted.clone());
    if body_bytes.is_none() {
        *request = request.map(|chunked| body::metered(chunked, Arc::clone(&permit)));
    }
    if is_excess {
        *request = request.map(|sent| body::within(sent, OVERFLOW_TIMEOUT));
    }
    let checked = match browser::check(app.service.config().hosts, &request) {
        Ok(()) => conditions::reject_unsupported(&mut request, route).await,
        forbidden => forbidden,
    };
    let checked = match (checked, crate::succession::guard_cluster(request.headers())) {
        // Boxed, so that other requests need no memory for this case.
        (Ok(()), Some(cluster)) => Box::pin(app.service.check_guard_cluster(&admitted.caller, &cluster))
            .await
            .map_err(ApiError::from),
        (checked, _) => checked,
    };
    let prepared = match checked {
        Ok(()) => idempotency::register_key(&app.service, &admitted.caller, &mut request, route).await,
        rejected => rejected,
    };
    let mut response = match prepared {
        Ok(()) => next.run(*request).await,
        Err(error) => error.into_response(),
    };
    browser::sandbox(response.headers_mut());
    if permit.is_body_rejected() {
        // The handler could not read the body, so it did nothing.
        return Err(admission.reject(Limit::Bodies).into());
    }
    if let Some((leader, revision)) = admitted.caller.served_by() {
        response.headers_mut().insert(respond::SERVED_BY, node_header(leader));
        response.headers_mut().entry(respond::REVISION).or_insert_with(|| revision.as_u64().into());
        if wants_leader && let Some(Ok(address)) = app.service.api_address(leader).map(TryInto::try_into) {
            response.headers_mut().insert(header::LEADER_ADDRESS, address);
        }
    }
    count_response(admission, &permit, response, only_reads).await
}

/// Returns whether a client asks for the leader's address, and would not bypass an HTTP proxy with it.
fn wants_leader_address(headers: &http::HeaderMap) -> bool {
    let is_of_proxy =
        |name: &str| name.starts_with("x-forwarded-") || matches!(name, "forwarded" | "via" | "x-real-ip");
    headers.get(respond::PREFER).is_some_and(|value| value == "leader-address")
        && !headers.keys().any(|name| is_of_proxy(name.as_str()))
}

/// Counts a large response until its client has read it. Without capacity, it is dropped if its request changed nothing.
async fn count_response(
    admission: &Admission,
    permit: &Permit,
    response: Response,
    only_reads: bool,
) -> Result<Response, ApiError> {
    let bytes = response.body().size_hint().exact().and_then(|bytes| usize::try_from(bytes).ok());
    let Some(bytes) = bytes.filter(|bytes| *bytes > SMALL_BYTES_MAX) else { return Ok(response) };
    let charge = match permit.charge_response(bytes) {
        Some(charge) => Some(charge),
        // The scan permits bound the responses that wait like this.
        None if permit.has_scan() => Some(Box::pin(permit.take_response(bytes)).await?),
        None if only_reads || response.status().is_client_error() => {
            return Err(admission.reject(Limit::Responses).into());
        }
        // The client must learn the result of a write.
        None => permit.take_result(),
    };
    Ok(match charge {
        Some(charge) => response.map(|whole| body::sliced(whole, charge)),
        None => response,
    })
}

#[cfg(test)]
mod admission_test;
