//! Clients that write keys and record every acknowledgement.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Result, anyhow};
use holdfast_api::client::{Client, WriteOptions};
use holdfast_tests::harness::{Polled, poll};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// The namespace of all backup tests.
pub(super) const NAMESPACE: &str = "default";
/// Concurrent writers.
const WRITERS: usize = 4;
/// Keys per writer, which it overwrites in turn.
const KEYS: usize = 25;
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(60);

/// An acknowledged write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct AckedPut {
    pub(super) key: String,
    pub(super) value: String,
    pub(super) revision: u64,
}

/// Running writers. Dropping this aborts their tasks.
pub(super) struct BackupWriters {
    acknowledged: Arc<Mutex<Vec<AckedPut>>>,
    tasks: JoinSet<Result<()>>,
    stop: CancellationToken,
}

impl BackupWriters {
    /// Starts the writers.
    pub(super) fn start(endpoints: &[String]) -> Result<Self> {
        let acknowledged = Arc::default();
        let mut tasks = JoinSet::new();
        let stop = CancellationToken::new();
        for writer in 0..WRITERS {
            let mut endpoints = endpoints.to_vec();
            let first = writer % endpoints.len();
            endpoints.rotate_left(first);
            tasks.spawn(write(Client::new(endpoints)?, writer, Arc::clone(&acknowledged), stop.clone()));
        }
        Ok(Self { acknowledged, tasks, stop })
    }

    /// The writes acknowledged so far.
    pub(super) fn acknowledged(&self) -> Vec<AckedPut> {
        self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Waits until `more` further writes are acknowledged.
    pub(super) async fn advance(&mut self, more: usize) -> Result<()> {
        let goal = self.acknowledged().len() + more;
        let acknowledged = &self.acknowledged;
        let tasks = &mut self.tasks;
        poll("more writes", PROGRESS_TIMEOUT, async || {
            if let Some(ended) = tasks.try_join_next() {
                return Polled::Ready(Err(anyhow!("a writer ended: {ended:?}")));
            }
            let done = acknowledged.lock().unwrap_or_else(PoisonError::into_inner).len();
            if goal <= done { Polled::Ready(Ok(())) } else { Polled::NotYet(format!("{done} of {goal}")) }
        })
        .await?
    }

    /// Stops the writers after their current writes, and returns all acknowledged writes.
    pub(super) async fn finish(mut self) -> Result<Vec<AckedPut>> {
        self.stop.cancel();
        while let Some(ended) = self.tasks.join_next().await {
            ended??;
        }
        Ok(self.acknowledged())
    }
}

async fn write(
    client: Client,
    writer: usize,
    acknowledged: Arc<Mutex<Vec<AckedPut>>>,
    stop: CancellationToken,
) -> Result<()> {
    for number in 0_usize.. {
        if stop.is_cancelled() {
            break;
        }
        let key = format!("load/{writer}-{}", number % KEYS);
        let value = number.to_string();
        let written =
            client.put_config(NAMESPACE, &key, value.clone(), "text/plain", &WriteOptions::default()).await?;
        let write = AckedPut { key, value, revision: written.value.mod_revision };
        acknowledged.lock().unwrap_or_else(PoisonError::into_inner).push(write);
    }
    Ok(())
}
