//! The program of `--process`: signals it after a change, and notices its death.

use std::time::Duration;

use parking_lot::Mutex;
use rustix::io::Errno;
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
    pub(super) fn signal(&self, may_be_absent: bool) -> Result<Vec<Pid>, String> {
        let name = &self.name;
        let found = self.watch_anew();
        if found.is_empty() && !may_be_absent {
            output::warning(&format!(
                "no process is named {name:?}; a pod needs shareProcessNamespace: true"
            ));
        }
        let signalled =
            self.signalled(found.into_iter().map(|id| kill_process(id, self.signal).map(|()| id)))?;
        Ok(if self.signal == Signal::TERM { signalled } else { Vec::new() })
    }

    /// Returns the processes that got the signal. Fails if all refused it, because the program then runs its old config.
    fn signalled(&self, results: impl Iterator<Item = Result<Pid, Errno>>) -> Result<Vec<Pid>, String> {
        let mut signalled = Vec::new();
        let mut failure = None;
        for result in results {
            match result {
                Ok(id) => signalled.push(id),
                // It has ended since.
                Err(Errno::SRCH) => {}
                Err(error) => {
                    failure =
                        Some(format!("cannot signal {:?}: {error}; it must run as the same user", self.name));
                }
            }
        }
        match failure {
            Some(failure) if signalled.is_empty() => return Err(failure),
            // Another user may run a program of the same name.
            Some(failure) => output::warning(&failure),
            None => {}
        }
        Ok(signalled)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reload_fails_if_every_process_refuses_the_signal() {
        let program = Program::new("nginx".to_owned(), Signal::HUP);
        let own = rustix::process::getpid();
        let signalled = |results: &[Result<Pid, Errno>]| program.signalled(results.iter().copied());
        assert!(signalled(&[Err(Errno::PERM), Err(Errno::SRCH)]).unwrap_err().contains("same user"));
        assert_eq!(signalled(&[Err(Errno::PERM), Ok(own)]), Ok(vec![own]));
        assert_eq!(signalled(&[Err(Errno::SRCH)]), Ok(Vec::new()));
    }
}
