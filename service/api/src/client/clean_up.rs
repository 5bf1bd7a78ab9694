//! The deletion of claims and sessions that no guard owns, wherever a future or a guard is dropped.

use std::time::Duration;

use tokio::runtime::Handle;

use crate::{
    Applied,
    client::{Client, ClientError, Session},
};

/// The timeout for deleting a claim or session that the program has not released itself.
const CLEAN_UP_MAX: Duration = Duration::from_secs(5);

/// What becomes of a claim or session when its owner is dropped.
#[derive(Debug)]
pub(super) enum OnDrop {
    /// A task deletes it. If that fails, it expires, because nothing renews it.
    Delete,
    /// This session would keep the claim for ever, so its keepalive task deletes it, for as long as that takes.
    DeleteIn(Session),
    /// It is left as it is.
    Keep,
}

/// The duty to delete a claim or a session that may exist on the server.
#[derive(Debug)]
pub(super) struct CleanUp {
    client: Client,
    /// A drop can happen on any thread. A runtime that has shut down discards the task.
    runtime: Handle,
    path: String,
    on_drop: OnDrop,
}

impl CleanUp {
    pub(super) fn new(client: &Client, path: String, on_drop: OnDrop) -> Self {
        Self { client: client.clone(), runtime: Handle::current(), path, on_drop }
    }

    pub(super) fn disarm(&mut self) {
        self.on_drop = OnDrop::Keep;
    }

    /// Deletes it now. After an error, the duty remains.
    pub(super) async fn delete(&mut self) -> Result<(), ClientError> {
        self.client.delete_path(self.path.clone()).await?;
        self.disarm();
        Ok(())
    }

    /// Deletes it on the way to reporting another error.
    pub(super) async fn delete_briefly(&mut self) {
        if self.client.with_deadline(CLEAN_UP_MAX).delete_path(self.path.clone()).await.is_ok() {
            self.disarm();
        }
    }

    /// Handles the error of the request that creates it: unless that had no effect, it must not stay, or be created later.
    pub(super) async fn settle(&mut self, error: &ClientError) {
        // A grant that was revoked before the client saw it keeps its lock closed until the release.
        if error.applied() == Applied::No && !error.is_forced() {
            self.disarm();
        } else {
            self.delete_briefly().await;
        }
    }
}

impl Drop for CleanUp {
    fn drop(&mut self) {
        let path = std::mem::take(&mut self.path);
        match &self.on_drop {
            OnDrop::Delete => {
                let client = self.client.with_deadline(CLEAN_UP_MAX);
                let deletion = async move { client.delete_path(path).await.is_ok() };
                self.client.transport.clean_ups.spawn_on(deletion, &self.runtime);
            }
            OnDrop::DeleteIn(session) => session.abandon(path),
            OnDrop::Keep => {}
        }
    }
}

impl Client {
    /// Waits for the deletions that dropped guards and cancelled acquires with sessions of their own have started, which take
    /// up to 5 s each. A program that exits sooner leaves those locks to expire.
    pub async fn finish_clean_up(&self) {
        let tasks = &self.transport.clean_ups;
        // A closed tracker still accepts tasks.
        tasks.close();
        tasks.wait().await;
    }
}
