//! Restores the path of a request that passed a proxy which decodes `%2F`.
//!
//! The router needs the name of a lock or election in one segment. Such a proxy splits it into several, and may merge
//! slashes too. Only the header says what the name was, so without it the request matches no route.

use holdfast_api::header;
use http::{Request, Uri};
use percent_encoding::percent_decode_str;

/// Gives a request the path that its client sent.
///
/// A `Holdfast-Path` header that names another path stays in the request, which is then rejected.
pub(crate) fn restore<B>(request: &mut Request<B>) {
    let arrived = request.uri().path();
    let is_same = |sent: &&str| !sent.contains(['?', '#']) && simplified(sent) == simplified(arrived);
    let sent = request.headers().get(header::PATH).and_then(|sent| sent.to_str().ok());
    let Some(mut target) = sent.filter(is_same).map(str::to_owned) else { return };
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

/// Describes a path that matches no route, with the likely cause.
pub(crate) fn no_route(path: &str) -> String {
    let advice = if path.contains("//") {
        "; the path has an empty segment"
    } else if path.len() > 1 && path.ends_with('/') {
        "; the path ends with a slash, or its last name is empty"
    } else if ["/locks/", "/holds/", "/elections/"].iter().any(|kind| path.contains(kind)) {
        "; encode each / in the name of a lock or election as %2F; if a proxy decodes it, also send the path in Holdfast-Path"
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
    fn a_name_is_not_guessed_without_the_header() {
        for unchanged in ["locks/a", "locks/a/b", "locks/a/b/claims", "elections/a/b/value", "config/a/b"] {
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
