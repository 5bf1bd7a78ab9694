//! Secrets in files: keys that authenticate peers or encrypt gossip or stored data, and tokens. A running node
//! reloads a changed file, so secrets can be rotated without a restart.
//!
//! A peer or gossip key is rotated in three steps, each completed on all nodes before the next: add the new key as
//! the second line, move it to the first, and remove the old key. No message or `Debug` output
//! contains any part of a secret.

use std::fmt;
use std::fs::File;
use std::path::Path;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use holdfast_text as text;
use sha2::Sha256;
use tokio::task::JoinSet;

use crate::exit::{ExitReason, Fatal};
pub use crate::reload::Secret;
use crate::reload::{FileError, SecretFiles};

/// Bytes of a key.
const KEY_BYTES: usize = 32;
/// Maximum number of keys in a file: the current, the previous and the next one.
const KEYS_MAX: usize = 3;

/// The reason why a secret file is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SecretError {
    /// No line has a secret.
    #[error("file is empty, apart from blank lines and # comments")]
    Empty,
    /// A line is not a valid key.
    #[error(
        "line {line} is not a base64-encoded {KEY_BYTES}-byte key; generate one with `openssl rand -base64 \
         {KEY_BYTES}`"
    )]
    NotAKey { line: usize },
    /// The file has more keys than a rotation needs.
    #[error("file contains more than {KEYS_MAX} keys")]
    TooManyKeys,
    /// A line is not a valid token.
    #[error("line {line} is not a token of {min} to {max} visible ASCII characters")]
    NotAToken { line: usize, min: usize, max: usize },
}

/// A secret key.
#[derive(Clone)]
pub struct SecretKey([u8; KEY_BYTES]);

impl SecretKey {
    pub const fn bytes(&self) -> &[u8; KEY_BYTES] {
        &self.0
    }

    /// Returns the key that encrypts stored data.
    pub fn for_storage(&self) -> Self {
        Self(self.derive(b"holdfast storage key"))
    }

    /// Returns a name for the key that reveals nothing about it.
    pub fn fingerprint(&self) -> [u8; 8] {
        *self.derive(b"holdfast key fingerprint").first_chunk().expect("a digest is longer")
    }

    /// Stored data depends on the results, so the purposes must never change.
    fn derive(&self, purpose: &[u8]) -> [u8; KEY_BYTES] {
        let mac = Hmac::<Sha256>::new_from_slice(&self.0).expect("HMAC takes a key of any length");
        mac.chain_update(purpose).finalize().into_bytes().into()
    }
}

impl fmt::Debug for SecretKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretKey")
    }
}

/// The keys of a file, one per line in base64. Never empty.
#[derive(Debug)]
pub struct KeyRing(Vec<SecretKey>);

impl KeyRing {
    /// Returns the key with which this node authenticates and encrypts.
    pub fn first(&self) -> &SecretKey {
        &self.0[0]
    }

    /// Returns all keys that are accepted from other nodes, in file order.
    pub fn all(&self) -> &[SecretKey] {
        &self.0
    }

    /// Returns the fingerprints of all keys as text, in file order.
    pub fn fingerprints(&self) -> Vec<String> {
        self.0.iter().map(|key| hex::encode(key.fingerprint())).collect()
    }

    /// Reads the file that a flag names, once.
    ///
    /// # Errors
    /// [`ExitReason::Usage`], with the flag and the path.
    pub fn read(flag: &str, path: &Path) -> Result<Self, Fatal> {
        let unusable =
            |reason: String| Fatal::new(ExitReason::Usage, format!("--{flag} {}: {reason}", path.display()));
        let file = File::open(path).map_err(|error| unusable(error.to_string()))?;
        let text = text::read(file, text::SECRET_BYTES_MAX).map_err(|error| unusable(error.to_string()))?;
        text.parse().map_err(|error: SecretError| unusable(error.to_string()))
    }

    /// Returns whether `key` is one of these keys.
    pub fn contains(&self, key: &SecretKey) -> bool {
        self.0.iter().any(|known| known.0 == key.0)
    }
}

impl FromStr for KeyRing {
    type Err = SecretError;

    fn from_str(text: &str) -> Result<Self, SecretError> {
        let key = |(line, text): (usize, &str)| {
            let bytes: Option<[u8; KEY_BYTES]> =
                STANDARD.decode(text).ok().and_then(|bytes| bytes.try_into().ok());
            bytes.map(SecretKey).ok_or(SecretError::NotAKey { line })
        };
        let keys = text::entries(text).map(key).collect::<Result<Vec<_>, _>>()?;
        match keys.len() {
            0 => Err(SecretError::Empty),
            1..=KEYS_MAX => Ok(Self(keys)),
            _ => Err(SecretError::TooManyKeys),
        }
    }
}

