//! Serves the web console on the API port, under the same limits as the REST API. Its pages are another crate's.
//!
//! The console's requests differ in two ways. Its cookie counts as a bearer token, here and nowhere else. A request without
//! a valid credential goes on as an anonymous one, which gets the sign-in form.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use holdfast_api::ErrorCode;
use holdfast_core::access::{Actor, Requester};
use holdfast_core::limits;
use holdfast_node::auth::{Authenticated, ProviderSession};
use holdfast_node::front_end::ClientConnection;
use holdfast_node::service::{SMALL_BYTES_MAX, Service};
use http::header::{ACCEPT, AUTHORIZATION, HOST, SET_COOKIE, UPGRADE_INSECURE_REQUESTS};
use http::uri::Authority;
use http::{HeaderMap, HeaderValue, Method};

use crate::authentication::{self, Identified, closing, requires_tls};
use crate::error::ApiError;
use crate::request::{self, Context};
use crate::{App, admission, browser};

/// The largest form. It fits a quarter of the largest value, at six bytes for each line break.
const FORM_BYTES_MAX: usize = 2 * limits::VALUE_BYTES_MAX;
/// The most fields of a form and its query. Each takes far more memory than its text.
const FORM_FIELDS_MAX: usize = 64;
/// A route as which the requests of users who are not signed in are admitted.
const PUBLIC_ROUTE: &str = "/docs";

/// A web console.
#[derive(Clone)]
pub struct Console {
    /// Its routes, at and below `/console`. Each request gets an `Arc<Caller>` as an extension.
    pub routes: Router,
    /// Returns the bearer token in a request's cookie.
    pub token: fn(&Service, &HeaderMap) -> Option<Vec<u8>>,
    /// Returns the sign-in at an identity provider in a request's cookie.
    pub session: fn(&Service, &HeaderMap) -> Option<ProviderSession>,
    /// Returns the `Set-Cookie` header that stores one.
    pub session_cookie: fn(&Service, ProviderSession) -> Option<String>,
}

impl Console {
    /// Returns the routes to merge with those of the REST API.
    pub(crate) fn router(&self) -> Router<Arc<App>> {
        self.routes.clone().route_layer(axum::middleware::from_fn(prepare)).with_state(())
    }
}

/// Returns whether a browser opens `/`. Some HTTP libraries accept HTML too, but only browsers ask for upgrades.
pub(crate) fn is_browser_at_root(request: &Request) -> bool {
    let headers = request.headers();
    request.uri().path() == "/"
        && request.method() == Method::GET
        && headers.contains_key(UPGRADE_INSECURE_REQUESTS)
        && headers.get(ACCEPT).is_some_and(|accept| accept.as_bytes().starts_with(b"text/html"))
}

/// Authenticates a request of the console, and then admits and handles it.
pub(crate) async fn handle(
    app: &App,
    console: &Console,
    mut request: Request,
    route: &str,
    next: Next,
) -> Response {
    let connection: ClientConnection = request.extensions().get().cloned().unwrap_or_default();
    let tls = app.service.tls();
    if let Some(tls) = tls.filter(|tls| tls.mode().is_enforced() && !connection.is_tls()) {
        return closing(requires_tls("this node", tls, request.headers()).into_response());
    }
    if tls.is_some_and(|tls| !is_own_host(&tls.certificate().names, request.headers())) {
        let detail = "the console accepts only a name of the node's certificate, or a loopback address, in the Host \
                      header; nothing was changed";
        return ApiError::new(ErrorCode::Forbidden, detail).into_response();
    }
    let mut ended = None;
    let is_exempt = route.starts_with("/console/assets/");
    if let Some(session) =
        (console.session)(&app.service, request.headers()).filter(|_| connection.is_tls() && !is_exempt)
    {
        match Box::pin(app.service.auth().resume_sign_in(session, connection.address())).await {
            Ok((caller, refreshed)) => {
                connection.mark_identified();
                let identified = Identified { account: app.service.account(&caller.requester), caller };
                let mut response =
                    admission::admit(app, identified, &connection, Box::new(request), route, next).await;
                let cookie = refreshed
                    .and_then(|session| (console.session_cookie)(&app.service, session)?.parse().ok());
                // A page that sets a cookie itself signs in or out.
                if let Some(cookie) = cookie.filter(|_| !response.headers().contains_key(SET_COOKIE)) {
                    response.headers_mut().append(SET_COOKIE, cookie);
                }
                return response;
            }
            Err(why) => ended = Some(why),
        }
    }
    match identify(app, console, request.headers_mut(), &connection, route).await {
        Ok(mut identified) => {
            identified.caller.ignored = identified.caller.ignored.or(ended);
            let route = if is_locked_out(&identified.caller.requester) { PUBLIC_ROUTE } else { route };
            admission::admit(app, identified, &connection, Box::new(request), route, next).await
        }
        Err(error) => error.into_response(),
    }
}

