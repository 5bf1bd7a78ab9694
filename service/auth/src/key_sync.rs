//! The leader's task that keeps the replicated signing keys current, and records outages of the Kubernetes API server.
//!
//! Each issuer has its own fetcher, so a slow one delays no other. A fetch that finds no change adds no log entry.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use holdfast_core::access::{AccessChange, Issuer, KeySet, KeySource};
use holdfast_core::domain::Command;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::fetch::{self, Fetched};
use crate::rounds::Rounds;
use crate::{Authenticator, KubernetesConfig, jwks, millis, now_ms, system_time};

/// The interval between fetches.
const FETCH_PERIOD: Duration = Duration::from_secs(60);
/// The shortest interval between fetches that unknown keys cause, and the longest between failed fetches.
const REFETCH_PERIOD: Duration = Duration::from_secs(10);
/// The first pause after a failed fetch. It doubles with each further one.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(500);
/// How long a request waits for a fetch.
const REFETCH_TIMEOUT: Duration = Duration::from_secs(3);
/// The interval at which the fetchers are reconciled with the policy.
const SUPERVISE_PERIOD: Duration = Duration::from_millis(250);

/// The state of the keys that verify ServiceAccount tokens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KubernetesKeys {
    /// The audience that this node requires.
    pub audience: String,
    /// The issuer that the API server names.
    pub issuer: Option<String>,
    /// The number of keys. Without one, no ServiceAccount token is accepted.
    pub keys: usize,
    /// The start of the current outage of the API server.
    pub outage_since: Option<SystemTime>,
    /// On the leader, the error of the last fetch.
    pub error: Option<String>,
}

/// What the requests and the fetcher of one issuer share.
#[derive(Default)]
pub(crate) struct SourceState {
    /// This node's calls that ask the leader to fetch. The result is whether this node then caught up.
    pub(crate) refresh: Rounds<bool>,
    /// When an unknown key last caused a fetch.
    requested: Mutex<Option<Instant>>,
    wake: Notify,
    progress: watch::Sender<FetchProgress>,
}

#[derive(Default)]
struct FetchProgress {
    /// When the last completed fetch began.
    started: Option<Instant>,
    error: Option<String>,
}

/// The source of the keys. A fetcher is replaced when this changes.
#[derive(Clone, PartialEq)]
enum KeyServer {
    Kubernetes(KubernetesConfig),
    Oidc(Issuer),
}

impl Authenticator {
    pub(crate) fn source(&self, source: &KeySource) -> Arc<SourceState> {
        let policy = self.raft.policy();
        let mut sources = self.sources.lock();
        sources.retain(|known, _| match known {
            KeySource::Kubernetes => true,
            KeySource::Oidc(name) => policy.issuers().any(|(issuer, _)| issuer == name),
        });
        Arc::clone(sources.entry(source.clone()).or_default())
    }

    /// On the leader, fetches an issuer's keys ahead of time, and waits a short time for the result. Within `REFETCH_PERIOD` of
    /// an earlier call, it waits for that call's fetch instead.
    pub async fn refresh_keys(&self, source: &KeySource) {
        let state = self.source(source);
        let requested = {
            let mut requested = state.requested.lock();
            requested.filter(|at| at.elapsed() < REFETCH_PERIOD).unwrap_or_else(|| {
                let now = *requested.insert(Instant::now());
                state.wake.notify_one();
                self.sources_changed.notify_one();
                now
            })
        };
        let mut progress = state.progress.subscribe();
        let fetched = progress.wait_for(|progress| Some(requested) <= progress.started);
        drop(tokio::time::timeout_at(requested + REFETCH_TIMEOUT, fetched).await);
    }
}

impl Authenticator {
    /// Returns the state of the keys that verify ServiceAccount tokens, if this node accepts such tokens.
    pub fn kubernetes_keys(&self) -> Option<KubernetesKeys> {
        let audience = self.config.kubernetes.as_ref()?.audience.clone();
        let policy = self.raft.policy();
        let keys = policy.keys(&KeySource::Kubernetes);
        let error = self.source(&KeySource::Kubernetes).progress.borrow().error.clone();
        Some(KubernetesKeys {
            audience,
            issuer: keys.map(|keys| keys.issuer.clone()),
            keys: keys.map_or(0, |keys| keys.keys.len()),
            outage_since: keys.and_then(down_since_ms).and_then(system_time),
            error: error.filter(|_| self.raft.status().leading.is_some()),
        })
    }

