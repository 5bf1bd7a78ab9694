//! Quotas: their records, and the limits that result from the records and the defaults.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

use crate::NamespaceName;
use crate::access::denial::{check_text, ensure};
use crate::access::right::word_enum;
use crate::access::{InvalidAccess, Policy, Requester, SubjectPattern};
use crate::limits;

/// Changes the limits of a namespace, an account or both. If several records set a limit, the highest applies.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quota {
    pub namespace: Option<NamespaceName>,
    /// The account: `sa:NAMESPACE/*`, or a subject of another kind.
    pub account: Option<SubjectPattern>,
    /// Lifts all limits. An unlimited account is exempt from the quotas of namespaces too.
    pub unlimited: bool,
    /// The limits that differ from the defaults.
    pub limits: QuotaLimits,
    /// The UID of the Kubernetes namespace that the operator made the record for; otherwise empty.
    pub tenant_uid: String,
}

/// The limits of a quota record. `None` leaves the default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaLimits {
    /// Bytes of the namespace's current keys and values.
    pub bytes: Option<u64>,
    /// Keys of the namespace.
    pub keys: Option<u64>,
    /// Claims and running lock delays of the namespace.
    pub claims: Option<u64>,
    /// Live sessions of the account.
    pub sessions: Option<u64>,
    /// Writes of the account per second.
    pub writes_per_second: Option<u64>,
    /// Bytes that the account writes per second.
    pub write_bytes_per_second: Option<u64>,
}

impl Quota {
    pub(super) fn validate(&self) -> Result<(), InvalidAccess> {
        let Self { namespace, account, unlimited: _, limits: set, tenant_uid } = self;
        check_text("the tenant's UID", tenant_uid, limits::ID_BYTES_MAX)?;
        ensure(namespace.is_some() || account.is_some(), || {
            "a quota needs a namespace, an account or both".to_owned()
        })?;
        ensure(namespace.is_some() || set.bytes.or(set.keys).or(set.claims).is_none(), || {
            "a limit on bytes, keys or claims needs a namespace".to_owned()
        })?;
        let rates = [set.writes_per_second, set.write_bytes_per_second];
        ensure(!rates.contains(&Some(0)), || "a write rate must be at least 1".to_owned())?;
        let Some(account) = account else {
            return ensure(set.sessions.is_none() && rates == [None, None], || {
                "a limit on sessions or write rates needs an account".to_owned()
            });
        };
        let text = account.as_str();
        let is_wildcard = SubjectPattern::new(text)?.prefix().is_some();
        ensure(is_wildcard == text.starts_with("sa:") && !text.starts_with("group:"), || {
            format!(
                "account {text:?} must be `sa:NAMESPACE/*`, or one subject of another kind that is no group"
            )
        })
    }
}

/// The limits of an account.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountLimits {
    pub account: SubjectPattern,
    /// Live sessions.
    pub sessions: u64,
    pub writes_per_second: u64,
    /// Bytes written per second.
    pub write_bytes_per_second: u64,
}

/// The limits of a namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamespaceLimits {
    /// Bytes of current keys and values.
    pub bytes: u64,
    pub keys: u64,
    /// Claims and running lock delays.
    pub claims: u64,
}

/// A namespace's usage of the amounts that [`NamespaceLimits`] bounds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamespaceUsage {
    /// Bytes of current keys and values. A lower bound until the keys from before cluster level 2 are counted.
    pub bytes: u64,
    pub keys: u64,
    /// Claims and running lock delays.
    pub claims: u64,
}

word_enum!(
    /// A stored amount that has a quota.
    QuotaKind, "quota", {
        /// Bytes of a namespace.
        Bytes = "bytes",
        /// Keys of a namespace.
        Keys = "keys",
        /// Claims and running lock delays of a namespace.
        Claims = "claims",
        /// Sessions of an account.
        Sessions = "sessions",
    }
);

/// A command would exceed a quota.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("the request would exceed the quota of {target}: {used} of {limit} {quota} are in use")]
pub struct QuotaExceeded {
    /// The namespace or the account.
    pub target: String,
    /// The amount.
    pub quota: QuotaKind,
    pub limit: u64,
    /// Its use before the command.
    pub used: u64,
}

/// Returns the highest of each limit that the records set, or `None` if one is unlimited.
fn highest<'a>(mut quotas: impl Iterator<Item = &'a Quota>) -> Option<QuotaLimits> {
    quotas.try_fold(QuotaLimits::default(), |highest, Quota { unlimited, limits, .. }| {
        (!unlimited).then(|| QuotaLimits {
            bytes: highest.bytes.max(limits.bytes),
            keys: highest.keys.max(limits.keys),
            claims: highest.claims.max(limits.claims),
            sessions: highest.sessions.max(limits.sessions),
            writes_per_second: highest.writes_per_second.max(limits.writes_per_second),
            write_bytes_per_second: highest.write_bytes_per_second.max(limits.write_bytes_per_second),
        })
    })
}

impl Policy {
    /// Returns the limits of the requester's account, or `None` if no quota applies to its requests.
    #[must_use]
    pub fn account_limits(&self, requester: &Requester) -> Option<AccountLimits> {
        if requester.is_enforced { self.account_limits_if_enforced(requester) } else { None }
    }

    pub(crate) fn account_limits_if_enforced(&self, requester: &Requester) -> Option<AccountLimits> {
        let account = requester.subject().filter(|_| !self.is_admin(requester))?.account();
        let set = highest(self.account_quotas(&account))?;
        Some(AccountLimits {
            account,
            sessions: set.sessions.unwrap_or(limits::QUOTA_SESSIONS_DEFAULT),
            writes_per_second: set.writes_per_second.unwrap_or(limits::QUOTA_WRITES_DEFAULT),
            write_bytes_per_second: set.write_bytes_per_second.unwrap_or(limits::QUOTA_WRITE_BYTES_DEFAULT),
        })
    }

    /// Returns the limits of a namespace, or `None` if it is unlimited.
    #[must_use]
    pub fn namespace_limits(&self, namespace: &NamespaceName) -> Option<NamespaceLimits> {
        let set = highest(self.namespace_quotas(namespace))?;
        Some(NamespaceLimits {
            bytes: set.bytes.unwrap_or(limits::QUOTA_BYTES_DEFAULT),
            keys: set.keys.unwrap_or(limits::QUOTA_KEYS_DEFAULT),
            claims: set.claims.unwrap_or(limits::QUOTA_CLAIMS_DEFAULT),
        })
    }
}
