//! The timeout of every wait for which a test sets none.

use std::process::{Child, Command, Output, Stdio};
use std::sync::{LazyLock, mpsc};
use std::time::Duration;

use anyhow::{Result, bail};
use rustix::process::{Pid, Signal, kill_process};

use crate::harness::soak::amount;

/// Shorter than the deadline of a whole test, so that the error names the wait.
pub(super) static WAIT_MAX: LazyLock<Duration> = LazyLock::new(|| Duration::from_secs(amount(120, 300)));

/// Like [`Command::output`], but kills a program that does not end in time.
pub(super) fn output(command: &mut Command) -> Result<Output> {
    finish(command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?)
}

/// Like [`Child::wait_with_output`], but kills a child that does not end in time.
pub(super) fn finish(child: Child) -> Result<Output> {
    finish_within(*WAIT_MAX, child)
}

fn finish_within(limit: Duration, child: Child) -> Result<Output> {
    let pid = Pid::from_child(&child);
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || sender.send(child.wait_with_output()));
    let Ok(output) = receiver.recv_timeout(limit) else {
        kill_process(pid, Signal::KILL)?;
        bail!("the program did not end within {limit:?}, and was killed");
    };
    Ok(output?)
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;

    #[test]
    fn a_program_that_hangs_is_killed() {
        let mut child = Command::new("sleep").arg("1000").stdout(Stdio::piped()).spawn().unwrap();
        let mut pipe = child.stdout.take().unwrap();
        let error = finish_within(Duration::from_millis(10), child).unwrap_err();
        assert_eq!(error.to_string(), "the program did not end within 10ms, and was killed");
        assert_eq!(pipe.read(&mut [0]).unwrap(), 0);
    }
}
