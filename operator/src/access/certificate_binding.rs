//! Finds the binding that a client certificate names. It is pure.
//!
//! Certificates are valid while that binding has their subject. So the subject stays in the binding that has it, in either region,
//! and otherwise gets one with a new name: no certificate that was withdrawn becomes valid again. A quota of the same name marks
//! the binding, because other resources can grant rights to the subject too.

use holdfast_api::access::Quota;
use holdfast_crds::HoldfastAccess;
use kube::ResourceExt;

use crate::access::certificate::subject;
use crate::access::plan::Region;
use crate::access::records::{Origin, Policy, PolicyKind, PolicyRecord};

/// Returns the name of the binding that this resource has, or that its namesake in the other region has.
pub(super) fn find<'a>(
    policy: &'a Policy,
    access: &HoldfastAccess,
    region: Option<Region<'_>>,
) -> Option<&'a str> {
    let subject = subject(access);
    let is_bound = |quota: &Quota| {
        let binding = policy.get(&(PolicyKind::Binding, quota.name.clone()));
        matches!(binding, Some(PolicyRecord::Binding(binding)) if binding.subjects.contains(&subject))
    };
    policy.values().find_map(|record| {
        let PolicyRecord::Quota(quota) = record else { return None };
        if quota.account.as_ref() != Some(&subject) || !is_bound(quota) {
            return None;
        }
        let Some(Origin::Access { uid, .. }) = record.origin() else { return None };
        let recorded = quota.tenant_uid.as_deref().unwrap_or_default();
        let is_own = Some(uid) == access.uid() || region.is_some_and(|region| !region.has_recorded(recorded));
        is_own.then_some(quota.name.as_str())
    })
}

/// Returns the name for a new binding.
pub(super) fn new_name(access: &HoldfastAccess, nonce: u32) -> String {
    format!("k8s-cert-{}-{nonce:08x}", access.uid().unwrap_or_default())
}
