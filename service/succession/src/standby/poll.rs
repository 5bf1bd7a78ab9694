//! Follows the primary's log.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use holdfast_api::client::Client;
use holdfast_api::header;
use holdfast_auth::secret_digest;
use holdfast_config::StandbyConfig;
use holdfast_raft::{EntryId, Followed, LogBatch, Origin};
use holdfast_runtime::seeded_bugs::{SeededBug, active};
use holdfast_runtime::tls::AccessMode;
use holdfast_storage::data_dir::{StandbyMarker, record_access_mode};
use jiff::Timestamp;
use tokio::time::{Instant, sleep, sleep_until};

use super::start_over::{self, Inheritance};
use super::{Problem, Standby, primary, takeover};
use crate::api_node_id;

/// The shortest interval between two polls. Each costs the primary a round of heartbeats.
const POLL_PERIOD: Duration = Duration::from_millis(20);
/// The time that a member has to begin its response. It can take a second to confirm its leader, and half of one for an entry.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(4);
/// The time in which each endpoint is tried once while none works.
const RETRY_PERIOD: Duration = Duration::from_secs(1);
/// The interval at which the time of completeness is written to disk.
const STORE_PERIOD: Duration = Duration::from_secs(1);

/// The task that follows.
pub(super) struct Follower {
    pub(super) standby: Arc<Standby>,
    pub(super) config: StandbyConfig,
    pub(super) marker: StandbyMarker,
    /// The endpoint to try next, ahead of its turn.
    pub(super) redirect: Option<String>,
    stored_at: Option<Instant>,
    /// The endpoints and causes that were logged since it last followed.
    logged: BTreeSet<(String, &'static str)>,
    /// No state is loaded before this.
    pub(super) next_load: Instant,
}

/// Follows the primary, until this node is a member.
pub(super) async fn follow(standby: Arc<Standby>) {
    let Some(config) = standby.config.standby.clone() else { return };
    let marker = standby.data.standby_marker().unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot read the time up to which this standby is complete");
        StandbyMarker::default()
    });
    let mut follower = Follower {
        standby,
        config,
        marker,
        redirect: None,
        stored_at: None,
        logged: BTreeSet::new(),
        next_load: Instant::now(),
    };
    follower.resume().await;
    let mut turn = 0;
    let mut was_silent = false;
    while follower.standby.raft.is_standby() {
        if let Err(problem) = follower.act_on_state().await {
            follower.standby.report(Some(problem));
            sleep(RETRY_PERIOD).await;
        } else if follower.marker.has_diverged {
            // The proof goes when the primary purges its log, and a load would then destroy the only copy of the lost entries.
            follower.standby.report(Some(Problem::diverged()));
            while !follower.store_marker().await {
                sleep(RETRY_PERIOD).await;
            }
            return;
        } else {
            let joining = primary::way_to_join(&follower.standby, &follower.config);
            let mut endpoints = match &joining {
                Some(joining) => joining.endpoints.clone(),
                None => primary::endpoints(&follower.standby, &follower.config),
            };
            let config = joining.unwrap_or_else(|| follower.config.clone());
            if was_silent && endpoints.len() > 1 {
                let responding = primary::responding(&config, &endpoints).await;
                endpoints = if responding.is_empty() { endpoints } else { responding };
            }
            let endpoint =
                follower.redirect.take().unwrap_or_else(|| endpoints[turn % endpoints.len()].clone());
            turn += 1;
            if let Err(problem) = Box::pin(follower.follow_member(&config, &endpoint)).await {
                was_silent = problem.cause == "unreachable";
                if problem.cause == Problem::DENIED {
                    follower.note_denial().await;
                }
                follower.report(&endpoint, problem);
                sleep(RETRY_PERIOD.div_f64(endpoints.len() as f64)).await;
            }
        }
    }
}

impl Follower {
    /// Publishes the stored time, once the state has all that the log has.
    async fn resume(&self) {
        let is_resumed = self.standby.raft.last_entry().is_some();
        // If this fails, Raft has stopped, and so does the node.
        if self.standby.raft.apply_own_log().await.is_err() {
            return;
        }
        let time = self.marker.complete_as_of.and_then(|unix_ms| Timestamp::from_millisecond(unix_ms).ok());
        self.standby.progress.send_modify(|progress| {
            progress.complete_as_of = time;
            progress.is_resumed = is_resumed;
            progress.follows_successor = self.marker.follows_successor;
        });
    }

    fn report(&mut self, endpoint: &str, Problem { cause, detail }: Problem) {
        if !self.standby.raft.is_standby() {
            return;
        }
        if self.logged.insert((endpoint.to_owned(), cause)) {
            tracing::warn!(endpoint, cause, detail, "cannot follow the primary");
        }
        self.standby.report(Some(Problem { cause, detail: format!("{endpoint}: {detail}") }));
    }

    /// Records a denial, which the primary's outage would hide. The primary sends no entry after a revocation, so the state cannot
    /// show it.
    async fn note_denial(&mut self) {
        if !self.marker.was_denied {
            self.marker.was_denied = true;
            self.marker.was_denied = self.store_marker().await;
        }
    }

