//! Tells the cluster that this one has replaced that it runs. After a forced takeover, that retires it, and any earlier successor
//! of it too.
//!
//! The calls are frequent, because a cluster that returns from an outage waits only briefly for them.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, select_all};
use holdfast_api::ErrorCode;
use holdfast_api::client::{Client, ClientError};
use holdfast_api::operating::{OperatingChange, OperatingRequest};
use holdfast_api::succession::{HandoverRequest, SuccessorView};
use holdfast_api::terminal::printable;
use holdfast_core::domain::Predecessor;
use tokio::time::sleep;

use crate::config::StandbyConfig;
use crate::service::Service;

/// The pause between two calls to an endpoint that gives no answer.
const PERIOD: Duration = Duration::from_millis(250);
/// The timeout of a call. A short one replaces a connection attempt that began while the network was down.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause after a rejection, which only an administrator can mend.
const REJECTED_PAUSE: Duration = Duration::from_secs(5);

/// The calls of one successor.
struct Fence<'a> {
    service: &'a Service,
    config: &'a StandbyConfig,
    /// The cluster whose state it has.
    old: &'a Predecessor,
}

/// Runs until the clusters that the last takeover has replaced are retired for good, or this one is.
pub(crate) async fn retire_predecessors(service: Arc<Service>) {
    let Some(config) = &service.config.standby else { return };
    let succession = Arc::clone(&service.lineage().succession);
    let Some(old) = succession.predecessors.first() else { return };
    let fence = Fence { service: &service, config, old };
    let standbys = if old.kept_sessions { Vec::new() } else { service.raft.standby_addresses() };
    let all = async {
        tokio::join!(fence.retire_primary(), join_all(standbys.iter().map(|api| fence.retire_rival(api))))
    };
    let mut lineage = service.raft.watch_lineage();
    tokio::select! {
        _ = all => {}
        _ = lineage.wait_for(|lineage| lineage.succession.successor.is_some()) => {}
    }
}

impl Fence<'_> {
    async fn retire_primary(&self) {
        let retire_at = async |endpoint: &String| {
            loop {
                let client = self.client_at(endpoint).await;
                if self.retire(&client, &self.old.cluster_id).await {
                    return client;
                }
            }
        };
        let (client, ..) =
            select_all(self.config.endpoints.iter().map(|endpoint| Box::pin(retire_at(endpoint)))).await;
        tracing::info!(cluster_id = self.old.cluster_id, "the replaced cluster is retired");
        // It may have handed over to a standby that this node has never heard of.
        let named = client.succession().await.ok().and_then(|answer| answer.value.successor);
        if let Some(api) =
            named.filter(|named| named.node_id != self.service.api_node_id()).and_then(|named| named.api)
        {
            self.retire_rival(&api).await;
        }
    }

    /// Retires the cluster at a standby's address if that is an earlier successor of the same primary. Of two forced ones, the later
    /// has the higher revisions, so they never retire each other.
    async fn retire_rival(&self, api: &str) {
        loop {
            let client = self.client_at(&self.config.url_of(api)).await;
            let Ok(answer) = client.succession().await else {
                sleep(PERIOD).await;
                continue;
            };
            let view = answer.value;
            if view.standby && view.cluster_id == self.old.cluster_id {
                // It may yet apply a handover.
                sleep(PERIOD).await;
                continue;
            }
            let is_rival = !view.standby
                && self.service.cluster_id().as_ref() != Some(&view.cluster_id)
                && view.predecessors.iter().any(|theirs| theirs.cluster_id == self.old.cluster_id)
                && answer.revision < Some(self.service.revision().as_u64());
            if !is_rival || self.retire(&client, &view.cluster_id).await {
                return;
            }
        }
    }

    async fn client_at(&self, endpoint: &str) -> Client {
        match self.config.client_at(endpoint, CALL_TIMEOUT) {
            Ok(client) => client,
            // Nothing can be reached at an invalid address.
            Err(_) => std::future::pending().await,
        }
    }

    /// Makes one attempt, and pauses if it fails. Returns whether the cluster is retired.
    async fn retire(&self, client: &Client, cluster_id: &str) -> bool {
        let mut successor =
            SuccessorView::new(self.service.cluster_id().unwrap_or_default(), self.service.api_node_id());
        successor.api = Some(self.service.config.api_advertised.clone());
        let mut request = HandoverRequest::new(cluster_id.to_owned(), successor);
        request.retire = !self.old.kept_sessions;
        let rejection = match call(client, &request).await {
            Ok(()) => None,
            // It has a successor, so it is retired for good.
            Err(error) if error.code() == Some(ErrorCode::MembershipChanged) => None,
            Err(ClientError::Problem(problem)) if problem.status() < 500 => Some(problem),
            Err(_) => {
                sleep(PERIOD).await;
                return false;
            }
        };
        let Some(problem) = rejection else {
            self.service.following.progress.send_modify(|progress| progress.rival = None);
            return true;
        };
        // With `invalid-field`, the address leads to another cluster by now.
        if request.retire && problem.code() != ErrorCode::InvalidField {
            self.report_rival(cluster_id, &problem.detail);
        }
        sleep(REJECTED_PAUSE).await;
        false
    }

    fn report_rival(&self, cluster_id: &str, why: &str) {
        let detail = printable(&format!(
            "has replaced cluster {cluster_id}, but may not retire it, so both may grant the same locks; give the token in \
             --standby-token-file the role admin there, or stop that cluster: {why}"
        ));
        let progress = &self.service.following.progress;
        if progress.send_if_modified(|progress| progress.rival.replace(detail.clone()).is_none()) {
            tracing::error!("this node {detail}");
        }
    }
}

/// Sends the handover. A cluster that cannot record one is only retired.
async fn call(client: &Client, request: &HandoverRequest) -> Result<(), ClientError> {
    match client.hand_over(request).await {
        Err(error) if error.is_unsupported() || error.code() == Some(ErrorCode::NotCaughtUp) => {
            let retire = OperatingRequest::new(request.cluster_id.clone(), OperatingChange::Retire);
            client.change_operating_state(&retire).await.map(drop)
        }
        result => result.map(drop),
    }
}
