//! Decides whether the backups of a schedule may be plaintext.
//!
//! Every reconcile records the result in the condition `Encrypted`. So a schedule that has a status without that condition
//! was last run by an operator before 0.5.0, which allowed plaintext, and an upgrade must not stop its backups.

use holdfast_crds::HoldfastBackupSchedule;

use crate::backup::status::READY;
use crate::condition::{ConditionStatus, ConditionValue, reason_of};

/// The condition that is True if the backups have recipients.
pub(super) const ENCRYPTED: &str = "Encrypted";
/// Its reason for [`Protection::Inherited`].
pub(super) const INHERITED: &str = "PlaintextInherited";

/// The protection of a schedule's backups, or the reason why they have none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Protection {
    Recipients,
    /// The cluster is not known to encrypt its data. Each backup checks that again.
    Unneeded,
    /// `spec.plaintext` is set.
    Waived,
    /// The schedule is older than `spec.plaintext`.
    Inherited,
    /// The cluster encrypts its data, so no backup may start.
    Missing,
}

impl Protection {
    /// `cluster_encrypts` is unknown while the cluster is missing, as before its restore.
    pub(super) fn of(schedule: &HoldfastBackupSchedule, cluster_encrypts: Option<bool>) -> Self {
        let conditions = schedule.status.as_ref().map_or(&[][..], |status| &status.conditions);
        let is_older = match reason_of(conditions, ENCRYPTED) {
            Some(reason) => reason == INHERITED,
            None => reason_of(conditions, READY).is_some(),
        };
        match cluster_encrypts {
            _ if !schedule.spec.recipients.is_empty() => Self::Recipients,
            _ if schedule.spec.plaintext => Self::Waived,
            Some(true) | None if is_older => Self::Inherited,
            Some(true) => Self::Missing,
            Some(false) | None => Self::Unneeded,
        }
    }

    pub(super) const fn allows_plaintext(self) -> bool {
        matches!(self, Self::Waived | Self::Inherited)
    }

    /// Returns the condition [`ENCRYPTED`].
    pub(super) fn condition(self) -> ConditionValue {
        let (status, reason, message) = match self {
            Self::Recipients => (ConditionStatus::True, "Recipients", "the backups are encrypted"),
            Self::Unneeded | Self::Waived | Self::Missing => {
                (ConditionStatus::False, "Plaintext", "spec.recipients is empty")
            }
            Self::Inherited => (
                ConditionStatus::False,
                INHERITED,
                "the backups stay plaintext even if the cluster encrypts its data, as before the operator's upgrade; \
                 set spec.recipients, or confirm with spec.plaintext: true",
            ),
        };
        ConditionValue { status, reason: reason.into(), message: message.to_owned() }
    }
}
