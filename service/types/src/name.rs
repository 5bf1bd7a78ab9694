//! Validated names. Each is checked once, at construction, and is cloned without an allocation.
//!
//! No name contains a NUL or another control character. The key encodings depend on that, because
//! they use NUL as a separator.

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use std::fmt;

use crate::limits;

/// The reason why a text is not a valid name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidName {
    /// Nothing was given.
    #[error("{kind} is empty")]
    Empty { kind: &'static str },
    /// Longer than the kind allows.
    #[error("{kind} is {bytes} bytes long; the limit is {bytes_max}")]
    TooLong {
        kind: &'static str,
        /// The length found, in bytes.
        bytes: usize,
        /// The longest length allowed, in bytes.
        bytes_max: usize,
    },
    /// A character or segment that the kind does not allow.
    #[error("{kind} is malformed at byte {at}: {rule}")]
    Malformed {
        kind: &'static str,
        /// The offset of the first offending byte.
        at: usize,
        /// The rule it breaks.
        rule: &'static str,
    },
}

/// The rule of one segment of an id, as `InvalidName::Malformed` states it.
const SEGMENT_RULE: &str =
    "a segment must be a letter or digit followed by up to 127 letters, digits, '.', '_', ':' or '-'";
/// The rule of a namespace name.
const LABEL_RULE: &str = "a namespace must be a DNS label: up to 63 characters from a-z, 0-9 and '-', \
                          starting and ending with a letter or digit";
/// The rule of a lock or election name.
const LOCK_TEXT_RULE: &str = "a name must not be '.' or '..', or contain control characters";
const LOCK_START_RULE: &str = "a name must not be '#', or start with a space, '!' or '\"'";
/// The rule of a config key.
const KEY_RULE: &str =
    "a key's '/'-separated segments must not be empty, '.' or '..', or contain control characters";

macro_rules! name_type {
    ($(#[$doc:meta])* $name:ident, $kind:literal, $validate:ident) => {
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
        #[serde(transparent)]
        pub struct $name(SmolStr);

        name_type!(@new $name, $kind, $validate);
        name_type!(@text $name);

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let text = SmolStr::deserialize(deserializer)?;
                $validate($kind, &text).map_err(serde::de::Error::custom)?;
                Ok(Self(text))
            }
        }

        impl TryFrom<String> for $name {
            type Error = InvalidName;
            fn try_from(text: String) -> Result<Self, Self::Error> {
                Self::new(text)
            }
        }
    };
    (@new $name:ident, $kind:literal, $validate:ident) => {
        impl $name {
            #[doc = concat!("A ", $kind, " from its text.")]
            pub fn new(text: impl Into<String>) -> Result<Self, InvalidName> {
                let text = text.into();
                $validate($kind, &text)?;
                Ok(Self(text.into()))
            }
        }
    };
    (@text $name:ident) => {
        impl $name {
            /// The text.
            #[must_use]
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl From<$name> for String {
            fn from(name: $name) -> Self {
                name.0.into()
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }
    };
}

name_type!(
    /// The name of a namespace, a DNS label (RFC 1123).
    NamespaceName,
    "namespace name",
    validate_label
);
name_type!(
    /// The id of a session, one segment. Ids that begin with `c-` are made by the state machine.
    SessionId,
    "session id",
    validate_segment
);
name_type!(
    /// The id of a claim, one segment, unique within its lock.
    ClaimId,
    "claim id",
    validate_segment
);
/// The name of a lock or of an election.
///
/// An election is an exclusive lock in a separate name space. Inside the state machine its name
/// starts with a marker that no lock name can start with, so elections behave exactly like locks
/// and never collide with them.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(transparent)]
pub struct LockName(SmolStr);

name_type!(@new LockName, "lock name", validate_lock);
name_type!(@text LockName);

/// The prefix of election names inside the state machine. It sorts before every valid first
/// character.
pub const ELECTION_MARK: char = '!';
/// The placeholder lock name of the claims of lock sets. It sorts after the election marker and
/// before all lock names.
const LOCK_SETS: &str = "#";

impl LockName {
    /// Returns whether a name can start with this text. The lowest characters are left to the state machine.
    #[must_use]
    pub fn can_start_with(text: &str) -> bool {
        !text.starts_with(|first| first < '#')
    }

    /// The name of an election from its text.
    pub fn election(text: &str) -> Result<Self, InvalidName> {
        validate_lock("election name", text)?;
        Ok(Self(smol_str::format_smolstr!("{ELECTION_MARK}{text}")))
    }

    /// The name of an election, without its mark; none when it is the name of a lock.
    #[must_use]
    pub fn as_election(&self) -> Option<&str> {
        self.0.strip_prefix(ELECTION_MARK)
    }

    /// Returns the placeholder that the claims of lock sets have as their lock name. No real lock
    /// has this name.
    #[must_use]
    pub fn lock_sets() -> Self {
        Self(LOCK_SETS.into())
    }

    /// Returns whether this is the placeholder of lock sets.
    #[must_use]
    pub fn is_lock_sets(&self) -> bool {
        self.0 == LOCK_SETS
    }

    /// The smallest text above the names of all elections and below those of all locks.
    #[doc(hidden)]
    pub fn after_elections() -> String {
        String::from(char::from(ELECTION_MARK as u8 + 1))
    }
}

/// From the text that the state machine keeps.
impl TryFrom<String> for LockName {
    type Error = InvalidName;
    fn try_from(text: String) -> Result<Self, Self::Error> {
        validate_stored_lock(&text).map(|()| Self(text.into()))
    }
}

impl<'de> Deserialize<'de> for LockName {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = SmolStr::deserialize(deserializer)?;
        validate_stored_lock(&text).map_err(serde::de::Error::custom)?;
        Ok(Self(text))
    }
}

