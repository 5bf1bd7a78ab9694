//! The format of an encrypted value.
//!
//! ```text
//!  0        1        5          29
//!  ├────────┼────────┼──────────┼────────────┼──────────┤
//!  │ u8     │ 4 bytes│ 24 bytes │            │ 16 bytes │
//!  │ format │ key id │ nonce    │ ciphertext │ tag      │
//! ```
//!
//! The cipher is XChaCha20-Poly1305, whose nonces are long enough to be random. The key id is the start of the fingerprint. The
//! associated data is the format, the key id, the kind of database and the row's key, so a value is valid in no other place.
//!
//! RocksDB cannot compress ciphertext. So the format 0x81 has the plaintext's length (4 bytes, little-endian) and an LZ4 block in
//! place of the plaintext.

use std::sync::Arc;

use holdfast_core::domain::KeyFingerprint;
use holdfast_runtime::keys::SecretKey;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};

use crate::wal_check::Database;

/// A plain value begins with its version, a small number.
const FORMAT: u8 = 0x80;
const FORMAT_COMPRESSED: u8 = 0x81;
/// The format and the key id.
const PREFIX_BYTES: usize = 5;
const NONCE_BYTES: usize = 24;
const TAG_BYTES: usize = 16;
/// The most that encryption adds to a value.
pub(crate) const OVERHEAD_BYTES: u64 = (PREFIX_BYTES + NONCE_BYTES + TAG_BYTES) as u64;
/// Shorter values hardly repeat themselves.
const COMPRESSED_BYTES_MIN: usize = 384;

pub(super) fn is_encrypted(stored: &[u8]) -> bool {
    matches!(stored.first(), Some(&(FORMAT | FORMAT_COMPRESSED)))
}

/// Returns the key id of an encrypted value.
pub(super) fn key_id(stored: &[u8]) -> Option<[u8; 4]> {
    stored.first_chunk::<PREFIX_BYTES>().map(|[_, id @ ..]| *id)
}

fn write_associated_data(out: &mut Vec<u8>, prefix: &[u8], database: Database, key: &[u8]) {
    out.clear();
    out.extend_from_slice(prefix);
    out.push(match database {
        Database::Log => b'l',
        Database::State => b's',
    });
    out.extend_from_slice(key);
}

/// One key, ready for use.
pub(super) struct Cipher {
    pub(super) fingerprint: KeyFingerprint,
    key: SecretKey,
}

impl Cipher {
    pub(super) fn new(key: &SecretKey) -> Self {
        Self { fingerprint: KeyFingerprint(key.fingerprint()), key: key.for_storage() }
    }

    pub(super) const fn id(&self) -> [u8; 4] {
        let KeyFingerprint([id @ .., _, _, _, _]) = self.fingerprint;
        id
    }

    /// Returns the key and the nonce with which ChaCha20-Poly1305 is XChaCha20-Poly1305 under `nonce`. `ring` has only the former,
    /// but is several times as fast on short values as the libraries that have both.
    fn for_nonce(&self, nonce: &[u8; NONCE_BYTES]) -> (LessSafeKey, Nonce) {
        let [input @ .., _, _, _, _, _, _, _, _] = nonce;
        let subkey = chacha20::hchacha::<chacha20::R20>(self.key.bytes().into(), input.into());
        let subkey = UnboundKey::new(&CHACHA20_POLY1305, &subkey).expect("HChaCha20 returns a whole key");
        let mut short = [0; 12];
        short[4..].copy_from_slice(&nonce[input.len()..]);
        (LessSafeKey::new(subkey), Nonce::assume_unique_for_key(short))
    }

