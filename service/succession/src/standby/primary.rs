//! The addresses of a standby's primary, and the calls to it besides the polls.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use holdfast_api::client::{BuildError, Client, ClientBuilder, ClientError, TlsOptions};
use holdfast_api::query::ReadQuery;
use holdfast_api::succession::PredecessorView;
use holdfast_auth::retire_secret;
use holdfast_config::{NodeConfig, StandbyConfig};
use holdfast_core::NamespaceName;
use holdfast_core::domain::Contact;
use holdfast_restore::{probe, url_like};
use holdfast_runtime::pki;

use super::Standby;
use super::start_over::ask;
use crate::api_node_id;

/// The timeout of a handover. It allows for an election.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(5);
/// The time in which a cluster that serves must show that.
pub(super) const ASK_TIMEOUT: Duration = Duration::from_secs(2);

/// The largest file of CAs. It fits the whole bundle of an operating system.
const CA_BYTES_MAX: u64 = 1 << 20;
/// The pause between two searches for a promoted standby.
const SEARCH_PERIOD: Duration = Duration::from_secs(1);

/// Returns the endpoints at which the cluster that this standby should follow may be: its primary's successor, another
/// standby that was promoted, the members of a successor that it follows already, and the configured ones.
pub(super) fn endpoints(standby: &Standby, config: &StandbyConfig) -> Vec<String> {
    let lineage = standby.raft.lineage();
    let successor =
        lineage.succession.successor.as_ref().filter(|successor| successor.node != standby.raft.node_id());
    let mut learned = Vec::from_iter(successor.and_then(|successor| successor.api.clone()));
    learned.extend(standby.progress.borrow().promoted_standby.clone());
    if standby.progress.borrow().follows_successor {
        learned.extend(standby.raft.followed_members().into_values().map(|member| member.api));
    }
    let mut endpoints = Vec::new();
    for endpoint in
        learned.iter().map(|api| url_like(&config.endpoints, api)).chain(config.endpoints.iter().cloned())
    {
        if !endpoints.contains(&endpoint) {
            endpoints.push(endpoint);
        }
    }
    endpoints
}

/// Returns [`endpoints`], and those of all members of the primary. A forced switch must reach any that still serves.
fn all_endpoints(standby: &Standby, config: &StandbyConfig) -> BTreeSet<String> {
    let members =
        standby.raft.followed_members().into_values().map(|member| url_like(&config.endpoints, &member.api));
    endpoints(standby, config).into_iter().chain(members).collect()
}

/// Returns [`all_endpoints`], and those of the other standbys.
fn known_endpoints(standby: &Standby, config: &StandbyConfig) -> BTreeSet<String> {
    let standbys = standby.raft.standby_addresses().into_iter().map(|api| url_like(&config.endpoints, &api));
    all_endpoints(standby, config).into_iter().chain(standbys).collect()
}

impl Standby {
    /// Returns the endpoints at which a successor must retire this standby's primary.
    pub fn primary_endpoints(&self) -> Vec<String> {
        self.config.standby.iter().flat_map(|config| all_endpoints(self, config)).collect()
    }
}

/// Returns this standby's secret for the cluster that it follows, unless its disk cannot store a seed.
pub(super) async fn secret(standby: &Standby) -> Option<String> {
    let cluster_id = standby.raft.lineage().cluster_id.clone()?;
    let load = async || {
        let data = Arc::clone(&standby.data);
        let new = rand::random();
        tokio::task::spawn_blocking(move || data.standby_seed(new)).await.map_err(drop)?.map_err(drop)
    };
    Some(retire_secret(standby.seed.get_or_try_init(load).await.ok()?, &cluster_id))
}

/// Returns the certificates in `--standby-ca-file`, and nothing else that it has. Blocks briefly.
pub(crate) fn configured_ca(config: &NodeConfig) -> Option<String> {
    let file = std::fs::File::open(config.standby.as_ref()?.ca_file.as_ref()?).ok()?;
    let pem = holdfast_api::text::read(file, CA_BYTES_MAX).ok()?;
    Some(pki::inspect(&pem).ok()?.into_iter().map(|certificate| certificate.pem).collect())
}

/// Returns all that a successor needs to retire this standby's primary.
pub(super) async fn contact_of_primary(standby: &Standby) -> Contact {
    Contact {
        endpoints: standby.primary_endpoints(),
        ca: configured_ca(&standby.config),
        tls_name: standby.config.standby.as_ref().and_then(|config| config.tls_name.clone()),
        secret: secret(standby).await,
    }
}

/// Returns a client for the primary, which begins with the member that this standby follows.
pub(super) fn primary_client(standby: &Standby, config: &StandbyConfig) -> Result<Client, BuildError> {
    let followed = standby.progress.borrow().endpoint.clone();
    let mut endpoints = endpoints(standby, config);
    endpoints.sort_by_key(|endpoint| Some(endpoint) != followed.as_ref());
    let client = config.client.clone().endpoints(endpoints).deadline(HANDOVER_TIMEOUT);
    match standby.primary_token() {
        Some(token) => client.token(&token).build(),
        None => client.build(),
    }
}

/// Returns the settings that verify the members of this node's own cluster, if it has TLS.
pub(crate) fn own_trust(config: &NodeConfig) -> Option<TlsOptions> {
    let tls = config.tls.as_ref()?;
    TlsOptions::default().ca_file(&tls.ca).ok()?.server_name(&tls.name).ok()
}

