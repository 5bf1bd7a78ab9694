//! The locks and elections of etcd's clients, which are keys.
//!
//! A contender is the key `<name>/<lease in hex>` on that lease. It holds the lock if no key under `<name>/` is older.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::domain::keys::config::ConfigHead;
use crate::domain::keys::prefix::{PlanError, split_fault};
use crate::domain::{Fault, KeySpan, Page, ReadBudget, Rejection, Tables, View};
use crate::{ConfigKey, NamespaceName, Revision, SessionId};

/// A key that holds a lock or waits for it. Contenders sort by age.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Contender {
    /// The revision that created the key.
    pub create_revision: Revision,
    pub key: ConfigKey,
    /// The session of its lease.
    pub session: SessionId,
}

/// A lock with at least one contender.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EtcdLock {
    /// The name, followed by `/`.
    pub prefix: ConfigKey,
    /// `None` while an older key under the prefix that is no contender blocks the lock.
    pub holder: Option<Contender>,
    /// The first waiters.
    pub queue: Vec<Contender>,
}

/// Returns the end of the key of a lease's contenders.
#[must_use]
pub fn contender_suffix(lease: i64) -> String {
    format!("/{}{:x}", if lease < 0 { "-" } else { "" }, lease.unsigned_abs())
}

/// Returns the name of the lock that a key contends for.
fn lock_name<'k>(key: &'k ConfigKey, head: &ConfigHead) -> Option<&'k [u8]> {
    key.as_bytes().strip_suffix(contender_suffix(head.session.as_ref()?.as_lease()?).as_bytes())
}

/// The oldest key and the first contenders under one lock name.
#[derive(Default)]
struct Contest {
    oldest_key: Option<Revision>,
    contenders: BTreeSet<Contender>,
}

impl Contest {
    fn into_lock(mut self, name: &[u8], queue_max: usize) -> Option<EtcdLock> {
        let is_held = self.contenders.first().map(|first| first.create_revision) == self.oldest_key;
        Some(EtcdLock {
            prefix: ConfigKey::from_bytes(&[name, b"/"].concat()).ok()?,
            holder: if is_held { self.contenders.pop_first() } else { None },
            queue: self.contenders.into_iter().take(queue_max).collect(),
        })
    }
}

impl<T: Tables> View<'_, T> {
    /// Returns a page of the locks whose names start with `prefix`, by name. `after` is the [`EtcdLock::prefix`] of the
    /// previous page's last lock. Every page reads the heads of all keys that start with `prefix`.
    pub fn etcd_locks(
        &self,
        namespace: &NamespaceName,
        prefix: &str,
        after: Option<&ConfigKey>,
        limit: usize,
        queue_max: usize,
    ) -> Result<Result<Page<EtcdLock, ConfigKey>, Rejection>, Fault> {
        let span = KeySpan::prefix(Bytes::copy_from_slice(prefix.as_bytes()));
        let each_key = |visit: &mut dyn FnMut(ConfigKey, ConfigHead)| {
            self.each_head(namespace, &span, &mut ReadBudget::response(), |key, head, _| {
                visit(key, head);
                Ok(())
            })
        };
        let after = after.and_then(|after| after.as_bytes().strip_suffix(b"/"));
        let read = || -> Result<_, PlanError> {
            let mut contests = BTreeMap::<Vec<u8>, Contest>::new();
            let mut has_more = false;
            each_key(&mut |key, head| {
                let name = lock_name(&key, &head).filter(|name| name.starts_with(prefix.as_bytes()));
                if let Some(name) = name.filter(|name| after < Some(name)) {
                    contests.entry(name.to_vec()).or_default();
                    has_more |= limit < contests.len() && contests.pop_last().is_some();
                }
            })?;
            // A key is under the name of every lock that ends at one of its slashes.
            each_key(&mut |key, head| {
                let bytes = key.as_bytes();
                let create_revision = head.create_revision;
                for end in (0..bytes.len()).filter(|end| bytes[*end] == b'/') {
                    let Some(Contest { oldest_key, contenders }) = contests.get_mut(&bytes[..end]) else {
                        continue;
                    };
                    *oldest_key = Some(oldest_key.map_or(create_revision, |old| old.min(create_revision)));
                    if lock_name(&key, &head) == Some(&bytes[..end])
                        && let Some(session) = head.session.clone()
                    {
                        contenders.insert(Contender { create_revision, key: key.clone(), session });
                        if 1 + queue_max < contenders.len() {
                            contenders.pop_last();
                        }
                    }
                }
            })?;
            let items: Vec<_> = contests
                .into_iter()
                .filter_map(|(name, contest)| contest.into_lock(&name, queue_max))
                .collect();
            Ok(Page { next: items.last().filter(|_| has_more).map(|last| last.prefix.clone()), items })
        };
        split_fault(read())
    }
}
