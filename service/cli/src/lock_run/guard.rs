//! The guard: a process between the main process and the command, which ensures that the command does not
//! outlive the lock.
//!
//! ```text
//!   main ──── socket: go · lease until … · signal … ───▶ guard ──── TERM, KILL ────▶ the command and its descendants
//!        ◀─── started · stopped · ended ────────────────   │                            │
//!   stopped: sends nothing more, so the lease runs out     └ dies: the kernel sends ────┘
//!   dies:    the socket ends                                 KILL (the death signal)
//! ```
//!
//! The guard communicates only with the main process and the command, so no network stall can delay it. It
//! has one thread, because the command's parent-death signal fires when the *thread* that spawned it exits.
//! It never writes to the terminal, which could stop it, and it survives the signals that are meant for the
//! command.
//!
//! It cannot protect against two cases: the main process and the guard are both stopped while the command
//! runs (by a debugger, or a partly frozen cgroup), or the command changes its user and cannot be signalled.
//! The fencing token covers those.

use std::ffi::OsString;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitCode, Stdio};
use std::time::Duration;

use holdfast_runtime::seeded_bugs::{self, SeededBug};
use rustix::process::{Pid, Signal as RawSignal, WaitId, WaitIdOptions, WaitIdStatus, getpid, waitid};
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
};
use tokio::net::unix::pipe::Receiver;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep_until};

use crate::descendants::Descendants;
use crate::lock_run::channel::{GuardChannel, GuardEvent, GuardRequest, receive_descriptor, send_descriptor};
use crate::lock_run::reexec;
use crate::lock_run::signals::{ForwardedSignal, Signals};
use crate::lock_run::terminal;
use crate::lock_run::timing::{Countdown, DueAction, boot_ms};

/// Runs the guard: its arguments are the time between TERM and KILL, the margin, the end of the lease, whether to keep
/// daemons, and the command.
///
/// # Errors
/// Any I/O error. The main process then sees the socket close.
pub(super) fn run(mut args: impl Iterator<Item = OsString>) -> io::Result<ExitCode> {
    let kill_after_ms = reexec::argument(&mut args)?;
    let margin_ms = reexec::argument(&mut args)?;
    let countdown = Countdown::start(kill_after_ms, margin_ms, reexec::argument(&mut args)?);
    let leftovers =
        Leftovers { grace: Duration::from_millis(kill_after_ms), keep_daemons: reexec::argument(&mut args)? };
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let stdin = receive_descriptor(&socket)?;
    // A runtime on this thread alone.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let channel = GuardChannel::new(socket)?;
        let started = SpawnedCommand::new(args).inspect_err(|error| {
            channel.send(&GuardEvent::Failed { reason: error.to_string() });
        })?;
        CommandGuard::new(countdown, leftovers, channel, stdin, started).supervise().await
    })?;
    Ok(ExitCode::SUCCESS)
}

/// How to treat processes that outlive the command.
struct Leftovers {
    /// How long they may run before SIGTERM, and again before SIGKILL. A `tee` that logs the command's output needs it.
    grace: Duration,
    /// Whether daemons are left running. They are not if the command was signalled to exit.
    keep_daemons: bool,
}

/// The spawned command, which waits for permission to start, and the event sources that supervise it.
struct SpawnedCommand {
    /// Kept so that the signal handlers stay installed.
    signals: Signals,
    /// SIGCHLD, for state changes of the command.
    sigchld: tokio::signal::unix::Signal,
    timer: BootTimer,
    gate: UnixStream,
    child: Child,
    descendants: Descendants,
}

impl SpawnedCommand {
    fn new(command: impl Iterator<Item = OsString>) -> io::Result<Self> {
        let signals = Signals::catch()?;
        // Registered before the command starts, so that its exit cannot be missed.
        let sigchld = signal(SignalKind::child())?;
        let timer = BootTimer::new()?;
        let (gate, theirs) = UnixStream::pair()?;
        let mut descendants = Descendants::adopt()?;
        let child = spawn(theirs, command)?;
        descendants.set_leader(Pid::from_child(&child));
        Ok(Self { signals, sigchld, timer, gate, child, descendants })
    }
}

/// The state of the guard process.
struct CommandGuard {
    countdown: Countdown,
    timer: BootTimer,
    channel: GuardChannel,
    /// Whether the channel to the main process is still open.
    main_is_alive: bool,
    /// The socket on which the command waits, and its standard input. It starts when it receives that
    /// descriptor.
    gate: Option<(UnixStream, OwnedFd)>,
    child: Child,
    sigchld: tokio::signal::unix::Signal,
    descendants: Descendants,
    leftovers: Leftovers,
    /// The process group that gets the terminal back, while the command has it.
    terminal_home: Option<Pid>,
    _signals: Signals,
}

