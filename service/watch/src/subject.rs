//! The subject of a watch, and the filter that selects its changes.

use std::sync::Arc;

use holdfast_core::domain::{Change, ClaimRef, LockRef};
use holdfast_core::{ConfigKey, NamespaceName, SessionId};

use crate::commit::EventForm;
use crate::index::{Interest, Topic, Wakeups};

/// The keys, lock or session that a stream watches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Subject {
    /// Config keys of a namespace.
    Config {
        namespace: NamespaceName,
        /// The key prefixes.
        prefixes: Prefixes,
    },
    /// A lock or an election.
    Lock(LockRef),
    /// A session and its claims.
    Session(SessionId),
}

/// Sorted config key prefixes, none of which is a prefix of another, or else one exact key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Prefixes {
    texts: Vec<String>,
    exact: Option<ConfigKey>,
}

impl Prefixes {
    /// Sorts the prefixes and drops redundant ones. An empty list matches every key.
    pub fn new(mut texts: Vec<String>) -> Self {
        if texts.is_empty() {
            texts.push(String::new());
        }
        texts.sort_unstable();
        texts.dedup_by(|text, shorter| text.starts_with(shorter.as_str()));
        Self { texts, exact: None }
    }

    /// Matches one key, and no longer key that starts with it.
    pub fn exact(key: ConfigKey) -> Self {
        Self { texts: vec![key.to_string()], exact: Some(key) }
    }

    /// Returns the key of [`Self::exact`].
    pub const fn exact_key(&self) -> Option<&ConfigKey> {
        self.exact.as_ref()
    }

    /// The prefixes in order. Every matching key starts with one of them.
    pub fn as_slice(&self) -> &[String] {
        &self.texts
    }

    /// Returns whether `key` matches.
    pub fn cover(&self, key: &ConfigKey) -> bool {
        if let Some(exact) = &self.exact {
            return key == exact;
        }
        // No prefix extends another, so only the last one that sorts at or before the key can
        // match.
        let above = self.texts.partition_point(|prefix| prefix.as_bytes() <= key.as_bytes());
        above.checked_sub(1).is_some_and(|at| key.has_prefix(&self.texts[at]))
    }
}

/// A change that ends the streams of a subject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FinalChange {
    /// The namespace was deleted.
    OfNamespace,
    /// The session ended.
    OfSession,
}

impl Subject {
    /// Returns the subject's namespace, or `None` for a session.
    pub fn namespace(&self) -> Option<&NamespaceName> {
        match self {
            Self::Config { namespace, .. } | Self::Lock(LockRef { namespace, .. }) => Some(namespace),
            Self::Session(_) => None,
        }
    }

    /// Returns the form in which the subject's changes are encoded.
    pub fn form(&self) -> EventForm {
        match self {
            Self::Config { .. } | Self::Lock(_) => EventForm::OfResource,
            Self::Session(_) => EventForm::OfSession,
        }
    }

    /// Returns what a stream of this subject waits for.
    pub(crate) fn interest(&self, stream: Arc<Wakeups>) -> Interest {
        let topics = match self {
            Self::Config { namespace, prefixes: Prefixes { exact: Some(key), .. } } => {
                vec![Topic::keys(namespace, key.as_bytes())]
            }
            Self::Config { namespace, prefixes } => {
                prefixes.texts.iter().map(|prefix| Topic::keys(namespace, prefix.as_bytes())).collect()
            }
            Self::Lock(lock) => vec![Topic::lock(lock)],
            Self::Session(id) => vec![Topic::session(id)],
        };
        let subject = self.clone();
        Interest { topics, matches: Box::new(move |change| subject.matches_change(change)), stream, id: 0 }
    }

