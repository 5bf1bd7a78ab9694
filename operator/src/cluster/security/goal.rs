//! Decides which access mode a cluster is meant to have, also if its resource names none. It is pure.
//!
//! | Without `spec.security` | Mode |
//! |---|---|
//! | The cluster has begun | The one that its status shows, or else its StatefulSet |
//! | It is new and empty | Enforced |
//! | It is new, and its data comes from elsewhere | None: the spec is invalid |

use holdfast_crds::cluster::{SecurityMode, SecuritySpec};
use holdfast_crds::{HoldfastCluster, HoldfastClusterStatus};

use crate::cluster::desired::Desired;
use crate::cluster::observe::Observation;
use crate::cluster::observed::Observed;
use crate::cluster::validate::InvalidSpec;

/// The access mode that a cluster is meant to have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Goal {
    Open,
    /// Permissive or enforced, with these settings.
    Secured(Box<SecuritySpec>),
    /// The resource does not say, because it is new or has lost its status. [`settle`] decides.
    Undecided,
}

impl Goal {
    pub(crate) fn of(cluster: &HoldfastCluster) -> Self {
        let status = cluster.status.as_ref().filter(|status| has_begun(status));
        match (&cluster.spec.security, status) {
            (Some(spec), _) if spec.mode.secured().is_some() => Self::Secured(Box::new(spec.clone())),
            (Some(_), _) => Self::Open,
            // A status of `Permissive` is only a step, which must not become the goal.
            (None, Some(status)) if status.security.as_ref().is_some_and(|it| it.mode.is_some()) => {
                Self::Secured(Box::new(enforced()))
            }
            (None, Some(_)) => Self::Open,
            (None, None) => Self::Undecided,
        }
    }

    /// Returns the settings, or `None` if it is open. An undecided cluster counts as enforced.
    pub(crate) fn security(self) -> Option<SecuritySpec> {
        match self {
            Self::Open => None,
            Self::Secured(spec) => Some(*spec),
            Self::Undecided => Some(enforced()),
        }
    }
}

/// Whether a cluster is known to be meant to be open.
pub(crate) fn is_open(cluster: &HoldfastCluster) -> bool {
    Goal::of(cluster) == Goal::Open
}

fn enforced() -> SecuritySpec {
    SecuritySpec::new(Some(SecurityMode::Enforced))
}

/// Whether the status is that of a cluster whose mode has been chosen.
fn has_begun(status: &HoldfastClusterStatus) -> bool {
    status.cluster_id.is_some()
        || status.grant.is_some()
        || status.recovery.is_some()
        || (status.standby.is_some() && status.replicas > 0)
}

fn has_own_set(desired: &Desired, observed: &Observed) -> bool {
    observed.stateful_set.as_ref().is_some_and(|set| set.cluster_uid.as_ref() == Some(&desired.identity.uid))
}

/// Whether a resource has yet to start a pod or create a PVC. Any that exist are those of an earlier one.
pub(super) fn is_new(desired: &Desired, observed: &Observed) -> bool {
    let mut pvcs = observed.slots.values().filter_map(|slot| slot.claim.as_ref());
    !has_begun(&observed.status)
        && !has_own_set(desired, observed)
        && pvcs.all(|pvc| pvc.cluster_uid.as_ref().is_some_and(|uid| *uid != desired.identity.uid))
}

/// Decides the mode of an undecided cluster from its objects, and sets it in `desired`.
///
/// # Errors
/// [`InvalidSpec`] if only the user knows the mode.
pub(crate) fn settle(
    cluster: &HoldfastCluster,
    desired: &mut Desired,
    observation: &Observation,
) -> Result<(), InvalidSpec> {
    if Goal::of(cluster) != Goal::Undecided || desired.is_deleting {
        return Ok(());
    }
    if has_own_set(desired, &observation.observed) {
        if observation.modes().all(|mode| mode.is_none()) {
            desired.security = None;
            desired.set_mode(None);
        }
        return Ok(());
    }
    let source = if desired.standby.is_some() {
        "a primary"
    } else if desired.from_backup.is_some() {
        "a backup"
    } else if desired.storage.adopt_existing || !is_new(desired, &observation.observed) {
        "existing PVCs"
    } else {
        return Ok(());
    };
    Err(InvalidSpec {
        field: "spec.security.mode".to_owned(),
        reason: format!(
            "required, because the data comes from {source}; copy spec.security from the cluster that wrote the \
             data, or set the mode to Enforced or Open"
        ),
    })
}
