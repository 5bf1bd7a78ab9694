//! Computes the `Secured` condition of a cluster that is secured, or on its way to or from that. It is pure.

use holdfast_api::access::AccessStatus;
use holdfast_crds::cluster::{SecurityMode, SecurityStatus};
use holdfast_runtime::pki::CertificateInfo;
use jiff::{SignedDuration, Timestamp};

use crate::cluster::desired::Desired;
use crate::cluster::observe::Observation;
use crate::condition::{ConditionStatus, ConditionValue};

/// A certificate is reported as expiring for this long, or for the last quarter of a shorter life.
const EXPIRY_NOTICE: SignedDuration = SignedDuration::from_hours(14 * 24);

/// Returns why the members lack the keys that sign ServiceAccount tokens, or `None` if one has them.
pub(super) fn missing_issuer_keys(members: &[Option<AccessStatus>]) -> Option<String> {
    let issuers = || members.iter().flatten().filter_map(|member| member.kubernetes.as_ref());
    if issuers().any(|issuer| issuer.keys > 0) {
        return None;
    }
    let cause = issuers().find_map(|issuer| issuer.error.as_ref()).map(|error| format!(": {error}"));
    Some(format!(
        "the members have not read the keys that sign ServiceAccount tokens from the Kubernetes API{}",
        cause.unwrap_or_default()
    ))
}

/// `modes` are those of the pods and the template.
pub(super) fn secured(
    status: &SecurityStatus,
    modes: &[Option<SecurityMode>],
    members: &[Option<AccessStatus>],
    certificate: Option<&CertificateInfo>,
    now: Timestamp,
) -> ConditionValue {
    let value = |status, reason: &'static str, message: &str| ConditionValue {
        status,
        reason: reason.into(),
        message: message.to_owned(),
    };
    let has = |mode| status.mode == mode || modes.contains(&mode);
    if has(None) {
        return value(
            ConditionStatus::False,
            "ClientsOpen",
            "some or all members do not authenticate clients",
        );
    }
    if has(Some(SecurityMode::Permissive)) {
        let message = "some or all members accept plain HTTP and do not enforce the policy";
        return value(ConditionStatus::False, "Permissive", message);
    }
    if let Some(CertificateInfo { not_before, not_after, .. }) = certificate
        && not_after.duration_since(now) < EXPIRY_NOTICE.min(not_after.duration_since(*not_before) / 4)
    {
        let message =
            format!("the members' certificate is valid until {not_after}, and has not been renewed");
        return value(ConditionStatus::False, "CertificateExpiring", &message);
    }
    if members.iter().all(Option::is_none) {
        return value(ConditionStatus::Unknown, "NotObserved", "no member responds");
    }
    if status.admin_token_replacement.is_some() {
        let message = "the admin token from the time when the cluster was open is still valid";
        return value(ConditionStatus::False, "ReplacingAdminToken", message);
    }
    match missing_issuer_keys(members) {
        Some(message) => value(ConditionStatus::False, "IssuerUnreadable", &message),
        None => value(ConditionStatus::True, "Enforced", "all members require TLS and enforce the policy"),
    }
}

/// Reports a ZooKeeper port without TLS, unless `secured` has a more urgent cause.
pub(super) fn with_plaintext(
    secured: ConditionValue,
    desired: &Desired,
    observation: &Observation,
) -> ConditionValue {
    let is_allowed = desired.pods.allows_plaintext
        || observation.observed.responses().any(|response| response.allows_plaintext);
    if !is_allowed || secured.status != ConditionStatus::True {
        return secured;
    }
    let message = "the policy is enforced, but spec.zookeeper.allowPlaintext lets tokens and znodes cross the network unencrypted";
    ConditionValue {
        status: ConditionStatus::False,
        reason: "ZookeeperPlaintext".into(),
        message: message.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_api::access::{AccessStatus, IssuerStatus};
    use holdfast_crds::cluster::SecurityMode::{Enforced, Permissive};
    use holdfast_crds::cluster::{SecurityStatus, TokenReplacement};

    use super::secured;
    use crate::cluster::security::tests::{START, authority, days, report};

    #[test]
    fn a_cluster_is_secured_only_if_every_pod_enforces_and_nothing_is_amiss() {
        let set = authority(None, START).set;
        let status = SecurityStatus { mode: Some(Enforced), ..SecurityStatus::default() };
        let shown = |status: &SecurityStatus, pod, member: Option<AccessStatus>, day| {
            let value =
                secured(status, &[Some(Enforced), pod], &[None, member], Some(&set.certificate), days(day));
            format!("{:?} {}: {}", value.status, value.reason, value.message)
        };
        let issuer = IssuerStatus { error: Some("403 Forbidden".to_owned()), ..IssuerStatus::default() };
        let keyless = AccessStatus { kubernetes: Some(issuer), ..report(&set) };
        let replacing =
            SecurityStatus { admin_token_replacement: Some(TokenReplacement::Removing), ..status.clone() };
        let healthy = || Some(report(&set));
        for (found, expected) in [
            (shown(&status, Some(Enforced), healthy(), 166), "True Enforced"),
            (shown(&status, Some(Enforced), healthy(), 167), "False CertificateExpiring"),
            (shown(&status, Some(Permissive), healthy(), 0), "False Permissive"),
            (shown(&status, None, healthy(), 0), "False ClientsOpen"),
            (shown(&status, Some(Enforced), None, 0), "Unknown NotObserved"),
            (shown(&replacing, Some(Enforced), healthy(), 0), "False ReplacingAdminToken"),
        ] {
            assert!(found.starts_with(expected), "{found}");
        }
        let found = shown(&status, Some(Enforced), Some(keyless), 0);
        assert!(found.starts_with("False IssuerUnreadable") && found.ends_with(": 403 Forbidden"), "{found}");
    }
}
