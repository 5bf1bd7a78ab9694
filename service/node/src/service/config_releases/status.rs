//! The status of a prefix: its releases, its history, and its consumers, which only the leader knows.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_api::releases as api;
use holdfast_core::access::Resource;
use holdfast_core::domain::{Cohort, Releases, RolloutEvent, RolloutEventKind, Secrets};
use holdfast_core::{LogTime, NamespaceName, Revision};
use holdfast_rollout::{CONTINUE, Consumer, Gate, Observed, Places, UNREADABLE, assigned};
use serde::{Deserialize, Serialize};

use crate::service::cluster::AsJson;
use crate::service::read::StateAt;
use crate::service::request::AccessRequest;
use crate::service::{Query, Result};

/// Reads the status of a prefix.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GetReleaseStatus(pub NamespaceName, pub String);

impl Query for GetReleaseStatus {
    type Output = AsJson<api::ReleaseStatus>;
    const IS_SCAN: bool = true;
    // Only the leader knows the consumers, and this makes it execute a linearizable read itself.
    const NEEDS_DEADLINES: bool = true;

    fn request(&self) -> AccessRequest<'_> {
        AccessRequest::Prefix(&self.0, Resource::Keys, &self.1)
    }

    fn run(&self, state: &StateAt<'_>) -> Result<AsJson<api::ReleaseStatus>> {
        let Self(namespace, prefix) = self;
        state.check_namespace(namespace)?;
        let mut viewer = ConsumerViewer {
            state,
            namespace,
            releases: state.view.releases(namespace, prefix)?,
            cohort: state.view.rollout_progress(namespace, prefix)?.unwrap_or_default().cohort,
            secrets: state.service.secrets(state.view, namespace)?,
            compacted: state.view.compacted_revision(namespace)?,
            extents: BTreeMap::new(),
        };
        let mut status = state.status(prefix, &viewer.releases, usize::MAX);
        let history = state.view.rollout_history(namespace, prefix)?;
        status.history = history.into_iter().rev().map(|event| event_view(event, state.now)).collect();

        let id = (namespace.clone(), prefix.clone());
        let Observed { mut consumers, is_complete, failure, step } = state.service.rollouts.observed(&id);
        status.complete = is_complete;
        if let Some((rollout, (waiting_for, deadline))) = status.rollout.as_mut().zip(step) {
            rollout.waiting_for = waiting_for;
            rollout.deadline_in_ms = Some(deadline.ms_since(state.now));
        }
        if let Some(rollout) = &mut status.rollout {
            let places = Places::from(&viewer.cohort);
            let gate = if places.step == rollout.begun { places.gate } else { Gate::Testing };
            rollout.awaits_continue =
                gate == Gate::Passed && rollout.waiting_for.as_deref() == Some(CONTINUE);
            rollout.deadline_in_ms.take_if(|_| gate != Gate::Testing);
        }

        if let Some((reason, consumer)) = failure
            && status.withdrawn_because.as_ref() == Some(&reason)
            && let Some(error) = viewer.error(&consumer).filter(|error| error != UNREADABLE)
        {
            status.withdrawn_because = Some(format!("{reason}: {error}"));
        }
        // A sidecar continues what the init container of its name has begun.
        let following: BTreeSet<_> =
            consumers.iter().filter(|it| !it.report.once).map(|it| (it.rank, it.has_vote)).collect();
        consumers.retain(|it| !(it.report.once && following.contains(&(it.rank, it.has_vote))));
        status.consumers = consumers.iter().map(|it| viewer.view(it)).collect::<Result<_>>()?;
        status
            .consumers
            .sort_by(|a, b| (!a.failed, a.up_to_date, &a.name).cmp(&(!b.failed, b.up_to_date, &b.name)));
        Ok(AsJson(status))
    }
}

fn event_view(event: RolloutEvent, now: LogTime) -> api::RolloutEvent {
    let mut view = api::RolloutEvent::default();
    view.release = event.release;
    view.age_ms = now.ms_since(event.time);
    view.event = String::from(match event.kind {
        RolloutEventKind::Started => "started",
        RolloutEventKind::Completed => "completed",
        RolloutEventKind::Promoted => "promoted",
        RolloutEventKind::RolledBack => "restored",
        RolloutEventKind::Withdrawn(reason) => {
            view.reason = Some(reason);
            "withdrawn"
        }
    });
    if let Some(author) = event.author {
        view.caller = Some(author.subject);
        view.caller_name = author.name;
    }
    view
}

/// Describes the consumers of one prefix to one reader.
struct ConsumerViewer<'a> {
    state: &'a StateAt<'a>,
    namespace: &'a NamespaceName,
    releases: Releases,
    cohort: Cohort,
    secrets: Secrets,
    compacted: Revision,
    /// The number of keys under each prefix that was looked up, and the newest revision of them.
    extents: BTreeMap<String, (u64, Revision)>,
}

impl ConsumerViewer<'_> {
    fn view(&mut self, consumer: &Consumer) -> Result<api::Consumer> {
        let report = &consumer.report;
        let mut view = api::Consumer::default();
        view.name.clone_from(&report.name);
        view.labels.clone_from(&report.labels);
        view.error = self.error(consumer);
        view.revision = report.applied;
        view.once = report.once;
        view.follows_keys = !report.released;
        if report.released {
            view.lacks_vote = !consumer.has_vote;
            let assigned =
                assigned(&self.releases, &self.cohort, consumer.rank, report).map(Revision::as_u64);
            view.release =
                self.releases.get(Revision::new(report.applied)).map(|release| release.name.clone());
            // The health checks end with the rollout, so a failed one that it has tolerated is only the last error.
            let is_failed =
                if self.releases.rollout.is_some() { report.failed } else { consumer.has_rejected() };
            view.failed = is_failed && assigned == Some(report.received);
            view.up_to_date = assigned == Some(report.applied) && report.received == report.applied;
            return Ok(view);
        }
        // Without a later write, only deletes can have changed the keys, and they lower the count.
        let mut keys = 0;
        let mut newest = 0;
        for prefix in &report.prefixes {
            if !self.extents.contains_key(prefix) {
                self.extents.insert(prefix.clone(), self.state.view.prefix_extent(self.namespace, prefix)?);
            }
            let (count, revision) = self.extents[prefix];
            keys += count;
            newest = revision.as_u64().max(newest);
        }
        view.failed = report.failed && newest <= report.received;
        view.up_to_date = keys == report.keys && newest.max(1) <= report.applied;
        Ok(view)
    }

    /// Returns a consumer's error. It may quote any value of its config, so it is shown only where those could be.
    fn error(&self, consumer: &Consumer) -> Option<String> {
        let error = consumer.report.error.as_deref()?;
        let revision = consumer.error_revision;
        let kept = || self.releases.kept.iter();
        // An erasure needs the release to be deleted, and compacts the namespace.
        let layers: BTreeSet<_> = if error == UNREADABLE {
            BTreeSet::new()
        } else if consumer.report.released && revision != 0 {
            kept().find(|release| release.revision.as_u64() == revision)?.prefixes.iter().collect()
        } else if revision < self.compacted.as_u64() {
            return None;
        } else {
            let released = kept().filter(|_| consumer.report.released).flat_map(|release| &release.prefixes);
            released.chain(&consumer.report.prefixes).collect()
        };
        Some(String::from(
            if layers.iter().any(|layer| self.state.check_reads(self.namespace, layer).is_err()) {
                "see its log; the error may quote a prefix that you may not read"
            } else if layers.iter().any(|layer| self.secrets.touch(layer)) {
                "see its log; the error may quote a secret value"
            } else {
                error
            },
        ))
    }
}
