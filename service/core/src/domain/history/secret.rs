//! Secret values: those under a marked prefix, and those that override one in a later layer of a release.
//!
//! Only the marks are stored. The overrides are derived when they are read, so they include the keys that were written after the
//! release, and apply knows nothing of them. An override gets a mark of its own before the release or the history goes that makes it one.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use crate::domain::entry::Entry;
use crate::domain::tables::key::{KeyRange, KeyReader};
use crate::domain::tables::{key, record};
use crate::domain::{Fault, Outcome, Rejection, Success, Table, Tables, View};
use crate::limits::{LAYERS_MAX, RELEASE_KEYS_MAX, SECRET_PREFIXES_MAX};
use crate::{ConfigKey, NamespaceName, Revision};

/// The number of secret prefixes beyond which a layer that overrides a secret is secret as a whole.
const DERIVED_PREFIXES_MAX: usize = RELEASE_KEYS_MAX;

/// The lists of layers that the releases of a namespace have, each with the keys that the newest such release has in its base.
pub type Layerings = BTreeMap<Vec<String>, BTreeSet<String>>;

/// The prefixes of the keys whose values are secret.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Secrets(BTreeSet<String>);

impl Secrets {
    /// Returns whether the value of a key is secret, or all values under a prefix are.
    #[must_use]
    pub fn cover(&self, name: &str) -> bool {
        self.has_prefix_of(name) || nested(name).is_some_and(|nested| self.has_prefix_of(&nested))
    }

    fn has_prefix_of(&self, name: &str) -> bool {
        let mut rest = name;
        while let Some(last) = self.0.range::<str, _>((Bound::Unbounded, Bound::Included(rest))).next_back() {
            if rest.starts_with(last) {
                return true;
            }
            // An earlier prefix of the name is also a prefix of what these two share.
            let shared = rest.chars().zip(last.chars()).take_while(|(one, other)| one == other);
            rest = &rest[..shared.map(|(c, _)| c.len_utf8()).sum()];
        }
        false
    }

    /// Returns whether a key under a prefix can be secret.
    #[must_use]
    pub fn touch(&self, prefix: &str) -> bool {
        let has_mark_under = |prefix: &str| under(&self.0, prefix).next().is_some();
        self.cover(prefix) || has_mark_under(prefix) || nested(prefix).is_some_and(|it| has_mark_under(&it))
    }

    /// Returns the prefixes in order.
    pub fn prefixes(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(String::as_str)
    }
}

/// Returns `app/db/password` for `app/db.password`. Properties and INI files spell a key like that, and it must not miss its mark.
fn nested(key: &str) -> Option<String> {
    let (folder, name) = key.split_at(key.rfind('/').map_or(0, |slash| slash + 1));
    name.contains('.').then(|| format!("{folder}{}", name.replace('.', "/")))
}

fn under<'a>(texts: &'a BTreeSet<String>, prefix: &'a str) -> impl Iterator<Item = &'a String> {
    let from = texts.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
    from.take_while(move |text| text.starts_with(prefix))
}

