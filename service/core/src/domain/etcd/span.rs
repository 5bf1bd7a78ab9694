//! A range of config keys, as etcd's requests state it.

use std::ops::Bound;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::access::{Need, Resource, Verb};
use crate::domain::tables::key::{self, KeyRange};
use crate::limits::ANY_KEY_BYTES_MAX;
use crate::{ConfigKey, NamespaceName};

/// The keys from `key` up to, but without, `end`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeySpan {
    /// The first key.
    pub key: Bytes,
    /// Empty for the first key alone, and one NUL for no upper bound.
    pub end: Bytes,
}

impl KeySpan {
    /// Returns the span of one key.
    #[must_use]
    pub const fn single(key: Bytes) -> Self {
        Self { key, end: Bytes::new() }
    }

    /// Returns the span of all keys that start with `prefix`.
    #[must_use]
    pub fn prefix(prefix: Bytes) -> Self {
        Self { end: key::prefix_end(&prefix).unwrap_or_else(|| vec![0]).into(), key: prefix }
    }

    /// Returns whether it names one key, and no range.
    #[must_use]
    pub fn is_single(&self) -> bool {
        self.end.is_empty()
    }

    /// Returns a prefix that all its keys have.
    #[must_use]
    pub fn common_prefix(&self) -> &[u8] {
        if self.is_single() || *self == Self::prefix(self.key.clone()) {
            return &self.key;
        }
        let shared = self.key.iter().zip(&self.end[..]).take_while(|(one, other)| one == other).count();
        if self.is_unbounded() { &[] } else { &self.key[..shared] }
    }

    fn is_unbounded(&self) -> bool {
        *self.end == [0]
    }

    /// Returns whether it ends before it begins.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        !self.contains(&self.key)
    }

    /// Returns whether a key is in it.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        if self.is_single() {
            return *self.key == *key;
        }
        *self.key <= *key && (self.is_unbounded() || *key < *self.end)
    }

    /// Returns the range of its heads and of its versions.
    pub(crate) fn rows(&self, namespace: &NamespaceName) -> KeyRange {
        if self.is_single() {
            let head = key::config_prefix(namespace, &self.key);
            // The rows of its versions continue with a NUL, and those of longer keys with a higher byte.
            let end = [&head[..], &[1]].concat();
            return KeyRange::between(head, Bound::Excluded(end));
        }
        let to = if self.is_unbounded() {
            key::prefix_end(&key::config_prefix(namespace, b"")).map_or(Bound::Unbounded, Bound::Excluded)
        } else {
            Bound::Excluded(key::config_prefix(namespace, &self.end))
        };
        KeyRange::between(key::config_prefix(namespace, &self.key), to)
    }

    /// Returns the right that covers it: on its key, or on the longest text that all its keys start with.
    #[must_use]
    pub fn need(&self, namespace: &NamespaceName, verb: Verb) -> Need {
        let is_one_key = self.is_single() || self.end.strip_suffix(&[0]) == Some(&*self.key);
        if is_one_key && let Ok(key) = ConfigKey::from_bytes(&self.key) {
            return Need::key(namespace, verb, &key);
        }
        let shared = &self.key[..self.shared_length().min(ANY_KEY_BYTES_MAX)];
        let text = shared.utf8_chunks().next().map_or("", |chunk| chunk.valid());
        Need::prefix(namespace, verb, Resource::Keys, text)
    }

    /// Returns a prefix that all its keys have.
    #[must_use]
    pub fn shared_prefix(&self) -> &[u8] {
        &self.key[..self.shared_length()]
    }

    /// Returns the length of a prefix that all its keys have.
    fn shared_length(&self) -> usize {
        if self.is_single() || self.is_empty() {
            return self.key.len();
        }
        if self.is_unbounded() {
            return 0;
        }
        let common = self.key.iter().zip(&self.end).take_while(|(from, to)| from == to).count();
        let ends_a_prefix =
            self.key.get(..=common).and_then(key::prefix_end).is_some_and(|end| *end == *self.end);
        common + usize::from(ends_a_prefix)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn bytes(length_min: usize) -> impl Strategy<Value = Bytes> {
        let byte = prop::sample::select(b"\x00\x01\x02/0\xff".to_vec());
        prop::collection::vec(byte, length_min..4).prop_map(Bytes::from)
    }

    proptest! {
        #![proptest_config(crate::domain::tests::property(20_000))]

        #[test]
        fn the_rows_and_the_right_of_a_span_cover_its_keys(key in bytes(0), end in bytes(1), other in bytes(1)) {
            let span = KeySpan { key, end };
            let namespace = NamespaceName::default_namespace();
            let rows = span.rows(&namespace);
            let config = ConfigKey::from_bytes(&other).unwrap();
            let row = key::config(&namespace, &config);
            let has_row = std::ops::RangeBounds::<[u8]>::contains(&(rows.from(), rows.to()), row.as_slice());
            prop_assert_eq!(has_row, span.contains(&other));
            let [Need::Rule { rule: all, .. }, Need::Rule { rule: one, .. }] =
                [span.need(&namespace, Verb::Read), Need::key(&namespace, Verb::Read, &config)]
            else {
                panic!("a span needs a rule")
            };
            prop_assert!(!has_row || all.name.covers(&one.name));
        }

        #[test]
        fn the_span_of_a_prefix_has_the_keys_that_start_with_it(prefix in bytes(0), key in bytes(1)) {
            prop_assert_eq!(KeySpan::prefix(prefix.clone()).contains(&key), key.starts_with(&prefix));
        }
    }

    #[test]
    fn a_prefix_needs_no_more_than_the_right_to_it() {
        let namespace = NamespaceName::default_namespace();
        let need = Need::prefix(&namespace, Verb::Read, Resource::Keys, "/app/");
        for (key, end) in [("/app/", "/app0"), ("/app/x\0", "/app0"), ("/app/a", "/app/c")] {
            assert_eq!(KeySpan { key: key.into(), end: end.into() }.need(&namespace, Verb::Read), need);
        }
    }
}