    /// Returns whether a change concerns this subject.
    pub(crate) fn matches_change(&self, change: &Change) -> bool {
        match self {
            Self::Config { namespace, prefixes } => match change {
                Change::ConfigPut { namespace: of, item } => of == namespace && prefixes.cover(&item.key),
                Change::ConfigDeleted { namespace: of, key, .. } => of == namespace && prefixes.cover(key),
                Change::NamespaceCreated { .. }
                | Change::NamespaceDeleted { .. }
                | Change::SessionCreated { .. }
                | Change::SessionEnded { .. }
                | Change::ClaimQueued { .. }
                | Change::ClaimGranted { .. }
                | Change::ClaimEnded { .. }
                | Change::SetQueued { .. }
                | Change::SetGranted { .. }
                | Change::ClaimDowngraded { .. }
                | Change::Proclaimed { .. }
                | Change::SessionOwns { .. }
                | Change::Tree { .. }
                | Change::PolicyChanged => false,
            },
            Self::Lock(lock) => claim_of(change).is_some_and(|(claim, _)| claim.lock == *lock),
            Self::Session(session) => match change {
                Change::SessionCreated { id, .. } | Change::SessionEnded { id, .. } => id == session,
                Change::ClaimQueued { .. } | Change::ClaimGranted { .. } | Change::ClaimEnded { .. } => {
                    claim_of(change).is_some_and(|(_, owner)| owner == Some(session))
                }
                Change::NamespaceCreated { .. }
                | Change::NamespaceDeleted { .. }
                | Change::ConfigPut { .. }
                | Change::ConfigDeleted { .. }
                | Change::SetQueued { .. }
                | Change::SetGranted { .. }
                | Change::ClaimDowngraded { .. }
                | Change::Proclaimed { .. }
                | Change::SessionOwns { .. }
                | Change::Tree { .. }
                | Change::PolicyChanged => false,
            },
        }
    }

    /// Returns how `change` ends the subject, if it does.
    pub(crate) fn ends_with(&self, change: &Change) -> Option<FinalChange> {
        match (self, change) {
            (Self::Config { namespace, .. } | Self::Lock(LockRef { namespace, .. }), change) => {
                let deleted = matches!(change, Change::NamespaceDeleted { name } if name == namespace);
                deleted.then_some(FinalChange::OfNamespace)
            }
            (Self::Session(session), change) => {
                let ended = matches!(change, Change::SessionEnded { id, .. } if id == session);
                ended.then_some(FinalChange::OfSession)
            }
        }
    }
}

/// Returns the lock claim that a change concerns, and its session. A lock set is reported through
/// the claims on its locks.
pub(crate) fn claim_of(change: &Change) -> Option<(&ClaimRef, Option<&SessionId>)> {
    let of = match change {
        Change::ClaimQueued { claim, session, .. }
        | Change::ClaimGranted { claim, session, .. }
        | Change::ClaimDowngraded { claim, session, .. }
        | Change::Proclaimed { claim, session, .. } => Some((claim, Some(session))),
        Change::ClaimEnded { claim, session, .. } => Some((claim, session.as_ref())),
        Change::NamespaceCreated { .. }
        | Change::NamespaceDeleted { .. }
        | Change::SessionCreated { .. }
        | Change::SessionEnded { .. }
        | Change::ConfigPut { .. }
        | Change::ConfigDeleted { .. }
        | Change::SetQueued { .. }
        | Change::SetGranted { .. }
        | Change::SessionOwns { .. }
        | Change::Tree { .. }
        | Change::PolicyChanged => None,
    };
    of.filter(|(claim, _)| !claim.lock.lock.is_lock_sets())
}

#[cfg(test)]
mod tests {
    use holdfast_core::ConfigKey;

    use super::Prefixes;

    fn prefixes(texts: &[&str]) -> Prefixes {
        Prefixes::new(texts.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn no_prefix_covers_every_key_and_a_longer_one_adds_nothing() {
        assert_eq!(prefixes(&[]), prefixes(&["", "a", "b/"]));
        assert_eq!(prefixes(&["a/b", "a", "c", "a/"]).as_slice(), ["a", "c"]);
    }

    #[test]
    fn a_key_is_covered_exactly_when_it_begins_with_a_prefix() {
        let texts = ["a/", "a-b", "b", "ö/x"];
        let some = prefixes(&texts);
        for key in ["a/x", "a/", "a-", "a-b", "a-bc", "a", "a0", "b", "b/z", "c", "ö/x", "ö/y", "0"] {
            let Ok(key) = ConfigKey::new(key) else { continue };
            let expected = texts.iter().any(|text| key.as_str().starts_with(text));
            assert_eq!(some.cover(&key), expected, "{key}");
        }
    }
}
