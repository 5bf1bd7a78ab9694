//! Compares the plan of a standby with the policy that the active region has written. It is pure.
//!
//! The active region grants all rights. The other one only keeps the bindings of its certificates, and withdraws what it has
//! recorded itself, because the active one cannot see that a resource or a namespace is gone there.

use std::collections::BTreeSet;

use crate::access::markers::{self, TWO_REGIONS};
use crate::access::plan::{PolicyPlan, RecordGroup, Region, tenant_uid};
use crate::access::records::{Origin, Policy, PolicyKind, PolicyRecord, RecordKey};

fn is_of_certificate(record: &PolicyRecord) -> bool {
    matches!(record.origin(), Some(Origin::Certificate { .. }))
}

/// Describes what these records grant, without the names that differ between regions. `roles` has their roles.
fn rights<'a>(records: impl IntoIterator<Item = &'a PolicyRecord>, roles: &Policy) -> BTreeSet<String> {
    let mut rights = BTreeSet::new();
    for record in records.into_iter().filter(|record| !is_of_certificate(record)) {
        let PolicyRecord::Binding(binding) = record else { continue };
        let granted = match roles.get(&(PolicyKind::Role, binding.role.clone())) {
            Some(found @ PolicyRecord::Role(role)) if found.origin().is_some() => Vec::from_iter(
                role.rules.iter().map(|rule| format!("{} on {} {}", rule.verb, rule.resource, rule.name)),
            ),
            Some(_) | None => vec![format!("the role {}", binding.role)],
        };
        for subject in &binding.subjects {
            rights.extend(
                granted.iter().map(|right| format!("{subject} has {right} in {}", binding.namespace)),
            );
        }
    }
    rights
}

/// A standby's plan, and the policy that it follows.
pub(super) struct Comparison<'a> {
    plan: &'a PolicyPlan,
    current: &'a Policy,
    current_rights: BTreeSet<String>,
    /// The policy after a switch.
    next: Policy,
}

impl<'a> Comparison<'a> {
    pub(super) fn new(plan: &'a PolicyPlan, current: &'a Policy) -> Self {
        let mut next = current.clone();
        next.retain(|key, _| !plan.stale.contains(key));
        next.extend(
            plan.groups.iter().flat_map(|group| &group.records).map(|record| (record.key(), record.clone())),
        );
        Self { plan, current, current_rights: rights(current.values(), current), next }
    }

    /// Describes the rights that a switch would end.
    pub(super) fn withdrawn(&self) -> Vec<String> {
        self.current_rights.difference(&rights(self.next.values(), &self.next)).cloned().collect()
    }

    /// Whether the active region grants all that this group does.
    pub(super) fn is_in_force(&self, group: &RecordGroup) -> bool {
        rights(&group.records, &self.next).is_subset(&self.current_rights)
    }

    /// Returns the changes that the standby makes in the active cluster.
    pub(super) fn own_changes(&self, region: Region<'_>) -> PolicyPlan {
        let is_own = |key: &&RecordKey| match self.current.get(*key).and_then(PolicyRecord::origin) {
            Some(Origin::Certificate { cluster, .. }) => cluster == region.uid,
            Some(Origin::Tenant(name)) => {
                key.0 == PolicyKind::Binding
                    && tenant_uid(self.current, &name).is_some_and(|uid| region.has_recorded(uid))
            }
            Some(Origin::Cluster | Origin::Access { .. }) | None => false,
        };
        let missing = |group: &RecordGroup| {
            let record = group.records.iter().find(|record| is_of_certificate(record))?;
            let is_due = self.current.get(&record.key()) != Some(record) && self.is_in_force(group);
            is_due.then(|| RecordGroup { origin: group.origin.clone(), records: vec![record.clone()] })
        };
        // Only then are namespaces of the same name one tenant.
        let may_certify = region.trusts_other && markers::is_set(self.current, TWO_REGIONS);
        PolicyPlan {
            groups: self.plan.groups.iter().filter(|_| may_certify).filter_map(missing).collect(),
            stale: self.plan.stale.iter().filter(is_own).cloned().collect(),
            ..PolicyPlan::default()
        }
    }
}
