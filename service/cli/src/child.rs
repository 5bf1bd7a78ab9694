//! Runs a program as the child of this process, which passes signals on to it and then ends as it has.

use std::io;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Command, ExitCode, ExitStatus};

use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process, wait};
use tokio::signal::unix::{SignalKind, signal};

use crate::lock_run::reexec;
use crate::lock_run::signals::{ForwardedSignal, Signals};
use crate::lock_run::terminal::ControllingTerminal;

/// The signals with which a user or a platform stops a program.
const STOPS: [Signal; 4] = [Signal::HUP, Signal::INT, Signal::KILL, Signal::TERM];

/// Returns a command to which the program and its arguments must be added. The program is killed if this process is.
pub(crate) fn command() -> Command {
    let mut command = Command::new(reexec::PROGRAM);
    command.arg0("holdfast").arg(reexec::CHILD).arg(std::process::id().to_string());
    command
}

/// Runs such a command to its end. The thread that calls this must live as long.
pub(crate) async fn run(mut command: Command) -> io::Result<ExitStatus> {
    let mut signals = Signals::catch()?;
    let mut exits = signal(SignalKind::child())?;
    let mut alarms = signal(SignalKind::alarm())?;
    let child = Pid::from_child(&command.spawn()?);
    loop {
        // As the first process of a container, this inherits the orphans too.
        while let Some((ended, status)) = wait(WaitOptions::NOHANG)? {
            if ended == child {
                return Ok(ExitStatus::from_raw(status.as_raw()));
            }
        }
        tokio::select! {
            _ = exits.recv() => {}
            _ = alarms.recv() => kill_process(child, Signal::ALARM).unwrap_or_default(),
            received = signals.next() => forward(received, child),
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

/// Returns whether a program was stopped from outside. Shells and the JVM report that as 128 plus the signal.
pub(crate) fn was_stopped(status: ExitStatus) -> bool {
    let number = status.signal().or(status.code().map(|code| code - 128));
    STOPS.iter().any(|stop| Some(stop.as_raw()) == number)
}

/// Ends this process as the program has ended, or returns the code for that.
pub(crate) fn end_like(status: ExitStatus) -> ExitCode {
    // A service manager distinguishes such a signal from an exit code.
    if let Some(number) = status.signal().filter(|_| was_stopped(status)) {
        drop(Command::new(reexec::PROGRAM).arg(reexec::RAISE).arg(number.to_string()).exec());
    }
    let code = status.code().or(status.signal().map(|number| 128 + number));
    ExitCode::from(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX))
}
