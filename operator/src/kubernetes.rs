//! Access to the API server: the client, the classification of its errors, and the discovery of optional
//! APIs.

use std::time::{Duration, Instant};

use holdfast_crds::cluster::PlatformStatus;
use holdfast_runtime::error::root_cause;
use jiff::Timestamp;
use kube::Config;
use kube::api::{ApiResource, PatchParams, PostParams};
use kube::client::ClientBuilder;
use kube::core::GroupVersionKind;
use tokio::sync::Mutex;
use tower::timeout::TimeoutLayer;
use tracing::info;

/// The field manager of the operator's writes.
pub const FIELD_MANAGER: &str = "holdfast-operator";

/// Timeout for the start of a response. If one of several API servers loses power, its connections are not
/// closed, and a request would otherwise hang for 15 minutes.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for a pause within a response. It exceeds the 290 seconds after which the server ends a watch.
const READ_TIMEOUT: Duration = Duration::from_secs(300);
/// How long discovered APIs are cached. CRDs may be installed later.
const CAPABILITIES_TTL: Duration = Duration::from_secs(300);

/// Creates the Kubernetes client of the operator and the plugin.
pub(crate) fn client(mut config: Config) -> Result<kube::Client, kube::Error> {
    // A disruption budget rejects an eviction with 429. That is a result, which the client must not retry.
    config.default_retry = false;
    config.read_timeout = Some(READ_TIMEOUT);
    // This does not limit a watch: its response starts at once, and it has an idle timeout of its own.
    Ok(ClientBuilder::try_from(config)?.with_layer(&TimeoutLayer::new(RESPONSE_TIMEOUT)).build())
}

/// Returns the time in whole seconds. The API server stores no more, and new values are compared with stored
/// ones.
pub(crate) fn now() -> Timestamp {
    Timestamp::from_second(Timestamp::now().as_second()).unwrap_or(Timestamp::UNIX_EPOCH)
}

/// Parameters of a create or replace, with the operator's field manager.
pub(crate) fn post_params() -> PostParams {
    PostParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PostParams::default() }
}

/// Parameters of a patch, with the operator's field manager.
pub(crate) fn patch_params() -> PatchParams {
    PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() }
}

/// A failed request to the API server.
#[derive(Debug, thiserror::Error)]
#[error("{operation}: {}", describe_error(.source))]
pub struct CallError {
    operation: &'static str,
    #[source]
    source: Box<kube::Error>,
}

/// Returns a function for [`Result::map_err`] that adds the operation to an error.
pub(crate) fn failed(operation: &'static str) -> impl FnOnce(kube::Error) -> CallError {
    move |error| CallError { operation, source: Box::new(error) }
}

/// Describes an error for users: the API server's message, or the cause of a failed connection.
pub(crate) fn describe_error(error: &kube::Error) -> String {
    if let kube::Error::Api(status) = error
        && !status.message.is_empty()
    {
        return status.message.clone();
    }
    // This variant displays only as "client error (Connect)".
    if matches!(error, kube::Error::Service(_)) { root_cause(error).to_string() } else { error.to_string() }
}

/// Whether the request was forbidden.
pub(crate) fn is_forbidden(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if status.is_forbidden())
}

/// Whether the object, or its kind, does not exist.
pub(crate) fn is_not_found(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if status.is_not_found())
}

impl CallError {
    /// Whether the object was deleted, created or modified concurrently, which the next reconcile resolves.
    #[must_use]
    pub fn is_stale(&self) -> bool {
        let kube::Error::Api(status) = self.source.as_ref() else { return false };
        status.is_not_found() || status.is_conflict() || status.is_already_exists()
    }

    /// Whether the request was forbidden.
    #[must_use]
    pub fn is_forbidden(&self) -> bool {
        is_forbidden(&self.source)
    }

    /// Whether validation, authorization, a quota or an admission webhook rejected the request, so that a retry fails
    /// too until a user acts. An unreachable webhook and overlapping disruption budgets come with the status 500.
    #[must_use]
    pub fn is_rejected(&self) -> bool {
        let kube::Error::Api(status) = self.source.as_ref() else { return false };
        let names = |cause: &str| status.message.contains(cause);
        matches!(status.code, 400 | 403 | 422)
            || (status.code == 500 && (names("webhook") || names("PodDisruptionBudget")))
    }

    /// Whether the status is 429, as when a disruption budget blocks an eviction.
    #[must_use]
    pub fn is_too_many_requests(&self) -> bool {
        matches!(self.source.as_ref(), kube::Error::Api(status) if status.code == 429)
    }
}

/// The optional APIs that the server offers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ApiCapabilities {
    /// PodDisruptionBudget, in the newest version served.
    pub(crate) budgets: Option<ApiResource>,
    /// ServiceMonitor, from the Prometheus operator.
    pub(crate) service_monitors: Option<ApiResource>,
    /// The properties that affect pods, unless none applies.
    pub(crate) platform: Option<PlatformStatus>,
}

