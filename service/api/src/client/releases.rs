//! Calls on releases, rollouts and secret prefixes.

use std::time::Duration;

use reqwest::Method;

use crate::client::{Answer, Call, Client, ClientError, Replay};
use crate::config::{SecretMark, SecretPrefixes};
use crate::path;
use crate::query::with_parameter;
use crate::releases::{
    Assignment, ConsumerReport, Release, ReleaseList, ReleaseRequest, ReleaseStatus, RolloutRequest,
};

fn target(namespace: &str, resource: &str, prefix: Option<&str>, name: Option<&str>) -> String {
    with_parameter(
        with_parameter(format!("{}/{resource}", path::namespace(namespace)), "prefix", prefix),
        "name",
        name,
    )
}

impl Client {
    /// Creates a release of the current keys. No consumer gets it before a rollout.
    ///
    /// # Errors
    /// `key-not-found` if a prefix has no keys, `revision-mismatch` if the name is taken, or any other [`ClientError`].
    pub async fn create_release(
        &self,
        namespace: &str,
        request: &ReleaseRequest,
    ) -> Result<Answer<Release>, ClientError> {
        self.json(Call::keyed(Method::POST, target(namespace, "releases", None, None)).with_json(request))
            .await
    }

    /// Lists the prefixes that have releases.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn list_releases(&self, namespace: &str) -> Result<Answer<ReleaseList>, ClientError> {
        self.json(Call::get(target(namespace, "releases", None, None))).await
    }

    /// Returns a release with its keys.
    ///
    /// # Errors
    /// `key-not-found`, or any other [`ClientError`].
    pub async fn get_release(
        &self,
        namespace: &str,
        prefix: &str,
        name: &str,
    ) -> Result<Answer<Release>, ClientError> {
        self.json(Call::get(target(namespace, "release", Some(prefix), Some(name)))).await
    }

    /// Deletes a release that is not in use, or for the name `*`, all releases of the prefix.
    ///
    /// # Errors
    /// `key-not-found`, `revision-mismatch` if it is in use, or any other [`ClientError`].
    pub async fn delete_release(
        &self,
        namespace: &str,
        prefix: &str,
        name: &str,
    ) -> Result<Answer<()>, ClientError> {
        self.empty(Call::keyed(Method::DELETE, target(namespace, "release", Some(prefix), Some(name)))).await
    }

    /// Starts or ends a rollout, and returns the release that this concerns.
    ///
    /// # Errors
    /// `key-not-found`, `revision-mismatch` if the state of the rollout does not allow it, or any other [`ClientError`].
    pub async fn change_rollout(
        &self,
        namespace: &str,
        request: &RolloutRequest,
    ) -> Result<Answer<Release>, ClientError> {
        self.json(Call::keyed(Method::POST, target(namespace, "rollout", None, None)).with_json(request))
            .await
    }

    /// Returns the releases, the rollout and the consumers of a prefix.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn release_status(
        &self,
        namespace: &str,
        prefix: &str,
    ) -> Result<Answer<ReleaseStatus>, ClientError> {
        self.json(Call::get(target(namespace, "rollout", Some(prefix), None))).await
    }

    /// Sends one report of a consumer. [`Client::config`] does so by itself.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn report_consumer(
        &self,
        namespace: &str,
        report: &ConsumerReport,
    ) -> Result<Answer<Assignment>, ClientError> {
        let call = Call::new(Method::POST, target(namespace, "consumers", None, None), Replay::Read);
        // A last report has no time to wait for a frozen node.
        let call = Call { is_hedged: report.leaving, ..call };
        self.json(call.with_json(report).with_wait(Duration::from_millis(report.wait_ms))).await
    }

    /// Returns the prefixes that are marked secret.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn secret_prefixes(&self, namespace: &str) -> Result<Answer<SecretPrefixes>, ClientError> {
        self.json(Call::get(target(namespace, "secrets", None, None))).await
    }

    /// Like [`Self::secret_prefixes`], from the local state of a node, which works without a quorum.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn stale_secret_prefixes(
        &self,
        namespace: &str,
    ) -> Result<Answer<SecretPrefixes>, ClientError> {
        self.json(Call::get(with_parameter(
            target(namespace, "secrets", None, None),
            "consistency",
            Some("stale"),
        )))
        .await
    }

    /// Marks a prefix as secret, or removes the mark.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn mark_secret(
        &self,
        namespace: &str,
        prefix: &str,
        secret: bool,
    ) -> Result<Answer<()>, ClientError> {
        let mark = SecretMark { prefix: prefix.to_owned(), secret };
        self.empty(Call::keyed(Method::POST, target(namespace, "secrets", None, None)).with_json(&mark)).await
    }
}