    async fn act_on_state(&self) -> Result<(), Problem> {
        let appending = self.standby.appending.lock().await;
        takeover::act_on_state(&self.standby, &appending).await
    }

    /// Records that the configured endpoints lead to a cluster that the followed one has replaced. This precedes the first entry
    /// of that successor, which removes its address from the state.
    pub(super) async fn note_successor(&mut self) -> Result<(), Problem> {
        if !std::mem::replace(&mut self.marker.follows_successor, true) && !self.store_marker().await {
            self.marker.follows_successor = false;
            return Err(Problem::disk_full());
        }
        self.standby.progress.send_modify(|progress| progress.follows_successor = true);
        Ok(())
    }

    /// Follows through one endpoint until that fails, or this node is a member.
    async fn follow_member(&mut self, config: &StandbyConfig, endpoint: &str) -> Result<(), Problem> {
        let client = config.client_at(endpoint, RESPONSE_TIMEOUT);
        let client = client.map_err(|error| Problem::new("unreachable", error))?;
        while self.standby.raft.is_standby() {
            let next = Instant::now() + POLL_PERIOD;
            let followed = match self.standby.raft.last_entry() {
                Some(last) if !self.standby.raft.is_withdrawn() => self.poll(&client, last).await?,
                Some(_) | None => Followed::Purged,
            };
            match if followed == Followed::Purged { Box::pin(self.load(&client)).await? } else { followed } {
                Followed::Applied | Followed::Purged => {
                    self.standby
                        .progress
                        .send_modify(|progress| progress.endpoint = Some(endpoint.to_owned()));
                    self.act_on_state().await?;
                    sleep_until(next).await;
                }
                Followed::Diverged => {
                    self.marker.has_diverged = true;
                    self.store_marker().await;
                    return Err(Problem::diverged());
                }
                Followed::LevelUnsupported(level) => return Err(Problem::level(level.0)),
                Followed::Full => return Err(Problem::disk_full()),
            }
        }
        Ok(())
    }

    async fn poll(&mut self, client: &Client, last: EntryId) -> Result<Followed, Problem> {
        let mut sent = (Instant::now(), Timestamp::now());
        let batch = LogBatch::decode(&self.download(client, last).await?).map_err(Problem::invalid)?;
        if active(SeededBug::StandbyTimeFromResponse) {
            sent = (Instant::now(), Timestamp::now());
        }
        self.check_access_mode(client).await?;
        self.check_batch(client, &batch).await?;
        let confirmed = batch.confirmed;
        let standby = Arc::clone(&self.standby);
        let raft = &standby.raft;
        let appending = standby.appending.lock().await;
        if raft.last_entry() != Some(last) || !raft.is_standby() {
            // It has become a member meanwhile.
            return Ok(Followed::Applied);
        }
        let followed = raft.follow(batch).await.map_err(Problem::invalid)?;
        drop(appending);
        if followed != Followed::Applied
            || raft.is_withdrawn()
            || raft.lineage().succession.successor.is_some()
        {
            return Ok(followed);
        }
        let Some(confirmed) = confirmed else {
            return Err(Problem::new("no-quorum", "no quorum confirms its log, so later writes may exist"));
        };
        if Some(confirmed) <= raft.applied().index {
            self.record_complete(sent).await;
        }
        if !std::mem::take(&mut self.logged).is_empty() {
            tracing::info!("following the primary again");
        }
        self.standby.report(None);
        Ok(followed)
    }

    async fn download(&self, client: &Client, last: EntryId) -> Result<Bytes, Problem> {
        let milestone = self.standby.raft.last_milestone().map(|milestone| milestone.to_string());
        let digest = primary::secret(&self.standby).await.as_deref().map(secret_digest);
        let headers = [
            (header::STANDBY_SECRET_DIGEST, digest.as_deref()),
            (header::STANDBY_ADDRESS, Some(self.standby.config.api_advertised.as_str())),
            (header::STANDBY_MILESTONE, milestone.as_deref()),
        ];
        let response =
            client.follow_log_with(api_node_id(&self.standby.raft), &headers, Some(&last.to_string())).await;
        let mut response = response.map_err(|error| Problem::of_request(&error))?.value;
        let mut body = BytesMut::new();
        while let Some(chunk) = response.chunk().await.map_err(|error| Problem::of_transfer(&error))? {
            if LogBatch::BYTES_MAX < body.len() + chunk.len() {
                return Err(Problem::invalid(format_args!("it exceeds {} bytes", LogBatch::BYTES_MAX)));
            }
            body.extend_from_slice(&chunk);
        }
        Ok(body.freeze())
    }

