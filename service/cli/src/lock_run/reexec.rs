//! Hidden subcommands, with which this program re-executes itself as a helper process.
//!
//! They are recognized before any argument is parsed, so they appear in no help and depend on no flag or
//! environment variable.

use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode, Stdio};

use rustix::process::{Pid, Signal, getppid, set_parent_process_death_signal};

use crate::lock_run::channel::receive_descriptor;
use crate::lock_run::{RunExit, guard, terminal};
use crate::output;

/// The path of this program, valid even if its file was replaced or deleted.
pub(super) const PROGRAM: &str = "/proc/self/exe";
/// Guards a command: see [`guard`].
pub(super) const GUARD: &str = "__lock-guard";
/// Execs the command: see [`become_command`].
pub(super) const COMMAND: &str = "__lock-command";
/// Gives the terminal back: see [`terminal::give_back`].
pub(super) const RETURN_TERMINAL: &str = "__lock-return-terminal";

/// Runs the hidden subcommand that the arguments name, if any.
pub fn run_hidden() -> Option<ExitCode> {
    let mut args = std::env::args_os().skip(1);
    let reexec = args.next()?;
    let exit = match reexec.to_str()? {
        GUARD => guard::run(args),
        COMMAND => become_command(args),
        RETURN_TERMINAL => return_terminal(args),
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
            "internal subcommand of `holdfast lock run`; do not run it directly",
        )
    })
}

/// Execs the command, in four steps whose order matters. First, set the parent-death signal, so that the exit
/// of the guard's only thread kills this process. Second, check that the guard did not exit before that.
/// Third, wait for permission to start, and fail if the guard withholds it. Fourth, exec, which preserves the
/// parent-death signal. The kernel clears it only for a program that changes its user or capabilities, such
/// as `sudo`.
fn become_command(mut args: impl Iterator<Item = OsString>) -> io::Result<ExitCode> {
    let guard: i32 = argument(&mut args)?;
    set_parent_process_death_signal(Some(Signal::KILL))?;
    if getppid() != Pid::from_raw(guard) {
        return Err(io::Error::other("the guard process has exited"));
    }
    let stdin = receive_descriptor(io::stdin().as_fd())?;
    let Some(program) = args.next() else { return Err(ErrorKind::InvalidInput.into()) };
    let error = Command::new(&program).args(args).stdin(Stdio::from(stdin)).exec();
    output::notice(&format!("holdfast: cannot run {}: {error}", program.display()));
    let exit = if error.kind() == ErrorKind::NotFound { RunExit::NotFound } else { RunExit::NotExecutable };
    Ok(ExitCode::from(exit.code()))
}

fn return_terminal(mut args: impl Iterator<Item = OsString>) -> io::Result<ExitCode> {
    let home = Pid::from_raw(argument(&mut args)?).ok_or(ErrorKind::InvalidInput)?;
    terminal::give_back(home);
    Ok(ExitCode::SUCCESS)
}
