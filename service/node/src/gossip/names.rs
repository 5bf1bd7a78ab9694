//! Names as addresses. A name may stand for several nodes, and for others later, so it is looked up again and again.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use rand::seq::IndexedRandom;
use tokio::task::JoinSet;

/// How long the addresses of a name are used before it is looked up again.
const AGE_MAX: Duration = Duration::from_secs(10);
/// The same when there are none: the name may be that of a node that is just being started.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Names that are looked up at a time; each takes a thread for as long as the system's resolver does.
const LOOKUPS_MAX: usize = 4;
/// Names that are remembered. With more of them, those are forgotten that nobody looked up lately.
const NAMES_MAX: usize = 2_048;

/// The names of other nodes.
#[derive(Debug)]
pub(super) struct Names {
    /// Whether the socket that sends reaches IPv6 addresses.
    has_ipv6: bool,
    known: BTreeMap<String, Known>,
    lookups: JoinSet<(String, Vec<SocketAddr>)>,
}

#[derive(Debug)]
struct Known {
    addresses: Vec<SocketAddr>,
    /// When it is to be looked up again.
    due: Instant,
}

impl Names {
    /// No names.
    pub(super) fn new(has_ipv6: bool) -> Self {
        Self { has_ipv6, known: BTreeMap::new(), lookups: JoinSet::new() }
    }

    /// One of the addresses of `host:port`, any of them. Nothing while it is looked up: then what was to be sent is lost, and
    /// said again in a moment.
    pub(super) fn address(&mut self, name: &str) -> Option<SocketAddr> {
        if let Ok(address) = name.parse() {
            return Some(address);
        }
        while let Some(ended) = self.lookups.try_join_next() {
            if let Ok((name, found)) = ended {
                self.learn(name, found);
            }
        }
        if self.known.get(name).is_none_or(|known| known.due <= Instant::now()) {
            self.look_up(name);
        }
        self.known.get(name)?.addresses.choose(&mut rand::rng()).copied()
    }

    fn learn(&mut self, name: String, mut found: Vec<SocketAddr>) {
        let Some(known) = self.known.get_mut(&name) else { return };
        found.retain(|address| self.has_ipv6 || address.is_ipv4());
        if found.is_empty() {
            tracing::debug!(%name, "gossip host name did not resolve to a usable address");
            // Where it was before is better than nowhere.
            known.due = Instant::now() + RETRY_PAUSE;
        } else {
            known.addresses = found;
        }
    }

    fn look_up(&mut self, name: &str) {
        if LOOKUPS_MAX <= self.lookups.len() {
            return;
        }
        let now = Instant::now();
        if NAMES_MAX <= self.known.len() {
            self.known.retain(|_, known| now < known.due);
        }
        let known = self.known.entry(name.to_owned()).or_insert(Known { addresses: Vec::new(), due: now });
        known.due = now + AGE_MAX;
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

    use super::Names;

    #[tokio::test]
    async fn a_name_has_an_address_once_it_was_looked_up() {
        let mut names = Names::new(false);
        assert_eq!(names.address("10.0.0.7:7702"), "10.0.0.7:7702".parse().ok());
        assert_eq!(names.address("localhost:7702"), None);
        let looked_up = async {
            loop {
                if let Some(address) = names.address("localhost:7702") {
                    return address;
                }
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        let address = tokio::time::timeout(Duration::from_secs(30), looked_up).await.unwrap();
        assert!(address.ip().is_loopback() && address.port() == 7702, "{address}");
    }
}