    /// Keeps a standby from storing the data of a primary in a stronger mode, which that can get at any time.
    pub(super) async fn check_access_mode(&self, client: &Client) -> Result<(), Problem> {
        let config = &self.standby.config;
        let mode = config.access.mode;
        if mode.is_enforced() || !client.endpoints().any(|url| url.starts_with("https://")) {
            return Ok(());
        }
        let primary = client.succession().await.map_err(|error| Problem::of_request(&error))?.value;
        let of_primary = AccessMode::reported(&primary.access);
        let problem = || {
            Problem::new(
                "access-mode",
                format_args!("it runs with --access {of_primary}, and this standby with {mode}"),
            )
        };
        if mode.is_secure() {
            // It has only what its primary gave to anyone, and may be in the middle of a migration.
            return if mode < of_primary { Err(problem()) } else { Ok(()) };
        }
        if config.check_may_open(of_primary).is_ok() {
            return Ok(());
        }
        let root = self.standby.data.root().to_owned();
        let recorded = tokio::task::spawn_blocking(move || record_access_mode(&root, of_primary)).await;
        if !matches!(recorded, Ok(Ok(()))) {
            return Err(Problem::disk_full());
        }
        // The next start refuses, as does every later one.
        self.standby.starts_over.cancel();
        Err(problem())
    }

    /// Checks that a batch is from the cluster that this standby follows, or from a successor whose log continues its own.
    async fn check_batch(&mut self, client: &Client, batch: &LogBatch) -> Result<(), Problem> {
        let lineage = self.standby.raft.lineage();
        let own = lineage.cluster_id.clone().unwrap_or_default();
        if batch.origin.cluster_id == own {
            let replaced = lineage.succession.successor.as_ref().map(|it| Problem::replaced(&it.cluster_id));
            return replaced.map_or_else(|| self.check_origin(&batch.origin), Err);
        }
        let inheritance = start_over::ask(client, &own).await;
        if inheritance.is_some() && batch.has_entries() {
            self.check_key(&batch.origin)?;
            return self.note_successor().await;
        }
        // Only an administrator gives up writes that the successor lacks.
        let is_joining = self.standby.progress.borrow().is_joining;
        let may_start_over = |inheritance: &Inheritance| *inheritance == Inheritance::Complete || is_joining;
        if let Some(inheritance) = inheritance.filter(may_start_over).filter(|_| !batch.continues_log()) {
            let appending = self.standby.appending.lock().await;
            if self.standby.raft.is_standby() {
                start_over::start_over(&self.standby, inheritance).await;
            }
            drop(appending);
        }
        self.check_origin(&batch.origin)
    }

    /// Checks that this standby may store the data of that cluster.
    fn check_origin(&self, origin: &Origin) -> Result<(), Problem> {
        self.check_source(origin, false)
    }

    /// The same for a cluster that `is_successor` of the one that `--cluster-id` names, or not.
    pub(super) fn check_source(&self, origin: &Origin, is_successor: bool) -> Result<(), Problem> {
        let Standby { raft, data, config, .. } = &*self.standby;
        let own = raft.read(Origin::of).map_err(Problem::invalid)?;
        let expected = data.cluster_id().or_else(|| config.cluster_id.clone().filter(|_| !is_successor));
        if let Some(expected) = expected.filter(|expected| *expected != origin.cluster_id) {
            let detail = format!(
                "it is cluster {}, and this standby follows {expected}; to follow that cluster, start on an empty directory",
                origin.cluster_id
            );
            return Err(Problem::new("other-cluster", detail));
        }
        if own.is_some_and(|own| own.history_id != origin.history_id) {
            return Err(Problem::diverged());
        }
        self.check_key(origin)
    }

    fn check_key(&self, origin: &Origin) -> Result<(), Problem> {
        if origin.is_encrypted && !self.standby.data.keys().has_file() && !self.config.allows_plaintext {
            let detail = "it is encrypted at rest; give this standby an --encryption-key-file with any key, or --standby-plaintext";
            return Err(Problem::new("encryption-key-missing", detail));
        }
        Ok(())
    }

    async fn record_complete(&mut self, (at, time): (Instant, Timestamp)) {
        self.standby.progress.send_modify(|progress| {
            progress.complete_at = Some(at);
            progress.complete_as_of = Some(time);
        });
        self.marker.complete_as_of = Some(time.as_millisecond());
        self.marker.was_promoted = false;
        let was_denied = std::mem::take(&mut self.marker.was_denied);
        if was_denied || self.stored_at.is_none_or(|stored| STORE_PERIOD <= stored.elapsed()) {
            self.stored_at = Some(Instant::now());
            // If this fails, the earlier time stays true.
            self.store_marker().await;
        }
    }

    /// Returns whether the marker was stored.
    async fn store_marker(&self) -> bool {
        // The marker would make a member a standby again.
        let _appending = self.standby.appending.lock().await;
        if !self.standby.raft.is_standby() {
            return true;
        }
        let data = Arc::clone(&self.standby.data);
        let marker = self.marker;
        let stored = tokio::task::spawn_blocking(move || data.store_standby_marker(marker)).await;
        if let Ok(Err(error)) = &stored {
            tracing::debug!(%error, "cannot store the progress of this standby");
        }
        matches!(stored, Ok(Ok(())))
    }
}
