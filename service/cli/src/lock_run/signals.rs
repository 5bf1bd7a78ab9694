//! The signals that are forwarded to the command.

use std::future::poll_fn;
use std::io;
use std::task::Poll;

use rustix::process::Signal as RawSignal;
use serde::{Deserialize, Serialize};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::signal::IgnoredSignals;

/// A signal that is sent to `holdfast` but meant for the command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ForwardedSignal {
    /// Hangup, or a request to reload the configuration.
    Hup,
    /// Ctrl-C.
    Int,
    /// Ctrl-\.
    Quit,
    /// A request to terminate.
    Term,
    /// Defined by the command.
    Usr1,
    /// Defined by the command.
    Usr2,
    /// The terminal was resized.
    Winch,
    /// Ctrl-Z.
    Tstp,
}

impl ForwardedSignal {
    pub(crate) const ALL: [Self; 8] =
        [Self::Hup, Self::Int, Self::Quit, Self::Term, Self::Usr1, Self::Usr2, Self::Winch, Self::Tstp];

    /// Returns the operating system's signal.
    pub(crate) const fn raw(self) -> RawSignal {
        match self {
            Self::Hup => RawSignal::HUP,
            Self::Int => RawSignal::INT,
            Self::Quit => RawSignal::QUIT,
            Self::Term => RawSignal::TERM,
            Self::Usr1 => RawSignal::USR1,
            Self::Usr2 => RawSignal::USR2,
            Self::Winch => RawSignal::WINCH,
            Self::Tstp => RawSignal::TSTP,
        }
    }

    /// Returns whether the signal asks a program to exit.
    pub(crate) const fn is_termination(self) -> bool {
        match self {
            Self::Hup | Self::Int | Self::Quit | Self::Term => true,
            Self::Usr1 | Self::Usr2 | Self::Winch | Self::Tstp => false,
        }
    }
}

/// Handlers for the forwarded signals. Once they are installed, the default actions do not apply to this
/// process.
#[derive(Debug)]
pub(crate) struct Signals {
    caught: Vec<(ForwardedSignal, Signal)>,
}

impl Signals {
    /// Installs the handlers, except for signals that this process inherited as ignored. `nohup` and shells
    /// that start background jobs rely on that, and the command then ignores them too.
    pub(crate) fn catch() -> io::Result<Self> {
        let ignored = IgnoredSignals::read();
        let mut caught = Vec::with_capacity(ForwardedSignal::ALL.len());
        for forwarded in ForwardedSignal::ALL {
            let number = forwarded.raw().as_raw();
            if !ignored.contains(number) {
                caught.push((forwarded, signal(SignalKind::from_raw(number))?));
            }
        }
        Ok(Self { caught })
    }

    /// Waits for the next signal.
    pub(crate) async fn next(&mut self) -> ForwardedSignal {
        poll_fn(|context| {
            for (forwarded, stream) in &mut self.caught {
                if stream.poll_recv(context).is_ready() {
                    return Poll::Ready(*forwarded);
                }
            }
            Poll::Pending
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_signal_has_a_number_of_its_own() {
        let mut numbers: Vec<i32> =
            ForwardedSignal::ALL.iter().map(|forwarded| forwarded.raw().as_raw()).collect();
        numbers.sort_unstable();
        numbers.dedup();
        assert_eq!(numbers.len(), ForwardedSignal::ALL.len());
    }
}
