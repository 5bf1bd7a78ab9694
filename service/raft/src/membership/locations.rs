//! Members find each other without waiting for DNS.
//!
//! A node calls all members when it starts, which shows them its address, and again whenever one is seen at a new address. Two
//! nodes that both restarted may each have only the other's old address. So the leader's calls report where it reaches the
//! members, and so does every response, for a caller that has not found the leader yet. A node that does not know this call
//! rejects it, and the connection is made all the same.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::{BufMut, Bytes};
use holdfast_core::NodeId;
use holdfast_peer::address_book::{AddressBook, AddressSource, port_of_name};
use holdfast_peer::{CallChannel, Peer};
use holdfast_storage::record::RecordKind;
use tokio::task::JoinSet;

use crate::Handle;
use crate::codec::{self, Encoded, Malformed, PayloadReader, put_len, put_text};
use crate::replication::network::decode_response;
use crate::status::Role;

/// An exchange of [`MemberLocations`]. Only the leader's request has any.
pub(crate) const KIND_LOCATIONS: u8 = 0x31;

/// The interval of the leader's reports while nothing changes, and the timeout of each.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// The peer addresses at which a node last connected to the members that have DNS names.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct MemberLocations(Vec<(NodeId, SocketAddr)>);

impl Encoded for MemberLocations {
    const KIND: RecordKind = RecordKind { what: "member locations", version: 1 };

    fn write(&self, out: &mut Vec<u8>) {
        put_len(out, self.0.len());
        for (node, at) in &self.0 {
            out.put_u64_le(node.as_u64());
            put_text(out, &at.to_string());
        }
    }

    fn read(input: &mut PayloadReader) -> Result<Self, Malformed> {
        let locations =
            (0..input.u32()?).map(|_| Ok((input.node()?, input.text()?.parse().map_err(|_| Malformed)?)));
        locations.collect::<Result<_, _>>().map(Self)
    }
}

impl Handle {
    /// Records the leader's report, and returns this node's.
    pub(crate) fn exchange_locations(&self, MemberLocations(locations): MemberLocations) -> MemberLocations {
        for (node, at) in locations {
            self.inner.pool.note_address(node, AddressSource::Reported, at);
        }
        self.locations()
    }

    /// Calls all members whenever the membership or an address changes, and periodically while there is something to report.
    pub(crate) async fn report_locations(&self) {
        let pool = &self.inner.pool;
        let mut watch = self.watch_status();
        let mut address_book = pool.address_book().subscribe();
        let mut calls = JoinSet::new();
        let mut has_changed = true;
        loop {
            while calls.try_join_next().is_some() {}
            let status = self.status();
            let members = &status.membership.members;
            let locations =
                if status.role == Role::Leader { self.locations() } else { MemberLocations::default() };
            if members.contains_key(&status.node) && (has_changed || !locations.0.is_empty()) {
                let report = codec::encode(&[], &locations);
                for (node, member) in members.iter().filter(|(node, _)| **node != status.node) {
                    let peer = pool.peer(*node, &member.peer);
                    if has_changed {
                        peer.reset_backoff();
                    }
                    calls.spawn(self.clone().call_member(peer, report.clone()));
                }
            }
            has_changed = tokio::select! {
                is_open = async { watch.wait_for(|now| now.membership.members != *members).await.is_ok() } => {
                    if !is_open {
                        return;
                    }
                    true
                }
                _ = address_book.changed() => true,
                () = tokio::time::sleep(REPORT_INTERVAL) => false,
            };
        }
    }

    /// Sends a report. The response only fills gaps: members that disagree must not overwrite each other endlessly.
    async fn call_member(self, peer: Peer, report: Bytes) {
        let response = peer.call(CallChannel::Control, KIND_LOCATIONS, report, REPORT_INTERVAL).await;
        let Some(MemberLocations(locations)) =
            response.ok().and_then(|response| decode_response(&response).ok())
        else {
            return;
        };
        for (node, at) in locations {
            let fill =
                |known: &mut AddressBook| !known.knows(node) && known.note(node, AddressSource::Reported, at);
            self.inner.pool.address_book().send_if_modified(fill);
        }
    }

    fn locations(&self) -> MemberLocations {
        let status = self.status();
        let address_book = self.inner.pool.address_book().borrow();
        let named =
            status.membership.members.iter().filter(|(_, member)| port_of_name(&member.peer).is_some());
        MemberLocations(named.filter_map(|(node, _)| Some((*node, address_book.dialed(*node)?))).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::{MemberLocations, NodeId, codec};

    #[test]
    fn golden_bytes_of_a_report() {
        let report = MemberLocations(vec![(NodeId::new(7).unwrap(), "10.0.0.7:7701".parse().unwrap())]);
        let record = codec::encode(&[], &report);
        assert_eq!(
            (record[0], &record[5..]),
            (1, &b"\x01\0\0\0\x07\0\0\0\0\0\0\0\x0d\0\0\x0010.0.0.7:7701"[..])
        );
        assert_eq!(codec::decode(&[], &record), Ok(report));
    }
}
