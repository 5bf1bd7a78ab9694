//! The enums of `/v1/access`. Each decodes a value of a newer server as `Unknown`.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

/// Error returned when parsing a string that is not a known value of an enum.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown value {value:?}: expected one of {}", expected.join(", "))]
pub struct UnknownValue {
    value: String,
    expected: &'static [&'static str],
}

macro_rules! open_enum {
    (#[doc = $about:literal] $name:ident { $(#[doc = $doc:literal] $variant:ident = $text:literal,)+ }) => {
        #[doc = $about]
        #[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(from = "String", into = "String")]
        #[non_exhaustive]
        pub enum $name {
            $(#[doc = $doc] $variant,)+
            /// A value that this version does not know. The server rejects it in a request.
            Unknown(String),
        }

        impl $name {
            /// The known values, as they appear in JSON.
            pub const NAMES: &'static [&'static str] = &[$($text),+];

            /// Returns the value as it appears in JSON.
            #[must_use]
            pub fn as_str(&self) -> &str {
                match self {
                    $(Self::$variant => $text,)+
                    Self::Unknown(text) => text,
                }
            }
        }

        /// Accepts only the known values.
        impl FromStr for $name {
            type Err = UnknownValue;

            fn from_str(text: &str) -> Result<Self, UnknownValue> {
                match text {
                    $($text => Ok(Self::$variant),)+
                    _ => Err(UnknownValue { value: text.to_owned(), expected: Self::NAMES }),
                }
            }
        }

        impl From<String> for $name {
            fn from(text: String) -> Self {
                text.parse().unwrap_or(Self::Unknown(text))
            }
        }

        impl From<$name> for String {
            fn from(value: $name) -> Self {
                value.as_str().to_owned()
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.as_str())
            }
        }

        /// The default is the empty `Unknown`, which the server rejects.
        impl Default for $name {
            fn default() -> Self {
                Self::Unknown(String::new())
            }
        }

        #[cfg(feature = "schema")]
        impl utoipa::PartialSchema for $name {
            fn schema() -> utoipa::openapi::RefOr<utoipa::openapi::schema::Schema> {
                utoipa::openapi::schema::ObjectBuilder::new()
                    .schema_type(utoipa::openapi::schema::Type::String)
                    .description(Some($about.trim()))
                    .enum_values(Some(Self::NAMES.iter().copied()))
                    .into()
            }
        }

        #[cfg(feature = "schema")]
        impl utoipa::ToSchema for $name {}
    };
}

open_enum! {
    /// An action. Each verb includes the weaker ones: `read` < `write`, and `read` < `acquire` < `break`.
    Verb {
        /// Read, list and watch keys, locks or elections.
        Read = "read",
        /// Put, delete and roll back keys.
        Write = "write",
        /// Acquire locks, or campaign in elections.
        Acquire = "acquire",
        /// Force-release locks that others hold.
        Break = "break",
        /// Bind and remove schemas. No rule grants it, only the role `owner`.
        Owner = "owner",
        /// Read the status of the cluster.
        Monitor = "monitor",
        /// Download backups.
        Backup = "backup",
        /// Change the policy, the membership and the set of namespaces.
        Admin = "admin",
        /// Create and roll out releases of keys. It includes `read`, but not `write`.
        Publish = "publish",
    }
}

open_enum! {
    /// What a verb applies to. `cluster` has the verbs `monitor`, `backup` and `admin`, and cannot be in a rule.
    Resource {
        /// Config keys.
        Keys = "keys",
        /// Locks.
        Locks = "locks",
        /// Elections.
        Elections = "elections",
        /// The cluster as a whole.
        Cluster = "cluster",
    }
}

open_enum! {
    /// The `--access` mode of a node.
    AccessMode {
        /// No TLS and no policy.
        Open = "open",
        /// TLS and plain HTTP. The policy is evaluated and reported, but not enforced.
        Permissive = "permissive",
        /// TLS only. A request is denied unless the policy allows it.
        Enforced = "enforced",
    }
}

open_enum! {
    /// A kind of policy record, as it appears in the path.
    RecordKind {
        /// Roles.
        Roles = "roles",
        /// Bindings.
        Bindings = "bindings",
        /// Static tokens.
        Tokens = "tokens",
        /// OIDC issuers.
        Issuers = "issuers",
        /// Revocations.
        Revocations = "revocations",
        /// Quotas.
        Quotas = "quotas",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_newer_value_survives_json_but_does_not_parse() {
        let verbs: Vec<Verb> = serde_json::from_str(r#"["break","inspect"]"#).unwrap();
        assert_eq!(verbs, [Verb::Break, Verb::Unknown("inspect".to_owned())]);
        assert_eq!(serde_json::to_string(&verbs).unwrap(), r#"["break","inspect"]"#);
        let error = "Keys".parse::<Resource>().unwrap_err();
        assert_eq!(
            error.to_string(),
            r#"unknown value "Keys": expected one of keys, locks, elections, cluster"#
        );
    }
}
