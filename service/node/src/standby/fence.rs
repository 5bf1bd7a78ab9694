//! Tells the clusters that this one has replaced that it runs. After a forced takeover, that retires the old primary, and any earlier
//! successor of it too. The duty is part of the state, so it passes to all members and to all later clusters.
//!
//! The calls are frequent, because a cluster that returns from an outage waits only briefly for them.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, select_all};
use holdfast_api::ErrorCode;
use holdfast_api::client::{Client, ClientBuilder, ClientError, TlsOptions};
use holdfast_api::operating::{OperatingChange, OperatingRequest};
use holdfast_api::succession::{HandoverRequest, SuccessionView, SuccessorView};
use holdfast_api::terminal::printable;
use holdfast_core::domain::{Predecessor, Replacement};
use tokio::time::sleep;

use crate::config::{NodeConfig, StandbyConfig};
use crate::service::Service;

/// The pause between two calls to an endpoint that gives no answer.
const PERIOD: Duration = Duration::from_millis(250);
/// The timeout of a call. A short one replaces a connection attempt that began while the network was down.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause after a rejection, which only an administrator can mend.
const REJECTED_PAUSE: Duration = Duration::from_secs(5);

/// The calls to one replaced cluster, with one credential.
struct Fence<'a> {
    service: &'a Service,
    config: StandbyConfig,
    old: &'a Predecessor,
}

/// Runs until the replaced clusters are retired for good.
pub(crate) async fn retire_predecessors(service: Arc<Service>) {
    // A node that joins gets the state later.
    let mut lineage = service.raft.watch_lineage();
    let known = lineage.wait_for(|lineage| !lineage.succession.predecessors.is_empty()).await;
    let Ok(succession) = known.map(|lineage| Arc::clone(&lineage.succession)) else { return };
    let due = succession.predecessors.iter().enumerate().filter(|(age, old)| {
        !old.endpoints.is_empty() && (*age == 0 || old.replacement == Replacement::Forced)
    });
    join_all(due.map(|(age, old)| retire_predecessor(&service, old, age == 0))).await;
}

async fn retire_predecessor(service: &Service, old: &Predecessor, is_last: bool) {
    let fences = Vec::from_iter(credentials(service, old).into_iter().map(|client| Fence {
        service,
        config: StandbyConfig { endpoints: old.endpoints.clone(), client, allows_plaintext: false },
        old,
    }));
    // Only the cluster that has taken over knows its rivals. For a later one, they would include its own source.
    let has_rivals = is_last && old.replacement == Replacement::Forced;
    let retire_all = async |fence: &Fence<'_>| {
        if has_rivals { fence.retire_with_rivals().await } else { drop(fence.retire_primary().await) }
    };
    if !fences.is_empty() {
        select_all(fences.iter().map(|fence| Box::pin(retire_all(fence)))).await;
    }
}

/// Returns the settings that may work for a replaced cluster: those of a standby, and those of this node's own administrator.
fn credentials(service: &Service, old: &Predecessor) -> Vec<ClientBuilder> {
    let NodeConfig { standby, tls, admin_token_file, .. } = &service.config;
    let of_standby = standby.as_ref().map(|standby| standby.client.clone());
    let anonymous = Client::builder(&old.endpoints);
    // The admin token goes only to a server that this node's own CA has certified.
    let is_secure = old.endpoints.iter().all(|url| url.starts_with("https://"));
    let own =
        tls.as_ref().zip(admin_token_file.as_ref()).filter(|_| is_secure).and_then(|(tls, token_file)| {
            let trust = TlsOptions::default().ca_file(&tls.ca).ok()?.server_name(&tls.name).ok()?;
            anonymous.clone().tls(trust).token_file(token_file).ok()
        });
    let given = Vec::from_iter(of_standby.into_iter().chain(own));
    if given.is_empty() { vec![anonymous] } else { given }
}

impl Fence<'_> {
    /// Retires the old primary, and what has replaced it before at its own address or at that of a standby.
    async fn retire_with_rivals(&self) {
        let primary = async {
            let client = self.retire_primary().await;
            // It may have handed over to a standby that this node has never heard of.
            let named = client.succession().await.ok().and_then(|answer| answer.value.successor);
            if let Some(api) = named.and_then(|named| named.api) {
                self.retire_rival(self.config.url_of(&api)).await;
            }
        };
        let standbys = self.service.raft.standby_addresses().into_iter().map(|api| self.config.url_of(&api));
        let places = standbys.chain(self.config.endpoints.iter().cloned());
        tokio::join!(primary, join_all(places.map(|endpoint| self.retire_rival(endpoint))));
    }

    /// Returns a client for the node that has confirmed the retirement.
    async fn retire_primary(&self) -> Client {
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
        client
    }

    /// Retires the cluster at an endpoint if that is an earlier successor of the same primary. Of two forced ones, the later
    /// has the higher revisions, so they never retire each other.
    async fn retire_rival(&self, endpoint: String) {
        loop {
            let client = self.client_at(&endpoint).await;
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
                && !self.is_own_successor(&view)
                && answer.revision < Some(self.service.revision().as_u64());
            if !is_rival || self.retire(&client, &view.cluster_id).await {
                return;
            }
        }
    }

    fn is_own_successor(&self, view: &SuccessionView) -> bool {
        let own = self.service.cluster_id();
        view.predecessors.iter().any(|theirs| Some(&theirs.cluster_id) == own.as_ref())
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
        request.retire = self.old.replacement == Replacement::Forced;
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
