//! Changes the addresses of a member, and warns a node whose addresses differ from those in the membership.
//!
//! The change is an ordinary membership entry. It is safe because a node's identity is its id, which every handshake checks,
//! and not its address. The one danger is a copy of a data directory, which makes two processes with one vote. So a member moves
//! only at an administrator's request, and not while another process responds as that member at the old address.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::membership::{Step, StepRefusal};
use holdfast_core::{Member, NodeId};
use holdfast_peer::CallChannel;
use holdfast_peer::address_book::AddressSource;
use holdfast_storage::record::RecordKind;
use openraft::ChangeMembers;

use crate::codec::{Encoded, Malformed, PayloadReader, put_text};
use crate::membership::check;
use crate::replication::network::decode_response;
use crate::status::Status;
use crate::{Handle, MembershipError};

/// The request for a node's [`AdvertisedAddress`] address.
pub(crate) const KIND_ADVERTISED: u8 = 0x32;

/// The time that a process at a member's old address has to respond.
const OLD_ADDRESS_TIMEOUT: Duration = Duration::from_secs(1);

/// The peer address that a process advertises.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct AdvertisedAddress(String);

impl Encoded for AdvertisedAddress {
    const KIND: RecordKind = RecordKind { what: "advertised address", version: 1 };

    fn write(&self, out: &mut Vec<u8>) {
        put_text(out, &self.0);
    }

    fn read(input: &mut PayloadReader) -> Result<Self, Malformed> {
        input.text().map(Self)
    }
}

impl Handle {
    /// Stores a member's new addresses in the membership. Setting the addresses that it has changes nothing.
    ///
    /// # Errors
    /// [`MembershipError`]; nothing has changed unless it is `Unknown`.
    pub async fn set_address(
        &self,
        id: NodeId,
        [api, peer, gossip]: [&str; 3],
        expected: &str,
    ) -> Result<(), MembershipError> {
        let status = self.leading()?;
        let known = member_of(&status, id)?;
        let moved =
            Member { api: api.to_owned(), peer: peer.to_owned(), gossip: gossip.to_owned(), ..known.clone() };
        if status.membership.is_settled() && moved == *known {
            // A deposed leader does not know the current membership.
            return Ok(self.confirm_even_if_retired().await?);
        }
        // Like adding a learner, it leaves the voters as they are.
        let step = Step::AddLearner(id);
        self.permitted(|status, members| check(step, expected, status, members)).await?;
        self.verify_address(id, known, peer).await?;
        self.change(step, |_| ChangeMembers::SetNodes(BTreeMap::from([(id, moved)])), expected).await
    }

    /// Makes this node dial a member at `peer` first, until this node restarts or the member's address in the membership
    /// changes. It needs no leader, so members that moved together can elect one.
    ///
    /// # Errors
    /// [`MembershipError`]; nothing has changed.
    pub async fn set_local_address(
        &self,
        id: NodeId,
        peer: &str,
        expected: &str,
    ) -> Result<(), MembershipError> {
        let status = self.status();
        let known = member_of(&status, id)?;
        let actual = status.membership.log_id.clone().unwrap_or_default();
        if actual != expected {
            return Err(MembershipError::Changed { expected: expected.to_owned(), actual });
        }
        let at = self.verify_address(id, known, peer).await?;
        self.inner.pool.note_address(id, AddressSource::Admin, at);
        Ok(())
    }

    /// Checks that a member is at `peer`, and that no other process responds in its place. Returns the resolved address.
    async fn verify_address(
        &self,
        id: NodeId,
        known: &Member,
        peer: &str,
    ) -> Result<SocketAddr, MembershipError> {
        let pool = &self.inner.pool;
        let current = self.advertised_by(id, known).await;
        let at = pool.verify(id, peer).await.map_err(|error| {
            MembershipError::Unverified(format!("cannot verify that node {id} is at {peer}: {error}"))
        })?;
        let is_same_socket = known.peer == peer || pool.address_book().borrow().dialed(id) == Some(at);
        if !is_same_socket && current.is_some_and(|AdvertisedAddress(current)| current != peer) {
            return Err(MembershipError::Unverified(format!(
                "node {id} is still running at its old address {}; stop that process, or restart it so that it \
                 advertises {peer}",
                known.peer
            )));
        }
        Ok(at)
    }

    /// Returns the address advertised by the process that this node reaches as that member. The address is empty if the
    /// process cannot report it, and `None` if no process responds.
    async fn advertised_by(&self, id: NodeId, member: &Member) -> Option<AdvertisedAddress> {
        if id == self.status().node {
            return Some(self.advertised());
        }
        let peer = self.inner.pool.peer(id, &member.peer);
        peer.reset_backoff();
        let response =
            peer.call(CallChannel::Control, KIND_ADVERTISED, Bytes::new(), OLD_ADDRESS_TIMEOUT).await;
        Some(decode_response(&response.ok()?).unwrap_or_default())
    }

    /// Returns the peer address that this process advertises.
    pub(crate) fn advertised(&self) -> AdvertisedAddress {
        AdvertisedAddress(self.inner.advertised.get().cloned().unwrap_or_default())
    }

    /// Keeps this node connected to the members at their current addresses. `own` has the addresses that it advertises. Runs
    /// for the life of the node.
    pub async fn follow_addresses(self, own: Member) {
        self.inner.advertised.get_or_init(|| own.peer.clone());
        tokio::join!(self.follow_membership(&own), self.report_locations());
    }

    async fn follow_membership(&self, own: &Member) {
        let pool = &self.inner.pool;
        let mut watch = self.watch_status();
        let mut before = BTreeMap::new();
        loop {
            let changed = watch.wait_for(|now| now.membership.members != before).await.map(|now| now.clone());
            let Ok(status) = changed else { return };
            for (node, member) in &status.membership.members {
                let old = before.get(node);
                if *node == status.node {
                    if old != Some(member) {
                        warn_if_moved(own, member);
                    }
                } else if old.is_some_and(|old| old.peer != member.peer) {
                    pool.address_book().send_if_modified(|known| known.forget(*node));
                    // Replication continues on the handle that the pool returned last.
                    pool.peer(*node, &member.peer);
                }
            }
            before.clone_from(&status.membership.members);
        }
    }
}

fn member_of(status: &Status, id: NodeId) -> Result<&Member, StepRefusal> {
    status.membership.members.get(&id).ok_or(StepRefusal::NotMember(id))
}

fn warn_if_moved(own: &Member, recorded: &Member) {
    let addresses =
        |member: &Member| format!("api {}, peer {}, gossip {}", member.api, member.peer, member.gossip);
    let advertised = addresses(own);
    let membership = addresses(recorded);
    if advertised != membership {
        tracing::warn!(
            advertised,
            membership,
            "this node's addresses differ from those in the membership, which the other members use; if the \
             node has moved, run `holdfast cluster set-address {}`",
            own.api
        );
    }
}

#[cfg(test)]
mod tests {
    use super::AdvertisedAddress;
    use crate::codec;

    #[test]
    fn golden_bytes_of_an_advertised_address() {
        let advertised = AdvertisedAddress("db:7701".to_owned());
        let record = codec::encode(&[], &advertised);
        assert_eq!((record[0], &record[5..]), (1, &b"\x07\0\0\0db:7701"[..]));
        assert_eq!(codec::decode(&[], &record), Ok(advertised));
    }
}
