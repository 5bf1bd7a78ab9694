//! The addresses at which each peer was last seen. They are tried before DNS.
//!
//! A restarted pod keeps its name and gets another IP address, and resolvers may return the old one, or no address at all, for
//! half a minute. Every address here is only a hint: the handshake checks which node responds.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use holdfast_types::NodeId;

/// Nodes that are remembered. Far more than any cluster has; an arbitrary one is forgotten beyond that.
const NODES_MAX: usize = 1_024;

/// The origin of an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AddressSource {
    /// This node completed a handshake with the peer there.
    Dialed,
    /// An administrator gave the address, and the peer responded there.
    Admin,
    /// The peer gossips from that host.
    Gossip,
    /// The peer connected from that host. Behind NAT or a proxy, it does not listen there.
    Inbound,
    /// Another member, or the caller that adds the peer, reaches it there.
    Reported,
}

/// The last address of each peer from each source, the most recent first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AddressBook(BTreeMap<NodeId, Vec<(AddressSource, SocketAddr)>>);

impl AddressBook {
    /// Records an address, and returns whether anything changed. A repeated hint does not count as more recent; a repeated
    /// handshake does.
    pub fn note(&mut self, node: NodeId, source: AddressSource, at: SocketAddr) -> bool {
        let port = match source {
            AddressSource::Dialed | AddressSource::Admin | AddressSource::Reported => at.port(),
            AddressSource::Gossip | AddressSource::Inbound => 0,
        };
        // A socket for IPv6 shows IPv4 addresses as mapped ones (RFC 4291, 2.5.5.2).
        let sighting = (source, SocketAddr::new(at.ip().to_canonical(), port));
        if self.0.len() >= NODES_MAX && !self.0.contains_key(&node) {
            self.0.pop_first();
        }
        let known = self.0.entry(node).or_default();
        let is_handshake = matches!(source, AddressSource::Dialed | AddressSource::Admin);
        if known.first() == Some(&sighting) || (!is_handshake && known.contains(&sighting)) {
            return false;
        }
        known.retain(|(other, _)| *other != source);
        known.insert(0, sighting);
        true
    }

    /// Forgets all addresses of a node, and returns whether there were any.
    pub fn forget(&mut self, node: NodeId) -> bool {
        self.0.remove(&node).is_some()
    }

    /// Returns whether any address of a node is known.
    pub fn knows(&self, node: NodeId) -> bool {
        self.0.contains_key(&node)
    }

    /// Returns the peer address at which this node last connected to a node.
    pub fn dialed(&self, node: NodeId) -> Option<SocketAddr> {
        self.of(node).find(|(source, _)| *source == AddressSource::Dialed).map(|(_, at)| at)
    }

    /// Resolves any `host:port` of a node, such as its API address, to the host on which the node was last found to listen.
    /// Returns nothing for an IP address, which is never out of date.
    pub fn find(&self, node: NodeId, address: &str) -> Option<SocketAddr> {
        let (_, at) = self
            .of(node)
            .find(|(source, _)| matches!(source, AddressSource::Dialed | AddressSource::Gossip))?;
        Some(SocketAddr::new(at.ip(), port_of_name(address)?))
    }

    /// Returns the addresses to dial, in order, before the peer address of a node.
    pub fn candidates(&self, node: NodeId, address: &str) -> Vec<SocketAddr> {
        let mut candidates = Vec::new();
        for (_, at) in self.peer_addresses(node, address) {
            if !candidates.contains(&at) {
                candidates.push(at);
            }
        }
        candidates
    }

    /// Returns the first of [`Self::candidates`] at which the node is known to have listened.
    pub fn confirmed(&self, node: NodeId, address: &str) -> Option<SocketAddr> {
        let mut all = self.peer_addresses(node, address);
        all.find(|(source, _)| !matches!(source, AddressSource::Inbound | AddressSource::Reported))
            .map(|(_, at)| at)
    }

