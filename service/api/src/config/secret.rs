//! Prefixes whose values the console and the CLI mask, and the role `viewer` cannot read: `/v1/namespaces/{ns}/secrets`.

use serde::{Deserialize, Serialize};

/// The prefixes of a namespace whose values are secret: the marked ones, and those that override them in a layer of a release.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct SecretPrefixes {
    /// Those that apply to keys which the caller may read.
    pub prefixes: Vec<String>,
}

/// A request to mark a prefix as secret, or to remove the mark.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SecretMark {
    /// Key prefix.
    pub prefix: String,
    /// Whether its values are masked.
    pub secret: bool,
}

impl SecretPrefixes {
    /// Returns whether the value of a key is secret. The prefix `app/db/` also covers the property `app/db.password`.
    #[must_use]
    pub fn cover(&self, key: &str) -> bool {
        let nested = nested(key);
        self.prefixes.iter().any(|prefix| key.starts_with(prefix) || nested.starts_with(prefix))
    }

    /// Returns whether a key under a prefix can be secret.
    #[must_use]
    pub fn touch(&self, prefix: &str) -> bool {
        let nested = nested(prefix);
        self.cover(prefix) || self.prefixes.iter().any(|it| it.starts_with(prefix) || it.starts_with(&nested))
    }
}

fn nested(key: &str) -> String {
    let (folder, name) = key.split_at(key.rfind('/').map_or(0, |slash| slash + 1));
    format!("{folder}{}", name.replace('.', "/"))
}
