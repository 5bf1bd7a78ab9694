//! Converts this node's files to the cluster's key.
//!
//! ```text
//!   list the key ─▶ write all rows again ─▶ purge the log, compact the state ─▶ shorten the state's list
//!                                        ─▶ replace the snapshots, compact the log ─▶ shorten the log's list
//! ```
//!
//! The two lists are the only record of the progress. After a crash or a new state, the conversion begins again.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::domain::KeyFingerprint;
use holdfast_runtime::seeded_bugs::{SeededBug, active};
use holdfast_storage::encryption::KeyList;
use holdfast_storage::log_db::LogDb;
use holdfast_storage::state_db::{EncryptionPass, StateDb};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use super::{CHECK_PERIOD, next_check};
use crate::Handle;

/// The pause after a step is this many times as long as the step.
const PAUSES: u32 = 2;
/// The copies of rows are compacted when they take this part of the room for new data.
const ROOM_SHARE: u64 = 8;
/// The room for new data that a conversion needs at any time: one step, its flush and its compaction, and as much again for clients.
pub(super) const ROOM_BYTES_MIN: u64 = 12 << 20;
const COMMIT_POLL_PERIOD: Duration = Duration::from_millis(100);
/// The shortest pause after a failure. It also lasts as long as the attempt did, up to the second limit.
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(2);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);

/// The way in which an attempt ends without an error.
#[derive(PartialEq, Eq)]
enum Attempt {
    Complete,
    /// The key has changed, or the state was replaced.
    Outdated,
}

fn has_only(key: KeyFingerprint, log: &LogDb, state: &StateDb) -> bool {
    [log.key_list(), state.key_list()].iter().all(|list| *list == KeyList::only(Some(key)))
}

impl Handle {
    pub(super) async fn convert_files(&self) {
        loop {
            next_check().await;
            let (log, state) = self.databases();
            // A snapshot of this state can outlast it. A failure is sticky.
            if state.has_stored_rows() && log.include_keys(&state.key_list()).is_err() {
                continue;
            }
            let Some(key) = self.encryption_key() else { continue };
            if has_only(key, &log, &state) {
                continue;
            }

            let began = Instant::now();
            match Box::pin(self.convert_to(key, state)).await {
                Ok(Attempt::Complete) => {
                    let elapsed_ms = began.elapsed().as_millis();
                    tracing::info!(%key, elapsed_ms, "all files of this node use the cluster's encryption key");
                    self.set_activity("");
                }
                Ok(Attempt::Outdated) => {}
                Err(error) => {
                    tracing::warn!(%key, %error, "some files of this node lack the cluster's encryption key; retrying");
                    self.set_activity(format!("{error}; retrying"));
                    sleep(began.elapsed().clamp(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX)).await;
                }
            }
        }
    }

    fn set_activity(&self, activity: impl Into<String>) {
        *self.inner.encryption.activity.lock() = activity.into();
    }

    async fn convert_to(&self, key: KeyFingerprint, state: Arc<StateDb>) -> io::Result<Attempt> {
        let converted = Arc::downgrade(&state);
        let is_outdated = || {
            self.encryption_key() != Some(key)
                || !converted.ptr_eq(&Arc::downgrade(&self.inner.state.current()))
        };
        let log = self.inner.log.db();
        let earlier_entries = log.switch_key(key)?.last;

        if state.key_list() != KeyList::only(Some(key)) {
            self.set_activity("waiting for disk space");
            while !state.can_flush() {
                if is_outdated() {
                    return Ok(Attempt::Outdated);
                }
                next_check().await;
            }
            let switched = Arc::clone(&state);
            spawn_blocking(move || switched.switch_key(key)).await??;
            // A state without rows has nothing to convert.
            if has_only(key, &log, &state) {
                return Ok(Attempt::Complete);
            }
            if active(SeededBug::KeyListShortenedEarly) {
                spawn_blocking(move || state.shorten_key_list().and_then(|()| log.shorten_key_list()))
                    .await??;
                return Ok(Attempt::Complete);
            }
            if self.encrypt_rows(&state, &is_outdated).await? == Attempt::Outdated {
                return Ok(Attempt::Outdated);
            }
        }

        // Only applied entries can be purged. Those that a leader has replaced meanwhile have the new key.
        self.set_activity("waiting for the log to be committed");
        while self.applied().index < earlier_entries.min(log.bounds().last) {
            if is_outdated() {
                return Ok(Attempt::Outdated);
            }
            sleep(COMMIT_POLL_PERIOD).await;
        }

        self.set_activity("compacting");
        let scrubbed = self.scrub_with(move || state.shorten_key_list()).await;
        if is_outdated() {
            return Ok(Attempt::Outdated);
        }
        scrubbed?;
        spawn_blocking(move || log.shorten_key_list()).await??;
        Ok(Attempt::Complete)
    }

    /// Gives all rows of the state its current key, unless it stops because the work `is_outdated`.
    async fn encrypt_rows(
        &self,
        state: &Arc<StateDb>,
        is_outdated: impl Fn() -> bool,
    ) -> io::Result<Attempt> {
        let mut next = Some(EncryptionPass::default());
        while let Some(mut pass) = next.clone() {
            if is_outdated() {
                return Ok(Attempt::Outdated);
            }
            let percent = state.encrypted_percent(&pass);
            // The old rows stay until a compaction, and the copies must not take the space that clients need.
            let room = self.space_report().data;
            if room / ROOM_SHARE < pass.copied_bytes {
                self.set_activity(format!("{percent} % of the rows, compacting"));
                let copied = pass.take_copied();
                let handle = self.clone();
                let state = Arc::clone(state);
                // After a failure, the backlog's compaction frees them.
                let _ = spawn_blocking(move || handle.compact(&state, &copied)).await?;
                next = Some(pass);
                continue;
            }
            if room < ROOM_BYTES_MIN {
                self.set_activity(format!("{percent} % of the rows, waiting for disk space"));
                next_check().await;
                continue;
            }
            self.set_activity(format!("{percent} % of the rows"));

            let began = Instant::now();
            let state = Arc::clone(state);
            next = spawn_blocking(move || state.encrypt_step(pass)).await??;
            sleep((began.elapsed() * PAUSES).min(CHECK_PERIOD)).await;
        }
        Ok(Attempt::Complete)
    }
}
