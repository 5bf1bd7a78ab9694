//! The `holdfast` binary: the command line, and the commands that run a node or work on its data directory.
//!
//! `docs/internals/architecture.md` shows the crates below this one.

pub mod cli;
#[cfg(feature = "server")]
#[doc(hidden)]
pub mod server;
#[cfg(feature = "server")]
mod systemd;
#[cfg(feature = "server")]
mod telemetry;

#[doc(hidden)]
pub use holdfast_runtime::seeded_bugs::choose_seeded_bug;
