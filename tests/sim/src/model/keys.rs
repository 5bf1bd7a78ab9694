//! Every version of every key, and the rules that a schema, a role binding and a quota put on writes.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use holdfast_core::access::{AccessChange, Kind};
use holdfast_core::domain::{Change, Command};

/// While a schema is bound to it, values under this prefix must have `"ok":true`.
pub const SCHEMA_PREFIX: &str = "s/";
/// The name of the tenant's namespace, token and binding. Only the tenant writes there, and its quota is two keys.
pub const TENANT: &str = "tenant";

/// A `mod_revision` and a value.
pub type Version = (u64, Bytes);
/// The new values of keys, or `None` for deleted ones, by revision and key.
pub type KeyChanges = BTreeMap<(u64, String), Option<Bytes>>;

/// The keys of the namespace `default` have their own names here, and all others the prefix `NAMESPACE:`.
#[derive(Default)]
pub struct Keys {
    versions: BTreeMap<String, BTreeMap<u64, Option<Bytes>>>,
    has_schema: bool,
    is_tenant_bound: bool,
}

/// Returns the ID in a value that a workload made.
pub(super) fn value_id(value: &[u8]) -> Option<&str> {
    std::str::from_utf8(value).ok()?.strip_prefix(r#"{"id":""#)?.split('"').next()
}

impl Keys {
    pub(super) fn apply_rules(&mut self, command: &Command) {
        match command {
            Command::SetSchema(set) => self.has_schema = set.document.is_some(),
            Command::Access(AccessChange::Put(record))
                if record.kind() == Kind::Binding && record.name == TENANT =>
            {
                self.is_tenant_bound = true
            }
            Command::Access(AccessChange::Delete { kind: Kind::Binding, .. }) => self.is_tenant_bound = false,
            _ => {}
        }
    }

    pub(super) fn apply(&mut self, revision: u64, change: &Change) {
        let (namespace, key, value) = match change {
            Change::ConfigPut { namespace, item } => {
                (namespace.as_str(), &item.key, Some(item.value.clone()))
            }
            Change::ConfigDeleted { namespace, key, .. } => (namespace.as_str(), key, None),
            _ => return,
        };
        let key = if namespace == "default" { key.to_string() } else { format!("{namespace}:{key}") };
        if let Some(value) = value.as_ref().filter(|_| self.has_schema && key.starts_with(SCHEMA_PREFIX)) {
            check!(
                "schema",
                String::from_utf8_lossy(value).contains(r#""ok":true"#),
                "{key} violates its schema at revision {revision}"
            );
        }
        self.versions.entry(key).or_default().insert(revision, value);
        if namespace == TENANT {
            check!("access", self.is_tenant_bound, "the tenant wrote revision {revision} without a role");
            check!(
                "quota",
                self.list(TENANT, revision).len() <= 2,
                "the tenant has too many keys at revision {revision}"
            );
        }
    }

    pub fn get(&self, key: &str, revision: u64) -> Option<Version> {
        let (revision, value) = self.versions.get(key)?.range(..=revision).next_back()?;
        Some((*revision, value.clone()?))
    }

    /// Returns the `mod_revision` of a key, or 0 if it is absent.
    pub fn mod_revision(&self, key: &str, revision: u64) -> u64 {
        self.get(key, revision).map_or(0, |(revision, _)| revision)
    }

    pub fn list(&self, prefix: &str, revision: u64) -> BTreeMap<String, Version> {
        let keys = self.versions.keys().filter(|key| key.starts_with(prefix));
        keys.filter_map(|key| Some((key.clone(), self.get(key, revision)?))).collect()
    }

    /// Returns the changes under a prefix after one revision, up to another.
    pub fn changes(&self, prefix: &str, after: u64, up_to: u64) -> KeyChanges {
        let mut changes = KeyChanges::new();
        for (key, versions) in
            self.versions.iter().filter(|(key, _)| key.starts_with(prefix) && after < up_to)
        {
            let versions = versions.range((Bound::Excluded(after), Bound::Included(up_to)));
            changes.extend(versions.map(|(revision, value)| ((*revision, key.clone()), value.clone())));
        }
        changes
    }
}
