//! The signals that stop a command.

use std::future::poll_fn;
use std::process::ExitCode;
use std::task::Poll;

use holdfast_runtime::exit::{ExitReason, Fatal};
use rustix::process::Signal as RawSignal;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// The signals that stop a command successfully.
const ORDERLY: [RawSignal; 2] = [RawSignal::TERM, RawSignal::INT];
/// The signals that do not end a process, cannot be caught, or report a fault of the process itself.
const UNCAUGHT: [RawSignal; 15] = [
    RawSignal::CHILD,
    RawSignal::CONT,
    RawSignal::TSTP,
    RawSignal::TTIN,
    RawSignal::TTOU,
    RawSignal::URG,
    RawSignal::WINCH,
    RawSignal::KILL,
    RawSignal::STOP,
    RawSignal::BUS,
    RawSignal::FPE,
    RawSignal::ILL,
    RawSignal::SEGV,
    RawSignal::SYS,
    RawSignal::TRAP,
];
/// The number of the last real-time signal.
const LAST_SIGNAL: i32 = 64;

/// A handler for Ctrl-C and for SIGTERM, which Kubernetes sends. Once it is installed, these signals do not
/// kill the process and are delivered through `received`.
pub struct StopSignal {
    caught: Vec<(i32, Signal)>,
    last: Option<i32>,
}

impl StopSignal {
    /// Catches the signals.
    ///
    /// # Errors
    /// [`Fatal`] when signals cannot be caught.
    pub fn catch() -> Result<Self, Fatal> {
        let caught = ORDERLY.iter().map(|raw| listen(raw.as_raw())).collect::<Result<_, _>>();
        let caught = caught.map_err(|error| {
            Fatal::new(ExitReason::ConsensusStopped, format!("cannot install signal handlers: {error}"))
        })?;
        Ok(Self { caught, last: None })
    }

    /// Also catches every other signal that would end this process, which a command with children must survive to
    /// end them. A signal that is ignored, as under `nohup`, stays ignored.
    pub(crate) fn catch_all() -> Result<Self, Fatal> {
        let mut stop = Self::catch()?;
        let ignored = IgnoredSignals::read();
        let is_listed = |number| ORDERLY.iter().chain(&UNCAUGHT).any(|raw| raw.as_raw() == number);
        let others = (1..=LAST_SIGNAL).filter(|number| !is_listed(*number) && !ignored.contains(*number));
        // This fails for the real-time signals that the C library reserves.
        stop.caught.extend(others.filter_map(|number| listen(number).ok()));
        Ok(stop)
    }

    /// Waits for a stop signal.
    pub async fn received(&mut self) {
        let number = poll_fn(|context| {
            let mut caught = self.caught.iter_mut();
            let ready = caught.find_map(|(number, it)| it.poll_recv(context).is_ready().then_some(*number));
            ready.map_or(Poll::Pending, Poll::Ready)
        });
        self.last = Some(number.await);
    }

    /// Waits for a stop signal other than Ctrl-C.
    pub(crate) async fn received_except_interrupt(&mut self) {
        while self.last.is_none_or(|number| number == RawSignal::INT.as_raw()) {
            self.received().await;
        }
    }

    /// Returns 128 + N, as a shell reports it, after a signal other than SIGTERM and Ctrl-C, and otherwise success.
    pub(crate) fn exit_code(&self) -> ExitCode {
        let other = self.last.filter(|number| ORDERLY.iter().all(|raw| raw.as_raw() != *number));
        other.and_then(|number| u8::try_from(128 + number).ok()).map_or(ExitCode::SUCCESS, ExitCode::from)
    }
}

fn listen(number: i32) -> std::io::Result<(i32, Signal)> {
    Ok((number, signal(SignalKind::from_raw(number))?))
}

/// The signals that this process ignores, with bit n-1 for signal n.
pub(crate) struct IgnoredSignals(u64);

impl IgnoredSignals {
    /// Reads the set, which is empty without `/proc`.
    pub(crate) fn read() -> Self {
        Self::parse(&std::fs::read_to_string("/proc/self/status").unwrap_or_default())
    }

    fn parse(status: &str) -> Self {
        let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
        Self(mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0))
    }

    pub(crate) const fn contains(&self, number: i32) -> bool {
        self.0 >> (number - 1) & 1 == 1
    }
}

#[cfg(test)]
mod tests {
    use super::{IgnoredSignals, LAST_SIGNAL};

    #[test]
    fn the_ignored_signals_are_read_from_the_status_of_the_process() {
        let ignored = |status| -> Vec<i32> {
            (1..=LAST_SIGNAL).filter(|number| IgnoredSignals::parse(status).contains(*number)).collect()
        };
        let status = "Name:\tx\nSigBlk:\t0000000000000000\nSigIgn:\t8000000000001001\nSigCgt:\t0\n";
        assert_eq!(ignored(status), [1, 13, 64]);
        assert!(ignored("Name:\tx\n").is_empty());
    }
}
