//! Hidden subcommands, with which this program re-executes itself as a helper process.
//!
//! They are recognized before any argument is parsed, so they appear in no help and depend on no flag or
//! environment variable.

use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode, Stdio};

use rustix::process::{Pid, Signal, getpid, getppid, kill_process, set_parent_process_death_signal};

use crate::lock_run::channel::receive_descriptor;
use crate::lock_run::{RunExit, guard, terminal};
use crate::output;

/// The path of this program, valid even if its file was replaced or deleted.
pub(crate) const PROGRAM: &str = "/proc/self/exe";
/// Guards a command: see [`guard`].
pub(super) const GUARD: &str = "__lock-guard";
/// Execs the command: see [`become_command`].
pub(super) const COMMAND: &str = "__lock-command";
/// Gives the terminal back: see [`terminal::give_back`].
pub(super) const RETURN_TERMINAL: &str = "__lock-return-terminal";
/// Execs a program that must end with its parent: see [`become_child`].
pub(crate) const CHILD: &str = "__child";
/// Ends by the signal with this number. The exec has removed its handler.
pub(crate) const RAISE: &str = "__raise";

/// Runs the hidden subcommand that the arguments name, if any.
pub fn run_hidden() -> Option<ExitCode> {
    let mut args = std::env::args_os().skip(1);
    let reexec = args.next()?;
    let exit = match reexec.to_str()? {
        GUARD => guard::run(args),
        COMMAND => become_command(args),
        RETURN_TERMINAL => return_terminal(args),
        CHILD => become_child(args),
        RAISE => raise(args),
        _ => return None,
    };
    Some(exit.unwrap_or_else(|error| {
        output::notice(&format!("holdfast: {}: {error}", reexec.display()));
        ExitCode::from(RunExit::Failed.code())
    }))
}

/// Parses the next argument of a hidden subcommand.
///
/// # Errors
/// If it is missing or malformed, which happens only if a user ran the subcommand directly.
pub(super) fn argument<T: std::str::FromStr>(args: &mut impl Iterator<Item = OsString>) -> io::Result<T> {
    let argument = args.next();
    let parsed = argument.as_ref().and_then(|argument| argument.to_str()?.parse().ok());
    parsed.ok_or_else(|| {
        io::Error::new(
            ErrorKind::InvalidInput,
            "internal subcommand of `holdfast lock run` or `holdfast config exec`; do not run it directly",
        )
    })
}

/// Execs the command, in four steps whose order matters. First, set the parent-death signal, so that the exit
/// of the guard's only thread kills this process. Second, check that the guard did not exit before that.
/// Third, wait for permission to start, and fail if the guard withholds it. Fourth, exec, which preserves the
/// parent-death signal. The kernel clears it only for a program that changes its user or capabilities, such
/// as `sudo`.
fn become_command(mut args: impl Iterator<Item = OsString>) -> io::Result<ExitCode> {
    end_with_parent(argument(&mut args)?)?;
    let stdin = receive_descriptor(io::stdin().as_fd())?;
    exec(args, Stdio::from(stdin), Vec::new())
}

/// The same without the wait.
fn become_child(mut args: impl Iterator<Item = OsString>) -> io::Result<ExitCode> {
    let parent = argument(&mut args)?;
    end_with_parent(parent)?;
    // With these, systemd names the process that gets its sockets and its watchdog.
    let names = ["LISTEN_PID", "WATCHDOG_PID"].into_iter();
    let inherited = names.filter(|name| std::env::var(name).is_ok_and(|pid| pid == parent.to_string()));
    exec(args, Stdio::inherit(), inherited.map(|name| (name, std::process::id().to_string())).collect())
}

fn end_with_parent(parent: i32) -> io::Result<()> {
    set_parent_process_death_signal(Some(Signal::KILL))?;
    if getppid() != Pid::from_raw(parent) {
        return Err(io::Error::other("the parent process has exited"));
    }
    Ok(())
}

fn exec(
    mut args: impl Iterator<Item = OsString>,
    stdin: Stdio,
    variables: Vec<(&str, String)>,
) -> io::Result<ExitCode> {
    let Some(program) = args.next() else { return Err(ErrorKind::InvalidInput.into()) };
    let error = Command::new(&program).args(args).stdin(stdin).envs(variables).exec();
    output::notice(&format!("holdfast: cannot run {}: {error}", program.display()));
    let exit = if error.kind() == ErrorKind::NotFound { RunExit::NotFound } else { RunExit::NotExecutable };
    Ok(ExitCode::from(exit.code()))
}

fn raise(mut args: impl Iterator<Item = OsString>) -> io::Result<ExitCode> {
    let number: u8 = argument(&mut args)?;
    kill_process(getpid(), Signal::from_named_raw(number.into()).ok_or(ErrorKind::InvalidInput)?)?;
    // The first process of a container cannot signal itself.
    Ok(ExitCode::from(number.saturating_add(128)))
}

fn return_terminal(mut args: impl Iterator<Item = OsString>) -> io::Result<ExitCode> {
    let home = Pid::from_raw(argument(&mut args)?).ok_or(ErrorKind::InvalidInput)?;
    terminal::give_back(home);
    Ok(ExitCode::SUCCESS)
}
