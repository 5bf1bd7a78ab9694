//! Masks the values under secret prefixes, until the URL asks for them.

use holdfast_core::ConfigKey;
use holdfast_node::service::ListSecretPrefixes;

use super::value::{Contents, Diff};
use crate::context::Context;
use crate::error::Result;

/// The prefixes that this page masks.
pub(crate) struct Masked(Vec<String>);

impl Masked {
    pub(crate) async fn read(context: &Context) -> Result<Self> {
        if context.get("reveal") == "1" {
            return Ok(Self(Vec::new()));
        }
        Ok(Self(context.read(ListSecretPrefixes(context.namespace()?)).await?))
    }

    /// Returns the URL of this page with its secrets, if it masks this key.
    pub(crate) fn reveal_href(&self, context: &Context, key: &str) -> Option<String> {
        self.covers(key).then(|| Self::href(context))
    }

    /// Returns the URL of this page with its secrets.
    pub(crate) fn href(context: &Context) -> String {
        let separator = if context.page.contains('?') { '&' } else { '?' };
        format!("{}{separator}reveal=1", context.page)
    }

    pub(crate) fn covers(&self, key: &str) -> bool {
        self.0.iter().any(|prefix| key.starts_with(prefix))
    }

    pub(crate) async fn diff(
        &self,
        context: &Context,
        key: &ConfigKey,
        old: Contents<'_>,
        new: Contents<'_>,
    ) -> Result<Diff> {
        match self.reveal_href(context, key.as_str()) {
            Some(href) => Ok(Diff::masked(old, new, href)),
            None => Diff::of(context, old, new).await,
        }
    }
}