fn validate_stored_lock(text: &str) -> Result<(), InvalidName> {
    match text.strip_prefix(ELECTION_MARK) {
        Some(election) => validate_lock("election name", election),
        None if text == LOCK_SETS => Ok(()),
        None => validate_lock("lock name", text),
    }
}

/// The prefix of the ids that only the server gives out.
pub const RESERVED_ID_PREFIX: &str = "c-";
/// The prefix of the sessions that are etcd leases.
pub const LEASE_PREFIX: &str = "c-etcd-";

impl NamespaceName {
    /// The namespace that always exists.
    #[must_use]
    pub fn default_namespace() -> Self {
        Self("default".into())
    }
}

impl SessionId {
    /// Returns the id of a claim's implicit session: `c-` and the revision of the claim.
    #[must_use]
    pub fn claim_made(revision: crate::Revision) -> Self {
        Self(smol_str::format_smolstr!("{RESERVED_ID_PREFIX}{}", revision.as_u64()))
    }

    /// Returns the session of an etcd lease: `c-etcd-` and the lease's id as 16 hex digits.
    #[must_use]
    pub fn lease(id: i64) -> Self {
        Self(smol_str::format_smolstr!("{LEASE_PREFIX}{id:016x}"))
    }

    /// Returns the id of the etcd lease that this session is, if any.
    #[must_use]
    pub fn as_lease(&self) -> Option<i64> {
        let digits = self.0.strip_prefix(LEASE_PREFIX)?;
        u64::from_str_radix(digits, 16).ok().map(u64::cast_signed)
    }

    /// Returns the session of a ZooKeeper client: `c-zk-` and its id in hex.
    #[must_use]
    pub fn zookeeper(id: i64) -> Self {
        Self(smol_str::format_smolstr!("{RESERVED_ID_PREFIX}zk-{id:x}"))
    }

    /// Returns the id of the ZooKeeper session that this session is, if any.
    #[must_use]
    pub fn as_zookeeper(&self) -> Option<i64> {
        i64::from_str_radix(self.0.strip_prefix(RESERVED_ID_PREFIX)?.strip_prefix("zk-")?, 16).ok()
    }

    /// Returns whether it is an etcd lease or a ZooKeeper session, which has neither claims nor a tombstone.
    #[doc(hidden)]
    pub fn owns_only_keys(&self) -> bool {
        self.as_lease().is_some() || self.as_zookeeper().is_some()
    }

    /// Returns the maximum number of claims and keys that it may own.
    #[doc(hidden)]
    pub fn owned_max(&self) -> u64 {
        if self.owns_only_keys() { limits::LEASE_KEYS_MAX } else { limits::SESSION_OWNED_MAX }
    }

    /// Whether clients may not create a session with this id.
    #[must_use]
    pub fn is_reserved(&self) -> bool {
        self.0.starts_with(RESERVED_ID_PREFIX)
    }
}

impl ClaimId {
    /// Whether clients may not create a claim with this id.
    #[must_use]
    pub fn is_reserved(&self) -> bool {
        self.0.starts_with(RESERVED_ID_PREFIX)
    }
}

fn check_length(kind: &'static str, text: &str, bytes_max: usize) -> Result<(), InvalidName> {
    if text.is_empty() {
        return Err(InvalidName::Empty { kind });
    }
    if bytes_max < text.len() {
        return Err(InvalidName::TooLong { kind, bytes: text.len(), bytes_max });
    }
    Ok(())
}

fn validate_label(kind: &'static str, text: &str) -> Result<(), InvalidName> {
    check_length(kind, text, limits::NAMESPACE_BYTES_MAX)?;
    let last = text.len() - 1;
    for (at, byte) in text.bytes().enumerate() {
        let inner_dash = byte == b'-' && at != 0 && at != last;
        if !(byte.is_ascii_lowercase() || byte.is_ascii_digit() || inner_dash) {
            return Err(InvalidName::Malformed { kind, at, rule: LABEL_RULE });
        }
    }
    Ok(())
}

