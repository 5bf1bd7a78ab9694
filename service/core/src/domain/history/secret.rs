//! The prefixes that are marked secret. The console and the CLI mask their values, and files that are synced from them are
//! private by default. The mark does not restrict reads.

use std::collections::BTreeSet;

use crate::NamespaceName;
use crate::domain::entry::Entry;
use crate::domain::tables::{key, record};
use crate::domain::{Fault, Outcome, Rejection, Success, Table, Tables, View};
use crate::limits::SECRET_PREFIXES_MAX;

impl<T: Tables> View<'_, T> {
    /// Returns the secret prefixes of a namespace.
    pub fn secret_prefixes(&self, namespace: &NamespaceName) -> Result<BTreeSet<String>, Fault> {
        Ok(record::read(self.tables(), Table::SecretPrefixes, &key::namespace(namespace))?
            .unwrap_or_default())
    }
}

impl<T: Tables> Entry<'_, '_, T> {
    pub(super) fn mark_secret(
        &mut self,
        namespace: &NamespaceName,
        prefix: &str,
        is_secret: bool,
    ) -> Result<Outcome, Fault> {
        let mut prefixes = self.view().secret_prefixes(namespace)?;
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