impl<T: Tables> View<'_, T> {
    fn secret_marks(&self, namespace: &NamespaceName) -> Result<BTreeSet<String>, Fault> {
        Ok(record::read(self.tables(), Table::SecretPrefixes, &key::namespace(namespace))?
            .unwrap_or_default())
    }

    /// Reads the layers of all releases of a namespace that have several. They change only with [`Self::releases_changed`].
    pub fn layerings(&self, namespace: &NamespaceName) -> Result<Layerings, Fault> {
        let mut found = Layerings::new();
        for prefix in self.released_prefixes(namespace)?.keys() {
            for release in self.releases(namespace, prefix)?.kept.into_iter().rev() {
                if release.prefixes.len() > 1 && !found.contains_key(&release.prefixes) {
                    let base = &release.prefixes[..release.prefixes.len() - 1];
                    let keys = self.release_items(&release)?.into_iter().map(|item| String::from(item.key));
                    let keys = keys.filter(|key| base.iter().any(|layer| key.starts_with(layer))).collect();
                    found.insert(release.prefixes, keys);
                }
            }
        }
        Ok(found)
    }

    /// Returns the secrets of a namespace. It asks for the [`Self::layerings`] only if there is a mark.
    pub fn secrets<L: AsRef<Layerings>>(
        &self,
        namespace: &NamespaceName,
        layerings: impl FnOnce() -> Result<L, Fault>,
    ) -> Result<Secrets, Fault> {
        self.secrets_by(namespace, &[Table::ConfigHead, Table::ConfigVersion], layerings)
    }

    /// The same, if a layer that is secret as a whole has the keys in these tables, besides those of the layerings.
    fn secrets_by<L: AsRef<Layerings>>(
        &self,
        namespace: &NamespaceName,
        tables: &[Table],
        layerings: impl FnOnce() -> Result<L, Fault>,
    ) -> Result<Secrets, Fault> {
        let mut all = Secrets(self.secret_marks(namespace)?);
        if all.0.is_empty() {
            return Ok(all);
        }
        let layerings = layerings()?;
        let mut newest = all.clone();
        // An override can be overridden in another release. Nested layers could continue that without end.
        for _ in 0..LAYERS_MAX {
            let sources = std::mem::take(&mut newest);
            for (layers, released) in layerings.as_ref() {
                for (at, layer) in layers[..layers.len() - 1].iter().enumerate() {
                    let names = self.secret_names(namespace, tables, &sources, (layers, released), layer)?;
                    for later in &layers[at + 1..] {
                        self.add_overrides(namespace, later, &names, [&mut all, &mut newest])?;
                    }
                }
            }
            if newest.0.is_empty() {
                break;
            }
        }
        Ok(all)
    }

    /// Returns the namespaces that have a mark.
    pub fn namespaces_with_secrets(&self) -> Result<Vec<NamespaceName>, Fault> {
        let rows = record::rows(self.tables(), Table::SecretPrefixes, &KeyRange::all(), usize::MAX)?;
        rows.iter().map(|(row, _)| KeyReader::new(Table::SecretPrefixes, row).last_namespace()).collect()
    }

    /// Returns the overrides with present or past values that would stop being secret without the history of deleted keys, and after
    /// a `change` of the layerings. If they would take over half of the free marks, it returns their layers.
    pub fn overrides_lost(
        &self,
        namespace: &NamespaceName,
        change: impl FnOnce(&mut Layerings),
    ) -> Result<Vec<String>, Fault> {
        let marks = self.secret_marks(namespace)?.len();
        if marks == 0 {
            return Ok(Vec::new());
        }
        let before = self.layerings(namespace)?;
        let layers = BTreeSet::from_iter(before.keys().flat_map(|layers| layers[1..].to_vec()));
        let mut after = before.clone();
        change(&mut after);
        let kept = self.secrets_by(namespace, &[Table::ConfigHead], || Ok(Box::new(after)))?;
        let mut lost = Vec::new();
        for secret in
            self.secrets(namespace, || Ok(Box::new(before)))?.0.into_iter().filter(|it| !kept.cover(it))
        {
            let range = KeyRange::prefix(key::config_prefix(namespace, secret.as_bytes()));
            let has_rows = |table| record::rows(self.tables(), table, &range, 1).map(|rows| !rows.is_empty());
            if has_rows(Table::ConfigHead)? || has_rows(Table::ConfigVersion)? {
                lost.push(secret);
            }
        }
        if lost.len() <= SECRET_PREFIXES_MAX.saturating_sub(marks) / 2 {
            return Ok(lost);
        }
        let layer_of = |secret: &String| {
            layers.iter().rfind(|layer| secret.starts_with(*layer)).unwrap_or(secret).clone()
        };
        Ok(Vec::from_iter(BTreeSet::from_iter(lost.iter().map(layer_of))))
    }

    /// Returns the beginnings of the secret names in one of some layers.
    fn secret_names(
        &self,
        namespace: &NamespaceName,
        tables: &[Table],
        secrets: &Secrets,
        (layers, released): (&[String], &BTreeSet<String>),
        layer: &str,
    ) -> Result<Vec<String>, Fault> {
        let mut keys = BTreeSet::new();
        if secrets.cover(layer) {
            // Of a layer that is secret as a whole, only the known keys count, or all later layers would be secret too.
            keys.extend(under(released, layer).cloned());
            let range = KeyRange::prefix(key::config_prefix(namespace, layer.as_bytes()));
            for table in tables.iter().copied() {
                let rows = record::rows(self.tables(), table, &range, DERIVED_PREFIXES_MAX + 1)?;
                if rows.len() > DERIVED_PREFIXES_MAX {
                    return Ok(vec![String::new()]);
                }
                for (row, _) in rows {
                    let mut reader = KeyReader::new(table, &row);
                    let (_, key) =
                        if table == Table::ConfigHead { reader.last_config() } else { reader.config() }?;
                    keys.insert(String::from(key));
                }
            }
        } else {
            keys.extend(under(&secrets.0, layer).cloned());
        }
        // A key belongs to the longest of its layers.
        keys.retain(|key| !layers.iter().any(|other| layer.len() < other.len() && key.starts_with(other)));
        Ok(keys.iter().filter_map(|key| key.strip_prefix(layer)).map(str::to_owned).collect())
    }

    /// Adds the prefixes of the keys in a layer that replace these names: those at and below a name, and the keys above it.
    fn add_overrides(
        &self,
        namespace: &NamespaceName,
        layer: &str,
        names: &[String],
        [all, newest]: [&mut Secrets; 2],
    ) -> Result<(), Fault> {
        for name in names {
            let is_full = all.0.len() >= DERIVED_PREFIXES_MAX;
            let name = if is_full { "" } else { name };
            let mut prefix = format!("{layer}{name}");
            for (end, _) in name.match_indices('/') {
                if let Ok(above) = ConfigKey::from_text(format!("{layer}{}", &name[..end]))
                    && self.newest_version(namespace, &above, Revision::MAX)?.is_some()
                {
                    prefix = above.into();
                    break;
                }
            }
            if !all.cover(&prefix) {
                all.0.insert(prefix.clone());
                newest.0.insert(prefix);
            }
            if is_full {
                break;
            }
        }
        Ok(())
    }
}