/// Returns the way to the cluster that this standby is to join, if an administrator has given it a token for that.
pub(super) fn way_to_join(standby: &Standby, config: &StandbyConfig) -> Option<StandbyConfig> {
    let (api, token) = {
        let progress = standby.progress.borrow();
        progress.promoted_standby.clone().zip(progress.join_token.clone())?
    };
    let trust = own_trust(&standby.config);
    let endpoints = vec![format!("{}://{api}", if trust.is_some() { "https" } else { "http" })];
    let client = trust.into_iter().fold(Client::builder(&endpoints).token(&token), ClientBuilder::tls);
    Some(StandbyConfig { endpoints, client, ..config.clone() })
}

/// Returns the endpoints of the primary, of the other standbys and of a restored successor at which a cluster has a quorum and is not retired.
pub(super) async fn serving_endpoints(standby: &Standby, config: &StandbyConfig) -> Vec<String> {
    let serves = async |endpoint: String| {
        let client = config.client_at(&endpoint, ASK_TIMEOUT).ok()?;
        match client.get_namespace(NamespaceName::default_namespace().as_str(), &ReadQuery::default()).await {
            Ok(_) => Some(endpoint),
            // A node confirms a denial with a quorum too.
            Err(ClientError::Problem(problem)) if problem.status() < 500 => Some(endpoint),
            Err(_) => None,
        }
    };
    let known = known_endpoints(standby, config);
    let restored = async {
        let api = standby.progress.borrow().notifier.clone()?;
        let node = probe(&api).await?;
        (node.may_serve() && node.replaces.contains(&standby.raft.cluster_id()?))
            .then(|| url_like(&config.endpoints, &api))
    };
    let (serving, restored) = tokio::join!(join_all(known.into_iter().map(serves)), restored);
    BTreeSet::from_iter(serving.into_iter().flatten().chain(restored)).into_iter().collect()
}

/// Returns whether an active primary confirms a new poll. That uses an open connection, which can work although new ones fail.
pub(super) async fn still_follows(standby: &Standby) -> bool {
    let mut progress = standby.progress.subscribe();
    tokio::select! {
        caught_up = tokio::time::timeout(ASK_TIMEOUT, standby.catch_up()) => caught_up.is_ok() && !standby.raft.is_retired(),
        _ = progress.wait_for(|progress| progress.problem.is_some()) => false,
    }
}

/// Another standby of the same primary.
pub(super) struct Sibling {
    pub(super) endpoint: String,
    pub(super) is_ahead: bool,
    pub(super) is_switching: bool,
}

/// Returns the other nodes that respond. A former member can be a standby too.
pub(super) async fn siblings(standby: &Standby, config: &StandbyConfig) -> Vec<Sibling> {
    let ask_at = async |endpoint: String| {
        let answer = config.client_at(&endpoint, ASK_TIMEOUT).ok()?.succession().await.ok()?;
        let follows = answer.value.standby && Some(answer.value.cluster_id) == standby.raft.cluster_id();
        let is_replaced = |old: &PredecessorView| Some(&old.cluster_id) == standby.raft.cluster_id().as_ref();
        let follows_successor = answer.value.standby && answer.value.predecessors.iter().any(is_replaced);
        let is_ahead =
            follows_successor || (follows && Some(standby.raft.revision().as_u64()) < answer.revision);
        // The state can have this node's own address, under the id of an earlier data directory.
        let is_other = answer.served_by != Some(api_node_id(&standby.raft).to_string());
        is_other.then_some(Sibling { endpoint, is_ahead, is_switching: answer.value.switching })
    };
    join_all(known_endpoints(standby, config).into_iter().map(ask_at)).await.into_iter().flatten().collect()
}

/// While this standby cannot follow its primary, asks the other standbys whether one of them has replaced that by force.
pub(super) async fn find_promoted_standby(standby: &Standby) {
    let Some(config) = &standby.config.standby else { return };
    while standby.raft.is_standby() {
        tokio::time::sleep(SEARCH_PERIOD).await;
        let is_following = standby.progress.borrow().problem.is_none();
        let Some(own) = standby.raft.cluster_id().filter(|_| !is_following) else { continue };
        let has_replaced = async |api: String| {
            let client = config.client_at(&url_like(&config.endpoints, &api), SEARCH_PERIOD).ok()?;
            ask(&client, &own).await.map(|_| api)
        };
        let found = join_all(standby.raft.standby_addresses().into_iter().map(has_replaced)).await;
        if let Some(api) = found.into_iter().flatten().next() {
            standby.progress.send_modify(|progress| progress.promoted_standby = Some(api));
        }
    }
}

/// Asks all of these endpoints at once, and returns those at which a node responds. Each silent one would otherwise take its whole
/// timeout before the next is tried.
pub(super) async fn responding(config: &StandbyConfig, endpoints: &[String]) -> Vec<String> {
    let responds = async |endpoint: &String| {
        let answer = config.client_at(endpoint, SEARCH_PERIOD).ok()?.succession().await;
        matches!(answer, Ok(_) | Err(ClientError::Problem(_))).then(|| endpoint.clone())
    };
    join_all(endpoints.iter().map(responds)).await.into_iter().flatten().collect()
}
