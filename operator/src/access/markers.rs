//! Roles that grant nothing, and only record a fact in the policy. Standbys and backups have the policy too, so the operator of
//! another region, or of a restored cluster, can read them.

use holdfast_api::access::{Resource, Role, Rule, Verb};

use crate::access::records::{Origin, Policy, PolicyKind, PolicyRecord};

/// The cluster was bootstrapped open, so the clients of a copy stay in the same Holdfast namespace.
pub(super) const BEGAN_OPEN: &str = "k8s-began-open";
/// The cluster has `spec.standby`, and so keeps the certificates of another region. The value is the fingerprint of that
/// region's certificate, once the pods of this one can reach and trust it.
pub(super) const TWO_REGIONS: &str = "k8s-two-regions";

/// Returns a marker. A role needs a rule, so the value is the name of a key.
pub(super) fn record(name: &str, value: Option<&str>) -> PolicyRecord {
    let rule = Rule { verb: Verb::Read, resource: Resource::Keys, name: value.unwrap_or(name).to_owned() };
    let managed_by = Some(Origin::Cluster.managed_by());
    PolicyRecord::Role(Role { name: name.to_owned(), rules: vec![rule], managed_by })
}

pub(super) fn is_set(policy: &Policy, name: &str) -> bool {
    policy.contains_key(&(PolicyKind::Role, name.to_owned()))
}

/// Whether the active region has `spec.standby`, but has not confirmed that its pods can use the standby with this certificate.
pub(super) fn is_unconfirmed(policy: &Policy, fingerprint: &str) -> bool {
    let confirmed = record(TWO_REGIONS, Some(fingerprint));
    policy.get(&confirmed.key()).is_some_and(|marker| *marker != confirmed)
}
