//! The request for a switch, and the meaning of its errors.

use std::time::Duration;

use holdfast_api::client::ClientError;
use holdfast_api::succession::{SwitchCheck, SwitchoverRequest};
use holdfast_api::{Applied, ErrorCode};
use holdfast_crds::cluster::{PromoteMode, PromoteSpec};

use crate::cluster::desired::Desired;
use crate::cluster::plan::{Blocked, Guard};
use crate::kubernetes::CallError;
use crate::members::referenced_text;

/// The timeout of a call. The checks, the handover and the takeover have timeouts that add up to less.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(22);

/// Builds the request that replaces the cluster `primary`, unless the Secret with its token is unusable.
pub(crate) async fn request(
    kube: &kube::Client,
    desired: &Desired,
    promotion: &PromoteSpec,
    primary: &str,
) -> Result<Result<SwitchoverRequest, Blocked>, CallError> {
    let mut request = SwitchoverRequest::default();
    request.cluster_id = Some(primary.to_owned());
    request.force = promotion.mode == PromoteMode::Forced;
    request.ignore = promotion
        .ignore
        .iter()
        .filter(|check| !super::checks::NAMES.contains(&check.as_str()))
        .cloned()
        .map(SwitchCheck::from)
        .collect();
    if request.force {
        // The condition `PrimaryRetired` reports what this check would.
        request.ignore.push(SwitchCheck::Rights);
        request.quiet_ms = promotion.quiet_seconds.map(|seconds| 1_000 * u64::from(seconds.unsigned_abs()));
    }
    if let Some(reference) = &promotion.admin_token_secret_ref {
        let text = referenced_text(kube, &desired.identity.namespace, reference).await?;
        request.primary_token =
            text.and_then(|text| holdfast_api::text::first_entry(text.as_bytes()).ok()?);
        if request.primary_token.is_none() {
            let reason = format!("key {} of Secret {} has no admin token", reference.key, reference.name);
            return Ok(Err(Blocked { guard: Guard::SwitchRefused, reason }));
        }
    }
    Ok(Ok(request))
}

/// Returns whether the standby has certainly not taken over.
pub(crate) fn is_refusal(error: &ClientError) -> bool {
    error.code() == Some(ErrorCode::NotCaughtUp) && error.applied() == Applied::No
}

/// Describes a failed call in the terms of the resource.
pub(crate) fn refusal(error: &ClientError) -> Blocked {
    match error {
        ClientError::Problem(problem) if is_refusal(error) => {
            Blocked { guard: Guard::SwitchRefused, reason: with_fields(&problem.detail) }
        }
        ClientError::Problem(_)
        | ClientError::Unreachable { .. }
        | ClientError::OutcomeUnknown { .. }
        | ClientError::Protocol { .. }
        | ClientError::InvalidRequest(_) => {
            Blocked { guard: Guard::InFlight, reason: format!("call the standby: {error}") }
        }
    }
}

/// Replaces the flags in a standby's advice by the fields that set them.
fn with_fields(text: &str) -> String {
    let fields = [
        ("; nothing was changed", ""),
        ("--standby-token-file", "spec.standby.tokenSecretRef"),
        ("--standby-plaintext", "spec.standby.plaintext"),
        ("an --encryption-key-file", "spec.encryption"),
        ("--ignore ", "promote.ignore: "),
        ("--force", "the mode Forced"),
    ];
    fields.into_iter().fold(text.to_owned(), |text, (flag, field)| text.replace(flag, field))
}