    /// Runs a fetcher for each issuer in a secure mode. A job of the leader.
    pub async fn fetch_keys(self: Arc<Self>) {
        if !self.config.mode.is_secure() {
            return;
        }
        let mut fetchers = BTreeMap::<KeySource, (KeyServer, AbortOnDropHandle<()>)>::new();
        loop {
            let policy = self.raft.policy();
            let kubernetes = self.config.kubernetes.clone();
            let mut servers: BTreeMap<_, _> = (policy.issuers())
                .map(|(name, issuer)| (KeySource::Oidc(name.to_owned()), KeyServer::Oidc(issuer.clone())))
                .chain(kubernetes.map(|config| (KeySource::Kubernetes, KeyServer::Kubernetes(config))))
                .collect();
            if !self.raft.is_founded() {
                servers.clear();
            }
            fetchers.retain(|source, (server, _)| servers.get(source) == Some(server));
            for (source, server) in servers {
                fetchers.entry(source.clone()).or_insert_with(|| {
                    let task = tokio::spawn(Arc::clone(&self).run_fetcher(source, server.clone()));
                    (server, AbortOnDropHandle::new(task))
                });
            }
            let _ = tokio::time::timeout(SUPERVISE_PERIOD, self.sources_changed.notified()).await;
        }
    }

    async fn run_fetcher(self: Arc<Self>, source: KeySource, server: KeyServer) {
        let state = self.source(&source);
        let issuer = match &source {
            KeySource::Kubernetes => "Kubernetes",
            KeySource::Oidc(name) => name.as_str(),
        };
        let mut retry_pause = RETRY_PAUSE_MIN;
        loop {
            let started = Instant::now();
            let fetched = match &server {
                KeyServer::Kubernetes(config) => {
                    let lacks_key = state.requested.lock().is_some_and(|at| at.elapsed() < REFETCH_PERIOD);
                    Box::pin(fetch::kubernetes(config, self.raft.policy().keys(&source), lacks_key)).await
                }
                KeyServer::Oidc(issuer) => Box::pin(fetch::oidc(issuer)).await,
            };
            let is_down = fetched.is_down;
            let fetch_error = fetched.keys.as_ref().err().cloned();
            self.counters.fetch_failures.inc_by(u64::from(fetch_error.is_some()));
            let error = fetch_error.or(self.store_keys(&source, fetched).await.err());
            let pause = if error.is_some() || is_down { retry_pause } else { FETCH_PERIOD };
            retry_pause = if pause == FETCH_PERIOD { RETRY_PAUSE_MIN } else { REFETCH_PERIOD.min(pause * 2) };
            let previous =
                state.progress.send_replace(FetchProgress { started: Some(started), error: error.clone() });
            match (&error, previous.error) {
                (Some(error), previous) if previous.as_ref() != Some(error) => {
                    tracing::warn!(
                        issuer,
                        error,
                        "cannot update an issuer's signing keys; the stored ones stay valid"
                    );
                }
                (None, Some(_)) => tracing::info!(issuer, "fetched an issuer's signing keys again"),
                _ => {}
            }
            let _ = tokio::time::timeout(pause, state.wake.notified()).await;
        }
    }

    /// Replicates the result of a fetch if it changes anything.
    async fn store_keys(&self, source: &KeySource, fetched: Fetched) -> Result<(), String> {
        // A new leader must have applied what its predecessor recorded.
        self.raft.confirm_leadership().await.map_err(|error| error.to_string())?;
        let policy = self.raft.policy();
        let now = now_ms();
        let stored = policy.keys(source);
        let merged = fetched.keys.ok().map(|keys| jwks::merge(stored, keys, now));
        let Some(mut keys) = merged.or_else(|| stored.cloned()) else { return Ok(()) };
        // The server may have gone down right after the previous fetch.
        let down_since = fetched.is_down.then(|| now.saturating_sub(millis(FETCH_PERIOD + REFETCH_PERIOD)));
        keys.outage = jwks::next_outage(stored.and_then(|stored| stored.outage.as_ref()), down_since, now);
        if stored == Some(&keys) {
            return Ok(());
        }
        let was_down = stored.and_then(down_since_ms).is_some();
        let command = Command::Access(AccessChange::SetKeys { source: source.clone(), keys });
        let applied = self.raft.propose(command, None).await.map_err(|error| error.to_string())?;
        applied.outcome.map_err(|rejection| format!("the keys were rejected: {rejection:?}"))?;
        match (was_down, fetched.is_down) {
            (false, true) => tracing::warn!("the Kubernetes API server is down; the outage grace begins"),
            (true, false) => {
                tracing::info!("the Kubernetes API server is up; the outage grace ends in 10 minutes")
            }
            (false, false) | (true, true) => {}
        }
        Ok(())
    }
}

/// Returns the start of an outage that has not ended.
fn down_since_ms(keys: &KeySet) -> Option<u64> {
    keys.outage.as_ref().filter(|outage| outage.until_ms.is_none()).map(|outage| outage.since_ms)
}
