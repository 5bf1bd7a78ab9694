//! The main process while it holds the lock: it passes lease renewals to the guard and forwards signals to
//! the command.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use holdfast_api::client::{LockGuard, Lost};
use rustix::process::{Pid, Signal as RawSignal, getpgrp};

use crate::descendants::Descendants;
use crate::lock_run::channel::{GuardChannel, GuardEvent, GuardRequest, send_descriptor};
use crate::lock_run::signals::{ForwardedSignal, Signals};
use crate::lock_run::terminal::{self, ControllingTerminal};
use crate::lock_run::timing::boot_ms;
use crate::lock_run::{CLUSTER_VARIABLE, LockRun, brief, name_variable, notify, reexec};

/// The exit code of a command that was killed by SIGKILL.
const KILLED: u8 = 128 + 9;

/// A held lock, and the command to run under it.
pub(super) struct LockHolder<'a> {
    pub(super) run: &'a LockRun<'a>,
    pub(super) guard: &'a LockGuard,
    pub(super) session: &'a str,
    pub(super) granted_ms: u64,
}

/// The outcome of running the command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum RunOutcome {
    /// The command ended by itself.
    Command { code: u8, all_gone: bool },
    /// The guard ended the command, because the lock was lost or would have been.
    Forced { lost: Option<Lost>, all_gone: bool },
    /// The guard is dead, and so is the command.
    GuardDied { all_gone: bool },
    /// The command never began.
    NotStarted { reason: String },
}

impl RunOutcome {
    /// Interprets the guard's final event. The guard may see the command killed by
    /// [`Supervisor::on_lock_lost`] before it learns that the lock is lost.
    fn from_guard(code: u8, forced: bool, all_gone: bool, lost: Option<Lost>) -> Self {
        if forced || (lost.is_some() && code == KILLED) {
            Self::Forced { lost, all_gone }
        } else {
            Self::Command { code, all_gone }
        }
    }

    /// Returns whether the command was killed while the server may still have its claim.
    pub(super) const fn was_killed_while_held(&self) -> bool {
        matches!(
            self,
            Self::Forced { lost: None | Some(Lost::LeaseRanOut | Lost::GivenUp), .. }
                | Self::GuardDied { .. }
        )
    }

    /// Returns whether the command and all its descendants are known to have exited.
    pub(super) const fn nothing_runs(&self) -> bool {
        match self {
            Self::Command { all_gone, .. } | Self::Forced { all_gone, .. } | Self::GuardDied { all_gone } => {
                *all_gone
            }
            Self::NotStarted { .. } => true,
        }
    }
}

impl LockHolder<'_> {
    /// Runs the command under a guard until it is dead.
    pub(super) async fn run_command(&self, signals: &mut Signals) -> RunOutcome {
        // Adopted here too, in case the guard dies.
        let started = Descendants::adopt().and_then(|descendants| {
            let (socket, child) = self.start_guard()?;
            Ok((GuardChannel::new(socket)?, child, descendants))
        });
        let (channel, mut child, descendants) = match started {
            Ok(started) => started,
            Err(error) => return RunOutcome::NotStarted { reason: error.to_string() },
        };
        let mut supervisor = Supervisor {
            held: self,
            channel,
            descendants,
            group: None,
            terminal: ControllingTerminal::controlling(),
            command_has_terminal: false,
            own_stops: 0,
            lost: None,
        };
        let end = supervisor.supervise(signals).await;
        // The socket is closed, so the guard has exited or is about to. There is no need to block on it.
        let _: io::Result<Option<_>> = child.try_wait();
        end
    }

    fn start_guard(&self) -> io::Result<(UnixStream, Child)> {
        let Self { run, guard, session, .. } = self;
        let (ours, theirs) = UnixStream::pair()?;
        let child = Command::new(reexec::PROGRAM)
            .arg(reexec::GUARD)
            .arg(run.timing.kill_after_ms().to_string())
            .arg(run.timing.margin_ms().to_string())
            .arg(self.lease_end_ms().to_string())
            .arg(run.keep_daemons.to_string())
            .args(&run.command)
            .env(name_variable(run.kind), &run.name)
            .env("HOLDFAST_NAMESPACE", &run.target.namespace)
            .env("HOLDFAST_FENCING_TOKEN", guard.fencing_token().to_string())
            .env(CLUSTER_VARIABLE, guard.cluster_id().unwrap_or_default())
            .env("HOLDFAST_SESSION", session)
            .env("HOLDFAST_CLAIM", guard.claim())
            .envs(run.target.child_variables())
            // Ctrl-C and Ctrl-Z are for main and the command.
            .process_group(0)
            .stdin(Stdio::from(OwnedFd::from(theirs)))
            .spawn()?;
        send_descriptor(&ours, io::stdin())?;
        Ok((ours, child))
    }

    /// Returns the end of the lease, in milliseconds of `CLOCK_BOOTTIME`. The clock is read first, because
    /// reading it later would overestimate the lease.
    fn lease_end_ms(&self) -> u64 {
        let now_ms = boot_ms();
        let end_ms = now_ms + u64::try_from(self.guard.remaining().as_millis()).unwrap_or(0);
        end_ms.min(
            self.overdue_ms().saturating_add(self.run.timing.kill_after_ms() + self.run.timing.margin_ms()),
        )
    }

    /// Returns the time at which `--max-hold` ends the command.
    fn overdue_ms(&self) -> u64 {
        self.granted_ms.saturating_add(
            self.run.max_hold.and_then(|time| time.as_millis().try_into().ok()).unwrap_or(u64::MAX),
        )
    }

    pub(super) fn is_overdue(&self) -> bool {
        self.overdue_ms() <= boot_ms()
    }
}

