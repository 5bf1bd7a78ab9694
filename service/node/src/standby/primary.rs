//! The addresses of a standby's primary, and the calls to it besides the polls.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use holdfast_api::client::{BuildError, Client, ClientBuilder, ClientError, TlsOptions};
use holdfast_api::query::ReadQuery;
use holdfast_api::succession::PredecessorView;
use holdfast_core::NamespaceName;
use holdfast_core::domain::Contact;
use holdfast_runtime::pki;

use super::start_over::ask;
use crate::auth::retire_secret;
use crate::config::StandbyConfig;
use crate::replacement::probe;
use crate::service::Service;

/// The timeout of a handover. It allows for an election.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(5);
/// The time in which a cluster that serves must show that.
pub(super) const ASK_TIMEOUT: Duration = Duration::from_secs(2);

/// The largest file of CAs. It fits the whole bundle of an operating system.
const CA_BYTES_MAX: u64 = 1 << 20;
/// The pause between two searches for a promoted standby.
const SEARCH_PERIOD: Duration = Duration::from_secs(1);

/// Returns the URL for an API address, with the scheme of these endpoints.
pub(crate) fn url_like(endpoints: &[String], api: &str) -> String {
    let is_secure = endpoints.iter().any(|url| url.starts_with("https://"));
    format!("{}://{api}", if is_secure { "https" } else { "http" })
}

impl StandbyConfig {
    /// Returns the URL for an API address in the primary's state.
    pub(super) fn url_of(&self, api: &str) -> String {
        url_like(&self.endpoints, api)
    }

    /// Returns a client for one endpoint. Its connection is new, so that a load balancer can choose another member.
    pub(super) fn client_at(&self, endpoint: &str, timeout: Duration) -> Result<Client, BuildError> {
        self.client.clone().endpoints([endpoint]).deadline(timeout).build()
    }
}

/// Returns the endpoints at which the cluster that this standby should follow may be: its primary's successor, another
/// standby that was promoted, the members of a successor that it follows already, and the configured ones.
pub(super) fn endpoints(service: &Service, config: &StandbyConfig) -> Vec<String> {
    let lineage = service.lineage();
    let successor =
        lineage.succession.successor.as_ref().filter(|successor| successor.node != service.node_id);
    let mut learned = Vec::from_iter(successor.and_then(|successor| successor.api.clone()));
    learned.extend(service.following.progress.borrow().promoted_standby.clone());
    if service.following.progress.borrow().follows_successor {
        learned.extend(service.raft.followed_members().into_values().map(|member| member.api));
    }
    let mut endpoints = Vec::new();
    for endpoint in learned.iter().map(|api| config.url_of(api)).chain(config.endpoints.iter().cloned()) {
        if !endpoints.contains(&endpoint) {
            endpoints.push(endpoint);
        }
    }
    endpoints
}

/// Returns [`endpoints`], and those of all members of the primary. A forced switch must reach any that still serves.
fn all_endpoints(service: &Service, config: &StandbyConfig) -> BTreeSet<String> {
    let members = service.raft.followed_members().into_values().map(|member| config.url_of(&member.api));
    endpoints(service, config).into_iter().chain(members).collect()
}

/// Returns [`all_endpoints`], and those of the other standbys.
fn known_endpoints(service: &Service, config: &StandbyConfig) -> BTreeSet<String> {
    let standbys = service.raft.standby_addresses().into_iter().map(|api| config.url_of(&api));
    all_endpoints(service, config).into_iter().chain(standbys).collect()
}

/// Returns the endpoints at which a successor must retire this standby's primary.
pub(crate) fn primary_endpoints(service: &Service) -> Vec<String> {
    service.config.standby.iter().flat_map(|config| all_endpoints(service, config)).collect()
}

/// Returns this standby's secret for the cluster that it follows, unless its disk cannot store a seed.
pub(super) async fn secret(service: &Service) -> Option<String> {
    let cluster_id = service.lineage().cluster_id.clone()?;
    let load = async || {
        let data = Arc::clone(&service.data);
        let new = rand::random();
        tokio::task::spawn_blocking(move || data.standby_seed(new)).await.map_err(drop)?.map_err(drop)
    };
    Some(retire_secret(service.following.seed.get_or_try_init(load).await.ok()?, &cluster_id))
}

/// Returns the certificates in `--standby-ca-file`, and nothing else that it has. Blocks briefly.
pub(crate) fn configured_ca(service: &Service) -> Option<String> {
    let file = std::fs::File::open(service.config.standby.as_ref()?.ca_file.as_ref()?).ok()?;
    let pem = holdfast_api::text::read(file, CA_BYTES_MAX).ok()?;
    Some(pki::inspect(&pem).ok()?.into_iter().map(|certificate| certificate.pem).collect())
}

/// Returns all that a successor needs to retire this standby's primary.
pub(crate) async fn contact_of_primary(service: &Service) -> Contact {
    Contact {
        endpoints: primary_endpoints(service),
        ca: configured_ca(service),
        tls_name: service.config.standby.as_ref().and_then(|config| config.tls_name.clone()),
        secret: secret(service).await,
    }
}

