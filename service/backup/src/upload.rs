//! Writes a backup to a bucket, and reads it back.
//!
//! The object appears, or replaces another, only when its multipart upload is completed. Each part is signed with
//! its SHA-256, so the store rejects one that was damaged on the way. If the store rejects the first part as a bad
//! request, as a bucket with Object Lock does, or closes the connection before that response can be read, the upload
//! starts again with checksum headers.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use holdfast_runtime::exit::{ExitReason, Fatal};
use object_store::{MultipartUpload, ObjectStoreExt};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::backlog::Backlog;
use crate::checksum::Checksum;
use crate::error::{cause, store_error};
use crate::location::{BackupName, Location};
use crate::store::Store;

/// The rate per second at which bytes are accepted while the store is slow. A node drops a client that stops reading.
const TRICKLE_BYTES: f64 = 512.0 * 1024.0;
/// The time limit for discarding the parts of a failed upload.
const ABORT_TIMEOUT: Duration = Duration::from_secs(5);

/// An upload in progress. It must end with [`finish`](Self::finish) or [`abort`](Self::abort).
pub struct Upload {
    store: Store,
    replace: bool,
    backlog: Backlog,
    /// [`TRICKLE_BYTES`], except in tests.
    pub(crate) trickle_bytes: f64,
    parts: Option<Box<dyn MultipartUpload>>,
    sending: Option<JoinHandle<object_store::Result<()>>>,
    /// The first part, until the store has accepted it.
    first_part: Option<Bytes>,
    /// Whether `parts` must be replaced by a new upload.
    must_restart: bool,
}

impl Upload {
    /// Prepares an upload to the store's object, or into its folder.
    ///
    /// # Errors
    /// [`Fatal`] if the object exists and `replace` is false, or the store fails.
    pub async fn begin(store: Store, replace: bool) -> Result<Self, Fatal> {
        if !store.location.is_folder() {
            Self::check_free(&store, replace).await?;
        }
        store.is_exclusive.store(!replace, Ordering::Relaxed);
        Ok(Self {
            store,
            replace,
            backlog: Backlog::new(std::env::temp_dir()),
            trickle_bytes: TRICKLE_BYTES,
            parts: None,
            sending: None,
            first_part: None,
            must_restart: false,
        })
    }

    /// Names the object, if the destination is a folder. Must precede the first part.
    pub fn name(&mut self, name: &BackupName) {
        if self.store.location.is_folder() {
            self.store.location = self.store.location.object(self.store.path_of(name));
        }
    }

    /// Returns the destination.
    pub const fn location(&self) -> &Location {
        &self.store.location
    }

    /// Appends bytes. One part is sent in the background while the next is filled.
    ///
    /// # Errors
    /// [`Fatal`] if an earlier part has failed.
    pub async fn write(&mut self, bytes: &[u8]) -> Result<(), Fatal> {
        self.backlog.push(bytes);
        while self.backlog.has_part() {
            let pause = Duration::from_secs_f64(bytes.len() as f64 / self.trickle_bytes);
            let pause = if self.backlog.is_full() { Duration::MAX } else { pause };
            let Ok(sent) = timeout(pause, self.wait_for_part()).await else { break };
            sent?;
            self.send_part().await?;
        }
        Ok(())
    }

    /// Sends the remaining bytes, and completes the upload. `written` describes all its bytes.
    ///
    /// # Errors
    /// [`Fatal`] if the store fails. Unless only its last response was lost, the destination is unchanged.
    pub async fn finish(&mut self, written: &Checksum) -> Result<(), Fatal> {
        self.wait_for_part().await?;
        while !self.backlog.is_empty() {
            self.send_part().await?;
            self.wait_for_part().await?;
        }
        // This is all the protection in a store without conditional writes.
        Self::check_free(&self.store, self.replace).await?;
        let parts = self.parts.as_mut().expect("a backup is never empty");
        match parts.complete().await {
            Ok(_) => self.parts = None,
            Err(error) if !self.replace && matches!(cause(&error).0, Some(409 | 412)) => {
                // After a lost response, the retry is rejected because of this upload's own object.
                if !self.reads_back_as(written).await.unwrap_or(false) {
                    return Err(already_exists());
                }
                self.abort().await;
            }
            Err(error) => return Err(store_error(&error)),
        }
        Ok(())
    }