fn is_locked_out(requester: &Requester) -> bool {
    requester.is_enforced && requester.actor == Actor::Anonymous
}

async fn identify(
    app: &App,
    console: &Console,
    headers: &mut HeaderMap,
    connection: &ClientConnection,
    route: &str,
) -> Result<Identified, ApiError> {
    let service = &app.service;
    let cookie = connection.is_tls().then(|| (console.token)(service, headers)).flatten();
    if let Some(token) = cookie
        && let Ok(bearer) = HeaderValue::from_bytes(&[b"Bearer ", &token[..]].concat())
    {
        headers.insert(AUTHORIZATION, bearer);
    }
    let is_enforced = service.config().access.mode.is_enforced();
    let has_credential = headers.contains_key(AUTHORIZATION) || connection.certificate().is_some();
    let mut ignored = None;
    // Opening the sign-in form is not a failure to authenticate.
    if !is_enforced || (has_credential && !route.starts_with("/console/assets/")) {
        match authentication::identify(service, headers, connection, route).await {
            Err(error) if error.code() == ErrorCode::Unauthenticated => ignored = Some(error.0.detail),
            identified => return identified,
        }
    }
    let public = authentication::identify(service, headers, connection, PUBLIC_ROUTE).await?;
    let requester = Requester { actor: Actor::Anonymous, is_enforced };
    let address = Some(connection.address());
    Ok(Identified {
        caller: Authenticated { requester, address, is_tls: true, ignored, ..public.caller },
        ..public
    })
}

/// Returns whether `Host` is a loopback name, or one of these names of a certificate.
fn is_own_host(names: &[String], headers: &HeaderMap) -> bool {
    let Some(host) = headers.get(HOST).and_then(|host| host.to_str().ok()) else { return false };
    let Ok(authority) = host.parse::<Authority>() else { return false };
    let name = authority.host().trim_matches(['[', ']']).trim_end_matches('.');
    let wildcard = name.split_once('.').map(|(_, parent)| format!("*.{parent}")).unwrap_or_default();
    browser::is_local(host)
        || names.iter().any(|own| own.eq_ignore_ascii_case(name) || own.eq_ignore_ascii_case(&wildcard))
}

/// Middleware that receives the body within its limits, and passes the caller on to the pages.
async fn prepare(request: Request, next: Next) -> Result<Response, ApiError> {
    let (mut parts, body) = request.into_parts();
    let (context, body) = Context::split(Request::from_parts(parts.clone(), body));
    let bytes_max =
        if is_locked_out(context.caller.requester()) { 8 * SMALL_BYTES_MAX } else { FORM_BYTES_MAX };
    let body = request::body(&context, body, bytes_max).await?;
    let query = parts.uri.query().unwrap_or_default().as_bytes();
    if query.iter().chain(&body).filter(|byte| **byte == b'&').nth(FORM_FIELDS_MAX).is_some() {
        let detail = format!("the form has more than {FORM_FIELDS_MAX} fields; nothing was changed");
        return Err(ApiError::new(ErrorCode::TooLarge, detail));
    }
    parts.extensions.insert(context.caller);
    Ok(next.run(Request::from_parts(parts, Body::from(body))).await)
}

#[cfg(test)]
mod tests {
    use super::{HOST, HeaderMap, HeaderValue, is_own_host};

    #[test]
    fn the_host_must_be_a_name_of_the_certificate_or_loopback() {
        let names = ["prod.data.svc", "*.nodes.data.svc", "fd00::1"].map(str::to_owned);
        for (host, expected) in [
            ("PROD.data.svc:7700", true),
            ("prod-0.nodes.data.svc", true),
            ("[fd00::1]:7700", true),
            ("127.0.0.1:7700", true),
            ("a.b.nodes.data.svc", false),
            ("prod.data.svc.example.org", false),
        ] {
            let headers = HeaderMap::from_iter([(HOST, HeaderValue::from_static(host))]);
            assert_eq!(is_own_host(&names, &headers), expected, "{host}");
        }
    }
}
