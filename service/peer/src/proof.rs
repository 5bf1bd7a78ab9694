//! Mutual authentication of two nodes by a shared key, which is never sent.
//!
//! A proof is an HMAC-SHA256 over both node ids, the cluster id, the channel, a nonce from each
//! side and the role of the prover. It is therefore valid for one handshake only, and cannot be
//! reflected to its sender. Inside TLS it also covers the channel binding, so a host that has a
//! certificate but no key cannot relay the proofs of two nodes. Without TLS it does not protect later
//! frames: an attacker who can modify traffic can do so after the handshake.

use hmac::{Hmac, KeyInit as _, Mac};
use holdfast_runtime::keys::{KeyRing, Secret, SecretKey};
use holdfast_runtime::tls::ChannelBinding;
use sha2::Sha256;

use crate::handshake::Hello;

/// The peer keys of a node.
#[derive(Debug, Clone)]
pub struct PeerKeys {
    pub file: Secret<KeyRing>,
    /// Whether it also connects with nodes that have no key, while a running cluster gets its first one.
    pub is_optional: bool,
}

#[cfg(test)]
impl PeerKeys {
    pub(crate) const fn required(file: Secret<KeyRing>) -> Self {
        Self { file, is_optional: false }
    }
}

/// Domain separation: no MAC that the key produces elsewhere can be mistaken for a proof.
const CONTEXT: &[u8] = b"holdfast peer handshake 1";
/// Replaces [`CONTEXT`] inside TLS, where the channel binding follows it.
const TLS_CONTEXT: &[u8] = b"holdfast peer handshake in TLS 1";

/// Bytes of a [`Nonce`]; the number is on the wire.
pub(super) const NONCE_BYTES: u8 = 32;

/// A random number that is used once.
pub(super) type Nonce = [u8; NONCE_BYTES as usize];

/// A MAC that proves knowledge of a key.
pub(super) type Proof = [u8; 32];

/// The side that produces a proof.
#[derive(Debug, Clone, Copy)]
#[repr(u8)]
pub(super) enum HandshakeRole {
    /// The side that connected.
    Dialer = 1,
    /// The side that accepted the connection.
    Acceptor = 2,
}

/// The handshake data that a proof covers.
#[derive(Debug)]
pub(super) struct Transcript<'a> {
    pub(super) hello: &'a Hello,
    pub(super) dialer_nonce: Nonce,
    pub(super) acceptor_nonce: Nonce,
    /// Identifies the TLS connection, if there is one.
    pub(super) binding: Option<ChannelBinding>,
}

impl Transcript<'_> {
    /// Computes the proof of one side.
    pub(super) fn prove(&self, side: HandshakeRole, key: &SecretKey) -> Proof {
        self.mac(side, key).finalize().into_bytes().into()
    }

    /// Verifies the proof of one side against `key`, in constant time.
    pub(super) fn is_valid_proof(&self, side: HandshakeRole, key: &SecretKey, proof: &[u8]) -> bool {
        self.mac(side, key).verify_slice(proof).is_ok()
    }

    /// Returns the key that produced `proof`, if it is one of `keys`.
    pub(super) fn matching_key<'k>(
        &self,
        side: HandshakeRole,
        keys: &'k KeyRing,
        proof: &[u8],
    ) -> Option<&'k SecretKey> {
        keys.all().iter().find(|key| self.is_valid_proof(side, key, proof))
    }

    fn mac(&self, side: HandshakeRole, key: &SecretKey) -> Hmac<Sha256> {
        let Self { hello, dialer_nonce, acceptor_nonce, binding } = self;
        let Hello { from, to, channel, cluster_id, software: _ } = hello;
        Hmac::<Sha256>::new_from_slice(key.bytes())
            .expect("HMAC takes keys of any length")
            .chain_update(
                binding.map_or_else(|| CONTEXT.to_vec(), |binding| [TLS_CONTEXT, &binding].concat()),
            )
            .chain_update([side as u8, channel.code()])
            .chain_update(from.as_u64().to_be_bytes())
            .chain_update(to.as_u64().to_be_bytes())
            .chain_update(dialer_nonce)
            .chain_update(acceptor_nonce)
            // The only field of variable length comes last, so that the encoding is unambiguous.
            .chain_update(cluster_id)
    }
}
