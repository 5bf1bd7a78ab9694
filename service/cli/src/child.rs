//! Runs a program as the child of this process, which passes signals on to it and then ends as it has.

use std::io;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Command, ExitCode, ExitStatus};
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process, wait};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::timeout;

use crate::lock_run::reexec;
use crate::lock_run::signals::{ForwardedSignal, Signals};
use crate::lock_run::terminal::ControllingTerminal;

/// The signals with which a user or a platform asks a program to stop, or the reader of its output does.
const STOPS: [Signal; 4] = [Signal::HUP, Signal::INT, Signal::PIPE, Signal::TERM];
/// The time by which a signal for the whole process group can reach this process after it has ended the program.
const SIGNAL_DELAY: Duration = Duration::from_millis(20);

/// The end of a program.
pub(crate) struct Ended {
    pub(crate) status: ExitStatus,
    /// Whether it has done its work, unless its status says nothing about that because it was asked to stop.
    pub(crate) has_succeeded: Option<bool>,
}

impl Ended {
    fn new(status: ExitStatus, received: &[ForwardedSignal]) -> Self {
        // SIGHUP and SIGQUIT stop some programs, and make others reload or print. In doubt, an end is no success.
        let may_be_stopped = received.iter().any(|it| it.is_termination());
        let is_stopped = is_stop(status)
            || received.iter().any(|it| matches!(it, ForwardedSignal::Int | ForwardedSignal::Term));
        let has_succeeded =
            if status.success() { (!may_be_stopped).then_some(true) } else { (!is_stopped).then_some(false) };
        Self { status, has_succeeded }
    }
}

/// Returns a command to which the program and its arguments must be added. The program is killed if this process is.
pub(crate) fn command() -> Command {
    let mut command = Command::new(reexec::PROGRAM);
    command.arg0("holdfast").arg(reexec::CHILD).arg(std::process::id().to_string());
    command
}

/// Runs such a command to its end. The thread that calls this must live as long.
pub(crate) async fn run(mut command: Command) -> io::Result<Ended> {
    let mut signals = Signals::catch()?;
    let mut exits = signal(SignalKind::child())?;
    let mut alarms = signal(SignalKind::alarm())?;
    let child = Pid::from_child(&command.spawn()?);
    let mut forwarded = Vec::new();
    loop {
        // As the first process of a container, this inherits the orphans too.
        while let Some((ended, status)) = wait(WaitOptions::NOHANG)? {
            if ended == child {
                forwarded.extend(timeout(SIGNAL_DELAY, signals.next()).await);
                return Ok(Ended::new(ExitStatus::from_raw(status.as_raw()), &forwarded));
            }
        }
        tokio::select! {
            _ = exits.recv() => {}
            _ = alarms.recv() => kill_process(child, Signal::ALARM).unwrap_or_default(),
            received = signals.next() => {
                if !forwarded.contains(&received) {
                    forwarded.push(received);
                }
                forward(received, child);
            }
        }
    }
}

fn forward(received: ForwardedSignal, child: Pid) {
    use ForwardedSignal::{Int, Quit, Tstp, Winch};
    // The terminal sends its signals to the whole process group. A child that has just exited needs none.
    let is_in_foreground = || ControllingTerminal::controlling().is_some_and(|terminal| terminal.is_ours());
    if !(matches!(received, Int | Quit | Tstp | Winch) && is_in_foreground()) {
        let _ = kill_process(child, received.raw());
    }
    if received == Tstp {
        let _ = kill_process(getpid(), Signal::STOP);
        let _ = kill_process(child, Signal::CONT);
    }
}

/// Returns whether such a signal has ended a program. Shells and the JVM report that as 128 plus the signal.
fn is_stop(status: ExitStatus) -> bool {
    let number = status.signal().or(status.code().map(|code| code - 128));
    STOPS.iter().any(|stop| Some(stop.as_raw()) == number)
}

/// Ends this process as the program has ended, or returns the code for that.
pub(crate) fn end_like(status: ExitStatus) -> ExitCode {
    // A service manager distinguishes such a signal from an exit code.
    if let Some(number) = status.signal().filter(|number| is_stop(status) || *number == Signal::KILL.as_raw())
    {
        drop(Command::new(reexec::PROGRAM).arg(reexec::RAISE).arg(number.to_string()).exec());
    }
    let code = status.code().or(status.signal().map(|number| 128 + number));
    ExitCode::from(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX))
}