    /// Returns `None` unless this key has encrypted the value for this row.
    pub(super) fn decrypt(&self, database: Database, key: &[u8], stored: &[u8]) -> Option<Vec<u8>> {
        let (prefix, rest) = stored.split_first_chunk::<PREFIX_BYTES>()?;
        let (nonce, sealed) = rest.split_first_chunk::<NONCE_BYTES>()?;
        let mut associated = Vec::with_capacity(PREFIX_BYTES + 1 + key.len());
        write_associated_data(&mut associated, prefix, database, key);

        let mut text = sealed.to_vec();
        let (subkey, nonce) = self.for_nonce(nonce);
        let length = subkey.open_in_place(nonce, Aad::from(associated), &mut text).ok()?.len();
        text.truncate(length);
        if prefix[0] != FORMAT_COMPRESSED {
            return Some(text);
        }
        lz4_flex::block::decompress_size_prepended(&text).ok()
    }
}

/// Encrypts the rows of one write.
pub(crate) struct RowEncryptor {
    cipher: Arc<Cipher>,
    database: Database,
    /// Both are reused between rows.
    stored: Vec<u8>,
    associated: Vec<u8>,
}

impl RowEncryptor {
    pub(super) const fn new(cipher: Arc<Cipher>, database: Database) -> Self {
        Self { cipher, database, stored: Vec::new(), associated: Vec::new() }
    }

    /// Returns whether a stored value is encrypted with this key already.
    pub(crate) fn has_encrypted(&self, key: &[u8], stored: &[u8]) -> bool {
        // The id alone would not do, because two keys can share it.
        is_encrypted(stored)
            && key_id(stored) == Some(self.cipher.id())
            && self.cipher.decrypt(self.database, key, stored).is_some()
    }

    pub(crate) fn encrypt(&mut self, key: &[u8], value: &[u8]) -> &[u8] {
        // The log is on the path of every write, and is not compressed without a key either.
        let is_compressible = self.database == Database::State && value.len() >= COMPRESSED_BYTES_MIN;
        let compressed = is_compressible
            .then(|| lz4_flex::block::compress_prepend_size(value))
            .filter(|compressed| compressed.len() < value.len());
        let nonce: [u8; NONCE_BYTES] = rand::random();

        let Self { cipher, database, stored, associated } = self;
        stored.clear();
        stored.push(if compressed.is_some() { FORMAT_COMPRESSED } else { FORMAT });
        stored.extend_from_slice(&cipher.id());
        write_associated_data(associated, stored, *database, key);
        stored.extend_from_slice(&nonce);
        stored.extend_from_slice(compressed.as_deref().unwrap_or(value));

        let text = &mut stored[PREFIX_BYTES + NONCE_BYTES..];
        let (subkey, nonce) = cipher.for_nonce(&nonce);
        let tag = subkey.seal_in_place_separate_tag(nonce, Aad::from(associated), text);
        stored.extend_from_slice(tag.expect("a row is far shorter than what the cipher can take").as_ref());
        stored
    }
}

#[cfg(test)]
mod tests {
    use chacha20poly1305::aead::{Aead as _, Payload};
    use chacha20poly1305::{KeyInit as _, XChaCha20Poly1305};
    use holdfast_runtime::keys::KeyRing;

    use super::*;

    #[test]
    fn the_cipher_agrees_with_another_implementation() {
        let keys: KeyRing = format!("{}=", "A".repeat(43)).parse().unwrap();
        let key = keys.first();
        let other = XChaCha20Poly1305::new(key.for_storage().bytes().into());
        let cipher = Arc::new(Cipher::new(key));
        let mut encryptor = RowEncryptor::new(Arc::clone(&cipher), Database::Log);
        for length in (0..300).chain([70_000]) {
            let value = vec![7; length];
            let stored = encryptor.encrypt(b"row", &value);
            let (prefix, rest) = stored.split_at(PREFIX_BYTES);
            let (nonce, sealed) = rest.split_first_chunk::<NONCE_BYTES>().unwrap();
            let payload = Payload { msg: &value, aad: &[prefix, b"lrow"].concat() };
            assert_eq!(sealed, other.encrypt(nonce.into(), payload).unwrap());
            assert_eq!(cipher.decrypt(Database::Log, b"row", stored), Some(value));
        }
    }
}
