//! The binding that a client certificate names. It is pure.
//!
//! A certificate is valid while that binding exists. The binding grants nothing, so each region can keep its own in the policy,
//! whichever is active. After a withdrawal it gets a new name, so no earlier certificate becomes valid again.

use holdfast_api::access::Binding;
use holdfast_crds::HoldfastAccess;
use kube::ResourceExt;

use crate::access::certificate::subject;
use crate::access::records::{Origin, Policy, PolicyRecord};

/// The role of these bindings, which is only a marker.
pub(super) const ROLE: &str = "k8s-certificate";
/// Their Holdfast namespace, which need not exist.
const NAMESPACE: &str = "k8s-certificates";

/// Returns the name of the binding that a resource has.
fn find<'a>(policy: &'a Policy, access: &HoldfastAccess) -> Option<&'a str> {
    let is_own = |record: &PolicyRecord| matches!(record.origin(), Some(Origin::Certificate { uid, .. }) if Some(&uid) == access.metadata.uid.as_ref());
    policy.iter().find(|(_, record)| is_own(record)).map(|((_, name), _)| name.as_str())
}

/// Returns the binding that a resource should have. `cluster` is the UID of its `HoldfastCluster`.
pub(super) fn wanted(policy: &Policy, access: &HoldfastAccess, cluster: &str, nonce: u32) -> Binding {
    let uid = access.uid().unwrap_or_default();
    let prefix = format!("k8s-cert-{uid}-");
    // A recovery drops the operator's bindings, and withdraws no certificate. A withdrawal removes the name from the status.
    let status =
        access.status.as_ref().filter(|status| status.observed_generation == access.metadata.generation);
    let recorded = status
        .and_then(|status| status.certificate_binding.as_deref())
        .filter(|name| name.starts_with(&prefix));
    let name =
        find(policy, access).or(recorded).map_or_else(|| format!("{prefix}{nonce:08x}"), str::to_owned);
    let origin = Origin::Certificate {
        namespace: access.namespace().unwrap_or_default(),
        uid,
        cluster: cluster.to_owned(),
    };
    Binding {
        name,
        role: ROLE.to_owned(),
        subjects: vec![subject(access)],
        namespace: NAMESPACE.to_owned(),
        managed_by: Some(origin.managed_by()),
    }
}
