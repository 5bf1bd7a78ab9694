//! The operating state of the cluster: its retirement, its quiet period, and jumps of its revision.

use std::time::Duration;

use holdfast_api::operating::OperatingView;
use holdfast_auth::Identity;
use holdfast_core::access::{Need, Requester};
use holdfast_core::domain::{Command, OperatingCommand};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::service::attempts::Effect;
use crate::service::forward::{Lane, Operation};
use crate::service::{AsJson, Caller, ClusterAdmin, ClusterRefusal, Result, Revised, Service, ServiceError};

/// Tells a client why it gets no session, and until when.
#[must_use]
pub fn describe_quiet_period(remaining_ms: u64) -> String {
    let seconds = remaining_ms.div_ceil(1_000);
    let end = Timestamp::now().checked_add(Duration::from_secs(seconds)).unwrap_or(Timestamp::MAX);
    format!(
        "the cluster was restored, and a lock holder from before that may still be working, so no session or lock is \
         granted for another {seconds} s, until {end:.0}; nothing was changed"
    )
}

impl Service {
    /// Returns the operating state, as far as this node has applied the log. It belongs to the cluster's status, so the caller
    /// must have been authorized to read that.
    pub fn operating_view(&self) -> OperatingView {
        let state = self.raft.applied().operating;
        let mut view = OperatingView::default();
        view.retired = state.is_retired;
        view.quiet_remaining_ms = self.raft.quiet_remaining_ms();
        view.max_ttl_ms = self.raft.lineage().succession.lease_ms_max;
        view
    }

    /// Checks that a request has reached the cluster that it names.
    pub(super) fn check_cluster_id(&self, named: &str) -> Result<()> {
        let own = self.cluster_id().ok_or(ServiceError::NotBootstrapped)?;
        if own != named {
            let detail = format!("the ID of this cluster is {own}; nothing was changed");
            return Err(ServiceError::Cluster(ClusterRefusal::InvalidClusterId, detail));
        }
        Ok(())
    }

    /// Waits until this node has applied every acknowledged entry, even in a retired cluster. Only a copy of the state may be
    /// made on that ground.
    pub(super) async fn apply_committed_for_copy(&self, caller: &Caller) -> Result<()> {
        match self.apply_committed(caller).await {
            Err(error) if error.is_retired() => {
                self.wait_applied(self.on_leader(caller, &CopyIndex).await?).await
            }
            applied => applied,
        }
    }
}

impl ClusterAdmin<'_> {
    /// Changes the operating state, if this is the cluster with that id.
    pub async fn operate(
        self,
        cluster_id: &str,
        command: OperatingCommand,
    ) -> Result<Revised<OperatingView>> {
        let (action, resource) = match command {
            OperatingCommand::Retire => ("retire", "cluster".to_owned()),
            OperatingCommand::Resume => ("resume", "cluster".to_owned()),
            OperatingCommand::Quiet { .. } => ("end-quiet-period", "cluster".to_owned()),
            OperatingCommand::RaiseRevision { revision } => {
                ("raise-revision", format!("revisions/{revision}"))
            }
        };
        let operation = Operate { identity: self.identity(), cluster_id: cluster_id.to_owned(), command };
        let Revised { value: AsJson(value), revision } = self.on_leader(action, resource, operation).await?;
        Ok(Revised { value, revision })
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Operate {
    identity: Identity,
    cluster_id: String,
    command: OperatingCommand,
}

impl Operation for Operate {
    type Output = Revised<AsJson<OperatingView>>;

    fn effect_and_lane(&self) -> (Effect, Lane) {
        // A repetition could undo the opposite change of another administrator.
        (Effect::Once, Lane::Admin)
    }

    async fn execute(&self, leader: &Service, requester: &Requester) -> Result<Self::Output> {
        leader.check_privilege(&self.identity, requester, Need::Admin)?;
        leader.check_cluster_id(&self.cluster_id)?;
        // The end of the quiet period would let this cluster grant locks beside its rival.
        if let (OperatingCommand::Quiet { .. }, Some(rival)) = (self.command, leader.rivals.still_serving()) {
            let detail = format!("this cluster {rival}; nothing was changed");
            return Err(ServiceError::Cluster(ClusterRefusal::MembershipChanged(None), detail));
        }
        let applied = Box::pin(leader.raft.operate(Command::Operate(self.command))).await;
        let applied = applied.map_err(|error| ServiceError::of_proposal(error, false))?;
        applied.outcome?;
        tracing::warn!(command = ?self.command, "an administrator changed the operating state");
        Ok(Revised { value: AsJson(leader.operating_view()), revision: applied.revision })
    }
}

/// Confirms the leadership of a cluster that may be retired, and returns an index that includes everything committed before.
#[derive(Serialize, Deserialize)]
pub(super) struct CopyIndex;

impl Operation for CopyIndex {
    type Output = u64;

    fn effect_and_lane(&self) -> (Effect, Lane) {
        (Effect::ReadOnly, Lane::Query)
    }

    async fn execute(&self, leader: &Service, _: &Requester) -> Result<u64> {
        leader.raft.confirm_even_if_retired().await?;
        leader.raft.announce_commit();
        Ok(leader.raft.applied().index.unwrap_or(0))
    }
}
