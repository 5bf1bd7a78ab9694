//! How two nodes prove to each other that they know the same key, without telling it.
//!
//! A proof is an HMAC-SHA256 over both nodes, their cluster, the channel, a random number of each side, and which side proves.
//! So it is good for one handshake only, and nobody can send a node its own proof back. It says nothing of the frames that
//! follow: whoever can change them on their way can do so after the handshake as well.

use hmac::{Hmac, Mac};
use holdfast_runtime::keys::{Key, Keys};
use sha2::Sha256;

use crate::handshake::Hello;

/// Begins every statement: what a key is used for elsewhere must never read like one.
const CONTEXT: &[u8] = b"holdfast peer handshake 1";

/// Bytes of a [`Nonce`]; the number is on the wire.
pub(super) const NONCE_BYTES: u8 = 32;

/// A random number that was never used before.
pub(super) type Nonce = [u8; NONCE_BYTES as usize];

/// What shows that its sender knows a key.
pub(super) type Proof = [u8; 32];

/// Who proves.
#[derive(Debug, Clone, Copy)]
#[repr(u8)]
pub(super) enum HandshakeRole {
    /// The side that connected.
    Dialer = 1,
    /// The other one.
    Acceptor = 2,
}

/// What is proved: who speaks to whom in this one handshake.
#[derive(Debug)]
pub(super) struct Transcript<'a> {
    pub(super) hello: &'a Hello,
    pub(super) dialer_nonce: Nonce,
    pub(super) acceptor_nonce: Nonce,
}

impl Transcript<'_> {
    /// The proof of one side.
    pub(super) fn prove(&self, side: HandshakeRole, key: &Key) -> Proof {
        self.mac(side, key).finalize().into_bytes().into()
    }

    /// Whether `proof` is that of a side that knows `key`. Takes the same time wherever they differ.
    pub(super) fn is_valid_proof(&self, side: HandshakeRole, key: &Key, proof: &[u8]) -> bool {
        self.mac(side, key).verify_slice(proof).is_ok()
    }

    /// The one of `keys` that the side knows.
    pub(super) fn matching_key<'k>(
        &self,
        side: HandshakeRole,
        keys: &'k Keys,
        proof: &[u8],
    ) -> Option<&'k Key> {
        keys.all().iter().find(|key| self.is_valid_proof(side, key, proof))
    }

    fn mac(&self, side: HandshakeRole, key: &Key) -> Hmac<Sha256> {
        let Self { hello, dialer_nonce, acceptor_nonce } = self;
        let Hello { from, to, channel, cluster_id, software: _ } = hello;
        Hmac::<Sha256>::new_from_slice(key.bytes())
            .expect("HMAC takes keys of any length")
            .chain_update(CONTEXT)
            .chain_update([side as u8, channel.code()])
            .chain_update(from.as_u64().to_be_bytes())
            .chain_update(to.as_u64().to_be_bytes())
            .chain_update(dialer_nonce)
            .chain_update(acceptor_nonce)
            // The only part without a fixed length comes last, so that no two handshakes read alike.
            .chain_update(cluster_id)
    }
}