    /// Only an administrator can override an IP address: a copy of a node's disk must not take the node's place.
    fn peer_addresses(
        &self,
        node: NodeId,
        address: &str,
    ) -> impl Iterator<Item = (AddressSource, SocketAddr)> {
        let port = port_of_name(address);
        self.of(node).filter_map(move |(source, at)| match source {
            AddressSource::Admin => Some((source, at)),
            AddressSource::Dialed | AddressSource::Reported => port.map(|_| (source, at)),
            AddressSource::Gossip | AddressSource::Inbound => {
                port.map(|port| (source, SocketAddr::new(at.ip(), port)))
            }
        })
    }

    fn of(&self, node: NodeId) -> impl Iterator<Item = (AddressSource, SocketAddr)> {
        self.0.get(&node).into_iter().flatten().copied()
    }
}

/// Returns the port of a `host:port` whose host is a DNS name.
pub fn port_of_name(address: &str) -> Option<u16> {
    if address.parse::<SocketAddr>().is_ok() {
        return None;
    }
    address.rsplit_once(':')?.1.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use holdfast_types::NodeId;

    use super::{AddressBook, AddressSource};

    const NAME: &str = "db-2.db.svc:7701";

    fn at(address: &str) -> SocketAddr {
        address.parse().unwrap()
    }

    #[test]
    fn the_last_seen_host_replaces_a_dns_name_but_not_an_ip_address() {
        let [two, three] = [2, 3].map(|id| NodeId::new(id).unwrap());
        let mut address_book = AddressBook::default();
        address_book.note(two, AddressSource::Gossip, at("[::ffff:10.0.0.7]:7702"));
        address_book.note(three, AddressSource::Gossip, at("[fd00::3]:7702"));
        for (node, address, found) in [
            (two, NAME, Some("10.0.0.7:7701")),
            (three, "db-3.db.svc:7700", Some("[fd00::3]:7700")),
            (two, "10.0.0.2:7701", None),
            (two, "[fd00::2]:7701", None),
            (two, "db-2.db.svc", None),
            (NodeId::new(4).unwrap(), "db-4.db.svc:7701", None),
        ] {
            assert_eq!(address_book.find(node, address), found.map(at), "{address}");
        }
    }

    #[test]
    fn a_hint_is_dialed_first_and_gets_requests_only_after_a_handshake() {
        let node = NodeId::new(2).unwrap();
        let mut address_book = AddressBook::default();
        let old = at("10.0.0.1:7701");
        let new = at("10.0.0.2:7701");
        address_book.note(node, AddressSource::Dialed, old);
        address_book.note(node, AddressSource::Reported, old);
        assert!(address_book.note(node, AddressSource::Inbound, at("10.0.0.2:40001")));
        assert!(!address_book.note(node, AddressSource::Inbound, at("10.0.0.2:40002")));
        assert!(!address_book.note(node, AddressSource::Reported, old));
        assert_eq!(address_book.candidates(node, NAME), [new, old]);
        assert_eq!(
            (address_book.find(node, NAME), address_book.confirmed(node, NAME)),
            (Some(old), Some(old))
        );
        address_book.note(node, AddressSource::Dialed, new);
        assert_eq!(
            (address_book.find(node, NAME), address_book.confirmed(node, NAME)),
            (Some(new), Some(new))
        );
    }

    #[test]
    fn only_an_administrator_overrides_an_ip_address() {
        let node = NodeId::new(2).unwrap();
        let mut address_book = AddressBook::default();
        for source in
            [AddressSource::Dialed, AddressSource::Gossip, AddressSource::Inbound, AddressSource::Reported]
        {
            address_book.note(node, source, at("10.0.0.2:7701"));
        }
        assert_eq!(address_book.candidates(node, "10.0.0.1:7701"), []);
        address_book.note(node, AddressSource::Admin, at("10.0.0.3:8801"));
        assert_eq!(address_book.candidates(node, "10.0.0.1:7701"), [at("10.0.0.3:8801")]);
    }
}
