//! The API server: how it is asked, what its refusals mean, and what it offers of what not every Kubernetes has.

use std::error::Error;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use kube::Config;
use kube::api::{ApiResource, PatchParams, PostParams};
use kube::client::ClientBuilder;
use kube::core::GroupVersionKind;
use tokio::sync::Mutex;
use tower::timeout::TimeoutLayer;
use tracing::info;

/// What the operator signs its changes with.
pub const FIELD_MANAGER: &str = "holdfast-operator";

/// How long the API server may take to begin an answer. When one of several servers loses its power, nothing ends the
/// connections to it, and whoever asked there would wait for a quarter of an hour.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long it may be silent in the middle of an answer. A watch is a long one, which the server ends after 290 seconds.
const READ_TIMEOUT: Duration = Duration::from_secs(300);
/// How long what the API server offers is remembered: kinds of resources may be installed later.
const CAPABILITIES_TTL: Duration = Duration::from_secs(300);

/// The client of the operator and of the plugin.
///
/// # Errors
/// [`kube::Error`] when the configuration is of no use.
pub(crate) fn client(mut config: Config) -> Result<kube::Client, kube::Error> {
    // A disruption budget refuses an eviction with 429: that is an answer, and not to be asked for again and again.
    config.default_retry = false;
    config.read_timeout = Some(READ_TIMEOUT);
    // A watch is answered when it begins, and looks by itself whether it still hears something.
    Ok(ClientBuilder::try_from(config)?.with_layer(&TimeoutLayer::new(RESPONSE_TIMEOUT)).build())
}

/// The time in whole seconds: the API server keeps no more, and what it has is compared with.
pub(crate) fn now() -> Timestamp {
    Timestamp::from_second(Timestamp::now().as_second()).unwrap_or(Timestamp::UNIX_EPOCH)
}

/// Signs what is made.
pub(crate) fn post_params() -> PostParams {
    PostParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PostParams::default() }
}

/// Signs what is changed.
pub(crate) fn patch_params() -> PatchParams {
    PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() }
}

/// A call to the API server that failed.
#[derive(Debug, thiserror::Error)]
#[error("{operation}: {}", describe_error(.source))]
pub struct CallError {
    /// What could not be done.
    operation: &'static str,
    /// Why.
    #[source]
    source: Box<kube::Error>,
}

/// Names what a call was for, for [`Result::map_err`].
pub(crate) fn failed(operation: &'static str) -> impl FnOnce(kube::Error) -> CallError {
    move |error| CallError { operation, source: Box::new(error) }
}

/// What is wrong, for people: the API server's own words, or what kept it from being asked.
pub(crate) fn describe_error(error: &kube::Error) -> String {
    if let kube::Error::Api(status) = error
        && !status.message.is_empty()
    {
        return status.message.clone();
    }
    // All that this one says by itself is "client error (Connect)".
    if matches!(error, kube::Error::Service(_)) { root_cause(error) } else { error.to_string() }
}

/// What is at the bottom of a failed connection, such as "Connection refused".
pub(crate) fn root_cause(error: &dyn Error) -> String {
    let mut cause = error;
    while let Some(deeper) = cause.source() {
        cause = deeper;
    }
    cause.to_string()
}

/// Whether the caller may not do this.
pub(crate) fn is_forbidden(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if status.is_forbidden())
}

/// Whether the server has no such object, or no such kind of object.
pub(crate) fn is_not_found(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if status.is_not_found())
}

impl CallError {
    /// Whether the object is gone, is another one or was changed by now: the next look will tell.
    #[must_use]
    pub fn is_stale(&self) -> bool {
        let kube::Error::Api(status) = self.source.as_ref() else { return false };
        status.is_not_found() || status.is_conflict() || status.is_already_exists()
    }

    /// Whether the caller may not do this.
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

    /// Whether the server refuses for the moment, as a disruption budget does.
    #[must_use]
    pub fn is_too_many_requests(&self) -> bool {
        matches!(self.source.as_ref(), kube::Error::Api(status) if status.code == 429)
    }
}

/// What this API server offers of what is optional.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ApiCapabilities {
    /// Disruption budgets, in the newest version that there is.
    pub(crate) budgets: Option<ApiResource>,
    /// What tells Prometheus what to ask.
    pub(crate) service_monitors: Option<ApiResource>,
}

impl ApiCapabilities {
    /// From the names of API versions, such as `policy/v1`.
    fn from_versions(versions: &[String]) -> Self {
        let kind = |version: &str, kind: &str| {
            let (group, number) = version.split_once('/')?;
            let is_served = versions.iter().any(|offered| offered == version);
            is_served.then(|| ApiResource::from_gvk(&GroupVersionKind::gvk(group, number, kind)))
        };
        Self {
            budgets: kind("policy/v1", "PodDisruptionBudget")
                .or_else(|| kind("policy/v1beta1", "PodDisruptionBudget")),
            service_monitors: kind("monitoring.coreos.com/v1", "ServiceMonitor"),
        }
    }
}

/// Remembers for a while what the API server offers.
#[derive(Debug, Default)]
pub(crate) struct CapabilityCache(Mutex<Option<(Instant, ApiCapabilities)>>);

impl CapabilityCache {
    /// What it offers, asked again now and then.
    ///
    /// # Errors
    /// [`CallError`] when it does not say and never said before.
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

    fn refused(code: u16, reason: &str) -> super::CallError {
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
        assert_eq!(refused(409, "Conflict").to_string(), "update the status: the object has been modified");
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
            assert!(refused(code, reason).is_stale(), "{code} {reason}");
        }
        for (code, reason) in
            [(403, "Forbidden"), (422, "Invalid"), (429, "TooManyRequests"), (500, "InternalError")]
        {
            assert!(!refused(code, reason).is_stale(), "{code} {reason}");
        }
        assert!(refused(429, "TooManyRequests").is_too_many_requests());
        assert!(refused(403, "Forbidden").is_forbidden());
    }
}
