//! A real node for the tests of programs that use this client.
//!
//! ```no_run
//! use std::time::Duration;
//!
//! use holdfast_api::client::{Lost, testing::TestNode};
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let node = TestNode::start()?;
//! let guard = node.client().lock("default", "job").ttl(Duration::from_secs(3)).acquire().await?;
//! node.revoke("job").await?;
//! assert_eq!(guard.lost().await, Lost::SessionEnded);
//! # Ok(())
//! # }
//! ```

use std::{
    io::{self, BufRead, BufReader, Read},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::mpsc,
    time::{Duration, Instant},
};

use serde::Deserialize;

use crate::{
    ErrorCode,
    client::{Client, ClientError},
    locks::ForceReleaseRequest,
    query::ReadQuery,
};

/// The time in which a node must start, even on a busy machine.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// The time after which a node that does not stop is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// The interval at which a stopping node is checked.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The most error output that is kept of a node.
const OUTPUT_BYTES_MAX: u64 = 64 << 10;

/// The reason why a [`TestNode`] did not do what was asked.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TestNodeError {
    /// The program cannot be executed.
    #[error("cannot run {}: {source}; set HOLDFAST_BIN to the holdfast program, or put that on the PATH", program.display())]
    Program {
        /// The program that was tried.
        program: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The node did not start. This is its error output.
    #[error("the node did not start: {0}")]
    NotStarted(String),
    /// The lock to revoke has no holder.
    #[error("cannot revoke lock {0}: it has no holder")]
    NotHeld(String),
    /// A request to the node failed.
    #[error(transparent)]
    Request(#[from] ClientError),
}

/// A cluster of one node on free ports of the loopback interface. It stops and removes its data when this is dropped, or
/// when the process ends in any way.
#[derive(Debug)]
pub struct TestNode {
    process: NodeProcess,
    endpoint: String,
}

/// The line that `holdfast dev` prints when it serves.
#[derive(Deserialize)]
struct ReadyReport {
    endpoint: String,
}

impl TestNode {
    /// Starts the program in `HOLDFAST_BIN`, or else `holdfast` on the `PATH`, and blocks until it serves.
    ///
    /// # Errors
    /// [`TestNodeError`] if there is no such program, or the node does not start.
    pub fn start() -> Result<Self, TestNodeError> {
        let program = std::env::var_os("HOLDFAST_BIN").filter(|path| !path.is_empty());
        Self::start_program(program.unwrap_or_else(|| "holdfast".into()))
    }

    /// Like [`start`](Self::start), with this program.
    ///
    /// # Errors
    /// Those of [`start`](Self::start).
    pub fn start_program(program: impl AsRef<Path>) -> Result<Self, TestNodeError> {
        let program = program.as_ref();
        let mut process = NodeProcess::spawn(program)
            .map_err(|source| TestNodeError::Program { program: program.to_owned(), source })?;
        let report = read_start(process.0.stdout.take(), |output, start| output.read_until(b'\n', start));
        let errors = read_start(process.0.stderr.take(), |output, start| output.read_to_end(start));
        let report = report.recv_timeout(START_TIMEOUT).unwrap_or_default();
        if let Ok(ReadyReport { endpoint }) = serde_json::from_slice(&report) {
            return Ok(Self { process, endpoint });
        }
        drop(process);
        let errors = errors.recv_timeout(STOP_TIMEOUT).unwrap_or_default();
        Err(TestNodeError::NotStarted(String::from_utf8_lossy(&errors).trim().to_owned()))
    }

    /// Returns the URL of the node's API, as for `HOLDFAST_ENDPOINT`.
    #[must_use]
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// Returns a new client for the node, which ignores the settings in the environment.
    ///
    /// # Panics
    /// If the node has reported an endpoint that is not a URL.
    #[must_use]
    pub fn client(&self) -> Client {
        Client::new([&self.endpoint]).expect("the node reports a valid endpoint")
    }

    /// Force-releases a lock of the namespace `default` from all its holders. They notice that at their next keepalive.
    ///
    /// # Errors
    /// [`TestNodeError::NotHeld`] if it has no holder.
    pub async fn revoke(&self, lock: &str) -> Result<(), TestNodeError> {
        self.revoke_in("default", lock).await
    }

    /// Like [`revoke`](Self::revoke), in this namespace.
    ///
    /// # Errors
    /// Those of [`revoke`](Self::revoke).
    pub async fn revoke_in(&self, namespace: &str, lock: &str) -> Result<(), TestNodeError> {
        let client = self.client();
        let holders = client.get_lock(namespace, lock, &ReadQuery::default()).await?.value.holders;
        if holders.is_empty() {
            return Err(TestNodeError::NotHeld(lock.to_owned()));
        }
        for holder in holders {
            let reason = "revoked by a test".to_owned();
            let request = ForceReleaseRequest { fencing_token: holder.fencing_token, reason, now: true };
            match client.force_release(namespace, lock, &request).await {
                // A holder may release the lock in the meantime.
                Err(error) if error.code() != Some(ErrorCode::TokenMismatch) => return Err(error.into()),
                Ok(_) | Err(_) => {}
            }
        }
        Ok(())
    }

    /// Stops the node, and blocks until it has ended. Dropping it does the same.
    pub fn stop(self) {
        drop(self.process);
    }
}

/// A `holdfast dev`, which runs for as long as its standard input is open.
#[derive(Debug)]
struct NodeProcess(Child);

impl NodeProcess {
    fn spawn(program: &Path) -> io::Result<Self> {
        let mut command = Command::new(program);
        command.args(["dev", "--nodes", "1", "--base-port", "0", "--output", "json", "--stop-with-stdin"]);
        for (name, _) in std::env::vars_os() {
            if name.as_encoded_bytes().starts_with(b"HOLDFAST_") {
                command.env_remove(name);
            }
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().map(Self)
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        drop(self.0.stdin.take());
        let began = Instant::now();
        while matches!(self.0.try_wait(), Ok(None)) {
            if STOP_TIMEOUT < began.elapsed() && self.0.kill().is_err() {
                return;
            }
            std::thread::sleep(STOP_POLL_INTERVAL);
        }
    }
}

/// Delivers what `read` takes from the start of a pipe. A thread then discards the rest, so that the node never blocks on it.
fn read_start(
    pipe: Option<impl Read + Send + 'static>,
    read: fn(&mut dyn BufRead, &mut Vec<u8>) -> io::Result<usize>,
) -> mpsc::Receiver<Vec<u8>> {
    let (sender, receiver) = mpsc::channel();
    if let Some(mut pipe) = pipe.map(BufReader::new) {
        std::thread::spawn(move || {
            let mut start = Vec::new();
            // After an error, the caller gets what has arrived, or is no longer interested.
            let _ = read(&mut pipe.by_ref().take(OUTPUT_BYTES_MAX), &mut start);
            let _ = sender.send(start);
            io::copy(&mut pipe, &mut io::sink())
        });
    }
    receiver
}