impl CommandGuard {
    fn new(
        countdown: Countdown,
        leftovers: Leftovers,
        channel: GuardChannel,
        stdin: OwnedFd,
        started: SpawnedCommand,
    ) -> Self {
        let SpawnedCommand { signals, sigchld, timer, gate, child, descendants } = started;
        channel.send(&GuardEvent::Started { pid: Pid::from_child(&child).as_raw_nonzero().get() });
        Self {
            countdown,
            timer,
            channel,
            main_is_alive: true,
            gate: Some((gate, stdin)),
            child,
            sigchld,
            descendants,
            leftovers,
            terminal_home: None,
            _signals: signals,
        }
    }

    /// Supervises the command until it and its descendants are dead. The lease is enforced throughout.
    async fn supervise(mut self) -> io::Result<()> {
        let code = loop {
            self.handle_next_event(None).await?;
            if let Some(code) = self.poll_command()? {
                break code;
            }
        };
        if self.leftovers.keep_daemons && !self.countdown.is_over() {
            self.descendants.keep_daemons();
        }
        if !self.wait_for_leftovers().await? && !self.countdown.is_over() {
            self.descendants.signal(RawSignal::TERM);
            self.channel.send(&GuardEvent::Leftovers);
            self.wait_for_leftovers().await?;
        }
        self.finish(code).await
    }

    /// Waits for the grace period; true if no descendant is left. The last one to exit is a child, so it wakes the guard.
    async fn wait_for_leftovers(&mut self) -> io::Result<bool> {
        let deadline = Instant::now() + self.leftovers.grace;
        while !self.descendants.reap() {
            if deadline <= Instant::now() {
                return Ok(false);
            }
            self.handle_next_event(Some(deadline)).await?;
        }
        Ok(true)
    }

    /// Waits for the next event or the deadline, and handles it.
    async fn handle_next_event(&mut self, deadline: Option<Instant>) -> io::Result<()> {
        self.enforce_lease().await?;
        tokio::select! {
            // The timer goes first, so that no message from the main process can postpone a deadline.
            biased;
            fired = self.timer.fired() => fired?,
            // Orphans must not pile up as zombies while the command runs.
            _ = self.sigchld.recv() => {
                self.descendants.reap();
            }
            request = self.channel.next(), if self.main_is_alive => match request {
                Some(request) => self.handle_request(request),
                None => self.on_main_exit(),
            },
            () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => {}
        }
        Ok(())
    }

    async fn enforce_lease(&mut self) -> io::Result<()> {
        if seeded_bugs::active(SeededBug::GuardIgnoresDeadline) {
            return self.timer.disarm();
        }
        loop {
            match self.countdown.due(boot_ms()) {
                DueAction::NothingUntil(at_ms) => return self.timer.arm(at_ms),
                DueAction::Nothing => return self.timer.disarm(),
                DueAction::Terminate => {
                    self.descendants.signal(RawSignal::TERM);
                    self.channel.send(&GuardEvent::Terminating);
                }
                DueAction::Kill => {
                    self.descendants.kill().await;
                }
            }
        }
    }

    fn handle_request(&mut self, request: GuardRequest) {
        match request {
            GuardRequest::Go { terminal_home } => {
                self.terminal_home = terminal_home.and_then(Pid::from_raw);
                if let Some((gate, stdin)) = self.gate.take() {
                    // This fails only if the command died before it started, which `poll_command` detects.
                    let _: io::Result<()> = send_descriptor(&gate, stdin);
                }
            }
            GuardRequest::Lease { end_ms } => {
                self.countdown.renew(end_ms);
                // The deadlines are far away now, so this is the time to find the descendants that a kill begins with.
                self.descendants.reap();
            }
            GuardRequest::Signal { signal } => {
                self.leftovers.keep_daemons &=
                    !matches!(signal, ForwardedSignal::Term | ForwardedSignal::Int | ForwardedSignal::Quit);
                // The others go to one process group, as they would from a terminal.
                if signal == ForwardedSignal::Term {
                    self.descendants.signal(signal.raw());
                } else {
                    self.descendants.signal_group(signal.raw());
                }
            }
            GuardRequest::Continue { terminal_home } => {
                self.terminal_home = terminal_home.and_then(Pid::from_raw).or(self.terminal_home);
                self.descendants.signal_group(RawSignal::CONT);
            }
            GuardRequest::Kill => self.countdown.forfeit(boot_ms()),
        }
    }

    /// Terminates the command, because the lease will not be renewed again.
    fn on_main_exit(&mut self) {
        self.main_is_alive = false;
        if !self.countdown.is_over() {
            self.countdown.end(boot_ms());
            self.descendants.signal(RawSignal::TERM);
        }
    }

