//! Observes the death of a process through a pidfd, which is immune to reused process ids.

use std::os::fd::OwnedFd;
use std::sync::LazyLock;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use tokio::net::unix::pipe::Receiver;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;

/// Timeout for an expected death.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A dedicated thread, so that a death is observed at once whatever the test is doing.
static EXIT_RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    Builder::new_multi_thread().worker_threads(1).enable_io().build().expect("a thread can be started")
});

/// A process and the time at which its death was observed, which is never before it died.
#[derive(Debug)]
pub(super) struct WatchedProcess {
    pidfd: OwnedFd,
    death: JoinHandle<Result<SystemTime>>,
    /// The result of an earlier wait.
    died_at: Option<SystemTime>,
}

impl WatchedProcess {
    /// Watches the process whose id a command has printed.
    pub(super) fn new(pid: &str) -> Result<Self> {
        let pid = Pid::from_raw(pid.trim().parse().with_context(|| format!("process id {pid:?}"))?);
        let pid = pid.context("process id 0")?;
        let pidfd = pidfd_open(pid, PidfdFlags::NONBLOCK).with_context(|| format!("watch {pid:?}"))?;
        // Tokio's pipe receiver works with any pollable descriptor, and a pidfd becomes readable when its process dies.
        let _within = EXIT_RUNTIME.enter();
        let death = Receiver::from_owned_fd_unchecked(pidfd.try_clone()?)?;
        let death = EXIT_RUNTIME.spawn(async move {
            death.readable().await?;
            Ok(SystemTime::now())
        });
        Ok(Self { pidfd, death, died_at: None })
    }

    /// Whether it is dead.
    pub(super) fn is_dead(&self) -> bool {
        self.death.is_finished()
    }

    /// Waits for its death.
    pub(super) async fn died_at(&mut self) -> Result<SystemTime> {
        if let Some(died_at) = self.died_at {
            return Ok(died_at);
        }
        let died_at =
            tokio::time::timeout(TIMEOUT, &mut self.death).await.context("the process does not die")???;
        self.died_at = Some(died_at);
        Ok(died_at)
    }
}

impl Drop for WatchedProcess {
    fn drop(&mut self) {
        self.death.abort();
        // The process is normally dead already, unless the test has failed.
        let _: rustix::io::Result<()> = pidfd_send_signal(&self.pidfd, Signal::KILL);
    }
}
