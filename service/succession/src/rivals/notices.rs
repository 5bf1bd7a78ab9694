//! Tells the clusters that this one has replaced that it runs. Unless they have handed over, that retires them, and their successors
//! of a lower rank too. The duty is part of the state, so it passes to all members and to all later clusters.
//!
//! Every address gets the same notice, and the node there decides whether it is meant. The notices never end, because a replaced
//! cluster can return at any time, even from a copy of its disks. They are frequent, because it then waits only briefly for them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use holdfast_api::ErrorCode;
use holdfast_api::client::{Answer, Client, ClientBuilder, ClientError, TlsOptions};
use holdfast_api::operating::{OperatingChange, OperatingRequest};
use holdfast_api::succession::{HandoverRequest, ReplacedNotice, ReplacedView, SuccessorView};
use holdfast_api::terminal::printable;
use holdfast_config::NodeConfig;
use holdfast_core::Revision;
use holdfast_core::domain::{Predecessor, Replacement};
use holdfast_restore::{probe, url_like};
use jiff::Timestamp;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout};

use super::Rivals;
use crate::standby::{configured_ca, own_trust};
use crate::{api_node_id, recorded_lease_ms};

/// The pause between two calls to an endpoint whose cluster may not be retired yet.
const UNSETTLED_PAUSE: Duration = Duration::from_millis(250);
/// The pause after a response that leaves nothing to do.
const SETTLED_PAUSE: Duration = Duration::from_secs(1);
/// The pause after the rejection of all tokens, which only an administrator can mend.
pub(super) const REJECTED_PAUSE: Duration = Duration::from_secs(5);
/// The timeout of a call. A short one replaces a connection attempt that began while the network was down.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);

/// The calls about one replaced cluster.
struct Fence<'a> {
    rivals: &'a Rivals,
    old: &'a Predecessor,
    /// Takes the API addresses of its other successors.
    successors: mpsc::UnboundedSender<String>,
    /// The start of the calls, which is no earlier than that of this cluster.
    began: Instant,
}

impl Rivals {
    /// Sends the notices. Runs for the life of a member: on a standby, the duty is its primary's.
    pub async fn retire_predecessors(&self) {
        // A node that joins gets the state later.
        let mut lineage = self.raft.watch_lineage();
        let known = lineage.wait_for(|lineage| !lineage.succession.predecessors.is_empty()).await;
        let Ok(succession) = known.map(|lineage| Arc::clone(&lineage.succession)) else { return };
        let due = succession.predecessors.iter().filter(|old| !old.contact.endpoints.is_empty());
        join_all(due.map(|old| retire_predecessor(self, old))).await;
    }
}

async fn retire_predecessor(rivals: &Rivals, old: &Predecessor) {
    let (successors, mut named) = mpsc::unbounded_channel();
    let fence = Fence { rivals, old, successors, began: Instant::now() };
    // Any standby may have been promoted unnoticed.
    rivals.raft.standby_addresses().into_iter().for_each(|api| fence.add_rival(api));
    let mut endpoints = BTreeSet::from_iter(old.contact.endpoints.iter().cloned());
    let mut calls = FuturesUnordered::from_iter(endpoints.iter().map(|url| fence.notify(url.clone())));
    loop {
        tokio::select! {
            biased;
            Some(api) = named.recv() => {
                let url = url_like(&old.contact.endpoints, &api);
                if endpoints.insert(url.clone()) {
                    calls.push(fence.notify(url));
                }
            }
            ended = calls.next() => if ended.is_none() {
                return;
            },
        }
    }
}

