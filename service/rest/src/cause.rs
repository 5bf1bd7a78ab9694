//! The field `cause` of a problem. The list of error codes is fixed, so later errors share a code with an earlier one.

#![expect(clippy::wildcard_enum_match_arm, reason = "the other errors have a code of their own")]

use holdfast_core::domain::{Rejection, ReleaseRejection, SuccessionRejection, TreeRejection};
use holdfast_node::service::{ClusterRefusal, ServiceError};

pub(crate) fn of_error(error: &ServiceError) -> Option<&'static str> {
    Some(match error {
        ServiceError::DiskFull => "disk-full",
        ServiceError::Standby => "standby",
        ServiceError::NeedsChoice(_) => "rollout-without-voter",
        ServiceError::SchemaNotFound(_) => "schema-not-found",
        ServiceError::InvalidSchema(_) => "invalid-schema",
        ServiceError::SchemaViolation(_) => "schema-violation",
        ServiceError::Unsupported => "leader-too-old",
        ServiceError::Cluster(ClusterRefusal::MembersLackLevel | ClusterRefusal::NodeLacksLevel, _) => {
            "level-unsupported"
        }
        ServiceError::Cluster(ClusterRefusal::NodeLacksKey, _) => "encryption-key-missing",
        ServiceError::Cluster(ClusterRefusal::SwitchRefused, _) => "switch-refused",
        ServiceError::Cluster(ClusterRefusal::Observer, _) => "member-is-observer",
        ServiceError::Cluster(ClusterRefusal::UnverifiedAddress, _) => "address-unverified",
        _ => return None,
    })
}

pub(crate) const fn of_rejection(rejection: &Rejection) -> Option<&'static str> {
    Some(match rejection {
        Rejection::Release(why) => match why {
            ReleaseRejection::NotFound => "release-not-found",
            ReleaseRejection::EmptyPrefix(_) => "prefix-empty",
            ReleaseRejection::Exists(_) => "release-exists",
            ReleaseRejection::InUse(_) => "release-in-use",
            ReleaseRejection::RolloutInProgress => "rollout-in-progress",
            ReleaseRejection::NoRollout => "no-rollout",
            ReleaseRejection::NoPrevious => "no-previous-release",
            ReleaseRejection::TooLarge => "release-too-large",
            ReleaseRejection::NamespaceFull => "too-many-releases",
            ReleaseRejection::HasErasedValue(..) => "value-in-release",
            _ => return None,
        },
        Rejection::Tree(why) => match why {
            TreeRejection::NamespaceInUse | TreeRejection::OtherTreeInUse => "tree-namespace-in-use",
            TreeRejection::NoTree => "tree-not-found",
            TreeRejection::OtherWriter => "tree-write-refused",
            TreeRejection::OtherKey => "tree-session-key",
            TreeRejection::SessionMoved => "tree-session-moved",
            TreeRejection::Importing => "tree-importing",
            TreeRejection::NotEmpty => "tree-not-empty",
            TreeRejection::ImportEnded => "tree-import-ended",
            TreeRejection::ZxidTooHigh | TreeRejection::InvalidZnode { .. } => "tree-import-invalid",
        },
        Rejection::QuotaExceeded(_) => "quota-exceeded",
        Rejection::PrefixChanged { .. } => "prefix-changed",
        Rejection::LockClosed { .. } => "lock-has-hold",
        Rejection::CannotDowngrade => "cannot-downgrade",
        Rejection::Quiet { .. } => "quiet-period",
        Rejection::Retired => "cluster-retired",
        Rejection::Succession(SuccessionRejection::HasSuccessor(_)) => "cluster-has-successor",
        Rejection::Succession(SuccessionRejection::LeaseTooLong(_)) => "ttl-too-long",
        Rejection::Succession(_) => "cluster-not-retired",
        Rejection::LeaseCannotClaim => "lease-cannot-claim",
        Rejection::NotValidated => "schemas-changed",
        Rejection::TooManySchemas { .. } => "too-many-schemas",
        Rejection::TooManySecretPrefixes => "too-many-secret-prefixes",
        Rejection::ReplayAnswerNotKept => "response-not-kept",
        _ => return None,
    })
}

/// Returns the title of a `no-leader` problem whose cause is not a missing leader.
pub(crate) fn title_with_leader(cause: &str) -> Option<&'static str> {
    Some(match cause {
        "disk-full" => "Disk full",
        "quiet-period" => "Quiet period",
        "cluster-retired" => "Cluster retired",
        "standby" => "Standby",
        _ => return None,
    })
}
