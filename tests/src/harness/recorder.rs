//! Records the operations of all clients against one clock.

use std::fs::File;
use std::io::BufWriter;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use crate::harness::poll::{Polled, poll};
use crate::harness::scratch::Scratch;
use crate::history::{Call, ClientId, History, Operation, Outcome, Recording};

/// Records operations. Clones share the clock and the list.
#[derive(Clone, Debug)]
pub struct Recorder {
    origin: Instant,
    operations: Arc<Mutex<Vec<Operation>>>,
}

impl Default for Recorder {
    fn default() -> Self {
        Self { origin: Instant::now(), operations: Arc::default() }
    }
}

impl Recorder {
    /// Nanoseconds since the recorder was created.
    pub fn now_ns(&self) -> u64 {
        u64::try_from(self.origin.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    /// Adds an operation that was sent at `invoked_ns`.
    pub fn record(&self, client: ClientId, invoked_ns: u64, call: Call, outcome: Outcome) {
        let operation = Operation { client, invoked_ns, call, outcome };
        self.operations.lock().unwrap_or_else(PoisonError::into_inner).push(operation);
    }

    /// The number of operations so far that carry information about the store: all except those that no node served.
    pub fn informative(&self) -> usize {
        let operations = self.operations.lock().unwrap_or_else(PoisonError::into_inner);
        operations.iter().filter(|operation| operation.is_informative()).count()
    }

    /// Waits until there are `count` informative operations, so that even a short scenario has enough for a verdict.
    /// Data that the scenario lost shows in these later reads.
    pub async fn wait_informative(&self, count: usize, limit: Duration) -> Result<()> {
        let enough = async || match self.informative() {
            informative if informative < count => Polled::NotYet(format!("{informative} of {count}")),
            _ => Polled::Ready(()),
        };
        poll("enough operations", limit, enough).await
    }

    /// Returns the history so far, without calls in flight. Call this after the clients have finished. A client that is
    /// stopped during a call must record it as unknown.
    pub fn history(&self) -> History {
        let operations = self.operations.lock().unwrap_or_else(PoisonError::into_inner).clone();
        History { operations }
    }
}

/// Saves a recording next to the scratch directories, so that it outlives the test. Returns its path.
pub fn save_recording(recording: &Recording) -> Result<PathBuf> {
    let scratch = Scratch::new()?;
    let dir = scratch.path().parent().context("a scratch directory lies in another one")?;
    let path = dir.join(format!("history-{}.jsonl", recording.header.seed.unwrap_or_default()));
    let file = File::create(&path).with_context(|| format!("create {}", path.display()))?;
    recording.write(BufWriter::new(file)).with_context(|| format!("write {}", path.display()))?;
    Ok(path)
}
