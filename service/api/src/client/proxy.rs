//! The ways to the endpoints: directly, and for `https://` also through the proxy that the environment names.
//!
//! A pod often inherits `HTTPS_PROXY` without an exception for its cluster, and a workstation may have no other way out.
//! Both ways are in the list of endpoints, so failover finds the one that works.

use std::fmt;

use reqwest::{Proxy, Url};

/// An endpoint, and the way to it.
#[derive(Debug)]
pub(crate) struct Route {
    pub(crate) url: Url,
    pub(crate) is_proxied: bool,
}

impl Route {
    pub(crate) fn endpoint(&self) -> &str {
        self.url.as_str().trim_end_matches('/')
    }
}

/// Returns the direct routes to the endpoints, and then those through the proxy.
pub(crate) fn routes(endpoints: Vec<Url>, proxy: Option<&HttpsProxy>) -> Vec<Route> {
    let proxied = endpoints.iter().filter(|url| proxy.is_some_and(|proxy| proxy.serves(url)));
    let proxied: Vec<_> = proxied.map(|url| Route { url: url.clone(), is_proxied: true }).collect();
    endpoints.into_iter().map(|url| Route { url, is_proxied: false }).chain(proxied).collect()
}

/// An HTTP proxy that tunnels TLS connections with `CONNECT`.
#[derive(Clone)]
pub(crate) struct HttpsProxy {
    proxy: Proxy,
    /// The entries of `NO_PROXY`, in lower case.
    exceptions: Vec<String>,
}

impl fmt::Debug for HttpsProxy {
    // Its URL can contain a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("HttpsProxy")
    }
}

impl HttpsProxy {
    pub(crate) fn from_environment() -> Option<Self> {
        let first_of = |names: [&str; 2]| {
            names.into_iter().filter_map(|name| std::env::var(name).ok()).find(|value| !value.is_empty())
        };
        let exceptions = first_of(["NO_PROXY", "no_proxy"]).unwrap_or_default();
        Self::new(&first_of(["HTTPS_PROXY", "https_proxy"])?, &exceptions)
    }

    /// Returns `None` unless `address` is that of an HTTP proxy.
    pub(crate) fn new(address: &str, exceptions: &str) -> Option<Self> {
        let scheme = if address.contains("://") { "" } else { "http://" };
        let url = Url::parse(&format!("{scheme}{address}")).ok().filter(|url| url.scheme() == "http")?;
        let exceptions = exceptions.split(',').map(|entry| bare_host(entry.trim()).to_lowercase());
        let exceptions = exceptions.filter(|entry| !entry.is_empty()).collect();
        Some(Self { proxy: Proxy::https(url).ok()?, exceptions })
    }

    pub(crate) fn setting(&self) -> Proxy {
        self.proxy.clone()
    }

    fn serves(&self, endpoint: &Url) -> bool {
        let host = bare_host(endpoint.host_str().unwrap_or_default());
        let is_excepted = |entry: &String| {
            entry == "*"
                || host.strip_suffix(entry).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
        };
        endpoint.scheme() == "https" && !self.exceptions.iter().any(is_excepted)
    }
}

/// Removes the dots around a domain, and the brackets around an IPv6 address.
fn bare_host(host: &str) -> &str {
    host.trim_matches(['.', '[', ']'])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxied(exceptions: &str, endpoint: &str) -> bool {
        HttpsProxy::new("proxy:3128", exceptions).unwrap().serves(&endpoint.parse().unwrap())
    }

    #[test]
    fn only_https_endpoints_without_an_exception_go_through_the_proxy() {
        assert!(proxied("", "https://a.example.org"));
        assert!(proxied("ample.org,,b.example.org", "https://a.example.org"));
        assert!(!proxied("", "http://a.example.org"));
        for exceptions in ["*", "a.example.org", "other, Example.org", ".example.org"] {
            assert!(!proxied(exceptions, "https://a.example.org:7700"), "{exceptions}");
        }
        assert!(!proxied("::1", "https://[::1]:7700"));
    }

    #[test]
    fn the_direct_routes_come_first() {
        let endpoints = ["https://a", "http://b"].map(|url| url.parse().unwrap()).to_vec();
        let routes = routes(endpoints, HttpsProxy::new("http://user:secret@proxy", "").as_ref());
        let routes: Vec<_> = routes.iter().map(|route| (route.endpoint(), route.is_proxied)).collect();
        assert_eq!(routes, [("https://a", false), ("http://b", false), ("https://a", true)]);
        assert!(HttpsProxy::new("socks5://proxy:1080", "").is_none());
    }
}