pub fn validate_segment(kind: &'static str, text: &str) -> Result<(), InvalidName> {
    check_length(kind, text, limits::ID_BYTES_MAX)?;
    let malformed = |at: usize| InvalidName::Malformed { kind, at, rule: SEGMENT_RULE };
    if !text.starts_with(|first: char| first.is_ascii_alphanumeric()) {
        return Err(malformed(0));
    }
    // Ids are random, so a branch for each class of characters would often be mispredicted.
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() | matches!(byte, b'.' | b'_' | b':' | b'-');
    if text.len() > limits::ID_BYTES_MAX || !text.bytes().fold(true, |all, byte| all & is_allowed(byte)) {
        let valid = text.bytes().take_while(|byte| is_allowed(*byte)).count();
        return Err(malformed(valid.min(limits::ID_BYTES_MAX)));
    }
    Ok(())
}

fn validate_lock(kind: &'static str, text: &str) -> Result<(), InvalidName> {
    check_length(kind, text, limits::LOCK_NAME_BYTES_MAX)?;
    // A name is one segment of a URL, and HTTP clients resolve these two, even if they are percent-encoded.
    let dots = matches!(text, "." | "..").then_some(0);
    if let Some(at) = text.find(char::is_control).or(dots) {
        return Err(InvalidName::Malformed { kind, at, rule: LOCK_TEXT_RULE });
    }
    if text == LOCK_SETS || !LockName::can_start_with(text) {
        return Err(InvalidName::Malformed { kind, at: 0, rule: LOCK_START_RULE });
    }
    Ok(())
}

pub(crate) fn validate_key(kind: &'static str, text: &str) -> Result<(), InvalidName> {
    check_length(kind, text, limits::KEY_BYTES_MAX)?;
    if let Some((at, _)) = text.char_indices().find(|(_, c)| c.is_control()) {
        return Err(InvalidName::Malformed { kind, at, rule: KEY_RULE });
    }
    let mut at = 0;
    for segment in text.split('/') {
        if matches!(segment, "" | "." | "..") {
            return Err(InvalidName::Malformed { kind, at, rule: KEY_RULE });
        }
        at += segment.len() + 1;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{ClaimId, InvalidName, LockName, NamespaceName, SessionId};
    use crate::ConfigKey;

    #[test]
    fn names_of_every_kind_are_accepted_at_their_longest() {
        assert!(NamespaceName::new("a".repeat(63)).is_ok());
        assert!(SessionId::new("a".repeat(128)).is_ok());
        assert!(LockName::new(format!("{}/{}", "a".repeat(128), "b".repeat(127))).is_ok());
        assert!(ConfigKey::new("ä/".repeat(341) + "z").is_ok());
    }

    #[test]
    fn one_byte_more_is_refused() {
        assert!(matches!(NamespaceName::new("a".repeat(64)), Err(InvalidName::TooLong { bytes: 64, .. })));
        assert!(matches!(ClaimId::new("a".repeat(129)), Err(InvalidName::TooLong { bytes: 129, .. })));
        assert!(matches!(ConfigKey::new("k".repeat(1025)), Err(InvalidName::TooLong { .. })));
    }

    #[test]
    fn elections_and_locks_of_one_name_differ_and_read_back() {
        let lock = LockName::new("a/b").unwrap();
        let election = LockName::election("a/b").unwrap();
        assert!(election < lock);
        assert_eq!((lock.as_election(), election.as_election()), (None, Some("a/b")));
        for name in [lock, election] {
            assert_eq!(LockName::try_from(String::from(name.clone())).unwrap(), name);
        }
        let sets = LockName::lock_sets();
        assert_eq!(LockName::try_from(String::from(sets.clone())).unwrap(), sets);
        assert!(sets.is_lock_sets() && sets < LockName::new("0").unwrap());
        assert!(LockName::new("#").is_err());
        assert!(LockName::new("!a").is_err());
        assert!(LockName::election("!a").is_err());
        assert!(LockName::election("").is_err());
        assert!(String::from(LockName::election("z").unwrap()) < LockName::after_elections());
        assert!(LockName::after_elections() < String::from(LockName::new("0").unwrap()));
    }

    #[test]
    fn malformed_names_say_where() {
        let at = |e: InvalidName| match e {
            InvalidName::Malformed { at, .. } => at,
            InvalidName::Empty { .. } | InvalidName::TooLong { .. } => usize::MAX,
        };
        assert_eq!(at(NamespaceName::new("a-").unwrap_err()), 1);
        assert_eq!(at(NamespaceName::new("A").unwrap_err()), 0);
        assert_eq!(at(LockName::new("a/\n").unwrap_err()), 2);
        assert_eq!(at(LockName::new("..").unwrap_err()), 0);
        assert_eq!(at(ConfigKey::new("a/../b").unwrap_err()), 2);
        assert_eq!(at(ConfigKey::new("a\u{0}").unwrap_err()), 1);
        assert_eq!(at(ConfigKey::new("/a").unwrap_err()), 0);
    }
}
