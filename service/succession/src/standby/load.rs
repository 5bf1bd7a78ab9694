//! Loads the primary's state as the base from which a standby follows.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_api::client::{Backup, Client};
use holdfast_raft::{BaseState, Followed};
use holdfast_restore::{BackupItem, Manifest, RestoreError, Unpacker, url_like};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep_until};

use super::Problem;
use super::poll::Follower;
use crate::api_node_id;

/// The pause after a load is this many times as long as the load, so that a standby that cannot use them does not keep its
/// primary busy.
const PAUSES: u32 = 2;
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// A state that is arriving.
struct Download {
    unpacker: Unpacker,
    base: BaseState,
    manifest: Option<Manifest>,
}

impl Download {
    /// Verifies and stores the next bytes. Blocks.
    fn push(&mut self, bytes: &Bytes) -> Result<(), RestoreError> {
        self.unpacker.push(bytes, |item| match item {
            BackupItem::Manifest(manifest) => Ok(self.manifest.insert(manifest.clone()).check_readable()?),
            BackupItem::Rows(rows) => self.base.write(rows).map_err(RestoreError::Rows),
        })
    }
}

impl Follower {
    /// Replaces this node's state by a member's.
    pub(super) async fn load(&mut self, client: &Client) -> Result<Followed, Problem> {
        if self.standby.raft.is_withdrawn() {
            let detail = "this standby's state differs from the primary's, so it is out of service until it has loaded that";
            if self.standby.view().cause.as_deref() != Some("state-differs") {
                tracing::error!("{detail}");
            }
            self.standby.report(Some(Problem::new("state-differs", detail)));
        }
        sleep_until(self.next_load).await;
        if self.standby.data.space().is_low {
            return Err(Problem::disk_full());
        }
        let response = client.follow_log(api_node_id(&self.standby.raft), None).await;
        let response = response.map_err(|error| Problem::of_request(&error))?.value;
        self.check_access_mode(client).await?;

        let began = Instant::now();
        let installed = self.install(response).await;
        self.next_load = Instant::now() + (began.elapsed() * PAUSES).clamp(PAUSE_MIN, PAUSE_MAX);
        if installed == Ok(Followed::Applied) {
            let revision = self.standby.raft.revision().as_u64();
            let elapsed_ms = began.elapsed().as_millis();
            tracing::info!(revision, elapsed_ms, "loaded the primary's state");
        }
        installed
    }

    async fn install(&mut self, response: Backup) -> Result<Followed, Problem> {
        let Download { unpacker, base, .. } = self.receive(response).await?;
        let manifest = unpacker.finish().map_err(Problem::invalid)?.manifest;
        let position =
            manifest.position().ok_or_else(|| Problem::invalid("it has no position in the log"))?;
        let _appending = self.standby.appending.lock().await;
        if !self.standby.raft.is_standby() {
            // It has become a member meanwhile.
            return Ok(Followed::Purged);
        }
        let data = Arc::clone(&self.standby.data);
        let joined =
            spawn_blocking(move || data.join_cluster(&manifest.cluster_id).map_err(io::Error::other));
        flatten(joined.await)?;
        let followed = self.standby.raft.install_base(base, position).await.map_err(Problem::invalid)?;
        let data = Arc::clone(&self.standby.data);
        if let Ok(Err(error)) = spawn_blocking(move || data.remove_superseded()).await {
            tracing::warn!(%error, "cannot delete the data from before this node became a standby");
        }
        Ok(followed)
    }

    /// Checks the source of a state. One that has handed over to a running successor passes this standby on to that.
    async fn check_manifest(&mut self, manifest: &Manifest) -> Result<(), Problem> {
        let expected = self.standby.config.cluster_id.as_ref();
        self.check_source(&manifest.origin(), expected.is_some_and(|id| manifest.predecessors.contains(id)))?;
        let successor =
            manifest.successor.as_ref().filter(|it| it.node_id != api_node_id(&self.standby.raft));
        let Some((successor, api)) = successor.and_then(|it| Some((it, it.api.as_ref()?))) else {
            return Ok(());
        };
        self.redirect = Some(url_like(&self.config.endpoints, api));
        self.note_successor().await?;
        Err(Problem::replaced(&successor.cluster_id))
    }

    async fn receive(&mut self, mut response: Backup) -> Result<Download, Problem> {
        let raft = self.standby.raft.clone();
        let base = flatten(spawn_blocking(move || raft.begin_base()).await)?;
        let mut download = Download { unpacker: Unpacker::default(), base, manifest: None };
        while let Some(chunk) = response.chunk().await.map_err(|error| Problem::of_transfer(&error))? {
            if self.standby.data.space().is_low {
                return Err(Problem::disk_full());
            }
            let pushed;
            (pushed, download) =
                spawn_blocking(move || (download.push(&chunk), download)).await.map_err(Problem::invalid)?;
            // Rows that came with the manifest are only in memory.
            if let Some(manifest) = download.manifest.take() {
                self.check_manifest(&manifest).await?;
                if pushed.is_ok() && !self.standby.raft.is_withdrawn() {
                    let detail = format!("loading the primary's state at revision {}", manifest.revision);
                    self.standby.report(Some(Problem::new("loading", detail)));
                }
            }
            pushed.map_err(|error| {
                if error.is_newer() {
                    Problem::new("level-unsupported", error)
                } else {
                    Problem::invalid(error)
                }
            })?;
        }
        Ok(download)
    }
}

/// Converts the result of a write to this node's own disk.
fn flatten<T>(result: Result<io::Result<T>, tokio::task::JoinError>) -> Result<T, Problem> {
    let result = result.map_err(io::Error::from).and_then(|result| result);
    result.map_err(|error| {
        Problem::new("disk-full", format_args!("this standby cannot store the state: {error}"))
    })
}
