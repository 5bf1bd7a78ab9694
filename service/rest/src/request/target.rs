//! Restores the path of a request that passed a proxy which decodes `%2F`.
//!
//! The router needs the name of a lock or election in one segment. Such a proxy splits it into several.

use holdfast_api::header;
use http::{Request, Uri};
use percent_encoding::percent_decode_str;

/// The segments that can follow the name of a lock or election in a route.
const SUBRESOURCES: [&str; 5] = ["claims", "candidates", "events", "force-release", "value"];

/// Gives a request the path that its client sent, as far as that is certain.
///
/// A `Holdfast-Path` header that names another path stays in the request, which is then rejected.
pub(crate) fn restore<B>(request: &mut Request<B>) {
    let arrived = request.uri().path();
    let path = match request.headers().get(header::PATH) {
        Some(sent) => {
            let is_same = |sent: &&str| !sent.contains(['?', '#']) && simplified(sent) == simplified(arrived);
            sent.to_str().ok().filter(is_same).map(str::to_owned)
        }
        None => with_name_joined(arrived),
    };
    let Some(mut target) = path else { return };
    if let Some(query) = request.uri().query() {
        target = format!("{target}?{query}");
    }
    if let Ok(uri) = Uri::try_from(target) {
        *request.uri_mut() = uri;
        request.headers_mut().remove(header::PATH);
    }
}

/// Decodes a path and merges its slashes, as a proxy may. It keeps `..`, with which a header could lead around the proxy's rules.
fn simplified(path: &str) -> Vec<u8> {
    let mut bytes: Vec<u8> = percent_decode_str(path).collect();
    bytes.dedup_by(|byte, previous| *byte == b'/' && *previous == b'/');
    bytes
}

/// Encodes the slashes in the name of a lock or election, if it has any.
///
/// The name ends before the first subresource, so a path that matches a route is never changed, and a name that contains a
/// subresource is not guessed at.
fn with_name_joined(path: &str) -> Option<String> {
    let (namespace, rest) = path.strip_prefix("/v1/namespaces/")?.split_once('/')?;
    let (kind, rest) =
        rest.split_once('/').filter(|(kind, _)| matches!(*kind, "locks" | "holds" | "elections"))?;
    let segments: Vec<&str> = rest.split('/').collect();
    let length = 1 + segments[1..].iter().take_while(|segment| !SUBRESOURCES.contains(segment)).count();
    if length == 1 || segments.contains(&"") {
        return None;
    }
    Some(format!("/v1/namespaces/{namespace}/{kind}/{}", rest.replacen('/', "%2F", length - 1)))
}

/// Describes a path that matches no route, with the likely cause.
pub(crate) fn no_route(path: &str) -> String {
    let advice = if path.contains("//") {
        "; the path has an empty segment"
    } else if path.len() > 1 && path.ends_with('/') {
        "; the path ends with a slash, or its last name is empty"
    } else if path.contains("/locks/") || path.contains("/elections/") {
        "; encode each / in the name of a lock or election as %2F, and check that no proxy decodes it"
    } else {
        ""
    };
    format!("no route matches {path}{advice}")
}

#[cfg(test)]
mod tests {
    use super::{Request, header, restore};

    /// The target after `restore`, and whether the header is left.
    fn restored(target: &str, sent: Option<&str>) -> (String, bool) {
        let namespace = "/v1/namespaces/n/";
        let mut request = Request::builder().uri(format!("{namespace}{target}"));
        if let Some(sent) = sent {
            request = request.header(header::PATH, format!("{namespace}{sent}"));
        }
        let mut request = request.body(()).unwrap();
        restore(&mut request);
        (request.uri().to_string().replace(namespace, ""), request.headers().contains_key(header::PATH))
    }

    #[test]
    fn a_name_extends_to_the_first_subresource() {
        for (arrived, expected) in [
            ("locks/a/b?consistency=stale", "locks/a%2Fb?consistency=stale"),
            ("locks/a/b/c/claims/d", "locks/a%2Fb%2Fc/claims/d"),
            ("locks/claims/b/events", "locks/claims%2Fb/events"),
            ("locks/a%2Fb/c/force-release", "locks/a%2Fb%2Fc/force-release"),
            ("elections/a/b/value", "elections/a%2Fb/value"),
            ("elections/a/b/candidates/events", "elections/a%2Fb/candidates/events"),
        ] {
            assert_eq!(restored(arrived, None).0, expected);
        }
        for unchanged in
            ["locks/a", "locks/a/claims/b", "locks/a/events/claims/b", "locks/a/b/", "locks//a", "config/a/b"]
        {
            assert_eq!(restored(unchanged, None).0, unchanged);
        }
    }

    #[test]
    fn the_header_changes_only_the_encoding_of_a_path() {
        let sent = "locks/a%2Fclaims%2Fb";
        assert_eq!(restored("locks/a/claims/b?x=1", Some(sent)), (format!("{sent}?x=1"), false));
        for (arrived, sent) in
            [("locks/s3:/a", "locks/s3%3A%2F%2Fa"), ("locks/a/claims/b", "locks/%2Fa%2F/claims/b")]
        {
            assert_eq!(restored(arrived, Some(sent)), (sent.to_owned(), false));
        }
        for (arrived, sent) in [("locks/b", "locks/a%2F..%2Fb"), ("config/a%3Fb", "config/a?b")] {
            assert_eq!(restored(arrived, Some(sent)), (arrived.to_owned(), true));
        }
    }
}
