//! Removes deleted values from this node's files: the state, the snapshots, which share its old files, and the log.
//!
//! Each member does so by itself after it has applied an erasure, also if it was down at the time.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use holdfast_storage::state_db::Compaction;
use holdfast_storage::sticky_error::StorageError;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use crate::Handle;
use crate::snapshots::Flush;

/// The interval at which the node looks for a new erasure.
const CHECK_PERIOD: Duration = Duration::from_secs(1);
/// The shortest pause after a scrub. It also lasts as long as that did, so that erasures cannot keep the disk busy.
const PAUSE_MIN: Duration = Duration::from_secs(10);
/// The time to wait for a reader, a snapshot or a purge.
const STEP_TIMEOUT: Duration = Duration::from_secs(20);
/// The time that members get to replicate the entries that are about to be purged. After it, they need a snapshot.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_PERIOD: Duration = Duration::from_millis(50);

/// Polls a condition, and returns whether it was met in time.
async fn within(timeout: Duration, is_met: impl Fn() -> bool) -> bool {
    let deadline = Instant::now() + timeout;
    while !is_met() && Instant::now() < deadline {
        sleep(POLL_PERIOD).await;
    }
    is_met()
}

fn require(holds: bool, otherwise: &str) -> io::Result<()> {
    if holds { Ok(()) } else { Err(io::Error::other(otherwise)) }
}

impl Handle {
    /// Returns whether this node's files may still have a value that it knows to be erased.
    #[must_use]
    pub fn is_scrub_due(&self) -> bool {
        self.inner.scrubbed.load(Ordering::Relaxed) < self.read(|view| view.erasures()).unwrap_or(0)
    }

    /// Returns why the last attempt has left erased values in this node's files, if it has.
    #[must_use]
    pub fn scrub_failure(&self) -> Option<String> {
        let failure = self.inner.scrub_failure.lock().clone();
        failure.filter(|_| self.is_scrub_due())
    }

    /// Scrubs the files after each erasure. Runs for the life of the node.
    pub async fn scrub_after_erasures(self) {
        loop {
            sleep(CHECK_PERIOD).await;
            let state = self.inner.state.current();
            if self.read(|view| view.erasures()).unwrap_or(0) == 0 {
                continue;
            }
            self.inner
                .scrubbed
                .store(spawn_blocking(move || state.scrubbed()).await.unwrap_or(0), Ordering::Relaxed);
            if self.is_scrub_due() {
                let began = Instant::now();
                let scrubbed = self.scrub().await;
                *self.inner.scrub_failure.lock() = scrubbed.as_ref().err().map(ToString::to_string);
                match scrubbed {
                    Ok(()) => tracing::info!(
                        elapsed_ms = began.elapsed().as_millis(),
                        "removed erased values from this node's files"
                    ),
                    Err(error) => {
                        tracing::warn!(%error, "erased values are still in this node's files; retrying")
                    }
                }
                sleep(PAUSE_MIN.max(began.elapsed())).await;
            }
        }
    }

    /// Rewrites the files without all that was deleted before this call.
    ///
    /// # Errors
    /// The disk lacks space, a reader still uses the old files, or the storage fails.
    pub async fn scrub(&self) -> io::Result<()> {
        self.scrub_with(|| Ok(())).await
    }

    /// Like [`Self::scrub`]. It runs `before_snapshot` on a blocking thread, once the state has none of its earlier files.
    pub(crate) async fn scrub_with(
        &self,
        before_snapshot: impl FnOnce() -> Result<(), StorageError> + Send + 'static,
    ) -> io::Result<()> {
        let _alone = self.inner.scrubbing.lock().await;
        let (log, state) = self.databases();
        let (erasures, index) = self
            .export(|now| Ok((now.read(|view| view.erasures())?, now.applied_index)))
            .map_err(io::Error::other)?;
        let written = Arc::clone(&state);
        let sequence = spawn_blocking(move || written.write_back().map(|()| written.sequence())).await??;
        require(state.can_flush(), "the disk has no space for a flush")?;
        let is_unread = within(STEP_TIMEOUT, || !state.has_view_before(sequence)).await;
        require(is_unread, "a backup still reads the earlier state")?;
        self.purge_through(index).await?;

        let rewritten = Arc::clone(&state);
        let handle = self.clone();
        let compacting = spawn_blocking(move || handle.compact(&rewritten, &Compaction::everything()));
        compacting.await?.map_err(io::Error::other)?;
        spawn_blocking(before_snapshot).await??;
        let source = &self.consistency().rebuilds.source;
        let built = source.clone().builder().await.build(Flush::First).await?;
        let store = Arc::clone(&source.store);
        spawn_blocking(move || store.keep_newest_only()).await?;
        require(spawn_blocking(move || log.rewrite_purged()).await?, "the Raft log was not rewritten")?;
        // A reader keeps the files from which it began to read.
        let sequence = state.sequence();
        let is_released = || !source.store.has_older_files(&built) && !state.has_view_before(sequence);
        require(
            within(STEP_TIMEOUT, is_released).await,
            "a member or a backup still reads the earlier files",
        )?;
        spawn_blocking(move || state.set_scrubbed(erasures)).await??;
        self.inner.scrubbed.store(erasures, Ordering::Relaxed);
        Ok(())
    }

    async fn purge_through(&self, index: u64) -> io::Result<()> {
        let deadline = Instant::now() + STEP_TIMEOUT;
        while self.status().snapshot_index < Some(index) {
            require(Instant::now() < deadline, "the log is kept for a member that is catching up")?;
            self.raft.trigger().snapshot().await.map_err(io::Error::other)?;
            within(CHECK_PERIOD, || Some(index) <= self.status().snapshot_index).await;
        }
        within(REPLICATION_TIMEOUT, || self.status().matched.values().all(|matched| Some(index) <= *matched))
            .await;
        self.raft.trigger().purge_log(index).await.map_err(io::Error::other)?;
        let is_purged = within(STEP_TIMEOUT, || Some(index) <= self.status().purged_index).await;
        require(is_purged, "a member still replicates the earlier log entries")
    }
}
