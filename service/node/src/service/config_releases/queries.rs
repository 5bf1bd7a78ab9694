//! Reads of releases.

use holdfast_api::releases as api;
use holdfast_core::NamespaceName;
use holdfast_core::access::Resource;
use holdfast_core::domain::{ConfigItem, Rejection, Releases};
use serde::{Deserialize, Serialize};

use super::release_view;
use crate::service::cluster::AsJson;
use crate::service::read::StateAt;
use crate::service::request::AccessRequest;
use crate::service::secrets::{ValueVisitor, visit_items};
use crate::service::{Query, Result, SMALL_BYTES_MAX, Service};

/// A release and its items.
pub(super) type ReleaseContents = (AsJson<api::Release>, Vec<ConfigItem>);

impl StateAt<'_> {
    pub(super) fn check_reads(&self, namespace: &NamespaceName, prefix: &str) -> Result<()> {
        let Some((policy, reader)) = self.restricted_reader() else { return Ok(()) };
        let request = AccessRequest::Prefix(namespace, Resource::Keys, prefix);
        Ok(self.service.check_request(self.view, policy, reader, &request)??)
    }

    pub(super) fn status(
        &self,
        prefix: &str,
        releases: &Releases,
        releases_max: usize,
    ) -> api::ReleaseStatus {
        let name = |revision| Some(releases.get(revision)?.name.clone());
        let mut status = api::ReleaseStatus::default();
        status.prefix = prefix.to_owned();
        status.current = releases.current.and_then(name);
        status.releases =
            releases.kept.iter().rev().take(releases_max).map(|it| release_view(it, self.now)).collect();
        if let Some(withdrawal) = &releases.withdrawal {
            status.withdrawn = Some(withdrawal.release.clone());
            // A reason that was stored at level 4 is the consumer's error, which may quote a value.
            let shortened =
                withdrawal.reason.split_once(" failed: ").map(|(name, _)| format!("{name} failed"));
            status.withdrawn_because = shortened.or_else(|| Some(withdrawal.reason.clone()));
        }
        if let Some(rollout) = &releases.rollout {
            let steps = rollout.steps.iter().map(ToString::to_string);
            let view = status.rollout.insert(api::Rollout::default());
            view.release = name(rollout.release).unwrap_or_default();
            view.steps = steps.collect();
            view.begun = rollout.begun;
            view.pause_ms = rollout.pause_ms;
        }
        status
    }
}

/// Reads a release with its keys. The reader needs the right to all its prefixes.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GetRelease {
    pub namespace: NamespaceName,
    pub prefix: String,
    pub name: String,
}

impl Query for GetRelease {
    type Output = ReleaseContents;
    const HAS_VALUES: bool = true;

    fn is_scan(&self, node: &Service) -> bool {
        let releases =
            node.raft.read(|view| view.releases(&self.namespace, &self.prefix)).unwrap_or_default();
        !releases.named(Some(&self.name)).is_ok_and(|release| release.bytes <= SMALL_BYTES_MAX as u64)
    }

    fn request(&self) -> AccessRequest<'_> {
        AccessRequest::Prefix(&self.namespace, Resource::Keys, &self.prefix)
    }

    fn run(&self, state: &StateAt<'_>) -> Result<ReleaseContents> {
        state.check_namespace(&self.namespace)?;
        let releases = state.view.releases(&self.namespace, &self.prefix)?;
        let release = releases.named(Some(&self.name)).map_err(Rejection::Release)?;
        release.prefixes.iter().try_for_each(|prefix| state.check_reads(&self.namespace, prefix))?;
        Ok((AsJson(release_view(release, state.now)), state.view.release_items(release)?))
    }

    fn visit_values(&self, result: &mut Self::Output, visit: &mut ValueVisitor<'_>) {
        visit_items(&mut result.1, visit);
    }
}

/// Lists the prefixes that have releases and that the reader may read, each with its newest release.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ListReleases(pub NamespaceName);

impl Query for ListReleases {
    type Output = AsJson<Vec<api::ReleaseStatus>>;
    const IS_SCAN: bool = true;

    fn request(&self) -> AccessRequest<'_> {
        AccessRequest::Namespace(&self.0)
    }

    fn run(&self, state: &StateAt<'_>) -> Result<AsJson<Vec<api::ReleaseStatus>>> {
        state.check_namespace(&self.0)?;
        let prefixes = state
            .view
            .released_prefixes(&self.0)?
            .into_keys()
            .filter(|prefix| state.check_reads(&self.0, prefix).is_ok());
        prefixes
            .map(|prefix| Ok(state.status(&prefix, &state.view.releases(&self.0, &prefix)?, 1)))
            .collect::<Result<_>>()
            .map(AsJson)
    }
}
