//! The enums of `/v1/access`. Each decodes a value of a newer server as `Unknown`.

use crate::open_enum::open_enum;

/// Error returned when parsing a string that is not a known value of an enum.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown value {value:?}: expected one of {}", expected.join(", "))]
pub struct UnknownValue {
    pub(crate) value: String,
    pub(crate) expected: &'static [&'static str],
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
        /// Take part in rollouts as a consumer. Once a role with it is bound, other readers cannot follow releases. It includes `read`.
        Report = "report",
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
