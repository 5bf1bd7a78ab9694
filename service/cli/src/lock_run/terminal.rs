//! Job control: the terminal's foreground process group, and Ctrl-Z.
//!
//! The command runs in its own process group. Only the foreground group may read from the terminal; any other
//! is stopped by SIGTTIN when it tries. So the command is moved to the foreground: immediately if all three
//! standard streams are the terminal, and otherwise when it first needs it. In a pipeline such as `holdfast
//! lock run … | less`, the other processes must not lose the terminal needlessly.

use std::fs::{File, OpenOptions};
use std::io::IsTerminal;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, getpgrp, getpid, getsid, kill_current_process_group, kill_process};
use rustix::termios::{tcgetpgrp, tcsetpgrp};

use crate::lock_run::reexec;

/// The timeout for returning the terminal.
const RETURN_TIMEOUT: Duration = Duration::from_secs(1);

/// The terminal that controls this process.
#[derive(Debug)]
pub(crate) struct ControllingTerminal {
    device: File,
}

impl ControllingTerminal {
    /// Opens the controlling terminal, if there is one.
    pub(crate) fn controlling() -> Option<Self> {
        let device = OpenOptions::new().read(true).write(true).open("/dev/tty").ok()?;
        Some(Self { device })
    }

    /// Returns whether this process is in the foreground. Only then may it change the foreground group: in
    /// the background, the attempt would stop it.
    pub(crate) fn is_ours(&self) -> bool {
        self.foreground() == Some(getpgrp())
    }

    fn foreground(&self) -> Option<Pid> {
        tcgetpgrp(&self.device).ok()
    }

    /// Moves a process group to the foreground. Returns false if this process is not in the foreground.
    pub(super) fn hand_to(&self, group: Pid) -> bool {
        self.is_ours() && tcsetpgrp(&self.device, group).is_ok()
    }
}

/// Returns whether only this process and its command appear to use the terminal.
pub(super) fn is_for_the_command_alone() -> bool {
    std::io::stdin().is_terminal() && std::io::stdout().is_terminal() && std::io::stderr().is_terminal()
}

/// Returns whether a shell could continue this process after a stop. A session leader has no shell with job
/// control above it.
pub(super) fn can_stop() -> bool {
    getsid(None).is_ok_and(|session| session != getpid())
}

/// Stops this process and the rest of its job, as Ctrl-Z would if the job were in the foreground, and returns
/// once it is continued. The whole group gets SIGTSTP, which the others may handle and this process catches.
pub(super) fn stop_job() {
    // Neither signal can fail, because this process sends them to itself and to its own group.
    let _: rustix::io::Result<()> = kill_current_process_group(Signal::TSTP);
    stop_self();
}

/// Stops this process, and returns once it is continued.
pub(super) fn stop_self() {
    let _: rustix::io::Result<()> = kill_process(getpid(), Signal::STOP);
}

/// Takes the terminal back from the command's group, whose dead leader has not been reaped yet. Only a
/// foreground process may do that, so a helper is spawned in that group.
pub(super) fn return_from(group: Pid, home: Pid) {
    let mut command = Command::new(reexec::PROGRAM);
    command.arg(reexec::RETURN_TERMINAL).arg(home.as_raw_nonzero().to_string());
    command.process_group(group.as_raw_nonzero().get()).stdin(Stdio::null());
    // If the helper cannot start, the shell that waits for this job takes the terminal back itself.
    if let Ok(mut child) = command.spawn() {
        wait_briefly(&mut child);
    }
}

/// Waits for the helper with a timeout, because it is stopped if another process takes the terminal at the
/// same moment.
fn wait_briefly(child: &mut Child) {
    let since = Instant::now();
    while since.elapsed() < RETURN_TIMEOUT {
        match child.try_wait() {
            Ok(None) => std::thread::sleep(Duration::from_millis(1)),
            Ok(Some(_)) | Err(_) => return,
        }
    }
    // Both fail only when it has just ended.
    let _: std::io::Result<()> = child.kill();
    let _: std::io::Result<_> = child.wait();
}

/// Moves `home` to the foreground. Runs in the helper process.
pub(super) fn give_back(home: Pid) {
    if let Some(terminal) = ControllingTerminal::controlling()
        && terminal.is_ours()
    {
        // The helper has no way to report an error.
        let _: rustix::io::Result<()> = tcsetpgrp(&terminal.device, home);
    }
}
