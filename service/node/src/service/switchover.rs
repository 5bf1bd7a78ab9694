//! The calls that make a standby a member: the switch, and the preparation to join the cluster that it follows.

use std::sync::Arc;

use holdfast_api::succession::{JoinRequest, SuccessionView, SwitchoverRequest, SwitchoverView};

use crate::service::request::AccessRequest;
use crate::service::succession::is_address;
use crate::service::{Caller, ClusterRefusal, Result, Revised, Service, ServiceError};

/// Runs `work` as a task, so that it goes on if the caller leaves.
async fn to_the_end<T: Send + 'static>(work: impl Future<Output = Result<T>> + Send + 'static) -> Result<T> {
    tokio::spawn(work).await.unwrap_or_else(|error| Err(ServiceError::unknown(error.to_string(), true)))
}

impl Service {
    /// Checks that the caller may make this standby a member, so that a front end can do that before it reads a request body.
    pub async fn check_may_switch(&self, caller: &Caller) -> Result<()> {
        self.require(caller, AccessRequest::admin("administer", "cluster")).await
    }

    /// Makes this standby the successor of its primary. The work goes on if the caller leaves.
    pub async fn switch_over(
        &self,
        caller: &Caller,
        request: SwitchoverRequest,
    ) -> Result<Revised<SwitchoverView>> {
        let action = match (request.dry_run, request.force) {
            (true, _) => "check-switchover",
            (false, true) => "force-switchover",
            (false, false) => "switchover",
        };
        let audited = self.authorize(caller, AccessRequest::admin(action, "cluster")).await?;
        let standby = Arc::clone(&self.standby);
        let switched = async {
            self.check_cluster_serves(caller).await?;
            to_the_end(async move { Box::pin(standby.switch(&request)).await }).await
        };
        audited.finish(switched.await.map(|view| self.revised(view)))
    }

    /// Checks, on a member, that its cluster serves. A repeated request must not report success for one that has ended since.
    async fn check_cluster_serves(&self, caller: &Caller) -> Result<()> {
        if self.raft.is_standby() {
            return Ok(());
        }
        self.standby.check_has_no_successor()?;
        self.confirmed_revision(caller).await.map(|_| ())
    }

    /// Makes this standby a node that waits to be added to the cluster that it follows. It keeps its log and its state.
    pub async fn prepare_to_join(
        &self,
        caller: &Caller,
        request: &JoinRequest,
    ) -> Result<Revised<SuccessionView>> {
        let audited = self.authorize(caller, AccessRequest::admin("join", "cluster")).await?;
        let standby = Arc::clone(&self.standby);
        let cluster_id = request.cluster_id.clone();
        let prepared = async {
            if let Some(api) = &request.api {
                if !is_address(api) {
                    let why = "the API address must be host:port; nothing was changed";
                    return Err(ServiceError::Cluster(ClusterRefusal::SwitchRefused, why.to_owned()));
                }
                self.standby.expect_to_join(api.clone(), request.token.clone());
            }
            // A node that waits to be added knows no leader.
            if self.raft.status().membership.members.contains_key(&self.node_id) {
                self.check_cluster_serves(caller).await?;
            }
            to_the_end(async move { Box::pin(standby.stop_following(&cluster_id)).await }).await?;
            self.check_cluster_id(&request.cluster_id)
        };
        audited.finish(prepared.await.map(|()| self.revised(self.succession_view())))
    }
}