impl Fence<'_> {
    fn is_forced(&self) -> bool {
        self.old.replacement != Replacement::Planned
    }

    fn add_rival(&self, api: String) {
        if self.is_forced() {
            // The receiver outlives this.
            drop(self.successors.send(api));
        }
    }

    fn successor(&self) -> SuccessorView {
        let mut view = SuccessorView::new(
            self.rivals.raft.cluster_id().unwrap_or_default(),
            api_node_id(&self.rivals.raft),
        );
        view.api = Some(self.rivals.config.api_advertised.clone());
        view.forced = self.is_forced();
        view
    }

    /// Works on one endpoint. It ends only once it has retired a cluster that is too old to record its successor.
    async fn notify(&self, endpoint: String) {
        // The tokens are tried beside the notices, which must not pause: a member that rejects the secret may only lag.
        let (unretired, watched) = watch::channel(None);
        tokio::select! {
            () = self.send_notices(&endpoint, &unretired) => {}
            () = self.try_tokens(&endpoint, watched) => {}
        }
    }

    /// Sends notices, and keeps in `unretired` the id of a cluster that has not accepted the last one.
    async fn send_notices(&self, endpoint: &str, unretired: &watch::Sender<Option<String>>) {
        let mut notice = ReplacedNotice::new(self.old.cluster_id.clone(), self.successor());
        notice.secret.clone_from(&self.old.contact.secret);
        // Nothing can be reached at an invalid address.
        while let Ok(client) = self.anonymous().endpoints([endpoint]).deadline(CALL_TIMEOUT).build() {
            while !self.is_own_address(endpoint) {
                // An administrator who retires this cluster has chosen its rival.
                let is_ranked = self.old.outranked_below.is_some() && !self.rivals.raft.is_retired();
                let rank = self.rivals.raft.lineage().succession.rank().filter(|_| is_ranked);
                notice.outranked_below = rank.map(Revision::as_u64);
                let answer = match client.notify_replaced(&notice).await {
                    Ok(answer) => answer,
                    Err(error) if self.is_unreachable_rival(endpoint, &error).await => {
                        unretired.send_replace(None);
                        self.report(endpoint, &error.to_string()).await;
                        sleep(SETTLED_PAUSE).await;
                        continue;
                    }
                    Err(_) => break,
                };
                unretired.send_replace(answer.value.needs_handover.clone());
                sleep(self.act_on(endpoint, answer).await).await;
            }
            unretired.send_replace(None);
            self.clear_report(endpoint);
            sleep(UNSETTLED_PAUSE).await;
        }
    }

    /// Returns the pause before the next notice.
    async fn act_on(
        &self,
        endpoint: &str,
        Answer { value, cluster_id, revision, .. }: Answer<ReplacedView>,
    ) -> Duration {
        if self.is_forced() {
            self.wait_for_leases(&value).await;
            if let Some(last) = revision.filter(|_| value.retired) {
                self.rivals.rise_above(Revision::new(last)).await;
            }
        }
        if value.outranks {
            self.report(endpoint, "its first revision is higher, so stop or retire this cluster instead")
                .await;
            // The rival may not know this cluster's address. Only a certificate shows that the response is a rival's.
            if self.is_secure() || !self.rivals.config.access.mode.is_secure() {
                self.rivals.give_way(endpoint, "has a higher first revision").await;
            }
            return SETTLED_PAUSE;
        }
        if value.needs_handover.is_some() {
            return UNSETTLED_PAUSE;
        }
        self.clear_report(endpoint);
        // It may have had no leader.
        if !value.retired && cluster_id.as_ref() == Some(&self.old.cluster_id) {
            return UNSETTLED_PAUSE;
        }
        cluster_id.into_iter().filter(|_| value.retired).for_each(|id| self.note_retired(id));
        value.successor_api.into_iter().for_each(|api| self.add_rival(api));
        SETTLED_PAUSE
    }

    /// Waits for the leases in the response to a notice. Once this cluster grants locks, it is too late for that.
    async fn wait_for_leases(&self, old: &ReplacedView) {
        let rivals = self.rivals;
        let is_quiet = rivals.raft.quiet_remaining_ms() > 0;
        if is_quiet {
            // The quiet period was chosen with this cluster's own record at hand, and covers the rest of an earlier one.
            let is_latest = self.old.outranked_below == rivals.raft.lineage().succession.rank();
            let unknown =
                old.longest_lease_ms.filter(|ms| is_latest && recorded_lease_ms(&rivals.raft) < Some(*ms));
            let age_ms = u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX);
            let rest = unknown.map(|ms| ms.saturating_sub(age_ms));
            rivals.stay_quiet_for(rest.max(old.earlier_leases_end_in_ms).unwrap_or(0)).await;
        }
        let Some(end_in_ms) = old.leases_end_in_ms else { return };
        // After an outage of this cluster, the old one may have been revived.
        if is_quiet || rivals.raft.may_be_replaced() {
            rivals.stay_quiet_for(end_in_ms).await;
        }
        if !is_quiet {
            self.report_overlap();
        }
    }

    fn report_overlap(&self) {
        self.rivals.overlap.lock().get_or_insert_with(|| {
            let detail = format!(
                "found at {:.0} that cluster {} or a rival had served after the quiet period, so a lock may have had two holders",
                Timestamp::now(),
                self.old.cluster_id
            );
            tracing::error!("this node {detail}");
            detail
        });
    }

    /// Returns whether a notice has failed although a rival serves there, for instance because that has another CA.
    async fn is_unreachable_rival(&self, endpoint: &str, error: &ClientError) -> bool {
        let has_responded =
            is_rejection(error) || is_untrusted(error) || matches!(error, ClientError::Protocol { .. });
        has_responded
            && probe(address_of(endpoint)).await.is_some_and(|node| {
                let is_related =
                    node.cluster_id == self.old.cluster_id || node.replaces.contains(&self.old.cluster_id);
                node.may_serve() && is_related && Some(node.cluster_id) != self.rivals.raft.cluster_id()
            })
    }

    /// Tries the tokens for as long as `unretired` names a cluster.
    async fn try_tokens(&self, endpoint: &str, mut unretired: watch::Receiver<Option<String>>) {
        while let Ok(Some(cluster_id)) = unretired.wait_for(Option::is_some).await.map(|id| id.clone()) {
            let pause = match self.retire_with_token(endpoint, &cluster_id).await {
                Ok(Retired::ForGood) => SETTLED_PAUSE,
                Ok(Retired::UntilResumed) => {
                    self.note_retired(cluster_id);
                    return self.clear_report(endpoint);
                }
                // The address leads to another cluster.
                Err(Some(error)) if error.code() == Some(ErrorCode::InvalidField) => REJECTED_PAUSE,
                Err(rejection) => {
                    // An administrator may have retired it, which neither a rejection nor a 503 shows.
                    let may_serve = probe(address_of(endpoint)).await.is_none_or(|node| node.may_serve());
                    if !may_serve || unretired.borrow().is_none() {
                        self.clear_report(endpoint);
                    } else if let Some(error) = &rejection {
                        self.report(endpoint, &error.to_string()).await;
                    }
                    if rejection.is_some() { REJECTED_PAUSE } else { UNSETTLED_PAUSE }
                }
            };
            // A node that has restarted meanwhile waits only briefly, so the rejection of its last run does not count.
            drop(timeout(pause, unretired.wait_for(Option::is_none)).await);
        }
    }

    /// Returns whether an endpoint leads to this cluster. On Kubernetes, the members of both regions have the same names.
    fn is_own_address(&self, endpoint: &str) -> bool {
        let own = self.rivals.raft.followed_members();
        own.values().any(|member| url_like(&self.old.contact.endpoints, &member.api) == endpoint)
    }

    fn note_retired(&self, cluster_id: String) {
        self.rivals.retired.lock().insert(cluster_id);
    }

    /// Returns the settings for a call without a token.
    fn anonymous(&self) -> ClientBuilder {
        let contact = &self.old.contact;
        let builder = Client::builder(&contact.endpoints);
        // The flag can have a CA that the old cluster has got since.
        let cas = Vec::from_iter(contact.ca.clone().into_iter().chain(configured_ca(&self.rivals.config)));
        let mut trust = TlsOptions::default().ca_pem(cas.join("\n").as_bytes()).ok();
        if let Some(name) = &contact.tls_name {
            trust = trust.unwrap_or_default().server_name(name).ok();
        }
        // A restore knows no CA, and its nodes usually have the settings of the old ones.
        if self.old.replacement == Replacement::Restored {
            trust = own_trust(&self.rivals.config);
        }
        match trust.filter(|_| self.is_secure()) {
            Some(trust) => builder.tls(trust),
            None => builder,
        }
    }

    fn is_secure(&self) -> bool {
        self.old.contact.endpoints.iter().all(|url| url.starts_with("https://"))
    }

    /// Returns the settings with a token that a replaced cluster may accept: that of a request, a standby's, and the admin token.
    fn credentials(&self) -> Vec<ClientBuilder> {
        let NodeConfig { standby, admin_token_file, .. } = &*self.rivals.config;
        let of_standby = standby.as_ref().map(|standby| standby.client.clone());
        // The admin token goes only to a server that this node's own CA has certified.
        let own = own_trust(&self.rivals.config).zip(admin_token_file.as_ref()).filter(|_| self.is_secure());
        let own = own.and_then(|(trust, file)| {
            Client::builder(&self.old.contact.endpoints).tls(trust).token_file(file).ok()
        });
        let of_request = self.rivals.standby.primary_token().map(|token| self.anonymous().token(&token));
        let given = Vec::from_iter([of_request, of_standby, own].into_iter().flatten());
        if given.is_empty() { vec![self.anonymous()] } else { given }
    }

    /// Retires a cluster that does not accept the secret. The error is its rejection, unless it was only unavailable.
    async fn retire_with_token(
        &self,
        endpoint: &str,
        cluster_id: &str,
    ) -> Result<Retired, Option<ClientError>> {
        let mut request = HandoverRequest::new(cluster_id.to_owned(), self.successor());
        request.retire = self.is_forced();
        let build =
            |builder: ClientBuilder| builder.endpoints([endpoint]).deadline(CALL_TIMEOUT).build().ok();
        let clients = Vec::from_iter(self.credentials().into_iter().filter_map(build));
        let mut attempts =
            FuturesUnordered::from_iter(clients.iter().map(|client| hand_over(client, &request)));
        let mut rejection = None;
        while let Some(result) = attempts.next().await {
            match result {
                Ok(retired) => return Ok(retired),
                Err(error) if is_rejection(&error) || is_untrusted(&error) => {
                    rejection = rejection.or(Some(error))
                }
                Err(_) => {}
            }
        }
        Err(rejection)
    }

    /// Records why the cluster at an endpoint may serve beside this one, and grants no lock until its leases would have run out.
    async fn report(&self, endpoint: &str, why: &str) {
        if !self.is_forced() || self.rivals.raft.is_retired() {
            return self.clear_report(endpoint);
        }
        let cluster_id = &self.old.cluster_id;
        let detail = printable(&format!(
            "grants no lock: it has replaced cluster {cluster_id}, but may not retire it or its successor at {endpoint}; stop \
             that, run `holdfast cluster retire` there, or give this node its admin token and CA: {why}"
        ));
        let place = (cluster_id.clone(), endpoint.to_owned());
        if self.rivals.serving.lock().insert(place, detail.clone()).is_none() {
            tracing::error!("this node {detail}");
        }
        self.rivals.outwait().await;
    }

    fn clear_report(&self, endpoint: &str) {
        self.rivals.serving.lock().remove(&(self.old.cluster_id.clone(), endpoint.to_owned()));
    }
}

pub(super) fn address_of(url: &str) -> &str {
    url.split_once("://").map_or(url, |(_, address)| address)
}

/// The result of a handover.
enum Retired {
    ForGood,
    /// The cluster is too old to record its successor.
    UntilResumed,
}

fn is_rejection(error: &ClientError) -> bool {
    error.is_unsupported() || matches!(error, ClientError::Problem(problem) if problem.status() < 500)
}

fn is_untrusted(error: &ClientError) -> bool {
    matches!(error, ClientError::Unreachable { last, .. } if last.tls_fault().is_some())
}

async fn hand_over(client: &Client, request: &HandoverRequest) -> Result<Retired, ClientError> {
    match client.hand_over(request).await {
        Err(error) if error.is_unsupported() || error.code() == Some(ErrorCode::NotCaughtUp) => {
            let retire = OperatingRequest::new(request.cluster_id.clone(), OperatingChange::Retire);
            client.change_operating_state(&retire).await.map(|_| Retired::UntilResumed)
        }
        // It has another successor.
        Err(error) if error.code() == Some(ErrorCode::MembershipChanged) => Ok(Retired::ForGood),
        result => result.map(|_| Retired::ForGood),
    }
}