/// The main process's view of the running command.
struct Supervisor<'a> {
    held: &'a LockHolder<'a>,
    channel: GuardChannel,
    /// The guard, the command and all that it started.
    descendants: Descendants,
    /// The command's process group, once it exists.
    group: Option<Pid>,
    terminal: Option<ControllingTerminal>,
    /// Whether the terminal was handed to the command.
    command_has_terminal: bool,
    /// The number of SIGTSTPs that this process sent to its own job and has not received yet.
    own_stops: u32,
    lost: Option<Lost>,
}

impl Supervisor<'_> {
    async fn supervise(&mut self, signals: &mut Signals) -> RunOutcome {
        let guard = self.held.guard;
        let mut lost = Box::pin(guard.lost());
        loop {
            // Created before the lease is read, so that no renewal is missed in between.
            let renewed = guard.renewed();
            self.channel.send(&GuardRequest::Lease { end_ms: self.held.lease_end_ms() });
            tokio::pin!(renewed);
            loop {
                tokio::select! {
                    biased;
                    event = self.channel.next() => match event {
                        Some(event) => if let Some(end) = self.handle_event(event) { return end },
                        None => return self.guard_died().await,
                    },
                    reason = &mut lost, if self.lost.is_none() => self.on_lock_lost(reason),
                    signal = signals.next() => self.forward(signal),
                    () = &mut renewed, if self.lost.is_none() => break,
                }
            }
        }
    }

    fn handle_event(&mut self, event: GuardEvent) -> Option<RunOutcome> {
        match event {
            GuardEvent::Started { pid } => {
                self.group = Pid::from_raw(pid);
                if let Some(leader) = self.group {
                    self.descendants.set_leader(leader);
                }
                if terminal::is_for_the_command_alone() {
                    self.give_terminal_to_command();
                }
                self.channel.send(&GuardRequest::Go { terminal_home: self.terminal_home() });
            }
            GuardEvent::Failed { reason } => return Some(RunOutcome::NotStarted { reason }),
            GuardEvent::Stopped { signal } => self.command_stopped(signal),
            GuardEvent::Terminating if self.held.is_overdue() => {}
            GuardEvent::Terminating => notify(&format!(
                "cannot renew the lease on {}; sent SIGTERM to the command, SIGKILL follows in {}",
                self.held.run.what(),
                brief(Duration::from_millis(self.held.run.timing.kill_after_ms()))
            )),
            GuardEvent::Leftovers => notify(&format!(
                "processes that the command started were still running {} after it exited; sent SIGTERM \
                 (see --kill-after and --keep-daemons)",
                brief(Duration::from_millis(self.held.run.timing.kill_after_ms()))
            )),
            GuardEvent::Ended { code, forced, all_gone } => {
                return Some(RunOutcome::from_guard(code, forced, all_gone, self.lost));
            }
        }
        None
    }

    /// Kills the command, because another client may hold the lock. The guard is notified but not relied on:
    /// it might be stopped.
    fn on_lock_lost(&mut self, reason: Lost) {
        self.lost = Some(reason);
        self.channel.send(&GuardRequest::Kill);
        self.descendants.kill_below_children();
    }

    fn forward(&mut self, signal: ForwardedSignal) {
        if signal == ForwardedSignal::Tstp && self.own_stops > 0 {
            self.own_stops -= 1;
            return;
        }
        self.channel.send(&GuardRequest::Signal { signal });
    }

    /// Handles a stop of the command, which either needs the terminal or got Ctrl-Z.
    fn command_stopped(&mut self, signal: i32) {
        let needs_terminal = [RawSignal::TTIN, RawSignal::TTOU].iter().any(|raw| raw.as_raw() == signal);
        // The sender of a plain SIGSTOP is responsible for continuing the command.
        if (!needs_terminal && signal != RawSignal::TSTP.as_raw()) || self.terminal.is_none() {
            return;
        }
        let wants_terminal = needs_terminal || self.command_has_terminal;
        if !(needs_terminal && self.give_terminal_to_command()) {
            if terminal::can_stop() {
                // Nothing is renewed meanwhile, so the guard ends the command if it takes too long.
                self.own_stops += 1;
                terminal::stop_job();
            } else if needs_terminal {
                return;
            }
            if wants_terminal {
                self.give_terminal_to_command();
            }
        }
        self.channel.send(&GuardRequest::Continue { terminal_home: self.terminal_home() });
    }

    fn give_terminal_to_command(&mut self) -> bool {
        let (Some(terminal), Some(group)) = (&self.terminal, self.group) else { return false };
        let handed = terminal.hand_to(group);
        self.command_has_terminal |= handed;
        handed
    }

    fn terminal_home(&self) -> Option<i32> {
        self.command_has_terminal.then(|| getpgrp().as_raw_nonzero().get())
    }

    /// Kills the descendants. The command itself got its parent-death signal when the guard died.
    async fn guard_died(&self) -> RunOutcome {
        RunOutcome::GuardDied { all_gone: self.descendants.kill().await }
    }
}

#[cfg(test)]
mod tests {
    use super::{KILLED, Lost, RunOutcome};

    #[test]
    fn a_command_killed_after_a_loss_counts_as_lost_whichever_process_killed_it() {
        let lost = Some(Lost::ClaimEnded);
        let all_gone = true;
        let forced = RunOutcome::Forced { lost, all_gone };
        assert_eq!(RunOutcome::from_guard(KILLED, true, all_gone, lost), forced);
        assert_eq!(RunOutcome::from_guard(KILLED, false, all_gone, lost), forced);
        for (code, lost) in [(KILLED, None), (0, None), (0, lost)] {
            assert_eq!(
                RunOutcome::from_guard(code, false, all_gone, lost),
                RunOutcome::Command { code, all_gone }
            );
        }
    }
}
