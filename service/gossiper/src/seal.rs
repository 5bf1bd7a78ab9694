//! Encrypts and authenticates gossip messages with the cluster's gossip keys.
//!
//! ```text
//!  0        1          25            33       41
//!  ├────────┼──────────┼─────────────┼────────┼─────────┼──────────┤
//!  │ u8     │ 24 bytes │ u64         │ u64    │         │ 16 bytes │
//!  │ format │ nonce    │ generation  │ number │ message │ tag      │
//!  └─ plaintext ───────┴─ encrypted by XChaCha20-Poly1305 ─────────┘
//! ```
//!
//! Integers are little-endian. The message names its sender. The cluster id is authenticated as
//! associated data and not sent, so clusters that share a key still reject each other's messages.
//! Nonces are random; at 24 bytes, collisions are negligible.

use chacha20poly1305::aead::{Aead, Payload};
use chacha20poly1305::{KeyInit, XChaCha20Poly1305, XNonce};
use holdfast_core::gossip::limits::SEAL_BYTES_MAX;
use holdfast_runtime::keys::{KeyRing, SecretKey};

/// The first byte of a sealed message. An unsealed one starts with its version, a small number.
const FORMAT: u8 = 0x81;
const NONCE_BYTES: usize = 24;
const TAG_BYTES: usize = 16;
const NUMBER_BYTES: usize = 8;

const _: () = assert!(1 + NONCE_BYTES + 2 * NUMBER_BYTES + TAG_BYTES <= SEAL_BYTES_MAX);

/// The position of a message among those of its sender. A newer message compares greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SequenceNumber {
    /// Identifies the sending process. A later process has a higher generation.
    pub(crate) generation: u64,
    /// Counts the messages of that process.
    pub(crate) number: u64,
}

/// Returns whether the bytes start like a sealed message.
pub(crate) fn is_sealed(bytes: &[u8]) -> bool {
    bytes.first() == Some(&FORMAT)
}

/// Encrypts a message with the first key.
pub(crate) fn seal(keys: &KeyRing, cluster_id: &str, sequence: SequenceNumber, message: &[u8]) -> Vec<u8> {
    let nonce: [u8; NONCE_BYTES] = rand::random();
    let SequenceNumber { generation, number } = sequence;
    let text = [&generation.to_le_bytes()[..], &number.to_le_bytes(), message].concat();
    let sealed = cipher(keys.first())
        .encrypt(&XNonce::from(nonce), Payload { msg: &text, aad: cluster_id.as_bytes() })
        .expect("a message is far shorter than what the cipher can take");
    [&[FORMAT][..], &nonce, &sealed].concat()
}

/// Decrypts a message with any of the keys. Returns `None` if no key fits or the message was
/// modified.
pub(crate) fn open(keys: &KeyRing, cluster_id: &str, bytes: &[u8]) -> Option<(SequenceNumber, Vec<u8>)> {
    let (nonce, sealed) = bytes.strip_prefix(&[FORMAT])?.split_first_chunk::<NONCE_BYTES>()?;
    let nonce = XNonce::from(*nonce);
    let payload = || Payload { msg: sealed, aad: cluster_id.as_bytes() };
    let text = keys.all().iter().find_map(|key| cipher(key).decrypt(&nonce, payload()).ok())?;
    let (generation, rest) = text.split_first_chunk::<NUMBER_BYTES>()?;
    let (number, message) = rest.split_first_chunk::<NUMBER_BYTES>()?;
    let sequence =
        SequenceNumber { generation: u64::from_le_bytes(*generation), number: u64::from_le_bytes(*number) };
    Some((sequence, message.to_vec()))
}

fn cipher(key: &SecretKey) -> XChaCha20Poly1305 {
    XChaCha20Poly1305::new(key.bytes().into())
}

#[cfg(test)]
mod tests {
    use holdfast_runtime::keys::KeyRing;

    use super::{SequenceNumber, is_sealed, open, seal};

    const ONES: &str = "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=";
    const TWOS: &str = "AgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgI=";
    const SEQUENCE: SequenceNumber = SequenceNumber { generation: 7, number: 1 };

    fn keys(lines: &[&str]) -> KeyRing {
        lines.join("\n").parse().unwrap()
    }

    #[test]
    fn the_first_key_encrypts_and_any_key_decrypts() {
        let [old, both, new] = [&[ONES][..], &[ONES, TWOS], &[TWOS]].map(keys);
        let by_old = seal(&old, "c", SEQUENCE, b"alive");
        assert!(is_sealed(&by_old) && !by_old.windows(5).any(|part| part == b"alive"));
        assert_eq!(open(&old, "c", &by_old), Some((SEQUENCE, b"alive".to_vec())));
        assert_eq!(open(&both, "c", &seal(&new, "c", SEQUENCE, b"")), Some((SEQUENCE, Vec::new())));
        assert!(open(&old, "c", &seal(&both, "c", SEQUENCE, b"alive")).is_some(), "the first one seals");
        assert_eq!(open(&new, "c", &by_old), None);
        assert_eq!(open(&old, "another cluster", &by_old), None);
    }

    #[test]
    fn a_modified_or_truncated_message_is_rejected() {
        let keys = keys(&[ONES]);
        let sealed = seal(&keys, "c", SEQUENCE, b"alive");
        for at in 0..8 * sealed.len() {
            let mut changed = sealed.clone();
            changed[at / 8] ^= 1 << (at % 8);
            assert_eq!(open(&keys, "c", &changed), None, "bit {at}");
        }
        for length in 0..sealed.len() {
            assert_eq!(open(&keys, "c", &sealed[..length]), None, "{length} bytes");
        }
    }

    #[test]
    fn the_same_message_has_a_different_ciphertext_each_time() {
        let keys = keys(&[ONES]);
        assert_ne!(seal(&keys, "c", SEQUENCE, b"alive"), seal(&keys, "c", SEQUENCE, b"alive"));
    }
}
