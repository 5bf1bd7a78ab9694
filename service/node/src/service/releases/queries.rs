//! Reads of releases and their consumers.

use std::collections::BTreeMap;

use holdfast_api::releases as api;
use holdfast_core::access::{Need, Resource, Verb, authorize};
use holdfast_core::domain::{ConfigItem, Rejection, Releases, RolloutStep};
use holdfast_core::{NamespaceName, Revision};
use serde::{Deserialize, Serialize};

use super::release_view;
use crate::service::cluster::AsJson;
use crate::service::read::StateAt;
use crate::service::request::AccessRequest;
use crate::service::{Query, Result, SMALL_BYTES_MAX, Service};

/// A release and its items.
pub(super) type ReleaseContents = (AsJson<api::Release>, Vec<ConfigItem>);

impl StateAt<'_> {
    fn check_reads(&self, namespace: &NamespaceName, prefix: &str) -> Result<()> {
        let Some((policy, reader)) = self.restricted_reader() else { return Ok(()) };
        Ok(authorize(policy, reader, &[Need::prefix(namespace, Verb::Read, Resource::Keys, prefix)])?)
    }

    fn status(&self, prefix: &str, releases: &Releases, releases_max: usize) -> api::ReleaseStatus {
        let name = |revision| Some(releases.get(revision)?.name.clone());
        let mut status = api::ReleaseStatus::default();
        (status.prefix, status.current) = (prefix.to_owned(), releases.current.and_then(name));
        status.releases =
            releases.kept.iter().rev().take(releases_max).map(|it| release_view(it, self.now)).collect();
        (status.withdrawn, status.withdrawn_because) =
            releases.withdrawal.clone().map(|it| (it.release, it.reason)).unzip();
        if let Some(rollout) = &releases.rollout {
            let steps = rollout.steps.iter().map(|step| match step {
                RolloutStep::Percent(percent) => format!("{percent}%"),
                RolloutStep::Labels(labels) => {
                    labels.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(",")
                }
            });
            let view = status.rollout.insert(api::Rollout::default());
            (view.release, view.steps) = (name(rollout.release).unwrap_or_default(), steps.collect());
            (view.begun, view.pause_ms) = (rollout.begun, rollout.pause_ms);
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

/// Reads the releases of a prefix, and its consumers, which only the leader knows.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GetReleaseStatus(pub NamespaceName, pub String);

impl Query for GetReleaseStatus {
    type Output = AsJson<api::ReleaseStatus>;
    const IS_SCAN: bool = true;
    const NEEDS_DEADLINES: bool = true;

    fn request(&self) -> AccessRequest<'_> {
        AccessRequest::Prefix(&self.0, Resource::Keys, &self.1)
    }

    fn run(&self, state: &StateAt<'_>) -> Result<AsJson<api::ReleaseStatus>> {
        let (Self(namespace, prefix), id) = (self, (self.0.clone(), self.1.clone()));
        state.check_namespace(namespace)?;
        let releases = state.view.releases(namespace, prefix)?;
        let (mut status, mut extents) = (state.status(prefix, &releases, usize::MAX), BTreeMap::new());
        let consumers;
        (consumers, status.complete) = state.service.registry().of(&id);
        if let Some(rollout) = &mut status.rollout {
            rollout.waiting_for =
                state.service.registry().steps.get(&id).and_then(|step| step.waiting_for.clone());
        }
        for consumer in &consumers {
            let (report, mut view) = (&consumer.report, api::Consumer::default());
            (view.name, view.labels, view.error) =
                (report.name.clone(), report.labels.clone(), report.error.clone());
            (view.revision, view.once) = (report.applied, report.once);
            if report.released {
                let assigned = releases.assigned(consumer.rank, &report.labels).map(Revision::as_u64);
                view.release =
                    releases.get(Revision::new(report.applied)).map(|release| release.name.clone());
                view.failed = report.failed && assigned == Some(report.received);
                view.up_to_date = assigned == Some(report.applied) && report.received == report.applied;
            } else {
                // Without a later write, only deletes can have changed the keys, and they lower the count.
                let (mut keys, mut newest) = (0, 0);
                for prefix in &report.prefixes {
                    if !extents.contains_key(prefix) {
                        extents.insert(prefix, state.view.prefix_extent(namespace, prefix)?);
                    }
                    (keys, newest) = (keys + extents[prefix].0, extents[prefix].1.as_u64().max(newest));
                }
                view.failed = report.failed && newest <= report.received;
                view.up_to_date = keys == report.keys && newest.max(1) <= report.applied;
            }
            status.consumers.push(view);
        }
        status
            .consumers
            .sort_by(|a, b| (!a.failed, a.up_to_date, &a.name).cmp(&(!b.failed, b.up_to_date, &b.name)));
        Ok(AsJson(status))
    }
}
