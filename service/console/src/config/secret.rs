//! Masks secret values, except the one that the URL asks for.

use holdfast_api::config::SecretPrefixes;
use holdfast_core::ConfigKey;
use holdfast_node::service::ListSecretPrefixes;

use super::value::{Contents, Diff};
use crate::context::Context;
use crate::error::Result;
use crate::format::url;

/// The secret prefixes of the selected namespace.
pub(crate) struct Masked(SecretPrefixes);

impl Masked {
    /// Fails if the URL asks for a secret value that the caller may not read.
    pub(crate) async fn read(context: &Context) -> Result<Self> {
        let namespace = context.namespace()?;
        let mut secrets = SecretPrefixes::default();
        secrets.prefixes = context.read(ListSecretPrefixes(namespace.clone())).await?;
        if let Ok(key) = ConfigKey::from_text(context.get("reveal"))
            && secrets.cover(key.as_str())
        {
            context.service.check_secret(&context.caller, &namespace, &key)?;
        }
        Ok(Self(secrets))
    }

    /// Returns whether the value of a key is secret, even if the URL asks for it.
    pub(crate) fn covers(&self, key: &str) -> bool {
        self.0.cover(key)
    }

    /// Returns whether a key under a prefix can be secret.
    pub(crate) fn touches(&self, prefix: &str) -> bool {
        self.0.touch(prefix)
    }

    /// Returns [`reveal_href`] if this page masks the key.
    pub(crate) fn reveal_href(&self, context: &Context, key: &ConfigKey) -> Option<String> {
        self.covers(key.as_str()).then(|| reveal_href(context, key)).flatten()
    }

    pub(crate) async fn diff(
        &self,
        context: &Context,
        key: &ConfigKey,
        old: Contents<'_>,
        new: Contents<'_>,
    ) -> Result<Diff> {
        Diff::unless_masked(context, old, new, self.reveal_href(context, key)).await
    }
}

/// Returns the URL of this page with the value of one secret key, unless it is that page. It is empty if the caller may not
/// read the value.
pub(crate) fn reveal_href(context: &Context, key: &ConfigKey) -> Option<String> {
    if context.get("reveal") == key.as_str() {
        return None;
    }
    let may_read = |namespace| context.service.check_secret(&context.caller, &namespace, key).is_ok();
    if !context.namespace().is_ok_and(may_read) {
        return Some(String::new());
    }
    let (page, query) = context.page.split_once('?').unwrap_or((&context.page, ""));
    let mut href = url(page, &[("reveal", key.as_str())]);
    for parameter in query.split('&').filter(|it| !it.is_empty() && !it.starts_with("reveal=")) {
        href.extend(["&", parameter]);
    }
    Some(href)
}