impl<T: Tables> Entry<'_, '_, T> {
    pub(super) fn mark_secret(
        &mut self,
        namespace: &NamespaceName,
        prefix: &str,
        is_secret: bool,
    ) -> Result<Outcome, Fault> {
        let mut prefixes = self.view().secret_marks(namespace)?;
        let is_changed = if is_secret { prefixes.insert(prefix.to_owned()) } else { prefixes.remove(prefix) };
        if prefixes.len() > SECRET_PREFIXES_MAX {
            return Ok(Err(Rejection::TooManySecretPrefixes));
        }
        if is_changed {
            self.set_row(
                Table::SecretPrefixes,
                key::namespace(namespace),
                (!prefixes.is_empty()).then_some(&prefixes),
            )?;
        }
        Ok(Ok(Success::Done))
    }

    /// Unmarks the prefixes of a namespace that is deleted.
    pub(crate) fn forget_secrets(&mut self, namespace: &NamespaceName) -> Result<(), Fault> {
        self.set_row(Table::SecretPrefixes, key::namespace(namespace), None::<()>)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::Secrets;

    #[test]
    fn a_mark_covers_the_spelling_with_dots() {
        let secrets = Secrets(["my.app/db/".to_owned()].into());
        assert!(secrets.cover("my.app/db.password") && secrets.touch("my.app/db."));
        assert!(!secrets.cover("my.app/db_size.max") && !secrets.cover("my.app/db"));
    }

    proptest! {
        #![proptest_config(crate::domain::tests::property(5_000))]

        #[test]
        fn a_name_is_covered_exactly_if_it_starts_with_a_prefix(
            prefixes in prop::collection::btree_set("[aöü/]{0,3}", 0..6),
            name in "[aöü/]{0,4}",
        ) {
            let secrets = Secrets(prefixes.clone());
            let is_covered = prefixes.iter().any(|prefix| name.starts_with(prefix));
            prop_assert_eq!(secrets.cover(&name), is_covered);
            prop_assert_eq!(secrets.touch(&name), is_covered || prefixes.iter().any(|prefix| prefix.starts_with(&name)));
        }
    }
}