impl ApiCapabilities {
    /// Derives the capabilities from group versions such as `policy/v1`.
    fn from_versions(versions: &[String]) -> Self {
        let kind = |version: &str, kind: &str| {
            let (group, number) = version.split_once('/')?;
            let is_served = versions.iter().any(|offered| offered == version);
            is_served.then(|| ApiResource::from_gvk(&GroupVersionKind::gvk(group, number, kind)))
        };
        let platform = PlatformStatus {
            assigns_user: versions.iter().any(|version| version == "security.openshift.io/v1"),
            // The API server's Service has an address of the primary IP family.
            ipv6: std::env::var("KUBERNETES_SERVICE_HOST").is_ok_and(|host| host.contains(':')),
        };
        Self {
            platform: (platform != PlatformStatus::default()).then_some(platform),
            budgets: kind("policy/v1", "PodDisruptionBudget")
                .or_else(|| kind("policy/v1beta1", "PodDisruptionBudget")),
            service_monitors: kind("monitoring.coreos.com/v1", "ServiceMonitor"),
        }
    }
}

/// Caches the capabilities of the API server.
#[derive(Debug, Default)]
pub(crate) struct CapabilityCache(Mutex<Option<(Instant, ApiCapabilities)>>);

impl CapabilityCache {
    /// Returns the capabilities, and refreshes them once they have expired.
    ///
    /// # Errors
    /// [`CallError`] if discovery fails and nothing is cached.
    pub(crate) async fn get(&self, kube: &kube::Client) -> Result<ApiCapabilities, CallError> {
        let mut known = self.0.lock().await;
        if let Some((at, capabilities)) = known.as_ref()
            && at.elapsed() < CAPABILITIES_TTL
        {
            return Ok(capabilities.clone());
        }
        let groups = match (kube.list_api_groups().await, known.as_ref()) {
            (Ok(groups), _) => groups,
            (Err(_), Some((_, capabilities))) => return Ok(capabilities.clone()),
            (Err(error), None) => return Err(failed("list the API groups")(error)),
        };
        let versions = groups.groups.into_iter().flat_map(|group| group.versions);
        let capabilities = ApiCapabilities::from_versions(
            &versions.map(|version| version.group_version).collect::<Vec<_>>(),
        );
        if known.is_none() && capabilities.budgets.as_ref().is_none_or(|budgets| budgets.version != "v1") {
            info!("this Kubernetes version is older than the operator supports: policy/v1 is not available");
        }
        *known = Some((Instant::now(), capabilities.clone()));
        Ok(capabilities)
    }
}

#[cfg(test)]
mod tests {
    use kube::core::Status;

    use super::{ApiCapabilities, describe_error, failed};

    fn rejected(code: u16, reason: &str) -> super::CallError {
        let status = Status::failure("the object has been modified", reason).with_code(code);
        failed("update the status")(kube::Error::Api(status.boxed()))
    }

    #[test]
    fn the_newest_disruption_budget_version_is_used() {
        let offered = |versions: &[&str]| {
            let versions: Vec<String> = versions.iter().map(|&version| version.to_owned()).collect();
            ApiCapabilities::from_versions(&versions)
                .budgets
                .map(|budgets| (budgets.api_version, budgets.plural))
        };
        let plural = "poddisruptionbudgets".to_owned();
        assert_eq!(
            offered(&["apps/v1", "policy/v1beta1", "policy/v1"]),
            Some(("policy/v1".to_owned(), plural.clone()))
        );
        assert_eq!(offered(&["policy/v1beta1"]), Some(("policy/v1beta1".to_owned(), plural)));
        assert_eq!(offered(&["apps/v1"]), None);
    }

    #[test]
    fn an_error_names_the_operation_and_quotes_the_server() {
        assert_eq!(rejected(409, "Conflict").to_string(), "update the status: the object has been modified");
    }

    #[test]
    fn a_connection_error_is_described_by_its_root_cause() {
        let error = anyhow::anyhow!("Connection refused").context("client error (Connect)");
        assert_eq!(describe_error(&kube::Error::Service(error.into())), "Connection refused");
        let error = serde_json::from_str::<u8>("x").unwrap_err();
        let text = describe_error(&kube::Error::SerdeError(error));
        assert!(text.starts_with("Error deserializing response: "), "{text}");
    }

    #[test]
    fn conflicts_and_missing_objects_are_stale() {
        for (code, reason) in [(404, "NotFound"), (409, "Conflict"), (409, "AlreadyExists")] {
            assert!(rejected(code, reason).is_stale(), "{code} {reason}");
        }
        for (code, reason) in
            [(403, "Forbidden"), (422, "Invalid"), (429, "TooManyRequests"), (500, "InternalError")]
        {
            assert!(!rejected(code, reason).is_stale(), "{code} {reason}");
        }
        assert!(rejected(429, "TooManyRequests").is_too_many_requests());
        assert!(rejected(403, "Forbidden").is_forbidden());
    }
}