    /// Reads the finished object back. If it differs from `written` and has a generated name, it is deleted, so that
    /// it is not listed as a backup. Under another name it may be the backup of a concurrent writer.
    pub async fn verify(&self, written: &Checksum) -> Result<(), Fatal> {
        if self.reads_back_as(written).await? {
            return Ok(());
        }
        let Store { client, location, .. } = &self.store;
        let is_generated = location.path.filename().and_then(BackupName::parse).is_some();
        let is_deleted = is_generated && client.delete(&location.path).await.is_ok();
        let outcome = if is_deleted { "it was deleted" } else { "do not rely on it" };
        Err(Fatal::new(ExitReason::Refused, format!("the object differs from the data written; {outcome}")))
    }

    /// Discards the parts of an unfinished upload, if the store responds.
    pub async fn abort(&mut self) {
        if let Some(sending) = self.sending.take() {
            sending.abort();
        }
        if let Some(mut parts) = self.parts.take() {
            // Parts that remain are invisible, and the error that caused the abort is the one to report.
            let _ = timeout(ABORT_TIMEOUT, parts.abort()).await;
        }
    }

    async fn reads_back_as(&self, written: &Checksum) -> Result<bool, Fatal> {
        let Store { client, location, .. } = &self.store;
        let object = client.get(&location.path).await.map_err(|error| store_error(&error))?;
        let mut chunks = object.into_stream();
        let mut stored = Checksum::default();
        while let Some(chunk) = chunks.next().await {
            stored.update(&chunk.map_err(|error| store_error(&error))?);
        }
        Ok(stored.sha256() == written.sha256())
    }

    async fn check_free(store: &Store, replace: bool) -> Result<(), Fatal> {
        // Unlike HEAD, GET has a body that names the cause of an error.
        match store.client.get(&store.location.path).await {
            Ok(_) if replace => Ok(()),
            Ok(_) => Err(already_exists()),
            Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(store_error(&error)),
        }
    }

    async fn send_part(&mut self) -> Result<(), Fatal> {
        if std::mem::take(&mut self.must_restart) {
            self.abort().await;
        }
        let part = self.backlog.pop().map_err(|error| {
            Fatal::new(ExitReason::Refused, format!("cannot read the temporary file: {error}"))
        })?;
        let parts = match &mut self.parts {
            Some(parts) => parts,
            none => {
                self.first_part = Some(part.clone());
                let created = self.store.client.put_multipart(&self.store.location.path).await;
                none.insert(created.map_err(|error| store_error(&error))?)
            }
        };
        self.sending = Some(tokio::spawn(parts.put_part(part.into())));
        Ok(())
    }

    /// Waits for the part that is being sent. It can be cancelled and called again.
    async fn wait_for_part(&mut self) -> Result<(), Fatal> {
        let Some(sending) = &mut self.sending else { return Ok(()) };
        let sent = sending.await.unwrap_or_else(|panic| Err(panic.into()));
        self.sending = None;
        if let Some(part) = self.first_part.take()
            && sent.as_ref().is_err_and(|error| matches!(cause(error).0, Some(400) | None))
            && let Some(client) = self.store.with_checksums.take()
        {
            self.backlog.put_back(part);
            self.store.client = client;
            self.must_restart = true;
            return Ok(());
        }
        sent.map_err(|error| store_error(&error))
    }
}

fn already_exists() -> Fatal {
    Fatal::new(ExitReason::Conflict, "the object already exists; use --force to replace it")
}
