//! The program of `--process`: signals it after a change, and notices its death.

use std::time::Duration;

use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::{Instant, sleep};

use crate::{descendants, output};

/// A longer time between two health checks shows that they belong to different rollouts.
const CHECK_GAP: Duration = Duration::from_secs(10);
const RESTART_POLL_PERIOD: Duration = Duration::from_millis(100);

pub(super) struct Program {
    name: String,
    signal: Signal,
    /// The processes that must outlive the rollout, and the time of the last check.
    watched: Mutex<(Vec<Pid>, Instant)>,
}

impl Program {
    pub(super) fn new(name: String, signal: Signal) -> Self {
        Self { name, signal, watched: Mutex::new((Vec::new(), Instant::now())) }
    }

    fn running(&self) -> Vec<Pid> {
        descendants::named(&self.name).unwrap_or_default()
    }

    /// Signals the processes, and returns those that this is meant to end.
    pub(super) fn signal(&self, may_be_absent: bool) -> Vec<Pid> {
        let name = &self.name;
        let found = self.watch_anew();
        if found.is_empty() && !may_be_absent {
            output::warning(&format!(
                "no process is named {name:?}; a pod needs shareProcessNamespace: true"
            ));
        }
        let mut ending = Vec::new();
        for id in found {
            match kill_process(id, self.signal) {
                Ok(()) if self.signal == Signal::TERM => ending.push(id),
                Ok(()) => {}
                Err(error) => {
                    output::warning(&format!(
                        "cannot signal {name:?}: {error}; it must run as the same user"
                    ));
                }
            }
        }
        ending
    }

    /// Waits until as many other processes have replaced these.
    pub(super) async fn restarted(&self, ending: &[Pid]) {
        loop {
            let found = self.watch_anew();
            if found.len() >= ending.len() && !found.iter().any(|id| ending.contains(id)) {
                return;
            }
            // If the caller gives up, the end of these counts as a death.
            self.watched.lock().0 = ending.to_vec();
            sleep(RESTART_POLL_PERIOD).await;
        }
    }

    /// Forgets earlier deaths, and returns the processes that must live from now on.
    pub(super) fn watch_anew(&self) -> Vec<Pid> {
        let found = self.running();
        *self.watched.lock() = (found.clone(), Instant::now());
        found
    }

    /// After a death, every check of the rollout fails, also if the program has been restarted.
    pub(super) fn check(&self) -> Result<(), String> {
        let found = self.running();
        let (watched, checked_at) = &mut *self.watched.lock();
        if watched.is_empty() || checked_at.elapsed() > CHECK_GAP {
            watched.clone_from(&found);
        }
        *checked_at = Instant::now();
        if found.is_empty() {
            Err(format!("no process is named {:?}", self.name))
        } else if watched.iter().any(|id| !found.contains(id)) {
            Err(format!("a process named {:?} has ended", self.name))
        } else {
            Ok(())
        }
    }
}
