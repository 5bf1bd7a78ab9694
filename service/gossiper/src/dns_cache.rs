//! Resolves gossip addresses in the background. A DNS name may stand for several nodes, and these
//! may change, so names are resolved again periodically.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use rand::seq::IndexedRandom;
use tokio::task::JoinSet;

/// Time for which the addresses of a name are cached.
const AGE_MAX: Duration = Duration::from_secs(10);
/// Time until a name without addresses is resolved again. It may belong to a node that is starting.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Maximum number of concurrent lookups. Each blocks a thread in the system resolver.
const LOOKUPS_MAX: usize = 4;
/// Number of cached names at which the expired ones are evicted.
const NAMES_MAX: usize = 2_048;

/// The resolved addresses of other nodes.
#[derive(Debug)]
pub(crate) struct DnsCache {
    /// Whether the sending socket can reach IPv6 addresses.
    has_ipv6: bool,
    cached: BTreeMap<String, CachedName>,
    lookups: JoinSet<(String, Vec<SocketAddr>)>,
}

#[derive(Debug)]
struct CachedName {
    addresses: Vec<SocketAddr>,
    /// The time of the next lookup.
    due: Instant,
}

impl DnsCache {
    /// Creates an empty cache.
    pub(crate) fn new(has_ipv6: bool) -> Self {
        Self { has_ipv6, cached: BTreeMap::new(), lookups: JoinSet::new() }
    }

    /// Returns a random address of `host:port`, or `None` until the first lookup succeeds. The
    /// caller then drops its message, which gossip repeats shortly.
    pub(crate) fn address(&mut self, name: &str) -> Option<SocketAddr> {
        if let Ok(address) = name.parse() {
            return Some(address);
        }
        while let Some(finished) = self.lookups.try_join_next() {
            if let Ok((name, found)) = finished {
                self.store(name, found);
            }
        }
        if self.cached.get(name).is_none_or(|cached| cached.due <= Instant::now()) {
            self.look_up(name);
        }
        self.cached.get(name)?.addresses.choose(&mut rand::rng()).copied()
    }

    fn store(&mut self, name: String, mut found: Vec<SocketAddr>) {
        let Some(cached) = self.cached.get_mut(&name) else { return };
        found.retain(|address| self.has_ipv6 || address.is_ipv4());
        if found.is_empty() {
            tracing::debug!(%name, "gossip host name did not resolve to a usable address");
            // Keep the previous addresses: stale ones are better than none.
            cached.due = Instant::now() + RETRY_PAUSE;
        } else {
            cached.addresses = found;
        }
    }

    fn look_up(&mut self, name: &str) {
        if self.lookups.len() >= LOOKUPS_MAX {
            return;
        }
        let now = Instant::now();
        if self.cached.len() >= NAMES_MAX {
            self.cached.retain(|_, cached| now < cached.due);
        }
        let cached =
            self.cached.entry(name.to_owned()).or_insert(CachedName { addresses: Vec::new(), due: now });
        cached.due = now + AGE_MAX;
        let name = name.to_owned();
        self.lookups.spawn(async move {
            let found = match tokio::net::lookup_host(&*name).await {
                Ok(found) => found.collect(),
                Err(_) => Vec::new(),
            };
            (name, found)
        });
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::DnsCache;

    #[tokio::test]
    async fn a_name_has_an_address_once_it_is_resolved() {
        let mut dns_cache = DnsCache::new(false);
        assert_eq!(dns_cache.address("10.0.0.7:7702"), "10.0.0.7:7702".parse().ok());
        assert_eq!(dns_cache.address("localhost:7702"), None);
        let looked_up = async {
            loop {
                if let Some(address) = dns_cache.address("localhost:7702") {
                    return address;
                }
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        let address = tokio::time::timeout(Duration::from_secs(30), looked_up).await.unwrap();
        assert!(address.ip().is_loopback() && address.port() == 7702, "{address}");
    }
}
