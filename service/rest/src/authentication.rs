//! Identifies the caller of a request, before it is admitted and before its body is read.

use axum::extract::Request;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use holdfast_api::{ErrorCode, path};
use holdfast_core::access::Actor;
use holdfast_node::auth::{Authenticated, Credentials};
use holdfast_node::front_end::ClientConnection;
use holdfast_node::service::{Account, Service};
use holdfast_runtime::tls::Tls;
use http::header::{AUTHORIZATION, CONNECTION, HOST};
use http::uri::Authority;
use http::{HeaderMap, HeaderValue, StatusCode};

use crate::access::hint;
use crate::error::ApiError;
use crate::{App, admission, respond};

/// The caller of a request that may go on to admission.
pub(crate) struct Identified {
    pub(crate) caller: Authenticated,
    /// The account whose share of the node the request uses.
    pub(crate) account: Option<Account>,
}

/// Returns whether a route needs no credential. Any other path needs one, even if no route matches it.
pub(crate) fn is_public(route: &str) -> bool {
    // A successor's notice has its secret in its body.
    matches!(route.split('/').nth(1), Some("errors" | "docs" | "openapi.json"))
        || route == path::CLUSTER_REPLACED
}

/// Authenticates a request, and then admits and handles it.
pub(super) async fn handle(app: &App, mut request: Box<Request>, route: &str, next: Next) -> Response {
    let tls = app.service.tls();
    let is_enforced = tls.is_some_and(|tls| tls.mode().is_enforced());
    let connection: ClientConnection = request.extensions().get().cloned().unwrap_or_default();
    if let Some(tls) = tls.filter(|_| is_enforced && !connection.is_tls()) {
        return closing(requires_tls("this node", tls, request.headers()).into_response());
    }
    let response = match identify(&app.service, request.headers_mut(), &connection, route).await {
        Err(error) => error.into_response(),
        Ok(identified) => {
            let subject = identified.caller.requester.subject().cloned();
            let response = admission::admit(app, identified, &connection, request, route, next).await;
            match subject.filter(|_| response.status() == StatusCode::FORBIDDEN) {
                Some(subject) => Box::pin(hint::add(&app.service, &subject, response)).await,
                None => response,
            }
        }
    };
    if is_enforced && response.status() == StatusCode::UNAUTHORIZED { closing(response) } else { response }
}

pub(crate) async fn identify(
    service: &Service,
    headers: &mut HeaderMap,
    connection: &ClientConnection,
    route: &str,
) -> Result<Identified, ApiError> {
    let mode = service.tls().map(Tls::mode).unwrap_or_default();
    if is_public(route) {
        // All callers of these routes together get the share of one account.
        let account = mode.is_enforced().then(Account::anonymous);
        return Ok(Identified { caller: Authenticated::anonymous(), account });
    }
    if headers.contains_key(AUTHORIZATION) {
        for (_, value) in headers.iter_mut().filter(|(name, _)| *name == AUTHORIZATION) {
            value.set_sensitive(true);
        }
    }
    let credentials = Credentials {
        bearer: bearer(headers, mode.is_secure()),
        certificate: connection.certificate(),
        is_tls: connection.is_tls(),
        address: Some(connection.address()),
    };
    let request_id = headers.get(respond::REQUEST_ID).and_then(|id| id.to_str().ok());
    let caller = service.auth().authenticate(credentials, request_id).await?;
    if !mode.is_secure() {
        return Ok(Identified { caller, account: None });
    }
    if caller.requester.actor != Actor::Anonymous {
        connection.mark_identified();
    }
    Ok(Identified { account: service.account(&caller.requester), caller })
}

/// Returns the bearer token (RFC 6750). Other schemes are ignored, because a proxy may have added its own credentials.
///
/// A token that is missing after its scheme, or that is not the only credential, counts as none in mode `open`. In the
/// secure modes it counts as an invalid one, so that the request does not fall back to a client certificate.
fn bearer(headers: &HeaderMap, is_secure: bool) -> Option<&[u8]> {
    let values = headers.get_all(AUTHORIZATION);
    let (scheme, rest) = values.iter().find_map(|value| {
        value.as_bytes().split_first_chunk::<6>().filter(|(scheme, _)| scheme.eq_ignore_ascii_case(b"Bearer"))
    })?;
    if rest.starts_with(b" ") && values.iter().nth(1).is_none() {
        return Some(rest.trim_ascii());
    }
    is_secure.then_some(&scheme[..0])
}

/// Returns the error for plain HTTP, with the address to use instead.
pub(crate) fn requires_tls(what: &str, tls: &Tls, headers: &HeaderMap) -> ApiError {
    let host = headers.get(HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
    let host = host.as_ref().map(Authority::as_str).filter(|host| !host.contains('@')).unwrap_or(tls.name());
    ApiError::new(
        ErrorCode::Forbidden,
        format!("{what} requires TLS: use https://{host}; nothing was changed"),
    )
    .with_cause(Some("tls-required"))
}

/// Makes a response the last one of its connection.
pub(crate) fn closing(mut response: Response) -> Response {
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    response
}

#[cfg(test)]
mod tests {
    use super::{AUTHORIZATION, HeaderMap, HeaderValue, bearer, is_public};

    #[test]
    fn a_malformed_bearer_token_is_invalid_in_the_secure_modes_and_absent_otherwise() {
        for (sent, open, secure) in [
            (&[][..], None, None),
            (&["Basic eA=="], None, None),
            (&["bearer  abc "], Some("abc"), Some("abc")),
            (&["Bearer"], None, Some("")),
            (&["Bearer\tabc"], None, Some("")),
            (&["Bearer a", "Bearer a"], None, Some("")),
            (&["Basic eA==", "Bearer a"], None, Some("")),
        ] {
            let mut headers = HeaderMap::new();
            for value in sent {
                headers.append(AUTHORIZATION, HeaderValue::from_static(value));
            }
            assert_eq!(bearer(&headers, false), open.map(str::as_bytes), "{sent:?}");
            assert_eq!(bearer(&headers, true), secure.map(str::as_bytes), "{sent:?}");
        }
    }

    #[test]
    fn only_the_documentation_and_the_notice_of_a_successor_are_public() {
        for (route, _) in crate::router::routes().into_iter().chain(crate::access::routes()) {
            assert_eq!(
                is_public(&route),
                !route.starts_with("/v1/") || route == "/v1/cluster/replaced",
                "{route}"
            );
        }
        assert!(!is_public("unmatched"));
    }
}
