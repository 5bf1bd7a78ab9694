//! The clusters that granted a client's locks. A [`WriteGuard`] has only a name and a token, so a write looks its cluster up here.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use crate::{
    client::{Client, claims::LockTarget},
    config::WriteGuard,
};

/// A lock or an election, and a fencing token.
type GrantKey = (LockTarget, u64);

/// The clusters of each grant, oldest first. There are several if an empty cluster has repeated a token.
#[derive(Debug, Default)]
pub(super) struct Grants(Mutex<HashMap<GrantKey, Vec<String>>>);

impl Grants {
    /// Returns the cluster that a write with this guard names. Of two that have issued the token it is the earlier, because
    /// the write may be that of the earlier holder.
    pub(super) fn cluster_of(&self, namespace: &str, guard: &WriteGuard) -> Option<String> {
        self.clusters().get(&key_of(namespace, guard))?.first().cloned()
    }

    /// Remembers the grants of a claim until the result is dropped.
    pub(super) fn record(self: &Arc<Self>, keys: Vec<GrantKey>, cluster: &str) -> GrantRecord {
        for key in &keys {
            self.add(key.clone(), cluster);
        }
        GrantRecord { grants: Arc::clone(self), keys, cluster: cluster.to_owned() }
    }

    fn add(&self, key: GrantKey, cluster: &str) {
        self.clusters().entry(key).or_default().push(cluster.to_owned());
    }

    fn remove(&self, key: &GrantKey, cluster: &str) {
        let mut all = self.clusters();
        let Some(clusters) = all.get_mut(key) else { return };
        if let Some(index) = clusters.iter().position(|id| id == cluster) {
            clusters.remove(index);
        }
        if clusters.is_empty() {
            all.remove(key);
        }
    }

    fn clusters(&self) -> MutexGuard<'_, HashMap<GrantKey, Vec<String>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The entries of one claim in [`Grants`].
#[derive(Debug)]
pub(super) struct GrantRecord {
    grants: Arc<Grants>,
    keys: Vec<GrantKey>,
    pub(super) cluster: String,
}

impl Drop for GrantRecord {
    fn drop(&mut self) {
        for key in &self.keys {
            self.grants.remove(key, &self.cluster);
        }
    }
}

impl Client {
    /// Makes all further writes with this guard name a cluster, for a command that got its token from another process.
    #[doc(hidden)]
    pub fn remember_grant(&self, namespace: &str, guard: &WriteGuard, cluster_id: &str) {
        self.transport.grants.add(key_of(namespace, guard), cluster_id);
    }
}

fn key_of(namespace: &str, guard: &WriteGuard) -> GrantKey {
    let target = LockTarget { kind: guard.kind, namespace: namespace.to_owned(), name: guard.name.clone() };
    (target, guard.token)
}
