//! Passes the reports of consumers to the leader.

use holdfast_api::releases::ConsumerReport;
use holdfast_core::access::{Checked, Need, Requester, Resource, Verb, authorize};
use holdfast_core::{NamespaceName, Revision};
use serde::{Deserialize, Serialize};

use crate::service::attempts::Effect;
use crate::service::cluster::AsJson;
use crate::service::forward::{Lane, Operation};
use crate::service::read::ReadIndex;
use crate::service::{Caller, Result, Service, ServiceError};

impl Service {
    /// Returns whether rollouts count a consumer.
    pub(super) fn has_vote(
        &self,
        requester: &Requester,
        namespace: &NamespaceName,
        report: &ConsumerReport,
    ) -> bool {
        !requester.is_enforced || self.check_vote(requester, namespace, report).is_ok()
    }

    fn check_vote(
        &self,
        requester: &Requester,
        namespace: &NamespaceName,
        report: &ConsumerReport,
    ) -> Checked {
        let prefix = report.prefixes.last().map_or("", String::as_str);
        authorize(&self.policy(), requester, &[Need::prefix(namespace, Verb::Report, Resource::Keys, prefix)])
    }

    /// Gives a report to the leader, and returns a revision that includes every acknowledged change of releases.
    pub(super) async fn record_report(
        &self,
        caller: &Caller,
        namespace: &NamespaceName,
        report: ConsumerReport,
    ) -> Result<Revision> {
        let has_vote = self.has_vote(caller.requester(), namespace, &report);
        let requester = caller.requester();
        if report.released
            && !requester.is_enforced
            && requester.principal().is_some()
            && let Err(denial) = self.check_vote(requester, namespace, &report)
        {
            self.denials
                .record(&caller.authenticated, format!("{denial}, and would have no vote in rollouts"));
        }
        let record = RecordReport(namespace.clone(), AsJson(report));
        if has_vote {
            return self.on_leader(caller, &record).await;
        }
        let record = &RecordReportWithoutVote(record);
        let recorded = self.route(caller, record.effect(), |executor| async move {
            match self.call(caller, executor, record).await {
                // That leader does not list the consumer.
                Err(ServiceError::Unsupported) => Ok(self.call(caller, executor, &ReadIndex).await?.revision),
                recorded => recorded,
            }
        });
        Box::pin(recorded).await
    }
}

/// Records an authorized report, and returns a revision that includes every acknowledged change of releases.
#[derive(Serialize, Deserialize)]
pub(in crate::service) struct RecordReport(NamespaceName, AsJson<ConsumerReport>);

impl Operation for RecordReport {
    type Output = Revision;

    fn effect_and_lane(&self) -> (Effect, Lane) {
        // A report changes only the leader's memory, and `record` ignores an outdated one, so it is safe to repeat.
        (Effect::ReadOnly, Lane::Write)
    }

    async fn execute(&self, leader: &Service, requester: &Requester) -> Result<Revision> {
        let Self(namespace, AsJson(report)) = self;
        // A deposed leader must not accept the report, or the current one would take the consumer for silent.
        leader.raft.confirm_leadership().await?;
        let (found, changed) =
            leader.raft.read(|view| Ok((view.namespace(namespace)?, view.releases_changed()?)))?;
        found.ok_or_else(|| ServiceError::from(holdfast_core::domain::Rejection::NamespaceNotFound))?;
        let has_vote = leader.has_vote(requester, namespace, report);
        leader.rollouts.record(namespace, report, has_vote);
        Ok(changed)
    }
}

/// The same under a tag that a leader lacks if it would count every report.
#[derive(Serialize, Deserialize)]
pub(in crate::service) struct RecordReportWithoutVote(RecordReport);

impl Operation for RecordReportWithoutVote {
    type Output = Revision;

    fn effect_and_lane(&self) -> (Effect, Lane) {
        self.0.effect_and_lane()
    }

    async fn execute(&self, leader: &Service, requester: &Requester) -> Result<Revision> {
        self.0.execute(leader, requester).await
    }
}