    /// Returns the command's exit code if it has exited, and reports a stop. The command is not reaped yet,
    /// so that its process id and group id are not reused.
    fn poll_command(&self) -> io::Result<Option<u8>> {
        let wait =
            |options| waitid(WaitId::Pid(Pid::from_child(&self.child)), options | WaitIdOptions::NOHANG);
        if let Some(status) = wait(WaitIdOptions::EXITED | WaitIdOptions::NOWAIT)? {
            return Ok(Some(exit_code(&status)));
        }
        // Without `NOWAIT`, so that each stop is reported only once.
        let stopped = wait(WaitIdOptions::STOPPED).unwrap_or_default();
        if let Some(signal) = stopped.and_then(|status| status.stopping_signal()) {
            self.channel.send(&GuardEvent::Stopped { signal });
        }
        Ok(None)
    }

    /// Cleans up after the command has exited. No descendant may still run when the main process releases the
    /// lock.
    async fn finish(mut self, code: u8) -> io::Result<()> {
        let all_gone = self.descendants.kill().await;
        if let Some(home) = self.terminal_home {
            terminal::return_from(Pid::from_child(&self.child), home);
        }
        self.channel.send(&GuardEvent::Ended { code, forced: self.countdown.is_over(), all_gone });
        self.child.wait()?;
        Ok(())
    }
}

/// Spawns the helper that execs the command, in its own process group.
fn spawn(gate: UnixStream, command: impl Iterator<Item = OsString>) -> io::Result<Child> {
    Command::new(reexec::PROGRAM)
        .arg(reexec::COMMAND)
        .arg(getpid().as_raw_nonzero().to_string())
        .args(command)
        .process_group(0)
        .stdin(Stdio::from(OwnedFd::from(gate)))
        .spawn()
}

/// Returns the exit code as a shell reports it.
fn exit_code(status: &WaitIdStatus) -> u8 {
    let code = status.exit_status().or_else(|| status.terminating_signal().map(|signal| 128 + signal));
    // Both are below 256, and a dead process has one of them.
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX)
}

/// A timer on `CLOCK_BOOTTIME`. It also fires when the system resumes from a suspend that outlasted it.
struct BootTimer {
    /// Tokio's pipe reader works for any pollable descriptor that is read like a pipe. Tokio has no other
    /// reader for a timerfd without `unsafe`.
    timer: Receiver,
}

impl BootTimer {
    fn new() -> io::Result<Self> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let timer = timerfd_create(TimerfdClockId::Boottime, flags)?;
        Ok(Self { timer: Receiver::from_owned_fd_unchecked(timer)? })
    }

    fn arm(&self, at_ms: u64) -> io::Result<()> {
        let millis = i64::try_from(at_ms).unwrap_or(i64::MAX);
        self.set(Timespec { tv_sec: millis / 1_000, tv_nsec: millis % 1_000 * 1_000_000 })
    }

    fn disarm(&self) -> io::Result<()> {
        self.set(Timespec { tv_sec: 0, tv_nsec: 0 })
    }

    fn set(&self, it_value: Timespec) -> io::Result<()> {
        let it_interval = Timespec { tv_sec: 0, tv_nsec: 0 };
        timerfd_settime(&self.timer, TimerfdTimerFlags::ABSTIME, &Itimerspec { it_interval, it_value })?;
        Ok(())
    }

    /// Waits until the timer fires.
    async fn fired(&self) -> io::Result<()> {
        loop {
            self.timer.readable().await?;
            match self.timer.try_read(&mut [0; 8]) {
                Ok(_) => return Ok(()),
                // The timer was re-armed in the meantime.
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_timer_fires_at_its_time_and_again_when_it_is_set_again() {
        let timer = BootTimer::new().unwrap();
        for _ in 0..2 {
            let at_ms = boot_ms() + 5;
            timer.arm(at_ms).unwrap();
            timer.fired().await.unwrap();
            assert!(at_ms <= boot_ms());
        }
        timer.arm(1).unwrap();
        timer.fired().await.unwrap();
    }

    #[test]
    fn the_exit_code_is_the_commands_own_or_128_and_the_signal() {
        for (script, code) in [("exit 0", 0), ("exit 7", 7), ("exit 255", 255), ("kill -TERM $$", 143)] {
            let mut child = Command::new("sh").args(["-c", script]).spawn().unwrap();
            let options = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
            let status = waitid(WaitId::Pid(Pid::from_child(&child)), options).unwrap().unwrap();
            assert_eq!(exit_code(&status), code, "{script}");
            child.wait().unwrap();
        }
    }
}
