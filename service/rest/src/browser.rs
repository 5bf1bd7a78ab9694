//! Keeps web pages from using a visitor's browser against a node that the visitor can reach.
//!
//! | A page could | Defence |
//! |---|---|
//! | be stored as a value, and run on the API's origin | responses are sandboxed and never sniffed |
//! | submit a form or a `no-cors` request from another origin | cross-origin writes are rejected |
//! | point its own host name at 127.0.0.1 (DNS rebinding) | a node that is open by default checks `Host` |

use std::net::IpAddr;

use axum::extract::Request;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use holdfast_api::ErrorCode;
use holdfast_node::config::Hosts;
use http::uri::Authority;
use http::{HeaderMap, HeaderValue, header};

use crate::error::ApiError;

/// The policy of every response that does not set its own: an opaque origin, no scripts, no forms and no subresources.
const SANDBOX: &str = "sandbox; default-src 'none'";

/// Handles a request with all three defences.
pub(super) async fn guard(hosts: Hosts, request: Request, next: Next) -> Response {
    let mut response = match check(hosts, &request) {
        Ok(()) => next.run(request).await,
        Err(error) => error.into_response(),
    };
    sandbox(response.headers_mut());
    response
}

/// Rejects a request with a foreign host name, and a cross-origin write.
pub(super) fn check(hosts: Hosts, request: &Request) -> Result<(), ApiError> {
    let headers = request.headers();
    let is_foreign = |host: &HeaderValue| !host.to_str().is_ok_and(is_local);
    let forbidden = |detail: &str| Err(ApiError::new(ErrorCode::Forbidden, detail));
    if hosts == Hosts::Loopback && headers.get(header::HOST).is_some_and(is_foreign) {
        forbidden(
            "this node accepts only localhost and loopback addresses in the Host header; use one of \
             these, or run `holdfast serve` with the files of `holdfast init` or with --access open; nothing was changed",
        )
    } else if !request.method().is_safe() && is_cross_origin(headers) {
        forbidden(
            "the Sec-Fetch-Site or Origin header marks this write as coming from a web page of another \
             origin; nothing was changed",
        )
    } else {
        Ok(())
    }
}

/// Keeps a browser from running a response.
pub(super) fn sandbox(headers: &mut HeaderMap) {
    headers.entry(header::CONTENT_SECURITY_POLICY).or_insert(HeaderValue::from_static(SANDBOX));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
}

/// Returns whether a browser sent the request for a page of another origin. Other clients send neither header.
fn is_cross_origin(headers: &HeaderMap) -> bool {
    if let Some(site) = headers.get("sec-fetch-site") {
        return site != "same-origin" && site != "none";
    }
    // Browsers send `Sec-Fetch-Site` only over HTTPS and to loopback addresses.
    let Some(origin) = headers.get(header::ORIGIN) else { return false };
    // A proxy may rewrite `Host`. A page can add a header only for its own origin, because nodes grant no CORS preflight.
    if headers.contains_key("x-requested-with") {
        return false;
    }
    let Some((_, authority)) = origin.to_str().ok().and_then(|origin| origin.split_once("://")) else {
        return true;
    };
    let mut hosts = ["host", "x-forwarded-host"].into_iter().filter_map(|name| headers.get(name));
    !hosts.any(|host| host.as_bytes().eq_ignore_ascii_case(authority.as_bytes()))
}

/// Returns whether a `Host` header is one that DNS rebinding cannot produce.
pub(crate) fn is_local(host: &str) -> bool {
    let Ok(authority) = host.parse::<Authority>() else { return false };
    let name = authority.host().to_ascii_lowercase();
    if let Ok(address) = name.trim_matches(['[', ']']).parse::<IpAddr>() {
        return address.to_canonical().is_loopback();
    }
    // nginx sends the name of its `upstream` block. A browser that connects directly also sends the node's port.
    let is_upstream_name = !name.contains('.') && authority.port().is_none();
    is_upstream_name || name.trim_end_matches('.').rsplit('.').next() == Some("localhost")
}

#[cfg(test)]
mod tests {
    use http::{HeaderMap, HeaderValue};

    use super::{is_cross_origin, is_local};

    #[test]
    fn only_what_a_browser_marks_is_cross_origin() {
        let page = ("origin", "http://intranet:8080");
        for (sent, expected) in [
            (&[][..], false),
            // Node's fetch.
            (&[("sec-fetch-mode", "cors")], false),
            (&[("sec-fetch-site", "same-origin"), page], false),
            (&[("sec-fetch-site", "none")], false),
            (&[("sec-fetch-site", "same-site")], true),
            (&[("sec-fetch-site", "cross-site"), ("x-requested-with", "x")], true),
            (&[("origin", "http://NODE:7700")], false),
            (&[("origin", "http://node:7701")], true),
            (&[("origin", "http://node:7700.example.org")], true),
            (&[("origin", "null")], true),
            (&[page], true),
            (&[page, ("x-forwarded-host", "intranet:8080")], false),
            (&[page, ("x-forwarded-host", "intranet")], true),
            (&[page, ("x-requested-with", "XMLHttpRequest")], false),
        ] {
            let mut headers = HeaderMap::new();
            for (name, value) in sent.iter().chain(&[("host", "node:7700")]) {
                headers.insert(*name, HeaderValue::from_static(value));
            }
            assert_eq!(is_cross_origin(&headers), expected, "{sent:?}");
        }
    }

    #[test]
    fn local_hosts_are_loopback_names_and_proxy_upstreams() {
        for host in ["localhost:7700", "LocalHost.:1", "a.localhost:1", "127.0.0.2", "[::1]:7700", "holdfast"]
        {
            assert!(is_local(host), "{host}");
        }
        for host in [
            "example.org",
            "example.org:7700",
            "localhost.example.org:7700",
            "127.0.0.1.example.org:7700",
            "notlocalhost:7700",
            "0.0.0.0:7700",
            "[::]",
            "",
        ] {
            assert!(!is_local(host), "{host}");
        }
    }
}
