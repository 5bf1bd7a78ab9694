//! Access control: subjects, the policy, and the one function that authorizes a request.
//!
//! A role is a list of rules, and a binding gives a role to subjects in one namespace or in all. Rights add up, and
//! whatever no binding grants is denied. The policy is replicated state, changed by
//! [`Command::Access`](crate::domain::Command::Access).
//!
//! Credentials are verified outside this crate. All times are Unix milliseconds that the caller supplies.

mod denial;
mod issuer;
mod policy;
mod quota;
mod record;
mod right;
mod subject;

pub use denial::{Checked, Denial, InvalidAccess};
pub use holdfast_types::BUILT_IN_ROLES;
pub use issuer::{Issuer, KeySet, KeySource, Outage, PublicKey, SigningKey};
pub use policy::{Grant, Policy, authorize};
pub use quota::{
    AccountLimits, NamespaceLimits, NamespaceUsage, Quota, QuotaExceeded, QuotaKind, QuotaLimits,
};
pub use record::{AccessChange, Binding, Kind, Record, Revocation, Role, Spec, StoredRecord, Token};
pub use right::{NamePattern, Need, Resource, Rule, Verb, built_in_rules};
pub use subject::{Actor, Principal, Requester, Subject, SubjectPattern, TokenDigest};

pub use crate::limits::{GROUPS_MAX, ISSUER_KEYS_MAX};

#[cfg(test)]
mod tests;