/// Returns a client for the primary, which begins with the member that this standby follows.
pub(crate) fn primary_client(service: &Service, config: &StandbyConfig) -> Result<Client, BuildError> {
    let followed = service.following.progress.borrow().endpoint.clone();
    let mut endpoints = endpoints(service, config);
    endpoints.sort_by_key(|endpoint| Some(endpoint) != followed.as_ref());
    let client = config.client.clone().endpoints(endpoints).deadline(HANDOVER_TIMEOUT);
    match service.following.primary_token() {
        Some(token) => client.token(&token).build(),
        None => client.build(),
    }
}

/// Returns the settings that verify the members of this node's own cluster, if it has TLS.
pub(crate) fn own_trust(service: &Service) -> Option<TlsOptions> {
    let tls = service.config.tls.as_ref()?;
    TlsOptions::default().ca_file(&tls.ca).ok()?.server_name(&tls.name).ok()
}

/// Returns the way to the cluster that this standby is to join, if an administrator has given it a token for that.
pub(super) fn way_to_join(service: &Service, config: &StandbyConfig) -> Option<StandbyConfig> {
    let (api, token) = {
        let progress = service.following.progress.borrow();
        progress.promoted_standby.clone().zip(progress.join_token.clone())?
    };
    let trust = own_trust(service);
    let endpoints = vec![format!("{}://{api}", if trust.is_some() { "https" } else { "http" })];
    let client = trust.into_iter().fold(Client::builder(&endpoints).token(&token), ClientBuilder::tls);
    Some(StandbyConfig { endpoints, client, ..config.clone() })
}

/// Returns the endpoints of the primary, of the other standbys and of a restored successor at which a cluster has a quorum and is not retired.
pub(super) async fn serving_endpoints(service: &Service, config: &StandbyConfig) -> Vec<String> {
    let serves = async |endpoint: String| {
        let client = config.client_at(&endpoint, ASK_TIMEOUT).ok()?;
        match client.get_namespace(NamespaceName::default_namespace().as_str(), &ReadQuery::default()).await {
            Ok(_) => Some(endpoint),
            // A node confirms a denial with a quorum too.
            Err(ClientError::Problem(problem)) if problem.status() < 500 => Some(endpoint),
            Err(_) => None,
        }
    };
    let known = known_endpoints(service, config);
    let restored = async {
        let api = service.following.progress.borrow().notifier.clone()?;
        let node = probe(&api).await?;
        (node.may_serve() && node.replaces.contains(&service.cluster_id()?)).then(|| config.url_of(&api))
    };
    let (serving, restored) = tokio::join!(join_all(known.into_iter().map(serves)), restored);
    BTreeSet::from_iter(serving.into_iter().flatten().chain(restored)).into_iter().collect()
}

/// Returns whether an active primary confirms a new poll. That uses an open connection, which can work although new ones fail.
pub(super) async fn still_follows(service: &Service) -> bool {
    let mut progress = service.following.progress.subscribe();
    tokio::select! {
        caught_up = tokio::time::timeout(ASK_TIMEOUT, service.following.catch_up()) => caught_up.is_ok() && !service.raft.is_retired(),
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
pub(super) async fn siblings(service: &Service, config: &StandbyConfig) -> Vec<Sibling> {
    let ask_at = async |endpoint: String| {
        let answer = config.client_at(&endpoint, ASK_TIMEOUT).ok()?.succession().await.ok()?;
        let follows = answer.value.standby && Some(answer.value.cluster_id) == service.cluster_id();
        let is_replaced = |old: &PredecessorView| Some(&old.cluster_id) == service.cluster_id().as_ref();
        let follows_successor = answer.value.standby && answer.value.predecessors.iter().any(is_replaced);
        let is_ahead = follows_successor || (follows && Some(service.revision().as_u64()) < answer.revision);
        // The state can have this node's own address, under the id of an earlier data directory.
        let is_other = answer.served_by != Some(service.api_node_id().to_string());
        is_other.then_some(Sibling { endpoint, is_ahead, is_switching: answer.value.switching })
    };
    join_all(known_endpoints(service, config).into_iter().map(ask_at)).await.into_iter().flatten().collect()
}

/// While this standby cannot follow its primary, asks the other standbys whether one of them has replaced that by force.
pub(crate) async fn find_promoted_standby(service: Arc<Service>) {
    let Some(config) = &service.config.standby else { return };
    while service.raft.is_standby() {
        tokio::time::sleep(SEARCH_PERIOD).await;
        let is_following = service.following.progress.borrow().problem.is_none();
        let Some(own) = service.cluster_id().filter(|_| !is_following) else { continue };
        let has_replaced = async |api: String| {
            let client = config.client_at(&config.url_of(&api), SEARCH_PERIOD).ok()?;
            ask(&client, &own).await.map(|_| api)
        };
        let found = join_all(service.raft.standby_addresses().into_iter().map(has_replaced)).await;
        if let Some(api) = found.into_iter().flatten().next() {
            service.following.progress.send_modify(|progress| progress.promoted_standby = Some(api));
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