/// Reads the file given by a flag, if any, and spawns a task on `tasks` that reloads it when it
/// changes.
pub async fn follow<T>(
    flag: &'static str,
    path: Option<&Path>,
    tasks: &mut JoinSet<()>,
) -> Result<Option<Secret<T>>, Fatal>
where
    T: FromStr<Err = SecretError> + Send + Sync + 'static,
{
    let Some(path) = path else { return Ok(None) };
    let (file, secret) = open(flag, path).await?;
    tasks.spawn(file.follow());
    Ok(Some(secret))
}

async fn open<T>(flag: &'static str, path: &Path) -> Result<(SecretFiles<T, 1>, Secret<T>), Fatal>
where
    T: FromStr<Err = SecretError>,
{
    let parse = |[text]: &[String; 1]| text.parse::<T>().map_err(|error| FileError::new(0, error));
    SecretFiles::open([(flag, path.to_owned())], text::SECRET_BYTES_MAX, parse).await
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::task::JoinSet;

    use super::{KeyRing, SecretError, follow, open};
    use crate::exit::ExitReason;

    /// The base64 of 32 bytes that are all the same.
    const ONES: &str = "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=";
    const TWOS: &str = "AgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgI=";

    fn bytes(keys: &KeyRing) -> Vec<u8> {
        keys.all().iter().map(|key| key.bytes()[0]).collect()
    }

    #[test]
    fn a_file_has_one_to_three_keys_a_line_each_and_the_first_is_used() {
        let keys: KeyRing = format!("\n  {TWOS}\r\n{ONES}\n\n").parse().unwrap();
        assert_eq!((keys.first().bytes(), bytes(&keys)), (&[2; 32], vec![2, 1]));
        let refused = |text: &str| text.parse::<KeyRing>().unwrap_err();
        assert_eq!(refused(" \n\n"), SecretError::Empty);
        assert_eq!(refused(&[ONES; 4].join("\n")), SecretError::TooManyKeys);
        let twice = format!("{ONES}{ONES}");
        for bad in ["AQEB", &ONES[1..], "not base64", twice.as_str()] {
            let error = refused(&format!("{ONES}\n\n{bad}"));
            assert_eq!(error, SecretError::NotAKey { line: 3 }, "{bad}");
            assert!(!error.to_string().contains(bad), "{error}");
        }
        assert_eq!(format!("{keys:?}"), "KeyRing([SecretKey, SecretKey])");
    }

    #[tokio::test]
    async fn the_error_for_an_unusable_file_names_the_flag_and_the_path() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("peer.key");
        let mut tasks = JoinSet::new();
        for text in [None, Some(String::new()), Some("\u{0}".repeat(20_000))] {
            if let Some(text) = text {
                std::fs::write(&path, text).unwrap();
            }
            let fatal = follow::<KeyRing>("peer-key-file", Some(&path), &mut tasks).await.unwrap_err();
            assert_eq!(fatal.exit, ExitReason::Usage);
            let named = format!("--peer-key-file {}: ", path.display());
            assert!(fatal.reason.starts_with(&named), "{fatal}");
        }
        assert!(follow::<KeyRing>("peer-key-file", None, &mut tasks).await.unwrap().is_none());
        assert!(tasks.is_empty());
    }

    #[tokio::test]
    async fn a_changed_file_is_reloaded_once_it_is_stable_and_an_invalid_one_never() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("peer.key");
        std::fs::write(&path, ONES).unwrap();
        let (mut file, secret) = open::<KeyRing>("peer-key-file", &path).await.unwrap();
        let first = secret.current();
        assert_eq!(bytes(&first), [1]);
        for broken in [Some("broken"), Some(""), None] {
            match broken {
                Some(text) => std::fs::write(&path, text).unwrap(),
                None => std::fs::remove_file(&path).unwrap(),
            }
            for _ in 0..3 {
                file.poll().await;
                assert!(Arc::ptr_eq(&first, &secret.current()), "{broken:?}");
            }
        }
        std::fs::write(&path, format!("{ONES}\n{TWOS}\n")).unwrap();
        file.poll().await;
        assert_eq!(bytes(&secret.current()), [1], "it may be half of what is to come");
        file.poll().await;
        assert_eq!(bytes(&secret.current()), [1, 2]);
    }
}
